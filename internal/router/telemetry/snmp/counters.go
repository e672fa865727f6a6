package snmp

import (
	"math"
	"slices"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
)

const (
	// onWire is what Ethernet adds to each packet, and counters of interfaces leave out: preamble and gap.
	onWire = 20
	// least is how many times longer a rate is measured than its begin and its end are uncertain, so that it is 5 % wrong at most: from 90 % of
	// the capacity on, addresses may be given up.
	least = 20
	// remembered is the longest time over which a rate is measured, unless the router caches its counters.
	remembered = 90 * time.Second
	// longestCache is the usual polling interval of monitoring systems, for which agents are made. Counters that rest longer are idle.
	longestCache = 5 * time.Minute
	// cycles is how many of the longest pauses between changes a rate is measured, but not longer than enough: the counters of a bundle are sums of
	// those of its line cards, each of which refreshes its own when it likes.
	cycles = 5
	enough = 55 * time.Second
)

// counters are those of an interface in the recent past. Many routers answer from a copy that they refresh now and then, so only answers with
// new figures are kept: their figures are as old as the answer before at most, whatever the router does.
type counters struct {
	answered time.Time // last
	down     bool      // the port was, then
	changes  []change  // oldest first

	speed       flowspec.BytesPerSecond
	hasDiscards bool
}

// change is an answer whose figures were new.
type change struct {
	at              time.Time
	octets, packets uint64
	discards        uint32        // it wraps
	age             time.Duration // of the figures, at most
}

func (c *counters) add(at time.Time, octets, packets uint64, discards uint32) {
	// The age of the first sample is unknown. Subtracting the zero time makes it the maximum.
	now := change{at, octets, packets, discards, at.Sub(c.answered)}
	c.answered = at
	if n := len(c.changes); n > 0 {
		switch last := c.changes[n-1]; {
		case octets == last.octets && packets == last.packets:
			return
		case octets < last.octets || packets < last.packets || discards-last.discards > math.MaxInt32: // they began again
			c.changes = nil
		}
	}
	c.changes = append(c.changes, now)
	keep := remembered + c.cacheTime()
	c.changes = slices.DeleteFunc(c.changes, func(old change) bool { return at.Sub(old.at) > keep })
}

// cacheTime returns how long the router has recently kept answering with the same figures before it had new ones.
func (c *counters) cacheTime() (longest time.Duration) {
	for i := 1; i < len(c.changes); i++ {
		longest = max(longest, c.changes[i].at.Sub(c.changes[i-1].at)-c.changes[i].age)
	}
	return min(longest, longestCache)
}

// load returns what arrives; false: that is not known, and At is only when the counters changed last. The rate is the slope of the line that fits
// all changes best (least squares): of a bundle, the first and the last alone may say half as much again.
func (c *counters) load() (Load, bool) {
	if len(c.changes) == 0 {
		return Load{}, false
	}
	newest := c.changes[len(c.changes)-1].at
	if c.down && c.answered.After(newest) {
		return Load{At: c.answered, Down: true}, true
	}
	for i, last := range slices.Backward(c.changes) {
		var pause time.Duration
		// These are the least-squares sums, with x in seconds and y in bytes before the last sample.
		n := 1.
		var x, y, xx, xy float64
		for j, first := range slices.Backward(c.changes[:i]) {
			over := last.at.Sub(first.at)
			pause = max(pause, c.changes[j+1].at.Sub(first.at))
			if first.age > remembered/least {
				continue
			}
			seconds, bytes := over.Seconds(), float64(last.octets-first.octets+onWire*(last.packets-first.packets))
			n++
			x += seconds
			y += bytes
			xx += seconds * seconds
			xy += seconds * bytes
			if over/least >= max(first.age, last.age) && over >= min(cycles*pause, enough) {
				return Load{
					Rate: flowspec.BytesPerSecond((n*xy - x*y) / (n*xx - x*x)), At: last.at, Over: over,
					Packets: float64(last.packets-first.packets) / seconds, Speed: c.speed,
					Discards: float64(last.discards-first.discards) / seconds, HasDiscards: c.hasDiscards,
				}, true
			}
		}
	}
	return Load{At: newest}, false
}
