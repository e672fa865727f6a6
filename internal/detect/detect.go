// Package detect finds DDoS attacks in sampled flows, and reports them as an ordinary detector. Policies decide what is announced.
// `tidegate flows --detect` runs it on the collector's decoded flows.
//
// Each customer is a site, whose address space is divided into zones. A zone has cheap meters and a sampled baseline (zone.go). When
// the meters of a zone, a site or many sites trigger (trigger.go, campaign.go), an episode keeps the site's recent samples (episode.go).
// An analysis finds the victims (victims.go), and has package signature derive their rules (analysis.go). An attack is then followed to
// its end (incident.go). Detector has no clock; run.go connects it to real time and to the cluster.
package detect

import (
	"cmp"
	"log/slog"
	"math/rand/v2"
	"net/netip"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/gaissmai/bart"

	"github.com/tidegate/tidegate/internal/detect/shard"
)

const (
	// The samples in a zone's baseline. The limit moves between both with the free memory.
	minPerZone, maxPerZone = 16, 6000
	// maxAnalyses bounds the sites that one tick analyzes. In real time the clock usually ends a tick first.
	maxAnalyses = 500
)

// Config configures a Detector.
type Config struct {
	Settings Settings
	Memory   int64  // for samples and zones, in bytes
	Seed     uint64 // of thinning and of attack IDs
	Shard    shard.Shard
}

// Detector learns baselines and finds attacks. Its methods are for one goroutine, unless they say otherwise.
type Detector struct {
	settings             Settings
	seed                 uint64
	shard                shard.Shard
	log                  *slog.Logger
	metrics              *metrics
	maxSamples, maxZones int
	inbox                inbox
	shared               sharedServices
	view                 atomic.Pointer[view]
	thinner

	now      time.Time
	rhythms  []rhythm    // by exporter
	observed float64     // seconds in which flows arrived
	overdue  func() bool // reports that the tick has used its time; nil in simulated time
	busy     float64     // share of the time in ticks

	customers   []Customer
	sites       []*site
	allocations *bart.Table[*allocation]
	network     campaign
	circuits    []*circuit
	cluster     clusterLimits

	zones           []*zone
	byPrefix        map[netip.Prefix]*zone
	perZone         int
	episodes        int
	orphans         []Report // ends of attacks whose targets left the inventory
	buffer, scratch []sample
	stepper         *sender // of Step
}

// New returns a detector without customers.
func New(cfg Config, log *slog.Logger) *Detector {
	cfg.Settings.Learn = cmp.Or(cfg.Settings.Learn, defaultLearn)
	d := &Detector{
		settings:    cfg.Settings,
		seed:        cfg.Seed,
		shard:       cfg.Shard,
		log:         log,
		metrics:     newMetrics(),
		maxSamples:  int(cfg.Memory * 5 / 8 / sampleSize),
		maxZones:    int(cfg.Memory / 4 / zoneSize),
		perZone:     maxPerZone,
		thinner:     thinner{random: rand.New(rand.NewPCG(cfg.Seed, 0))},
		allocations: &bart.Table[*allocation]{},
		byPrefix:    map[netip.Prefix]*zone{},
	}
	d.inbox.init(cfg.Seed, d.maxSamples/4)
	return d
}

// ready reports whether an allocation has been watched long enough.
func (d *Detector) ready(a *allocation) bool { return d.observed-a.since >= d.settings.Learn.Seconds() }

// Tick processes the flows since the last tick, and returns the reports that are due. Call it about once a second.
func (d *Detector) Tick(now time.Time) []Report {
	elapsed := 1.0
	if !d.now.IsZero() {
		elapsed = min(max(now.Sub(d.now).Seconds(), 0.01), usualTimeout)
	}
	d.now = now
	d.takeShared()
	d.distribute()
	flowing := d.markGaps(elapsed)
	if flowing {
		d.observed += elapsed
	}
	for _, s := range d.sites {
		if flowing || len(d.buffer) > 0 || s.episode != nil {
			d.measure(s, elapsed)
		}
	}

	active := d.trigger(elapsed)
	d.poolEvidence()
	d.analyzeDue(active)
	reports := d.orphans
	d.orphans = nil
	attacks := 0
	for _, s := range active {
		reports = append(reports, d.follow(s, elapsed)...)
		attacks += len(s.attacks)
		if len(s.attacks) == 0 && s.episode.age-s.episode.triggered > reportInterval {
			s.episode = nil
		}
	}
	d.episodes = len(active)

	ready := 0
	for _, z := range d.zones {
		if flowing {
			d.learn(z, elapsed)
		}
		if d.ready(z.owner) {
			ready++
		}
		if cap(z.fresh) > 4*len(z.fresh)+4 {
			z.fresh = nil
		}
		z.fresh = z.fresh[:0]
	}
	d.metrics.set(ready, len(d.zones)-ready, attacks)
	d.limitMemory()
	d.publish()
	return reports
}

// distribute hands the waiting samples to their zones.
func (d *Detector) distribute() {
	d.buffer = d.inbox.take(d.buffer)
	usable := map[uint16]*sampleCounts{}
	for i := range d.buffer {
		s := &d.buffer[i]
		counts := usable[s.exporter]
		if counts == nil {
			counts = &sampleCounts{}
			usable[s.exporter] = counts
		}
		counts.all++
		if owner, ok := d.allocations.Lookup(s.destination()); ok {
			counts.forCustomers++
			counts.inbound++
			d.receive(owner, s)
		} else if sender, ok := d.allocations.Lookup(s.source()); ok {
			counts.forCustomers++
			sender.send(s)
		}
	}
	d.inbox.count(usable)
}

// receive adds an inbound sample to its zone.
func (d *Detector) receive(owner *allocation, s *sample) {
	z := d.zoneFor(owner, s.destination())
	if z == nil {
		d.metrics.ignored.WithLabelValues("overload").Inc()
		return
	}
	s.Learned = uint32(d.observed) + 1
	s.classify(owner.Services)
	s.passive = owner.trusts(s.source()) || owner.excepts(s, d.now)
	owner.lastSeen = d.now
	z.exporters |= setOf(s.exporter)
	z.fresh = append(z.fresh, *s)
}

// zoneFor returns the zone of an address, which it creates if there is room.
func (d *Detector) zoneFor(owner *allocation, a netip.Addr) *zone {
	prefix := zoneOf(owner.prefix, a)
	z := d.byPrefix[prefix]
	if z == nil && len(d.zones) < d.maxZones {
		quiet := min(d.observed-owner.since, baselineTime)
		z = &zone{prefix: prefix, owner: owner, age: quiet, baseline: pool{Seconds: quiet}}
		d.addZone(z)
	}
	return z
}

func (d *Detector) addZone(z *zone) {
	d.zones = append(d.zones, z)
	d.byPrefix[z.prefix] = z
	z.owner.zones = append(z.owner.zones, z)
}

// analyzeDue analyzes the sites that need it, the largest harm first, on all processors. An analysis changes nothing but its site, so
// the results do not depend on their number.
func (d *Detector) analyzeDue(active []*site) {
	d.countRules(active)
	due := slices.DeleteFunc(slices.Clone(active), func(s *site) bool { return !s.due() })
	slices.SortStableFunc(due, func(a, b *site) int { return cmp.Compare(b.urgency(), a.urgency()) })
	due = due[:min(len(due), maxAnalyses)]

	var next atomic.Int64
	var workers sync.WaitGroup
	for range min(runtime.GOMAXPROCS(0), len(due)) {
		workers.Go(func() {
			for i := next.Add(1) - 1; i < int64(len(due)); i = next.Add(1) - 1 {
				if i > 0 && d.overdue != nil && d.overdue() {
					return
				}
				d.analyze(due[i])
			}
		})
	}
	workers.Wait()
}

// limitMemory shrinks the largest baselines and forgets the quietest zones when memory is short.
func (d *Detector) limitMemory() {
	// Pending pools hold up to as much again as the baseline.
	needed := func(perZone int) (n int) {
		for _, z := range d.zones {
			n += min(len(z.baseline.Samples), perZone) + min(cap(z.pending[0].Samples)+len(z.pending[1].Samples), perZone)
		}
		return n
	}
	d.perZone = min(d.perZone+d.perZone/16, maxPerZone)
	for d.perZone > minPerZone && needed(d.perZone) > d.maxSamples {
		d.perZone = max(d.perZone*7/8, minPerZone)
	}
	if len(d.zones) < d.maxZones || len(d.zones) == 0 {
		return
	}
	packets := func(z *zone) (n float64) {
		for i := range z.meters {
			n += z.meters[i].usual.Packets + z.meters[i].recent.Packets/10
		}
		return n
	}
	rates := make([]float64, len(d.zones))
	for i, z := range d.zones {
		rates[i] = packets(z)
	}
	slices.Sort(rates)
	quiet := func(z *zone) bool { return packets(z) <= rates[len(rates)/8] && !z.attacked }
	for _, s := range d.sites {
		s.zones = slices.DeleteFunc(s.zones, quiet)
	}
	d.zones = slices.DeleteFunc(d.zones, func(z *zone) bool {
		if quiet(z) {
			delete(d.byPrefix, z.prefix)
		}
		return quiet(z)
	})
}
