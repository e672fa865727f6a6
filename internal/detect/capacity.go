package detect

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/tidegate/tidegate/internal/detect/signature"
	"github.com/tidegate/tidegate/internal/format"
)

const (
	// leastHeadroom is how many times its usual traffic a line is taken to carry, however deeply that has fallen.
	leastHeadroom = 1.25
	// leastLoad is the share of the stated capacity below which no load is blamed for a fall. Ports are shaped down to about a tenth.
	leastLoad = 0.08
	// blamelessShare is the part of a tolerated load below which a load causes no fall. Lost flow exports that feign a collapse leave
	// less than collapsedShare, and the rest allows for sampling error.
	blamelessShare = 0.6
)

// contradiction is a setting that measurements contradict, and the capacity that they suggest, in bits per second.
type contradiction struct {
	kind     signature.Contradiction
	capacity float64
}

func (c contradiction) String() string {
	switch c.kind {
	case signature.CapacityTooLow:
		return fmt.Sprintf("The line seems to carry %s, more than its capacity: check the capacity and the sampling rate.", format.Rate(c.capacity))
	case signature.CapacityTooHigh:
		return fmt.Sprintf("The line takes only an estimated %s: correct the customer's capacity.", format.Rate(c.capacity))
	case signature.WrongSamplingRate:
		return "The flows show far more traffic than the port's counters: check the sampling rate."
	}
	return ""
}

// capacity returns that of the site's line in bits per second, as stated or as its port shows; 0 if it is unknown.
func (s *site) capacity() float64 {
	if s.outgrown() {
		return s.port.capacity(0)
	}
	return s.port.capacity(s.Capacity)
}

// outgrown reports whether the usual connections alone disprove the stated capacity: they would not keep up such a load.
func (s *site) outgrown() bool {
	return s.Capacity > 0 && s.carried > s.Capacity
}

// line returns the site's line with its usual load. The site must have an episode.
func (s *site) line() signature.Line {
	return signature.Line{Capacity: signature.Rate{Bits: s.capacity(), Packets: s.PacketCapacity}, Usual: s.episode.reference.load}
}

// measuredLine returns the line with the capacity that the episode has estimated, if any.
func (s *site) measuredLine() signature.Line {
	line := s.line()
	line.Capacity.Bits = cmp.Or(s.episode.capacity, line.Capacity.Bits)
	return line
}

// utilization returns a load in multiples of the capacity of the site's line; 0 if that is unknown.
func (s *site) utilization(load signature.Rate) float64 {
	line := signature.Line{Capacity: signature.Rate{Bits: s.capacity(), Packets: s.PacketCapacity}}
	return line.Utilization(load)
}

// narrowerCapacity estimates a line's capacity from the share of its usual traffic that a load leaves. All rates are bits per second on
// the wire. It returns 0 if the capacity so far, which may be 0, explains the loss, or if too little is new to have caused it.
func narrowerCapacity(capacity, load, usual, left float64) float64 {
	added := load - left*usual
	explained := capacity > 0 && added+usual > signature.CrowdMargin*capacity
	if explained || added < usual/2 || load < leastLoad*cmp.Or(capacity, signature.AssumedCapacity) {
		return 0
	}
	// Senders never fall silent, so a deep fall understates the overload. No crowd causes one, and a tight limit costs nothing.
	return max(load*left*min(left/collapsedShare, 1), leastHeadroom*usual)
}

// measureHarm finds the site's health, and corrects the capacity of its line if the usual traffic fails below it.
func (a *analysis) measureHarm() {
	s := a.site
	e := s.episode
	// A load above the capacity is not learned, so a line that has been outgrown from the start would never get a baseline.
	unlearned := !slices.ContainsFunc(s.zones, func(z *zone) bool { return !a.tooShort(z.baseline) })
	if unlearned && !slices.ContainsFunc(s.attacks, (*incident).stopsLearning) && e.age > reportInterval && !s.outgrown() {
		// A flood of ACKs that has just begun proves nothing, so the load must have been there throughout.
		s.carried = min(responsiveLoad(a.window(longWindow)), e.leastLoad(len(e.batches)))
	}
	capacity := s.capacity()
	acting := slices.ContainsFunc(s.attacks, (*incident).acts)
	a.brief = surgeTime(s.surges, a.observed-a.current.Seconds, capacity) < longestBurst
	usual := a.trend(e.age, func(*sample) bool { return true })
	if acting { // rules may hide their traffic
		e.tolerated = 0
		e.sustained = 0
	}
	if acting && !usual.fallen {
		a.renewReference()
	}
	if usual.load < blamelessShare*e.tolerated { // the new traffic has fallen too, so flows are missing
		usual.fallen = false
	}
	a.health = healthOf(usual, s.port.health(s.Capacity), e.age)
	if a.health == signature.Healthy && usual.left >= fallenShare {
		e.tolerate(usual.load, acting)
	}
	if a.health <= signature.Pending && !acting && rising(s.surges) {
		a.health = signature.Rising
	}
	if !acting {
		e.capacity = 0
	} else if a.health == signature.Healthy { // that may be owed to the rules
		a.health = signature.Pending
	}
	load := e.load.passing
	a.contradiction = s.port.contradiction(s.Capacity)
	if a.health == signature.Healthy && a.contradiction.kind == "" && capacity > 0 && load.Wire() > signature.TransferMargin*capacity {
		a.contradiction = contradiction{signature.CapacityTooLow, load.Wire()}
	}
	if s.outgrown() {
		a.contradiction = contradiction{signature.CapacityTooLow, s.carried}
	}
	if usual.fallen && !s.circuit.full() && !a.anyTransitFull() {
		a.narrowLine()
	} else {
		e.collapse = suspicion{}
	}
}

// tolerate notes a load beside which the usual traffic is healthy. Acting says that rules may drop a part of it.
func (e *episode) tolerate(load float64, acting bool) {
	e.tolerated = max(e.tolerated, load)
	steady := e.age > longWindow && e.leastLoad(longWindow) > fallenShare*load // a burst must not raise the mean
	if steady && !acting {
		e.sustained = max(e.sustained, load)
	}
}

// narrowLine lowers the estimate of the line's capacity if the usual traffic has collapsed, or has not returned under a rate limit.
func (a *analysis) narrowLine() {
	s := a.site
	e := s.episode
	line := s.measuredLine()
	// A crowd's bursts disturb the usual traffic even under the right limit, and it must keep all the free capacity.
	mayBeCrowd := func(attack *incident) bool {
		p := attack.parts[limitPart]
		if p == nil || p.Result.Senders == signature.Flowless || line.Utilization(p.matched) > signature.UnconfirmedMargin {
			return false
		}
		limited := a.matchedBy(attack, p)
		all := len(limited)
		return 2*len(slices.DeleteFunc(limited, (*sample).responsive)) < all
	}
	if slices.ContainsFunc(s.attacks, mayBeCrowd) {
		return
	}
	settled := s.settledFor()
	if s.limited() { // the line stays nearly full, so senders take longer to recover
		settled -= settleTime
	}
	usual := a.trend(settled, e.reference.mice())
	// A stated capacity is believed until even a slow router has the limit. Any other, such as a port's speed, is more likely the cause.
	guessed := e.capacity > 0 || s.capacity() == 0 || s.capacity() != s.Capacity
	notBack := s.limited() && usual.fallen && (guessed || settled >= filterDelay)
	if !usual.collapsed() && !notBack {
		return
	}
	if usual.load <= e.sustained { // the line has just carried more, so the usual traffic has ended by itself
		return
	}
	narrower := narrowerCapacity(line.Capacity.Bits, e.load.passing.Wire(), e.reference.load.Wire(), usual.left)
	if narrower == 0 || narrower == e.capacity {
		return
	}
	// Flows that are held up on their way look like a fall too, until they arrive.
	if !e.collapse.lasts(e, shortWindow-1) {
		e.eagerUntil = max(e.eagerUntil, e.age+shortWindow)
		return
	}
	e.capacity = narrower
	for _, attack := range s.attacks {
		if p := attack.parts[limitPart]; p != nil {
			p.filtered = 0
			attack.revise("the usual traffic did not return under the rate limit")
		}
	}
}

// noteContradiction adds to a result what the measurements say against the settings.
func (a *analysis) noteContradiction(r *signature.Result) {
	c := a.contradiction
	if measured := a.site.episode.capacity; measured > 0 && r.Harmful {
		c = contradiction{signature.CapacityTooHigh, measured}
	}
	if c.kind != "" {
		r.Contradiction = c.kind
		r.MeasuredCapacity = c.capacity
		r.Explanation += " " + c.String()
	}
	if r.Rest != nil {
		a.noteContradiction(r.Rest)
	}
}
