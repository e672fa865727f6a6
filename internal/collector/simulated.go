package collector

import (
	"context"
	"log/slog"
	"net/netip"
	"time"

	"github.com/tidegate/tidegate/internal/flow"
	"github.com/tidegate/tidegate/internal/flow/decode"
)

// DefaultMinutes is the default for Config.Minutes. It equals the period of past traffic that the
// harm check examines to estimate how much legitimate traffic a rule would drop.
const DefaultMinutes = 30

// Simulated is a Collector's store of recent flows that runs in simulated time, for replays. It has
// no sockets, files or hourly totals, and is not safe for concurrent use.
type Simulated struct {
	flow.Sampler
	flow.Live
	flow.Learner

	c *Collector
}

// NewSimulated returns an empty store whose clock is set to start. It uses the fields Minutes,
// Memory and Learned of cfg.
func NewSimulated(cfg Config, start time.Time) *Simulated {
	c := &Collector{cfg: cfg, log: slog.New(slog.DiscardHandler), limits: newQueryLimits(cfg.Memory), querySlots: make(chan struct{}, maxRingQueries)}
	c.ring = newRing(cfg.Minutes, cfg.ringMemory(), newServicePortSet(), start)
	c.ring.noReaders = true // No query runs while flows are added.
	c.now = func() time.Time { return c.ring.now }
	c.addresses.Store(&[]netip.Addr{})
	c.in.exporterIndexes = map[netip.Addr]uint16{}
	c.createLanes()
	return &Simulated{Sampler: c, Live: c, Learner: c, c: c}
}

// Advance moves the simulated clock forward to the given time. It ignores earlier times.
func (s *Simulated) Advance(now time.Time) {
	if now.After(s.c.ring.now) {
		s.c.ring.advance(now)
	}
}

// Add stores a flow that has passed the Sieve.
func (s *Simulated) Add(f *decode.Flow) {
	if idx, ok := s.markExporterSeen(f.Exporter); ok {
		var one [1]record
		one[0].set(f, idx)
		s.c.ring.add(one[:])
	}
}

// AddDatagram records that the datagram's exporter is alive, and how much of its data was lost.
func (s *Simulated) AddDatagram(g decode.Datagram) {
	if idx, ok := s.markExporterSeen(g.Exporter); ok {
		s.c.in.exporters[idx].deliveries.add(s.c.now(), g.Delivery)
	}
}

// markExporterSeen records that an exporter is alive, and returns its index. It returns false if
// the exporter is new and maxExporters has been reached.
func (s *Simulated) markExporterSeen(exporter netip.Addr) (uint16, bool) {
	in := &s.c.in
	if !exporter.IsValid() { // Stored flows may lack the exporter's address.
		exporter = netip.IPv4Unspecified()
	}
	if len(in.exporterIndexes) >= maxExporters {
		if _, known := in.exporterIndexes[exporter]; !known {
			return 0, false
		}
	}
	idx := s.c.exporterIndex(exporter)
	in.exporters[idx].RecordArrival(s.c.now())
	return idx, true
}

// Sum implements flow.Store.
func (s *Simulated) Sum(_ context.Context, q flow.SumQuery) (*flow.SumResult, error) {
	ring := s.c.ring
	answer, err := s.c.sumRecent(&q, ring.viewBetween(q.From, q.To), ring.services, ring.now)
	if err == nil {
		answer.Missing = max(ring.firstFlowTime().Sub(q.From), 0)
	}
	return answer, err
}
