package detect

import (
	"math/rand/v2"
	"net/netip"
	"slices"
	"time"

	"github.com/tidegate/tidegate/internal/congestion"
	"github.com/tidegate/tidegate/internal/detect/signature"
)

const (
	// publishInterval is how often the customers' states and baselines are handed to other goroutines.
	publishInterval = 5 * time.Second
	// unseenAfter is how long a customer may have no sample before it counts as unseen. At 1:10,000 that is three packets a second.
	unseenAfter = time.Hour
)

// Status is what the detector sees.
type Status struct {
	LastTick  time.Time
	Busy      float64 // share of the time that ticks take
	Observe   bool    // no customer is live
	Forced    bool    // its own settings ask for observe mode, whatever the cluster says
	UntilLive bool    // they ask for it unless the cluster states a mode
	Inventory Inventory
	Customers []CustomerStatus
	Exporters []ExporterStatus
}

// Inventory says which inventory a detector uses.
type Inventory struct {
	Index     uint64    // of the cluster's log; 0 if no node has said
	Confirmed time.Time // by a node that is up to date; zero: never
}

// CustomerState says whether attacks on a customer would be found.
type CustomerState string

// The states of a customer.
const (
	Learning CustomerState = "learning" // only unwanted traffic and plain overloads are handled
	Watched  CustomerState = "watched"
	Unseen   CustomerState = "unseen" // no sample of its traffic has arrived for an hour, or its exporters are silent
)

// CustomerStatus is the state of one customer.
type CustomerStatus struct {
	ID       string
	State    CustomerState
	Observe  bool
	Forced   bool // its own settings ask for observe mode, whatever the cluster says
	Usual    signature.Rate
	Recent   signature.Rate
	Capacity float64 // bits per second; 0 if it is not stated
	Measured congestion.Capacity
	Watched  float64 // for so many seconds, up to the span of a baseline
}

// ExporterStatus counts an exporter's flows since the start.
type ExporterStatus struct {
	Address               netip.Addr
	Samples               uint64 // usable ones, after thinning
	ForCustomers          uint64 // those of them to or from a customer
	Inbound               uint64 // those of them to a customer
	Ignored               uint64
	IgnoredReason, Advice string // of the last flow that was ignored
}

// view is the state that other goroutines may read. It is never modified.
type view struct {
	Status
	at    time.Time
	zones []zoneView
}

type zoneView struct {
	prefix   netip.Prefix
	baseline pool
}

// publish replaces the view.
func (d *Detector) publish() {
	v := view{}
	if old := d.view.Load(); old != nil {
		v = *old
	}
	v.LastTick = d.now
	v.Busy = d.busy
	v.Observe = len(d.sites) > 0 && !slices.ContainsFunc(d.sites, func(s *site) bool { return !s.observe })
	if d.now.Sub(v.at).Abs() >= publishInterval || len(v.Customers) == 0 {
		v.at = d.now
		v.Customers = d.customerStates()
		v.zones = make([]zoneView, 0, len(d.zones))
		for _, z := range d.zones {
			_, deferred := d.handover.until[z.owner.ID] // the former shard has the longer baseline
			if !deferred && d.ready(z.owner) && !d.tooShort(z.baseline) {
				v.zones = append(v.zones, zoneView{z.prefix, z.baseline})
			}
		}
	}
	d.view.Store(&v)
}

func (d *Detector) customerStates() []CustomerStatus {
	learning := map[*site]bool{}
	watched := map[*site]float64{}
	for _, a := range d.allocations.All() {
		learning[a.site] = learning[a.site] || !d.ready(a)
		watched[a.site] = min(max(watched[a.site], d.observed-a.since), baselineTime)
	}
	out := make([]CustomerStatus, 0, len(d.sites))
	for _, s := range d.sites {
		c := CustomerStatus{ID: s.ID, State: Watched, Observe: s.observe, Usual: s.usual, Recent: s.recent, Capacity: s.Capacity, Watched: watched[s]}
		c.Forced = s.forced
		c.Measured = s.measured
		// A line that has been overloaded from the start has no baseline. Its load shows if the capacity is stated too low.
		unlearned := slices.ContainsFunc(s.zones, func(z *zone) bool { return z.attacked && d.tooShort(z.baseline) })
		switch {
		case s.ID == Infrastructure:
			continue
		case d.cutOff(s):
			c.State = Unseen
		case unlearned:
			c.State = Learning
			c.Usual = s.recent
		case learning[s]:
			c.State = Learning
		case d.now.Sub(s.lastSeen) > unseenAfter:
			c.State = Unseen
		}
		out = append(out, c)
	}
	return out
}

// Status returns the state at the last tick. It is safe for concurrent use.
func (d *Detector) Status() Status {
	var s Status
	if v := d.view.Load(); v != nil {
		s = v.Status
	}
	if fetched := d.fetched.Load(); fetched != nil {
		s.Inventory = *fetched
	}
	s.Forced = d.settings.Observe
	s.UntilLive = d.settings.untilLive
	if len(s.Customers) == 0 {
		s.Observe = s.Forced || s.UntilLive
	}
	d.inbox.mu.Lock()
	defer d.inbox.mu.Unlock()
	for i := range d.inbox.exporters {
		e := &d.inbox.exporters[i]
		s.Exporters = append(s.Exporters, ExporterStatus{
			Address: e.Address, Samples: e.counts.all, ForCustomers: e.counts.forCustomers, Inbound: e.counts.inbound,
			Ignored: e.ignored, IgnoredReason: e.reason, Advice: e.advice,
		})
	}
	return s
}

// Baseline returns a copy of the learned samples toward the targets, and no seconds while they are still learned.
// It is safe for concurrent use.
func (d *Detector) Baseline(targets []netip.Prefix) signature.Window {
	v := d.view.Load()
	if v == nil {
		return signature.Window{}
	}
	t := thinner{random: rand.New(rand.NewPCG(d.seed, 2))}
	var all pool
	for _, z := range v.zones {
		if !slices.ContainsFunc(targets, z.prefix.Overlaps) {
			continue
		}
		part := pool{slices.Clone(z.baseline.Samples), z.baseline.Seconds}
		part.Samples = slices.DeleteFunc(part.Samples, func(s sample) bool { return !contains(targets, s.destination()) })
		all.add(part)
		if len(all.Samples) > 2*maxPerZone {
			all.Samples = t.thin(all.Samples, maxPerZone)
		}
	}
	return all.window(targets)
}
