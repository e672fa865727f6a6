package detect

import (
	"time"

	"github.com/tidegate/tidegate/internal/congestion"
	"github.com/tidegate/tidegate/internal/detect/signature"
)

// portReading is a reading of a customer's port, with the time of its arrival.
type portReading struct {
	congestion.Reading
	at time.Time
}

// port is what the counters of a site's port say, and how they compare with its flows.
type port struct {
	congestion.Port
	from, at   time.Time // the interval of the latest reading
	overstated int       // calm readings in a row during which the flows showed more than the port got

	// What the rules passed of the sampled traffic since the reading:
	bits, variance, seconds float64
	surging                 float64 // seconds of them with excess
}

// AddPort takes a reading of the counters of a customer's ports. It is safe for concurrent use.
func (d *Detector) AddPort(customer string, at time.Time, r congestion.Reading) {
	d.inbox.mu.Lock()
	defer d.inbox.mu.Unlock()
	if d.inbox.ports == nil {
		d.inbox.ports = map[string]portReading{}
	}
	d.inbox.ports[customer] = portReading{r, at}
}

// takePorts hands the waiting readings to their sites, and logs what they newly contradict.
func (d *Detector) takePorts() {
	d.inbox.mu.Lock()
	waiting := d.inbox.ports
	d.inbox.ports = nil
	d.inbox.mu.Unlock()
	for _, s := range d.sites {
		reading, ok := waiting[s.ID]
		if !ok {
			if !s.port.at.IsZero() && d.now.Sub(s.port.at) > congestion.MaxAge {
				s.port = port{}
			}
			continue
		}
		if s.acting() && s.ruledFor() < s.port.seconds { // the reading mixes the times before and under the rules
			reading.IgnoreDiscards()
		}
		before := s.port.contradiction(s.Capacity)
		s.port.read(reading)
		if now := s.port.contradiction(s.Capacity); now.kind != before.kind && now.kind != "" {
			d.log.Warn("port counters contradict a setting", "customer", s.ID, "explanation", now.String())
		}
	}
}

// count adds a tick's samples that no rule matches. Surging says that the site has excess traffic.
func (p *port) count(zones []*zone, elapsed float64, surging bool) {
	if p.at.IsZero() {
		return
	}
	p.seconds += elapsed
	if surging {
		p.surging += elapsed
	}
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
	next := port{Port: p.Port, from: p.at, at: r.at, overstated: p.overstated}
	interval := congestion.Mixed
	switch p.surging {
	case 0:
		interval = congestion.Calm
	case p.seconds:
		interval = congestion.Surging
	}
	next.Add(r.Reading, interval)
	// During an excess, the missing traffic may be what a shaper drops without counting it.
	missing := signature.LowerBound(p.bits, p.variance) > congestion.SamplingTolerance*r.Load*p.seconds
	switch {
	case !missing || r.Down:
		next.overstated = 0
	case interval == congestion.Calm:
		next.overstated++
	}
	*p = next
}

// contradiction compares the counters with the flows and with a stated capacity, which may be 0.
func (p *port) contradiction(stated float64) contradiction {
	if p.overstated > 1 { // one reading may lag behind the flows
		return contradiction{kind: signature.WrongSamplingRate}
	}
	switch other := p.Contradicts(stated).Bits; {
	case other == 0:
		return contradiction{}
	case other < stated:
		return contradiction{signature.CapacityTooHigh, other}
	default:
		return contradiction{signature.CapacityTooLow, other}
	}
}

// hasRoom reports whether the counters disprove what the flows and a stated capacity say of an overload.
func (p *port) hasRoom(stated float64) bool {
	kind := p.contradiction(stated).kind
	return !p.Congested() && (kind == signature.CapacityTooLow || kind == signature.WrongSamplingRate)
}
