package detect

import (
	"math/rand/v2"
	"net/netip"
	"slices"
	"time"

	"github.com/tidegate/tidegate/internal/line/congestion"
	"github.com/tidegate/tidegate/internal/traffic/signature"
)

// Status is a snapshot of the state of the detector, its customers and its exporters.
type Status struct {
	LastTick time.Time
	Busy     float64 // share of the time spent in ticks
	// Observe is true if every customer is in observe mode.
	Observe bool
	// Forced is true if the detector's own settings select observe mode, regardless of the
	// cluster's documents.
	Forced bool
	// UntilLive is true if observe mode applies unless the cluster's documents state a mode.
	UntilLive bool
	Inventory InventoryVersion
	Customers []CustomerStatus
	Exporters []ExporterStatus
}

// InventoryVersion identifies the inventory that a detector uses.
type InventoryVersion struct {
	// Index is the index in the cluster's log at which the inventory was read. It is 0 if no node
	// has reported one.
	Index uint64
	// Confirmed is the last time at which an up-to-date node returned the inventory. It is zero if
	// none has.
	Confirmed time.Time
}

// MonitoringState indicates whether attacks on a customer can be detected.
type MonitoringState string

// The monitoring states of a customer.
const (
	// Learning means that the baseline is incomplete, so only unwanted traffic and obvious
	// overloads are handled.
	Learning MonitoringState = "learning"
	Watched  MonitoringState = "watched"
	// Unseen means that no sample of the customer's traffic has arrived for an hour, or that all of
	// its exporters are silent.
	Unseen MonitoringState = "unseen"
)

// CustomerStatus is the monitoring status of one customer.
type CustomerStatus struct {
	ID      string
	State   MonitoringState
	Observe bool
	// Forced is true if the detector's own settings select observe mode, regardless of the
	// cluster's documents.
	Forced   bool
	Usual    signature.Rate
	Recent   signature.Rate
	Capacity float64 // bits per second; 0 if it is not stated
	Measured congestion.Capacity
	// Watched is the number of seconds for which the customer has been monitored, up to the 24
	// hours that a baseline covers.
	Watched float64
}

// ExporterStatus holds the counts of an exporter's flows since the detector started.
type ExporterStatus struct {
	Address      netip.Addr
	Samples      uint64 // usable flows, after downsampling
	ForCustomers uint64 // samples to or from a customer
	Inbound      uint64 // samples to a customer
	Ignored      uint64
	// IgnoredReason and Advice describe why the last ignored flow was ignored, and how to fix that.
	IgnoredReason, Advice string
}

// publishedView is a snapshot of the detector's state for other goroutines. It is not modified
// after it has been published.
type publishedView struct {
	Status
	at    time.Time
	zones []zoneView
}

type zoneView struct {
	prefix   netip.Prefix
	baseline sampleWindow
}

// publishView publishes a new view for other goroutines. It refreshes the customers' statuses and
// the baselines only once per publishInterval.
func (d *Detector) publishView() {
	v := publishedView{}
	if old := d.view.Load(); old != nil {
		v = *old
	}
	v.LastTick = d.now
	v.Busy = d.busyShare
	v.Observe = len(d.customerStates) > 0 && !slices.ContainsFunc(d.customerStates, func(s *customerState) bool { return !s.observe })
	if d.now.Sub(v.at).Abs() >= publishInterval || len(v.Customers) == 0 {
		v.at = d.now
		v.Customers = d.customerStatuses()
		v.zones = make([]zoneView, 0, len(d.zones))
		for _, z := range d.zones {
			// For a deferred customer, the former shard has the longer baseline.
			_, deferred := d.handover.deferredUntil[z.owner.ID]
			// The zone of an aggregate overlaps customers, but is not their baseline.
			if !deferred && z.owner.ID != Unassigned && d.isLearned(z.owner) && !d.isBaselineTooShort(z.baseline) {
				v.zones = append(v.zones, zoneView{z.prefix, z.baseline})
			}
		}
	}
	d.view.Store(&v)
}

// customerStatuses returns the status of each customer, except the pseudo-customers.
func (d *Detector) customerStatuses() []CustomerStatus {
	learning := map[*customerState]bool{}
	watched := map[*customerState]float64{}
	for _, a := range d.allocations.All() {
		learning[a.customerState] = learning[a.customerState] || !d.isLearned(a)
		watched[a.customerState] = min(max(watched[a.customerState], d.observedSeconds-a.since), baselineTime)
	}
	out := make([]CustomerStatus, 0, len(d.customerStates))
	for _, s := range d.customerStates {
		c := CustomerStatus{ID: s.ID, State: Watched, Observe: s.observe, Usual: s.usual, Recent: s.recent, Capacity: s.Capacity, Watched: watched[s]}
		c.Forced = s.observeForced
		c.Measured = s.measuredCapacity
		// A line that has been overloaded from the start has no baseline. Its current load is
		// reported instead, which reveals a capacity that is stated too low.
		unlearned := slices.ContainsFunc(s.zones, func(z *zone) bool { return z.underAttack && d.isBaselineTooShort(z.baseline) })
		switch {
		case isPseudoCustomer(s.ID):
			continue
		case d.allExportersSilent(s):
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

// Status returns the detector's status as of the last tick. It is safe for concurrent use.
func (d *Detector) Status() Status {
	var s Status
	if v := d.view.Load(); v != nil {
		s = v.Status
	}
	if fetched := d.inventoryVersion.Load(); fetched != nil {
		s.Inventory = *fetched
	}
	s.Forced = d.settings.Observe
	s.UntilLive = d.settings.observesByDefault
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

// Baseline returns a copy of the baseline samples toward the targets. The window's Seconds is 0 if
// none of the targets has been learned yet. It is safe for concurrent use.
func (d *Detector) Baseline(targets []netip.Prefix) signature.Window {
	v := d.view.Load()
	if v == nil {
		return signature.Window{}
	}
	t := downsampler{random: rand.New(rand.NewPCG(d.seed, 2))}
	var all sampleWindow
	for _, z := range v.zones {
		if !slices.ContainsFunc(targets, z.prefix.Overlaps) {
			continue
		}
		part := sampleWindow{slices.Clone(z.baseline.Samples), z.baseline.Seconds}
		part.Samples = slices.DeleteFunc(part.Samples, func(s sample) bool { return !anyContains(targets, s.destination()) })
		all.add(part)
		if len(all.Samples) > 2*maxPerZone {
			all.Samples = t.downsample(all.Samples, maxPerZone)
		}
	}
	return all.sentTo(targets)
}
