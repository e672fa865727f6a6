package congestion

// Reading holds the counters of a customer's ports for one polling interval, in the direction
// toward the customer.
type Reading struct {
	Speed float64 // bits per second; 0 if unknown
	Load  float64
	// Discards is the share of the offered packets that the ports discarded, from 0 to 1.
	Discards float64
	Counted  bool // the ports have a discard counter
	Down     bool // all of the ports are down
}

// IgnoreDiscards clears the reading's discards, as if the ports had no discard counter.
func (r *Reading) IgnoreDiscards() {
	r.Discards = 0
	r.Counted = false
}

// Congested reports whether the port discards enough packets to count as congested.
func (r *Reading) Congested() bool { return r.Discards >= congestedDiscardShare }

// HasImplausibleDiscards reports whether the discards imply several times the offered load, which
// flow samples give. Some devices count other events as discards. It returns false if offered is 0.
func (r *Reading) HasImplausibleDiscards(offered float64) bool {
	delivered := offered * (1 - r.Discards)
	return offered > 0 && r.Discards > floodLossShare && r.Load > UnconfirmedMargin*delivered
}

// Interval classifies the interval of a Reading by how much of it had anomalous traffic: none
// (Calm), a part (Mixed) or all (Surging).
type Interval uint8

// The kinds of interval.
const (
	Calm Interval = iota
	Mixed
	Surging
)

// Port accumulates the successive readings of a customer's ports. The zero value has no readings.
type Port struct {
	// Reading is the latest reading. Its speed is cleared if a higher load has disproved it, and
	// its discards are cleared if the port was already discarding at a similar rate before the
	// anomaly.
	Reading
	// Saturated is the load at which the port has been congested during the current anomaly. It is
	// 0 if the port has not been congested.
	Saturated float64

	disprovedSpeed float64
	// calmDiscards is the share of discarded packets in the latest calm reading, and steadyDiscards
	// is the lower share of the last two. Readings with at least floodLossShare are ignored.
	calmDiscards   float64
	steadyDiscards float64
}

// Add records the next reading, and updates the saturated load.
func (p *Port) Add(r Reading, interval Interval) {
	before := *p
	if r.Load > CrowdMargin*r.Speed {
		p.disprovedSpeed = r.Speed
	}
	if r.Speed == p.disprovedSpeed {
		r.Speed = 0
	}
	// The last calm reading may include the start of the anomaly, so discards count as steady only
	// if two calm readings show them.
	if interval == Calm && r.Discards < floodLossShare {
		p.steadyDiscards = min(r.Discards, p.calmDiscards)
		p.calmDiscards = r.Discards
	}
	if r.Discards < steadyDiscardMargin*p.steadyDiscards {
		r.IgnoreDiscards()
	}
	p.Reading = r

	switch {
	case interval != Surging || r.Down:
		p.Saturated = 0
	case p.Congested() && before.Congested():
		// Two congested readings are required, because the first one is averaged with the time
		// before the congestion.
		p.Saturated = max(r.Load, before.Load)
	case r.Speed != before.Speed || r.Load > CrowdMargin*p.Saturated:
		p.Saturated = 0
	}
}

// CheckDiscards clears the discards, and the saturated load that rests on them, if both the offered
// load and healthy baseline traffic contradict them.
func (p *Port) CheckDiscards(offered float64, usual Usual) {
	if usual == Well && p.HasImplausibleDiscards(offered) {
		p.IgnoreDiscards()
		p.Saturated = 0
	}
}

// ContradictingCapacity returns the capacity that the port's counters or speed suggest, if it
// contradicts the stated capacity. It returns the zero value if they agree, or if stated is 0.
func (p *Port) ContradictingCapacity(stated float64) Capacity {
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

// CorrectedCapacity returns the capacity with which to compare a load to prove an overload. That is
// the port's saturated load if it is known and differs clearly from the stated capacity (which may
// be 0), and otherwise the stated capacity.
func (p *Port) CorrectedCapacity(stated float64) float64 {
	agrees := p.Saturated*CrowdMargin >= NearlyFull*stated && p.Saturated <= CrowdMargin*stated
	if p.Saturated == 0 || agrees {
		return stated
	}
	return p.Saturated
}

// Exceeds reports whether the port's load is above capacity by more than CrowdMargin. It returns
// false if capacity is 0, which means unknown.
func (p *Port) Exceeds(capacity float64) bool { return capacity > 0 && p.Load > CrowdMargin*capacity }

// suggestsCongestion reports whether the port discards packets or is offered more than its speed.
// The latter is not proof of congestion, because agents misreport the speed.
func (p *Port) suggestsCongestion(offered float64) bool {
	return p.Congested() || (p.Speed > 0 && offered > CrowdMargin*p.Speed)
}

// isFull reports whether the port sends at nearly its full speed.
func (p *Port) isFull() bool { return p.Speed > 0 && p.Load >= NearlyFull*p.Speed }

// deliversLoad reports whether the port forwards nearly all of the offered load without being full.
// An absence of discards is not enough, because many shapers do not count them.
func (p *Port) deliversLoad(offered float64) bool {
	forwardsOffered := offered > 0 && p.Load >= NearlyFull*offered
	return p.Counted && !p.isFull() && forwardsOffered
}
