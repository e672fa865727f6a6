package detect

import (
	"time"

	"github.com/tidegate/tidegate/internal/detect/signature"
)

const (
	// portLifetime is how long a reading counts: three of the usual polling intervals.
	portLifetime = 90 * time.Second
	// saturatedLifetime is how long a saturated load counts without new congestion. A limit would hide that a shaper was raised.
	saturatedLifetime = 30 * time.Minute
	// congestedDiscards is the share of discarded packets from which a port is congested. Microbursts stay below it.
	congestedDiscards = 0.02
	// samplingTolerance is by which factor flows may show more than the port's counters. Less is normal: internal traffic is not sampled.
	samplingTolerance = 1.5
)

// portReading is a reading of a customer's port, with the time of its arrival.
type portReading struct {
	signature.Port
	at time.Time
}

// port is what the counters of a site's port say.
type port struct {
	portReading
	saturated  float64   // its load, if two readings in a row were congested; the first is a mean with the time before
	congested  time.Time // when that was
	overstated int       // readings in a row during which the flows showed more than the port got

	// What the rules passed of the sampled traffic since the reading:
	bits, variance, seconds float64
	paused                  bool // there was not always excess, so the mean load is below the port's capacity
}

// AddPort takes a reading of the counters of a customer's ports. It is safe for concurrent use.
func (d *Detector) AddPort(customer string, at time.Time, p signature.Port) {
	d.inbox.mu.Lock()
	defer d.inbox.mu.Unlock()
	if d.inbox.ports == nil {
		d.inbox.ports = map[string]portReading{}
	}
	d.inbox.ports[customer] = portReading{p, at}
}

// takePorts hands the waiting readings to their sites, and logs what they newly contradict.
func (d *Detector) takePorts() {
	d.inbox.mu.Lock()
	waiting := d.inbox.ports
	d.inbox.ports = nil
	d.inbox.mu.Unlock()
	for _, s := range d.sites {
		if reading, ok := waiting[s.ID]; ok {
			before := s.port.contradiction(s.Capacity)
			s.port.read(reading)
			if now := s.port.contradiction(s.Capacity); now.kind != before.kind && now.kind != "" {
				d.log.Warn("port counters contradict a setting", "customer", s.ID, "explanation", now.String())
			}
		} else if !s.port.at.IsZero() && d.now.Sub(s.port.at) > portLifetime {
			s.port = port{}
		}
	}
}

// count adds a tick's samples that no rule matches. Surging says that the site has excess traffic.
func (p *port) count(zones []*zone, elapsed float64, surging bool) {
	if p.at.IsZero() {
		return
	}
	p.seconds += elapsed
	p.paused = p.paused || !surging
	for _, z := range zones {
		for i := range z.fresh {
			if s := &z.fresh[i]; !s.dropped {
				bits := s.volume().Wire()
				p.bits += bits
				p.variance += bits * bits
			}
		}
	}
}

func (p *port) read(r portReading) {
	next := port{portReading: r}
	unchanged := r.Speed == p.Speed && r.at.Sub(p.congested) < saturatedLifetime
	switch {
	case p.paused:
	case r.Discards >= congestedDiscards && p.Discards >= congestedDiscards:
		next.saturated = max(r.Load, p.Load)
		next.congested = r.at
	case unchanged && r.Load <= signature.CrowdMargin*p.saturated: // a rate limit that has ended the congestion must not be raised again
		next.saturated = p.saturated
		next.congested = p.congested
	}
	// Not every full port counts its discards.
	hasRoom := r.Discards < congestedDiscards && r.Load*signature.CrowdMargin < r.Speed
	if hasRoom && signature.LowerBound(p.bits, p.variance) > samplingTolerance*r.Load*p.seconds {
		next.overstated = p.overstated + 1
	}
	*p = next
}

// contradiction compares the counters with the flows and with a stated capacity, which may be 0.
func (p *port) contradiction(capacity float64) contradiction {
	switch {
	case p.overstated > 1: // one reading may lag behind the flows
		return contradiction{kind: signature.WrongSamplingRate}
	case p.saturated > 0 && p.saturated*signature.TransferMargin < capacity:
		return contradiction{signature.CapacityTooHigh, p.saturated}
	case p.Speed > 0 && p.Speed*signature.CrowdMargin < capacity:
		return contradiction{signature.CapacityTooHigh, p.Speed}
	case capacity > 0 && p.Load > signature.CrowdMargin*capacity:
		return contradiction{signature.CapacityTooLow, p.Load}
	}
	return contradiction{}
}

func (p *port) health(capacity float64) signature.Health {
	kind := p.contradiction(capacity).kind
	switch {
	case (1-p.Discards)*signature.TransferMargin < 1:
		return signature.Collapsed
	case p.Discards >= congestedDiscards:
		return signature.Impaired
	case kind == signature.CapacityTooLow || kind == signature.WrongSamplingRate:
		return signature.Healthy
	}
	return signature.Unmeasured
}

// capacity corrects a stated capacity, which may be 0.
func (p *port) capacity(stated float64) float64 {
	c := p.contradiction(stated)
	switch {
	case p.saturated > 0 && (stated == 0 || c.kind == signature.CapacityTooLow):
		return p.saturated
	case stated == 0:
		return p.Speed
	case c.kind == signature.CapacityTooHigh:
		return c.capacity
	}
	return stated
}
