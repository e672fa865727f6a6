package congestion

import "time"

const (
	// MaxAge is how long a reading counts: three of the usual polling intervals of 30 s.
	MaxAge = 90 * time.Second
	// SamplingTolerance is by which factor flows may show more than a port's counters. Traffic that is sampled twice exceeds it.
	SamplingTolerance = 1.5
	// congestedDiscards is the share of discarded packets from which a port is congested. Microbursts stay below it.
	congestedDiscards = 0.02
	// floodedDiscards is more loss than senders that back off cause. Real transfers and crowds made a port discard up to 42 %.
	floodedDiscards = 0.5
)

// Reading is what the counters of a customer's ports show for one interval, in the direction of the customer.
type Reading struct {
	Speed    float64 // 0 if unknown
	Load     float64
	Discards float64 // share of the offered packets, 0 to 1
	Counted  bool    // the ports have a discard counter
	Down     bool    // all of them are
}

// IgnoreDiscards makes a reading say nothing about loss.
func (r *Reading) IgnoreDiscards() {
	r.Discards = 0
	r.Counted = false
}

// Congested reports whether the port discards packets.
func (r *Reading) Congested() bool { return r.Discards >= congestedDiscards }

// Interval says for how much of a reading's time the customer had unusual traffic.
type Interval uint8

// The kinds of interval.
const (
	Calm Interval = iota
	Mixed
	Surging
)

// Port is what the readings of a customer's ports add up to. The zero value has none.
type Port struct {
	// Reading is the latest one, without a speed that a load has disproved, and without the discards that predate the event.
	Reading
	// Saturated is the load at which the port has been congested during this event; 0 if it has not.
	Saturated float64

	wrongSpeed     float64
	calmDiscards   float64 // of the previous reading, if that was calm
	steadyDiscards float64
}

// Add takes the next reading.
func (p *Port) Add(r Reading, interval Interval) {
	before := *p
	if r.Load > CrowdMargin*r.Speed {
		p.wrongSpeed = r.Speed
	}
	if r.Speed == p.wrongSpeed {
		r.Speed = 0
	}
	// The last calm reading may include the start of the event, so steady discards must show in two.
	if interval == Calm && r.Discards < floodedDiscards {
		p.steadyDiscards = min(r.Discards, p.calmDiscards)
		p.calmDiscards = r.Discards
	}
	if r.Discards < 2*p.steadyDiscards {
		r.IgnoreDiscards()
	}
	p.Reading = r

	switch {
	case interval != Surging || r.Down:
		p.Saturated = 0
	case p.Congested() && before.Congested(): // the first congested reading is a mean with the time before
		p.Saturated = max(r.Load, before.Load)
	case r.Speed != before.Speed || r.Load > CrowdMargin*p.Saturated:
		p.Saturated = 0
	}
}

// Contradicts returns the capacity that the port suggests in place of a stated one; the zero value if they agree, or none is stated.
func (p *Port) Contradicts(stated float64) Capacity {
	switch {
	case p.Saturated > 0 && p.Saturated*CrowdMargin < NearlyFull*stated:
		return Capacity{p.Saturated, ByCounters}
	case p.Speed > 0 && p.Speed*CrowdMargin < stated:
		return Capacity{p.Speed, ByPortSpeed}
	case p.Exceeds(stated):
		return Capacity{p.Load, ByCounters}
	}
	return Capacity{}
}

// Corrects returns the capacity against which a load proves an overload: the saturated load if that contradicts the stated capacity
// or none is stated, and otherwise the stated one.
func (p *Port) Corrects(stated float64) float64 {
	agrees := p.Saturated*CrowdMargin >= NearlyFull*stated && p.Saturated <= CrowdMargin*stated
	if p.Saturated == 0 || agrees {
		return stated
	}
	return p.Saturated
}

// Exceeds reports whether the port carries more than a capacity, which may be 0 for unknown.
func (p *Port) Exceeds(capacity float64) bool { return capacity > 0 && p.Load > CrowdMargin*capacity }

// suspects reports whether the port speaks of congestion under an offered load. Its speed alone proves nothing: agents misreport it.
func (p *Port) suspects(offered float64) bool {
	return p.Congested() || (p.Speed > 0 && offered > CrowdMargin*p.Speed)
}

// full reports whether the port sends at its speed.
func (p *Port) full() bool { return p.Speed > 0 && p.Load >= NearlyFull*p.Speed }

// delivers reports whether the port sends all of an offered load. Zero discards do not show that: many shapers count none.
func (p *Port) delivers(offered float64) bool {
	forwardsOffered := offered > 0 && p.Load >= NearlyFull*offered
	return p.Counted && !p.full() && forwardsOffered
}
