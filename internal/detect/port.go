package detect

import (
	"time"

	"github.com/tidegate/tidegate/internal/line/congestion"
	"github.com/tidegate/tidegate/internal/traffic/signature"
)

// portReading is a reading of a customer's port counters, with the time of its arrival.
type portReading struct {
	congestion.Reading
	at time.Time
}

// portState holds the counter readings of a customer's port, and the sampled traffic with which
// they are compared.
type portState struct {
	congestion.Port
	// from and at are the start and the end of the latest reading's interval.
	from, at time.Time
	// overstatedReadings counts the consecutive readings without excess traffic in which the flows
	// showed more traffic than the port's counters.
	overstatedReadings int
	// implausible is true if the flows contradicted the discards of the latest reading.
	implausible bool

	// bits is the sampled traffic since the latest reading that was neither dropped by a router nor
	// matched by a rule, variance is its sampling variance, and seconds is the length of that
	// period.
	bits, variance, seconds float64
	// surgingSeconds is the part of that period in which the customer had excess traffic or a rate
	// limit.
	surgingSeconds float64
}

// AddPortReading queues a reading of a customer's port counters for the next tick. It is safe for
// concurrent use.
func (d *Detector) AddPortReading(customer string, at time.Time, r congestion.Reading) {
	d.inbox.mu.Lock()
	defer d.inbox.mu.Unlock()
	if d.inbox.ports == nil {
		d.inbox.ports = map[string]portReading{}
	}
	d.inbox.ports[customer] = portReading{r, at}
}

// applyPortReadings passes the queued port readings to their customers, and expires readings that
// are too old. It logs a warning if the counters newly contradict a setting.
func (d *Detector) applyPortReadings() {
	d.inbox.mu.Lock()
	waiting := d.inbox.ports
	d.inbox.ports = nil
	d.inbox.mu.Unlock()
	for _, s := range d.customerStates {
		reading, ok := waiting[s.ID]
		if !ok {
			if !s.port.at.IsZero() && d.now.Sub(s.port.at) > congestion.MaxAge {
				s.port = portState{}
			}
			continue
		}
		if s.isFiltered() && s.rulesActiveFor() < s.port.seconds {
			// The reading covers time both before and after the rules took effect.
			reading.IgnoreDiscards()
		}
		before := s.port.contradiction(s.Capacity)
		implausible := s.contradictsDiscards(&reading.Reading)
		if implausible && s.port.implausible {
			// A single such reading may show a flood whose flow records have not arrived yet.
			reading.IgnoreDiscards()
		}
		s.port.addReading(reading)
		s.port.implausible = implausible
		if now := s.port.contradiction(s.Capacity); now.kind != before.kind && now.kind != "" {
			d.log.Warn("port counters contradict the configured capacity or sampling rate", "customer", s.ID, "explanation", now.String())
		}
	}
}

// contradictsDiscards reports whether the flows since the previous reading show neither the load
// that the discards in r imply, nor a drop in the baseline traffic.
func (s *customerState) contradictsDiscards(r *congestion.Reading) bool {
	dropped := s.anomaly != nil && s.anomaly.referenceDrop != debouncer{}
	if dropped || s.port.seconds == 0 {
		return false
	}
	offered := s.port.bits / s.port.seconds
	for _, a := range s.attacks {
		offered += a.passingRate().WireBits()
	}
	return r.HasImplausibleDiscards(offered)
}

// countSamples adds the zones' fresh samples that were not dropped to the traffic since the latest
// reading. The argument surging is true if the customer has excess traffic or a rate limit.
func (p *portState) countSamples(zones []*zone, elapsed float64, surging bool) {
	if p.at.IsZero() {
		return
	}
	p.seconds += elapsed
	if surging {
		p.surgingSeconds += elapsed
	}
	for _, z := range zones {
		for i := range z.fresh {
			if s := &z.fresh[i]; !s.dropped {
				bits := s.volume().WireBits()
				p.bits += bits
				p.variance += bits * bits
			}
		}
	}
}

// addReading stores a new reading, compares it with the traffic that was sampled since the previous
// one, and starts a new period.
func (p *portState) addReading(r portReading) {
	next := portState{Port: p.Port, from: p.at, at: r.at, overstatedReadings: p.overstatedReadings}
	interval := congestion.Mixed
	switch p.surgingSeconds {
	case 0:
		interval = congestion.Calm
	case p.seconds:
		interval = congestion.Surging
	}
	next.Add(r.Reading, interval)
	// During excess traffic, a shaper may drop the missing traffic without counting it, so only
	// calm intervals count.
	missing := signature.LowerBound(p.bits, p.variance) > congestion.SamplingTolerance*r.Load*p.seconds
	switch {
	case !missing || r.Down:
		next.overstatedReadings = 0
	case interval == congestion.Calm:
		next.overstatedReadings++
	}
	*p = next
}

// contradiction returns the setting that the port's counters contradict: the sampling rate, or the
// stated capacity, which may be 0. It returns the zero value if there is none.
func (p *portState) contradiction(stated float64) contradiction {
	if p.overstatedReadings > toleratedOverstatedReadings {
		return contradiction{kind: signature.WrongSamplingRate}
	}
	switch other := p.ContradictingCapacity(stated).Bits; {
	case other == 0:
		return contradiction{}
	case other < stated:
		return contradiction{signature.CapacityTooHigh, other}
	default:
		return contradiction{signature.CapacityTooLow, other}
	}
}

// disprovesOverload reports whether the port's counters disprove an overload that the flows and the
// stated capacity suggest. That is the case if the port is not congested, and the capacity is
// stated too low or the sampling rate is wrong.
func (p *portState) disprovesOverload(stated float64) bool {
	kind := p.contradiction(stated).kind
	return !p.Congested() && (kind == signature.CapacityTooLow || kind == signature.WrongSamplingRate)
}
