// Package detect finds DDoS attacks in sampled flows, and reports them as an ordinary detector. Policies decide what is announced.
// `tidegate flows --detect` runs it on the collector's decoded flows.
//
// Each customer is a site, whose address space is divided into zones. A zone has cheap meters and a sampled baseline (zone.go). When
// the meters of a zone, a site or many sites trigger (trigger.go, campaign.go), an episode keeps the site's recent samples (episode.go).
// An analysis finds the victims (victims.go), and has package signature derive their rules (analysis.go). Probes, port counters and the usual traffic
// give the account of the line (account.go), which also sizes rate limits (feedback.go). An attack's rules are verified (verify.go), and it
// is followed to its end (incident.go). Detector has no clock; run.go connects it to real time and to the cluster.
package detect

import (
	"cmp"
	"log/slog"
	"math/rand/v2"
	"net/netip"
	"runtime"
	"slices"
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
	soleOwners           atomic.Pointer[bart.Table[*site]]
	fetched              atomic.Pointer[Inventory]
	handover             handover
	thinner

	now      time.Time
	rhythms  []rhythm    // by exporter
	heard    exporterSet // those that are not silent
	observed float64     // seconds in which flows arrived
	catchUp  float64     // seconds left in which flows may be the backlog of a stall
	overdue  func() bool // reports that the tick has used its time; nil in simulated time
	busy     float64     // share of the time in ticks

	customers   []Customer
	sites       []*site
	allocations *bart.Table[*allocation]
	network     campaign
	circuits    []*circuit
	transits    []*transit
	cluster     clusterLimits

	foreign         []*site                  // of other shards
	foreignByPrefix *bart.Table[*allocation] // nil for the prefixes of this shard; nil without shards
	foreignEpisodes int

	zones           []*zone
	byPrefix        map[netip.Prefix]*zone
	perZone         int
	episodes        int
	orphans         []AttackUpdate // ends of attacks whose targets left the inventory
	buffer, scratch []sample
	routes          []route // of the samples in buffer
	workers         []*worker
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
		handover:    handover{until: map[string]time.Time{}},
		shared:      sharedServices{complete: map[string]time.Time{}},
	}
	cfg.Settings.warnOfWideTrust(log)
	d.inbox.init(cfg.Seed, d.maxSamples/4)
	return d
}

// ready reports whether an allocation has been watched long enough.
func (d *Detector) ready(a *allocation) bool { return d.observed-a.since >= d.settings.Learn.Seconds() }

// Tick processes the flows since the last tick, and returns the reports that are due. Call it about once a second.
func (d *Detector) Tick(now time.Time) []AttackUpdate {
	elapsed := 1.0
	if !d.now.IsZero() {
		elapsed = min(max(now.Sub(d.now).Seconds(), 0.01), usualTimeout)
	}
	d.now = now
	d.takeShared()
	d.takePorts()
	d.distribute()
	flowing := d.markGaps(elapsed)
	if flowing {
		d.observed += elapsed
	}
	d.eachSite(func(_ *worker, s *site) {
		if flowing || len(d.buffer) > 0 || s.episode != nil {
			d.measure(s, elapsed)
		}
	})
	d.measureForeign(elapsed)

	active := d.trigger(elapsed)
	d.exchangeProbes(active)
	if !d.catchesUp(active, elapsed) {
		d.poolEvidence()
		d.analyzeDue(active)
	}
	reports := d.orphans
	d.orphans = nil
	attacks := 0
	for _, s := range active {
		reports = append(reports, d.follow(s, elapsed)...)
		attacks += len(s.attacks)
		if len(s.attacks) == 0 && s.episode.age-s.episode.triggered > reportInterval {
			d.closeEpisode(s)
		}
	}
	d.episodes = len(active)

	var ready atomic.Int64
	d.eachSite(func(w *worker, s *site) {
		learned := 0
		for _, z := range s.zones {
			if flowing {
				d.learn(w, z, elapsed)
			}
			if d.ready(z.owner) {
				learned++
			}
			z.fresh = emptied(z.fresh)
		}
		ready.Add(int64(learned))
		s.calm.Store(s.episode == nil && learned > 0 && learned == len(s.zones))
	})
	d.metrics.set(int(ready.Load()), len(d.zones)-int(ready.Load()), attacks)
	d.limitMemory()
	d.publish()
	return d.withoutDeferred(reports)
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
	z.owner.lastZone = z
}

// analyzeDue analyzes the sites that need it, the largest harm first, on all processors.
func (d *Detector) analyzeDue(active []*site) {
	d.countRules(active)
	due := slices.DeleteFunc(slices.Clone(active), func(s *site) bool { return !s.due() })
	slices.SortStableFunc(due, func(a, b *site) int { return cmp.Compare(b.urgency(), a.urgency()) })
	due = due[:min(len(due), maxAnalyses)]

	d.inParallel(runtime.GOMAXPROCS(0), len(due), 1, func(_ *worker, i, _ int) {
		if i == 0 || d.overdue == nil || !d.overdue() {
			d.analyze(due[i])
		}
	})
}

// limitMemory shrinks the largest baselines and forgets the quietest zones when memory is short.
func (d *Detector) limitMemory() {
	// Pending pools hold up to as much again as the baseline.
	needed := func(perZone int) (n int) {
		for _, z := range d.zones {
			n += min(cap(z.baseline.Samples), perZone) + min(cap(z.pending[0].Samples)+cap(z.pending[1].Samples), perZone)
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
			z.owner.lastZone = nil
		}
		return quiet(z)
	})
}
