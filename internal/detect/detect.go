// Package detect finds DDoS attacks in sampled flows, and reports them with their signatures as an ordinary detector. It decides nothing
// about rules. `tidegate flows --detect` runs it on the collector's decoded flows.
//
// Customers' address space is divided into zones. Each has cheap meters and a sampled baseline (zone.go). When a meter triggers, an
// episode keeps the recent samples and has package signature analyze them (episode.go). A confirmed attack is followed to its end
// (incident.go). Detector has no clock; run.go connects it to real time and to the cluster.
package detect

import (
	"cmp"
	"log/slog"
	"math/rand/v2"
	"net/netip"
	"slices"
	"time"

	"github.com/gaissmai/bart"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/detect/signature"
	"github.com/tidegate/tidegate/policy/attack"
)

const (
	// The samples in a zone's baseline. The limit moves between both with the free memory.
	minPerZone, maxPerZone = 16, 6000
	// maxAnalyses bounds the derivations of a tick. The zones that have waited longest go first.
	maxAnalyses = 32
	// carpetZones is how many zones of a customer must have the same kind of excess to be measured together.
	carpetZones = 4
)

// Config configures a Detector.
type Config struct {
	Settings Settings
	Memory   int64  // for samples and zones, in bytes
	Seed     uint64 // of thinning and of attack IDs
}

// Customer is what detection needs from the inventory.
type Customer struct {
	ID       string
	Prefixes []netip.Prefix // official prefixes and links; each is watched on its own
	Capacity float64        // bits per second; 0 if unknown
}

// allocation is one prefix of a customer.
type allocation struct {
	*profile
	prefix netip.Prefix
	since  float64 // Detector.observed when it was added
}

// Detector learns baselines and finds attacks. Its methods are for one goroutine, unless they say otherwise.
type Detector struct {
	settings             Settings
	log                  *slog.Logger
	metrics              *metrics
	maxSamples, maxZones int
	inbox                inbox
	thinner

	now             time.Time
	lastFlow        time.Time
	observed        float64 // seconds in which flows arrived
	customers       []Customer
	unsupported     map[int][]flowspec.ComponentType // by the bits of an address
	allocations     *bart.Table[*allocation]
	zones           []*zone
	byPrefix        map[netip.Prefix]*zone
	perZone         int
	episodes        int
	orphans         []Report // ends of attacks whose prefix left the inventory
	buffer, scratch []sample
	stepper         *sender // of Step
}

// New returns a detector without customers.
func New(cfg Config, log *slog.Logger) *Detector {
	cfg.Settings.Learn = cmp.Or(cfg.Settings.Learn, defaultLearn)
	return &Detector{
		settings: cfg.Settings, log: log, metrics: newMetrics(),
		maxSamples: int(cfg.Memory * 5 / 8 / sampleSize), maxZones: int(cfg.Memory / 4 / zoneSize), perZone: maxPerZone,
		inbox:       inbox{index: map[netip.Addr]uint16{}, mitigated: map[string]bool{}},
		thinner:     thinner{random: rand.New(rand.NewPCG(cfg.Seed, 0))},
		allocations: &bart.Table[*allocation]{}, byPrefix: map[netip.Prefix]*zone{},
	}
}

// SetCustomers replaces the inventory. Zones that keep their customer keep their baseline; new prefixes are learned first.
func (d *Detector) SetCustomers(customers []Customer) {
	table := &bart.Table[*allocation]{}
	for _, c := range customers {
		p := d.settings.profile(c)
		for _, prefix := range c.Prefixes {
			a := &allocation{profile: p, prefix: prefix, since: d.observed}
			if old, ok := d.allocations.Get(prefix); ok && old.ID == c.ID {
				a.since = old.since
			}
			table.Insert(prefix, a)
		}
	}
	d.customers, d.allocations = customers, table
	d.removeZones(func(z *zone) bool {
		owner, ok := table.LookupPrefix(z.prefix)
		if ok && owner.ID == z.owner.ID && zoneOf(owner.prefix, z.prefix.Addr()) == z.prefix {
			z.owner = owner
			return false
		}
		if a := z.attack(); a != nil {
			a.Ended = true
			d.orphans = append(d.orphans, a.reports()...)
		}
		return true
	})
}

func (d *Detector) removeZones(remove func(*zone) bool) {
	d.zones = slices.DeleteFunc(d.zones, func(z *zone) bool {
		gone := remove(z)
		if gone {
			delete(d.byPrefix, z.prefix)
		}
		return gone
	})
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
	d.distribute()
	// Time without any flows says nothing about the usual traffic.
	flowing := now.Sub(d.lastFlow) < exporterSilence
	if flowing {
		d.observed += elapsed
	}
	for _, z := range d.zones {
		if flowing || z.episode != nil {
			z.measure(elapsed)
		}
	}
	active := d.trigger(elapsed)
	d.analyzeDue(active)
	reports, attacks := d.orphans, 0
	for _, z := range active {
		if z.attack() != nil {
			attacks++
			reports = append(reports, d.follow(z, elapsed)...)
		} else if e := z.episode; e.age-e.triggered > reportInterval {
			z.episode = nil
		}
	}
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
	d.orphans, d.episodes = nil, len(active)
	d.limitMemory()
	return reports
}

// distribute hands the waiting samples to their zones.
func (d *Detector) distribute() {
	samples, first := d.inbox.take(d.buffer)
	if d.buffer = samples; len(samples) > 0 {
		d.lastFlow = d.now
	}
	settled := d.now.Add(-d.settings.Learn)
	for i := range samples {
		s := &samples[i]
		owner, ok := d.allocations.Lookup(s.destination())
		if !ok {
			continue
		}
		prefix := zoneOf(owner.prefix, s.destination())
		z := d.byPrefix[prefix]
		if z == nil {
			if len(d.zones) >= d.maxZones {
				d.metrics.ignored.WithLabelValues("overload").Inc()
				continue
			}
			quiet := min(d.observed-owner.since, baselineTime)
			z = &zone{prefix: prefix, owner: owner, age: quiet, baseline: pool{Seconds: quiet}}
			d.zones, d.byPrefix[prefix] = append(d.zones, z), z
		}
		s.classify()
		// What a new exporter shows is new to the baseline, not to the customer.
		s.passive = d.ready(owner) && first[s.exporter].After(settled) || owner.trusts(s.source())
		z.fresh = append(z.fresh, *s)
	}
}

// spread is excess of one kind in several zones.
type spread struct {
	rate  signature.Rate
	zones int
}

func (s spread) with(r signature.Rate) spread { return spread{s.rate.Plus(r), s.zones + 1} }

// trigger opens episodes and records their samples. It returns the zones that have one.
func (d *Detector) trigger(elapsed float64) (active []*zone) {
	type key struct {
		*profile
		class class
	}
	carpets := map[key]spread{}
	var candidates []*zone
	for _, z := range d.zones {
		if z.episode != nil || d.ready(z.owner) && z.excess().Packets > 0 {
			candidates = append(candidates, z)
			for c := range classes {
				if r := z.meters[c].excess(); r.Packets > 0 {
					carpets[key{z.owner.profile, c}] = carpets[key{z.owner.profile, c}].with(r)
				}
			}
		}
	}
	perTick := min(max(d.maxSamples/4/usualTimeout/(d.episodes+1), 8), 400)
	for _, z := range candidates {
		// The meters lag, so they trigger early. The threshold itself is checked against the samples.
		triggered := z.excess().Reaches(z.owner.threshold.Times(0.5))
		for c := range classes {
			all := carpets[key{z.owner.profile, c}]
			triggered = triggered || all.zones >= carpetZones && all.rate.Reaches(z.owner.threshold) && z.meters[c].excess().Packets > 0
		}
		if z.episode == nil {
			if !triggered {
				continue
			}
			z.episode = &episode{}
		}
		d.scratch = slices.DeleteFunc(append(d.scratch[:0], z.fresh...), func(s sample) bool { return s.passive })
		z.episode.record(pool{slices.Clone(d.thin(d.scratch, perTick)), elapsed})
		if triggered {
			z.episode.trigger(z.excess())
		}
		active = append(active, z)
	}
	return active
}

func (d *Detector) analyzeDue(active []*zone) {
	type key struct {
		*profile
		vector attack.Vector
	}
	carpets := map[key]spread{}
	var due []*zone
	for _, z := range active {
		if e := z.episode; e.last.Vector != "" && (e.attack == nil || e.attack.unseen < reportInterval) {
			carpets[key{z.owner.profile, e.last.Vector}] = carpets[key{z.owner.profile, e.last.Vector}].with(e.last.Excess)
		}
		if z.episode.due() {
			due = append(due, z)
		}
	}
	waited := func(z *zone) float64 {
		if z.excess().Reaches(z.owner.threshold) { // ahead of mere refreshes
			return reportInterval * (z.episode.age - z.episode.analyzed + 1)
		}
		return z.episode.age - z.episode.analyzed
	}
	slices.SortStableFunc(due, func(a, b *zone) int { return cmp.Compare(waited(b), waited(a)) })
	for _, z := range due[:min(len(due), maxAnalyses)] {
		var elsewhere signature.Rate
		if all := carpets[key{z.owner.profile, z.episode.last.Vector}]; all.zones >= carpetZones {
			elsewhere = all.rate.Plus(z.episode.last.Excess.Times(-1))
		}
		d.analyze(z, elsewhere)
	}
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
	if len(d.zones) < d.maxZones {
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
	d.removeZones(func(z *zone) bool { return z.episode == nil && packets(z) <= rates[len(rates)/8] })
}
