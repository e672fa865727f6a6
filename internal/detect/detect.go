// Package detect finds DDoS attacks in sampled flows and reports them to the cluster as signals, as
// any other detector would. The cluster's policies decide what is announced. The command `tidegate
// flows --detect` runs a [Detector] on the collector's decoded flows, internal/collector/replay runs one in
// simulated time, and package heartbeat reports its status.
//
// Each customer (customerState) has its address space divided into zones, usually a /24 or /48. A
// zone has a meter for each traffic class and a baseline of learned samples. Traffic above the
// normal rate is called excess. [Detector.Tick] runs these stages once a second:
//  1. It distributes the new samples to their zones and updates the meters (distribute.go,
//     zone.go).
//  2. It opens an anomaly for each customer with excess or a full line (trigger.go, campaign.go,
//     transit.go). The anomaly buffers the customer's recent samples (anomaly.go).
//  3. It assesses the customer's line from probes, port counters and any drop in the baseline
//     traffic (assessment.go, health.go), and passes the assessment to the capacity search of
//     package congestion (capacity_search.go).
//  4. It finds the victims (victims.go), derives their rules with package signature (analysis.go),
//     and checks that discards do no harm (verify.go), also after their flood (watch.go).
//  5. It tracks each attack until it ends, and returns an [AttackUpdate] when a report is due. An
//     attack (attackState) has up to three signals (attackSignal), whose states package lifecycle
//     determines.
//  6. It adds the samples of zones that are not under attack to their baselines (zone.go).
//
// Between two ticks, [Detector.AnalyzeEvidence] reports a flood of unwanted traffic as soon as its
// samples prove it (evidence.go).
//
// The tuning parameters are in params.go. docs/contributing/detector.md has an overview of the
// algorithm, with its state diagrams.
//
// Tick takes the time as an argument, so it can run in simulated time. [Detector.Run] connects it
// to the real clock and to the cluster.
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

// Config configures a Detector.
type Config struct {
	Settings Settings
	Memory   int64  // budget for samples and zones, in bytes
	Seed     uint64 // seeds downsampling and attack IDs
	Shard    shard.Shard
}

// Detector learns traffic baselines and detects attacks. Its methods must be called from a single
// goroutine, unless their documentation states that they are safe for concurrent use.
type Detector struct {
	networkState
	seed                 uint64
	shard                shard.Shard
	log                  *slog.Logger
	metrics              *metrics
	maxSamples, maxZones int
	inbox                inbox
	view                 atomic.Pointer[publishedView]
	soleOwners           atomic.Pointer[bart.Table[*customerState]]
	inventoryVersion     atomic.Pointer[InventoryVersion]
	handover             handover
	downsampler

	// catchUpLeft is the number of seconds for which arriving flows may still be a backlog that
	// built up while the collector was stalled.
	catchUpLeft float64
	// isTickOverdue reports whether the current tick has used up its time. It is nil in simulated
	// time.
	isTickOverdue func() bool
	busyShare     float64 // share of the time spent in ticks
	// lastTickSeconds is the time that the samples in buffer cover.
	lastTickSeconds float64
	earlyAnalyses   int // number of early analyses since the last tick

	customers       []Customer
	networkCampaign campaign
	circuits        []*circuit

	foreignCustomers []*customerState // customers of other shards
	// foreignByPrefix maps the prefixes of other shards to their allocations, and the prefixes of
	// this shard to nil. It is nil if there is no sharding.
	foreignByPrefix  *bart.Table[*allocation]
	foreignAnomalies int

	zones          []*zone
	zoneCache      zoneCache
	samplesPerZone int
	anomalies      int
	// orphanedEnds holds the final updates of attacks whose targets have left the inventory.
	orphanedEnds    []AttackUpdate
	buffer, scratch []sample
	routes          []sampleRoute // one for each sample in buffer
	workers         []*worker
	stepSender      *sender // created by the first call of Step
}

// New returns a detector that has no customers yet.
func New(cfg Config, log *slog.Logger) *Detector {
	cfg.Settings.Learn = cmp.Or(cfg.Settings.Learn, defaultLearn)
	d := &Detector{
		networkState: networkState{
			settings:      cfg.Settings,
			allocations:   &bart.Table[*allocation]{},
			aggregates:    &bart.Table[*allocation]{},
			zonesByPrefix: map[netip.Prefix]*zone{},
			shared:        sharedServices{roundCompletedAt: map[string]time.Time{}},
		},
		seed:           cfg.Seed,
		shard:          cfg.Shard,
		log:            log,
		metrics:        newMetrics(),
		maxSamples:     int(cfg.Memory * sampleMemoryParts / memoryParts / sampleSize),
		maxZones:       int(cfg.Memory / zoneMemoryDivisor / zoneSize),
		samplesPerZone: maxPerZone,
		downsampler:    downsampler{random: rand.New(rand.NewPCG(cfg.Seed, 0))},
		handover:       handover{deferredUntil: map[string]time.Time{}},
	}
	d.inbox.init(cfg.Seed, d.maxSamples/inboxSizeDivisor)
	return d
}

// Tick processes the flows that have arrived since the last tick, and returns the attack updates
// that are due. Call it about once a second.
func (d *Detector) Tick(now time.Time) []AttackUpdate {
	elapsed := 1.0
	if !d.now.IsZero() {
		elapsed = min(max(now.Sub(d.now).Seconds(), shortestTick), typicalActiveTimeout)
	}
	d.now = now
	d.lastTickSeconds = elapsed
	d.earlyAnalyses = 0
	d.applySharedServices()
	d.applyPortReadings()
	d.distributeSamples()
	flowing := d.markGaps(elapsed)
	if flowing {
		d.observedSeconds += elapsed
	}
	d.forEachCustomer(func(_ *worker, s *customerState) {
		if flowing || len(d.buffer) > 0 || s.anomaly != nil {
			d.updateMeters(s, elapsed)
		}
	})
	d.updateForeignMeters(elapsed)

	active := d.triggerAnomalies(elapsed)
	d.exchangeProbes(active)
	if !d.skipStallBacklog(active, elapsed) {
		d.deriveCampaignSignatures()
		d.analyzeDueCustomers(active)
	}
	reports := d.orphanedEnds
	d.orphanedEnds = nil
	attacks := 0
	for _, s := range active {
		reports = append(reports, d.advanceAttacks(s, elapsed)...)
		attacks += len(s.attacks)
		if len(s.attacks) == 0 && s.anomaly.age-s.anomaly.triggeredAt > anomalyEndAfter {
			d.closeAnomaly(s)
		}
	}
	d.anomalies = len(active)
	for _, s := range d.customerStates {
		reports = append(reports, s.releaseHeldDiscards(elapsed)...)
	}

	var ready atomic.Int64
	d.forEachCustomer(func(w *worker, s *customerState) {
		learned := 0
		for _, z := range s.zones {
			if flowing {
				d.learn(w, z, elapsed)
			}
			if d.isLearned(z.owner) {
				learned++
			}
			z.fresh = reuseBuffer(z.fresh)
		}
		ready.Add(int64(learned))
		s.canDownsample.Store(s.anomaly == nil && learned > 0 && learned == len(s.zones))
	})
	d.metrics.set(int(ready.Load()), len(d.zones)-int(ready.Load()), attacks)
	d.limitMemory()
	d.publishView()
	return d.withoutDeferred(reports)
}

// findOrCreateZone returns the zone of address a in the allocation owner, and creates it if
// necessary. It returns nil if the zone does not exist and the zone limit has been reached.
func (d *Detector) findOrCreateZone(owner *allocation, a netip.Addr) *zone {
	prefix := owner.zonePrefix(a)
	z := d.zonesByPrefix[prefix]
	if z == nil && len(d.zones) < d.maxZones {
		quiet := min(d.observedSeconds-owner.since, baselineTime)
		z = &zone{prefix: prefix, owner: owner, age: quiet, baseline: sampleWindow{Seconds: quiet}}
		d.addZone(z)
	}
	return z
}

func (d *Detector) addZone(z *zone) {
	d.zones = append(d.zones, z)
	d.zonesByPrefix[z.prefix] = z
	z.owner.zones = append(z.owner.zones, z)
	z.owner.lastZone = z
}

// analyzeDueCustomers analyzes the customers that are due, most urgent first, on all processors. Once the
// tick is overdue, it skips all but the most urgent one.
func (d *Detector) analyzeDueCustomers(active []*customerState) {
	d.countRules(active)
	due := slices.DeleteFunc(slices.Clone(active), func(s *customerState) bool { return !s.isAnalysisDue() })
	slices.SortStableFunc(due, func(a, b *customerState) int { return cmp.Compare(b.urgency(), a.urgency()) })
	due = due[:min(len(due), maxAnalyses)]

	d.inParallel(runtime.GOMAXPROCS(0), len(due), 1, func(_ *worker, i, _ int) {
		if i == 0 || d.isTickOverdue == nil || !d.isTickOverdue() {
			due[i].applyMeterFeedback(d.analyze(due[i]))
		}
	})
}

// limitMemory adjusts the size limit of the baselines to the memory budget. If the zone limit has
// been reached, it also removes the zones with the least traffic.
func (d *Detector) limitMemory() {
	// A zone's pending samples can take as much memory again as its baseline.
	needed := func(perZone int) (n int) {
		for _, z := range d.zones {
			n += min(cap(z.baseline.Samples), perZone) + min(cap(z.pending[0].Samples)+cap(z.pending[1].Samples), perZone)
		}
		return n
	}
	d.samplesPerZone = min(d.samplesPerZone+d.samplesPerZone/perZoneGrowthDivisor, maxPerZone)
	for d.samplesPerZone > minPerZone && needed(d.samplesPerZone) > d.maxSamples {
		d.samplesPerZone = max(d.samplesPerZone*(perZoneShrinkDivisor-1)/perZoneShrinkDivisor, minPerZone)
	}
	if len(d.zones) < d.maxZones || len(d.zones) == 0 {
		return
	}
	packets := func(z *zone) (n float64) {
		for i := range z.meters {
			n += z.meters[i].usual.Packets + z.meters[i].recent.Packets/evictionRecentDivisor
		}
		return n
	}
	rates := make([]float64, len(d.zones))
	for i, z := range d.zones {
		rates[i] = packets(z)
	}
	slices.Sort(rates)
	quiet := func(z *zone) bool { return packets(z) <= rates[len(rates)/evictionDivisor] && !z.underAttack }
	for _, s := range d.customerStates {
		s.zones = slices.DeleteFunc(s.zones, quiet)
	}
	clear(d.zoneCache[:])
	d.zones = slices.DeleteFunc(d.zones, func(z *zone) bool {
		if quiet(z) {
			delete(d.zonesByPrefix, z.prefix)
			z.owner.lastZone = nil
		}
		return quiet(z)
	})
}
