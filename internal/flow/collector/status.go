package collector

import (
	"slices"
	"time"

	"github.com/tidegate/tidegate/internal/flow/decode"
)

// Status is the state of a collector. Its shares and rates are those of the last statusPeriod.
type Status struct {
	Load          float64 // share of the time in which datagrams were being read; near 1, datagrams are lost
	Lost          float64 // share of the datagrams that the kernel dropped
	LostDatagrams uint64  // since the start
	Shedding      bool    // it is overloaded, and thins the flows to the busiest destinations
	Exporters     []ExporterStatus
}

// ExporterStatus is the state of an exporter that was heard since the start.
type ExporterStatus struct {
	decode.Status
	LastDatagram   time.Time
	FlowsPerSecond float64
	Lost           float64 // share of its datagrams or records that did not arrive, by their sequence numbers
	Corrected      bool    // the weight of its flows is raised to make up for loss
}

// statusPeriod is short enough for an alert within 90 s, and long enough to smooth the bursts of a flow cache.
const statusPeriod = 30 * time.Second

// Status returns the current state, with the exporters sorted by address. It is safe for concurrent use.
func (c *Collector) Status() Status {
	s := c.intakeStatus()
	for i := range s.Exporters {
		e := &s.Exporters[i]
		e.Status = c.decoderStatus(e.Address)
	}
	slices.SortFunc(s.Exporters, func(a, b ExporterStatus) int { return a.Address.Compare(b.Address) })
	return s
}

// intakeStatus is Status without what the decoders know.
func (c *Collector) intakeStatus() Status {
	in := &c.in
	in.mu.Lock()
	defer in.mu.Unlock()
	now := c.now()
	from := now.Add(-statusPeriod)
	s := Status{Lost: 1 - in.deliveries.share(from, now), LostDatagrams: in.lost, Shedding: in.shedder.active(now)}
	for _, socket := range c.sockets {
		s.Load += socket.busy.perSecond(from, now) / 1e6
	}
	s.Load = min(s.Load+in.feeding.perSecond(from, now)/1e6, 1)
	for i := range in.exporters {
		e := &in.exporters[i]
		s.Exporters = append(s.Exporters, ExporterStatus{
			Status:         decode.Status{Address: e.address},
			LastDatagram:   e.last,
			FlowsPerSecond: e.flows.perSecond(latest(from, e.first), now),
			Lost:           1 - e.deliveries.share(from, now),
			Corrected:      e.corrected.After(from),
		})
	}
	return s
}
