// Package collectorhealth tracks whether the flow collectors are able to detect an attack.
//
// Each collector reports to all nodes that it knows, and the nodes exchange these reports outside
// the raft log. Package api handles both. Every node can therefore answer status queries, and a new
// leader can alert immediately.
//
// A Registry holds the latest reports, and evaluates them into a summary and a list of problems for
// packages api, notify and rollout. File persists a Registry, and Metrics exports it to Prometheus.
//
// Clocks of different machines are never compared. Each message carries its sender's current time,
// and the receiver converts all timestamps in the message to its own clock.
package collectorhealth

import (
	"cmp"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidegate/tidegate/internal/lib/skew"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

const (
	// ReportEvery is the interval at which collectors send reports and nodes exchange them.
	ReportEvery = 5 * time.Second
	// SyncTimeout limits the duration of an exchange between nodes, and thereby the error of a
	// converted timestamp.
	SyncTimeout = 2 * time.Second
	// minTimeAdvance is the margin by which a timestamp from another node must exceed the local one
	// to count as newer. It must be greater than SyncTimeout, or two nodes would keep a dead
	// collector alive by passing its last report back and forth.
	minTimeAdvance = 3 * time.Second

	// MaxCollectors is the maximum number of collectors per detector. A cluster usually has three.
	MaxCollectors = 64
	// MaxExporters is the maximum number of exporters per collector. It matches the collector's own
	// limit.
	MaxExporters = 4096
	// maxForgotten limits the number of entries in Registry.forgotten, the record of removed
	// collectors and exporters. The oldest entry is dropped first.
	maxForgotten = 4096
)

// ErrTooMany is returned for a new collector if its detector already has MaxCollectors collectors
// and none of them is down.
var ErrTooMany = errors.New("the detector has too many collectors; forget retired ones with: tidegate detector forget NAME")

// collectorKey identifies a collector. It includes the detector, so that one detector cannot
// overwrite the reports of another detector's collectors.
type collectorKey struct{ detector, name string }

func collectorKeyOf(c *pb.Collector) collectorKey { return collectorKey{c.GetDetector(), c.GetName()} }

// Registry holds the latest report of each collector that a node knows, and the port readings of
// customers' lines. It is safe for concurrent use.
type Registry struct {
	// LogTime reads the clock of the raft log, as (*controller.Controller).LogTime does. It must be set
	// before the Registry is used. If it is nil, the wall clock stands in for it.
	LogTime func() (now time.Time, known bool)

	wall    func() time.Time
	started time.Time

	mu sync.Mutex // guards the fields below
	// The values of collectors are replaced, never modified in place.
	collectors map[collectorKey]*pb.Collector
	// awaitedSince holds, for each exporter that a collector has not heard from since its start, the
	// time of the collector's first start after the exporter's last datagram.
	awaitedSince map[collectorKey]map[string]time.Time
	// forgotten records the collectors and exporters that were removed, so that their old reports
	// are not accepted again. It maps a collector name or an exporter address to the time of the
	// removal.
	forgotten map[string]time.Time
	// lines maps customer IDs to their lines. The map is replaced, never modified in place.
	lines   map[string]customerLine
	savedAt time.Time // when the loaded file was written
}

// New returns an empty Registry.
func New(now func() time.Time) *Registry {
	return &Registry{
		wall: now, started: now(), collectors: map[collectorKey]*pb.Collector{},
		awaitedSince: map[collectorKey]map[string]time.Time{}, forgotten: map[string]time.Time{},
	}
}

// now reads the Registry's own clock, on which all its timestamps are. That clock starts at the wall
// time and then follows the monotonic clock, so no step of the wall clock changes the age of a report.
func (r *Registry) now() time.Time { return r.started.Add(r.wall().Sub(r.started)) }

// logNow returns the time to compare with those in a policy.State, such as the end of a quarantine.
func (r *Registry) logNow() time.Time {
	if r.LogTime != nil {
		if now, known := r.LogTime(); known {
			return now
		}
	}
	return r.wall()
}

// wallLead returns how far the wall clock has been set forward since the Registry was created.
func (r *Registry) wallLead() time.Duration { return skew.Step(r.started, r.wall()) }

// Empty reports whether no collector is known.
func (r *Registry) Empty() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return len(r.collectors) == 0
}

// Report stores the report c, which was received directly from a collector, and takes ownership of
// it. The argument sentAt is the send time on the collector's clock.
func (r *Registry) Report(detector string, c *pb.Collector, sentAt time.Time) error {
	c.Detector = detector
	c.LastContact = timestamppb.New(sentAt)
	shiftTimes(c, r.now().Sub(sentAt))

	r.mu.Lock()
	defer r.mu.Unlock()
	old := r.collectors[collectorKeyOf(c)]
	for old == nil && r.collectorCount(detector) >= MaxCollectors {
		if !r.evictLongestDownCollector(detector) {
			return ErrTooMany
		}
	}
	r.storeMerged(c, old)
	return nil
}

// evictLongestDownCollector removes the detector's collector that has been down the longest. It
// returns false if none is down. The caller must hold mu.
func (r *Registry) evictLongestDownCollector(detector string) bool {
	var oldest *pb.Collector
	contact := r.now().Add(-downAfter)
	for k, c := range r.collectors {
		if k.detector == detector && c.GetLastContact().AsTime().Before(contact) {
			oldest = c
			contact = c.GetLastContact().AsTime()
		}
	}
	if oldest == nil {
		return false
	}
	// The margin is needed because other nodes may know a slightly later contact time.
	r.forget(oldest.GetName(), contact.Add(minTimeAdvance))
	return true
}

// HasDetector reports whether any known collector has reported with the certificate of the named
// detector.
func (r *Registry) HasDetector(detector string) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.collectorCount(detector) > 0
}

func (r *Registry) collectorCount(detector string) int {
	n := 0
	for k := range r.collectors {
		if k.detector == detector {
			n++
		}
	}
	return n
}

// storeMerged stores a copy of the report c. It adds the exporters that appear only in the argument
// other, a second report of the same collector, which may be nil. The merge is needed because a
// restarted collector does not know about routers that have stopped exporting. Forgotten collectors
// and exporters are dropped. The caller must hold mu.
func (r *Registry) storeMerged(c, other *pb.Collector) {
	if r.isForgotten(c.GetName(), c.GetLastContact()) {
		delete(r.collectors, collectorKeyOf(c))
		delete(r.awaitedSince, collectorKeyOf(c))
		return
	}
	merged := shallowCopy(c)
	merged.Exporters = nil
	seen := map[string]bool{}
	for i, e := range slices.Concat(c.GetExporters(), other.GetExporters()) {
		keep := !seen[e.GetAddress()] && !r.isForgotten(e.GetAddress(), e.GetLastDatagram())
		seen[e.GetAddress()] = true
		if !keep || len(merged.GetExporters()) >= MaxExporters {
			continue
		}
		if i >= len(c.GetExporters()) {
			e = proto.CloneOf(e)
			e.State = exporterState(other, e) // See exporterState for the use of this state.
		}
		merged.Exporters = append(merged.Exporters, e)
	}
	r.limitRestartGrace(merged)
	r.collectors[collectorKeyOf(c)] = merged
}

// limitRestartGrace marks the exporters of c as silent that it has awaited for too long, counted from
// its first restart. A collector in a crash loop reports at each start, so it is never down, and its
// uptime never reaches the limit. The caller must hold mu, and own the slice c.Exporters.
func (r *Registry) limitRestartGrace(c *pb.Collector) {
	before, awaited := r.awaitedSince[collectorKeyOf(c)], map[string]time.Time{}
	for i, e := range c.GetExporters() {
		if !isAwaited(c, e) {
			continue
		}
		since := before[e.GetAddress()]
		if since.Before(e.GetLastDatagram().AsTime()) {
			since = c.GetStarted().AsTime()
		}
		awaited[e.GetAddress()] = since
		if c.GetLastContact().AsTime().Sub(since) >= silenceLimit(e) {
			c.Exporters[i] = proto.CloneOf(e)
			c.Exporters[i].State = silent
		}
	}
	r.awaitedSince[collectorKeyOf(c)] = awaited
}

func (r *Registry) isForgotten(name string, lastHeard *timestamppb.Timestamp) bool {
	at, ok := r.forgotten[name]
	return ok && !lastHeard.AsTime().After(at)
}

// HasName reports whether name is the name of a known collector or the address of a known exporter.
func (r *Registry) HasName(name string) bool {
	named := func(e *pb.Exporter) bool { return e.GetAddress() == name }
	return slices.ContainsFunc(r.sortedCollectors(), func(c *pb.Collector) bool {
		return c.GetName() == name || slices.ContainsFunc(c.GetExporters(), named)
	})
}

// Forget removes the collector with the given name, or the exporter with the given address, until
// it sends data again.
func (r *Registry) Forget(name string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.forget(name, r.now())
}

// forget marks name as forgotten at the given time, and removes matching collectors and exporters
// that have sent nothing since. The caller must hold mu.
func (r *Registry) forget(name string, at time.Time) {
	r.forgotten[name] = at
	if len(r.forgotten) > maxForgotten {
		byAge := func(a, b string) int { return r.forgotten[a].Compare(r.forgotten[b]) }
		delete(r.forgotten, slices.MinFunc(slices.Collect(maps.Keys(r.forgotten)), byAge))
	}
	for _, c := range r.collectors {
		r.storeMerged(c, nil)
	}
}

// sortedCollectors returns all collectors, sorted by detector and name.
func (r *Registry) sortedCollectors() []*pb.Collector {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.SortedFunc(maps.Values(r.collectors), func(a, b *pb.Collector) int {
		return cmp.Or(cmp.Compare(a.GetDetector(), b.GetDetector()), cmp.Compare(a.GetName(), b.GetName()))
	})
}

// shallowCopy returns a copy of c that shares its slices and timestamps.
func shallowCopy(c *pb.Collector) *pb.Collector {
	return &pb.Collector{
		Name: c.GetName(), Detector: c.GetDetector(), LastContact: c.GetLastContact(), Version: c.GetVersion(), LocalMode: c.GetLocalMode(),
		Started: c.GetStarted(), LastTick: c.GetLastTick(), Observe: c.GetObserve(), Load: c.GetLoad(),
		LostShare: c.GetLostShare(), LossySince: c.GetLossySince(), Exporters: c.GetExporters(), Customers: c.GetCustomers(),
		Shard: c.GetShard(), Shards: c.GetShards(), KafkaLag: c.GetKafkaLag(), KafkaProblem: c.GetKafkaProblem(),
		Services: c.GetServices(), InventoryIndex: c.GetInventoryIndex(), InventoryConfirmed: c.GetInventoryConfirmed(),
	}
}

// cloneWithoutCustomers returns a deep copy of c without the potentially long lists of customers
// and services.
func cloneWithoutCustomers(c *pb.Collector) *pb.Collector {
	out := shallowCopy(c)
	out.Customers = nil
	out.Services = nil
	return proto.CloneOf(out)
}

// shiftTimes adds the given offset to each timestamp in c, which converts the timestamps to another
// machine's clock.
func shiftTimes(c *pb.Collector, by time.Duration) {
	times := []**timestamppb.Timestamp{&c.LastContact, &c.Started, &c.LastTick, &c.LossySince, &c.InventoryConfirmed}
	for _, e := range c.GetExporters() {
		times = append(times, &e.LastDatagram, &e.LastFlow, &e.UnusedSince, &e.LossySince)
	}
	for _, t := range times {
		if *t != nil {
			*t = timestamppb.New((*t).AsTime().Add(by))
		}
	}
}
