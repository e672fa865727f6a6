package collector

import (
	"context"
	"log/slog"
	"net/netip"
	"time"

	"github.com/tidegate/tidegate/internal/flow"
	"github.com/tidegate/tidegate/internal/flow/decode"
)

// DefaultMinutes is the usual Config.Minutes. It is as far as the harm check looks back.
const DefaultMinutes = 30

// Simulated is a Collector's store of recent flows in simulated time, for replays. It has no sockets, files or hourly sums, and is for
// one goroutine.
type Simulated struct {
	flow.Sampler
	flow.Live
	flow.Learner

	c *Collector
}

// NewSimulated returns an empty store. It uses Minutes, Memory and Learned of the configuration.
func NewSimulated(cfg Config, start time.Time) *Simulated {
	c := &Collector{cfg: cfg, log: slog.New(slog.DiscardHandler), limits: newLimits(cfg.Memory), answers: make(chan struct{}, maxAnswers)}
	c.ring = newRing(cfg.Minutes, cfg.ringMemory(), newServices(), start)
	c.ring.unread = true // no query runs while flows are added
	c.now = func() time.Time { return c.ring.now }
	c.addresses.Store(&[]netip.Addr{})
	c.in.places = map[netip.Addr]uint16{}
	c.openLanes()
	return &Simulated{Sampler: c, Live: c, Learner: c, c: c}
}

// Advance sets the clock.
func (s *Simulated) Advance(now time.Time) {
	if now.After(s.c.ring.now) {
		s.c.ring.advance(now)
	}
}

// Add keeps a flow that has passed the Sieve.
func (s *Simulated) Add(f *decode.Flow) {
	if place, ok := s.hear(f.Exporter); ok {
		var one [1]record
		one[0].set(f, place)
		s.c.ring.add(one[:])
	}
}

// AddDatagram notes that an exporter is alive, and how many of its datagrams were lost.
func (s *Simulated) AddDatagram(g decode.Datagram) {
	if place, ok := s.hear(g.Exporter); ok {
		s.c.in.exporters[place].deliveries.add(s.c.now(), g.Delivery)
	}
}

// hear returns an exporter's place, or false if there are too many exporters.
func (s *Simulated) hear(exporter netip.Addr) (uint16, bool) {
	in := &s.c.in
	if !exporter.IsValid() { // stored flows may lack it
		exporter = netip.IPv4Unspecified()
	}
	if len(in.places) >= maxExporters {
		if _, known := in.places[exporter]; !known {
			return 0, false
		}
	}
	place := s.c.place(exporter)
	in.exporters[place].last = s.c.now()
	return place, true
}

// Sum implements flow.Store.
func (s *Simulated) Sum(_ context.Context, q flow.SumQuery) (*flow.SumResult, error) {
	ring := s.c.ring
	answer, err := s.c.recent(&q, ring.between(q.From, q.To), ring.services, ring.now)
	if err == nil {
		answer.Missing = max(ring.firstFlow().Sub(q.From), 0)
	}
	return answer, err
}
