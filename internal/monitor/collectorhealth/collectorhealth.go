// Package collectorhealth knows whether the collectors would see an attack. Each collector reports to all nodes that it knows, and the nodes
// exchange what they heard (package api does both), outside the log. So every node can answer, and a new leader alerts at once.
//
// No two clocks are compared: a message carries its sender's time, and all times in it are converted on arrival.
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

	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

const (
	// ReportEvery is how often collectors report, and nodes ask each other.
	ReportEvery = 5 * time.Second
	// SyncTimeout bounds an exchange between nodes, and so the error of a converted time.
	SyncTimeout = 2 * time.Second
	// newerBy is how much later a time from another node must be to count as news. It exceeds SyncTimeout, or two nodes would keep a dead
	// collector alive by handing its last report back and forth.
	newerBy = 3 * time.Second

	// MaxCollectors bounds the collectors of one detector. A cluster usually has three.
	MaxCollectors = 64
	// MaxExporters is as many as a collector keeps.
	MaxExporters = 4096
	// maxForgotten bounds the names that stay forgotten; the oldest gives way.
	maxForgotten = 4096
)

// ErrTooMany is returned for a collector beyond MaxCollectors that all report.
var ErrTooMany = errors.New("the detector has too many collectors; forget retired ones with: tidegate detector forget NAME")

// key names a collector. A detector cannot speak for the collectors of another.
type key struct{ detector, name string }

func keyOf(c *pb.Collector) key { return key{c.GetDetector(), c.GetName()} }

// Registry is what a node knows of collectors. It is safe for concurrent use.
type Registry struct {
	now     func() time.Time
	started time.Time

	mu         sync.Mutex              // guards the fields below
	collectors map[key]*pb.Collector   // replaced, never modified
	forgotten  map[string]time.Time    // by the name of a collector, or the address of an exporter
	lines      map[string]customerLine // by customer; replaced, never modified
	savedAt    time.Time               // of the file that was loaded
}

// New returns an empty Registry.
func New(now func() time.Time) *Registry {
	return &Registry{now: now, started: now(), collectors: map[key]*pb.Collector{}, forgotten: map[string]time.Time{}}
}

// Empty reports whether no collector is known.
func (r *Registry) Empty() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return len(r.collectors) == 0
}

// Report takes a collector's own report, and keeps c. SentAt is the collector's clock.
func (r *Registry) Report(detector string, c *pb.Collector, sentAt time.Time) error {
	c.Detector = detector
	c.LastContact = timestamppb.New(sentAt)
	shift(c, r.now().Sub(sentAt))

	r.mu.Lock()
	defer r.mu.Unlock()
	old := r.collectors[keyOf(c)]
	for old == nil && r.countOf(detector) >= MaxCollectors {
		if !r.evict(detector) {
			return ErrTooMany
		}
	}
	r.put(c, old)
	return nil
}

// evict forgets the collector of a detector that has been down for longest, and reports whether there is one. mu is held.
func (r *Registry) evict(detector string) bool {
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
	r.forget(oldest.GetName(), contact.Add(newerBy)) // other nodes may know a slightly later time
	return true
}

// HasDetector reports whether some collector has reported with a detector's certificate.
func (r *Registry) HasDetector(detector string) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.countOf(detector) > 0
}

func (r *Registry) countOf(detector string) int {
	n := 0
	for k := range r.collectors {
		if k.detector == detector {
			n++
		}
	}
	return n
}

// put stores a copy of c, with the exporters that only other has: a restarted collector does not know that a router has fallen
// silent. It leaves out what was forgotten. Other may be nil. mu is held.
func (r *Registry) put(c, other *pb.Collector) {
	if r.isForgotten(c.GetName(), c.GetLastContact()) {
		delete(r.collectors, keyOf(c))
		return
	}
	merged := shallow(c)
	merged.Exporters = nil
	seen := map[string]bool{}
	for _, e := range slices.Concat(c.GetExporters(), other.GetExporters()) {
		keep := !seen[e.GetAddress()] && !r.isForgotten(e.GetAddress(), e.GetLastDatagram())
		seen[e.GetAddress()] = true
		if keep && len(merged.GetExporters()) < MaxExporters {
			merged.Exporters = append(merged.Exporters, e)
		}
	}
	r.collectors[keyOf(c)] = merged
}

func (r *Registry) isForgotten(name string, lastHeard *timestamppb.Timestamp) bool {
	at, ok := r.forgotten[name]
	return ok && !lastHeard.AsTime().After(at)
}

// Knows reports whether there is a collector of a name, or an exporter with that address.
func (r *Registry) Knows(name string) bool {
	named := func(e *pb.Exporter) bool { return e.GetAddress() == name }
	return slices.ContainsFunc(r.all(), func(c *pb.Collector) bool {
		return c.GetName() == name || slices.ContainsFunc(c.GetExporters(), named)
	})
}

// Forget drops a collector or an exporter until it is heard again.
func (r *Registry) Forget(name string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.forget(name, r.now())
}

// forget is called with mu held.
func (r *Registry) forget(name string, at time.Time) {
	r.forgotten[name] = at
	if len(r.forgotten) > maxForgotten {
		byAge := func(a, b string) int { return r.forgotten[a].Compare(r.forgotten[b]) }
		delete(r.forgotten, slices.MinFunc(slices.Collect(maps.Keys(r.forgotten)), byAge))
	}
	for _, c := range r.collectors {
		r.put(c, nil)
	}
}

// all returns the collectors by detector and name.
func (r *Registry) all() []*pb.Collector {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.SortedFunc(maps.Values(r.collectors), func(a, b *pb.Collector) int {
		return cmp.Or(cmp.Compare(a.GetDetector(), b.GetDetector()), cmp.Compare(a.GetName(), b.GetName()))
	})
}

// shallow returns a copy of c that shares its lists and times.
func shallow(c *pb.Collector) *pb.Collector {
	return &pb.Collector{
		Name: c.GetName(), Detector: c.GetDetector(), LastContact: c.GetLastContact(), Version: c.GetVersion(), LocalMode: c.GetLocalMode(),
		Started: c.GetStarted(), LastTick: c.GetLastTick(), Observe: c.GetObserve(), Load: c.GetLoad(),
		LostShare: c.GetLostShare(), LossySince: c.GetLossySince(), Exporters: c.GetExporters(), Customers: c.GetCustomers(),
		Shard: c.GetShard(), Shards: c.GetShards(), KafkaLag: c.GetKafkaLag(), KafkaProblem: c.GetKafkaProblem(),
		Services: c.GetServices(), InventoryIndex: c.GetInventoryIndex(), InventoryConfirmed: c.GetInventoryConfirmed(),
	}
}

// withoutCustomers returns a deep copy of c without its long lists, the customers and their services.
func withoutCustomers(c *pb.Collector) *pb.Collector {
	out := shallow(c)
	out.Customers = nil
	out.Services = nil
	return proto.CloneOf(out)
}

// shift converts the times of c to another clock.
func shift(c *pb.Collector, by time.Duration) {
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
