package collector

import (
	"slices"
	"time"

	"github.com/tidegate/tidegate/internal/flow/decode"
)

// Status describes the state of a collector. Its fractions and rates cover the last statusPeriod.
type Status struct {
	// Load is the fraction of the time spent processing datagrams. When it approaches 1, the
	// collector starts to lose datagrams.
	Load float64
	// Lost is the fraction of the datagrams that the kernel dropped.
	Lost          float64
	LostDatagrams uint64 // total since startup
	// Shedding is true if the collector is overloaded and downsamples the flows to the busiest
	// destinations.
	Shedding  bool
	Exporters []ExporterStatus
}

// ExporterStatus describes an exporter that has sent data since the collector started.
type ExporterStatus struct {
	decode.Status
	LastDatagram   time.Time
	FlowsPerSecond float64
	// Lost is the fraction of the exporter's datagrams or records that did not arrive, according to
	// its sequence numbers.
	Lost float64
	// Corrected is true if the weight of the exporter's flows was recently raised to compensate for
	// loss.
	Corrected bool
}

// statusPeriod is the period that the rates and fractions in a Status cover. It is short enough for
// an alert within 90 s, and long enough to smooth the bursts in which routers export their flow
// caches.
const statusPeriod = 30 * time.Second

// Status returns the current state, with the exporters sorted by address. It is safe for concurrent
// use.
func (c *Collector) Status() Status {
	s := c.intakeStatus()
	for i := range s.Exporters {
		e := &s.Exporters[i]
		e.Status = c.decoderStatus(e.Address)
	}
	slices.SortFunc(s.Exporters, func(a, b ExporterStatus) int { return a.Address.Compare(b.Address) })
	return s
}

// intakeStatus returns the parts of Status that do not come from the decoders.
func (c *Collector) intakeStatus() Status {
	in := &c.in
	in.mu.Lock()
	defer in.mu.Unlock()
	now := c.now()
	from := now.Add(-statusPeriod)
	s := Status{Lost: 1 - in.deliveries.receivedShare(from, now), LostDatagrams: in.lost, Shedding: in.shedder.isActive(now)}
	for _, socket := range c.sockets {
		s.Load += socket.busy.receivedPerSecond(from, now) / 1e6
	}
	s.Load = min(s.Load+in.feedBusy.receivedPerSecond(from, now)/1e6, 1)
	for i := range in.exporters {
		e := &in.exporters[i]
		s.Exporters = append(s.Exporters, ExporterStatus{
			Status:         decode.Status{Address: e.address},
			LastDatagram:   e.LastSeen,
			FlowsPerSecond: e.flows.receivedPerSecond(latestTime(from, e.firstSeen), now),
			Lost:           1 - e.deliveries.receivedShare(from, now),
			Corrected:      e.lastCorrected.After(from),
		})
	}
	return s
}
