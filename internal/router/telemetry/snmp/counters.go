package snmp

import (
	"math"
	"slices"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
)

const (
	// ethernetOverhead is the number of bytes per packet that interface counters omit: the preamble
	// and the inter-frame gap.
	ethernetOverhead = 20
	// minWindowFactor is the minimum ratio of a rate's measurement window to the timing uncertainty
	// of its first and last samples. It keeps the error of the rate within 5 %. That matters
	// because addresses may be blackholed once a circuit reaches 90 % of its capacity.
	minWindowFactor = 20
	// maxRateWindow is the longest window over which a rate is measured, unless the router caches
	// its counters.
	maxRateWindow = 90 * time.Second
	// maxCacheTime is the longest time for which a router is assumed to cache counters. It is the
	// usual polling interval of monitoring systems, for which agents are designed. Counters that
	// stay unchanged for longer are idle.
	maxCacheTime = 5 * time.Minute
	// minRefreshCycles is the minimum length of a measurement window, as a multiple of the longest
	// gap between counter changes. A window as long as sufficientWindow is always enough. Several
	// cycles are needed because the counters of a link bundle are sums over line cards that refresh
	// independently.
	minRefreshCycles = 5
	sufficientWindow = 55 * time.Second
)

// counterHistory holds the recent counter values of an interface. Many routers respond from a cache
// that they refresh periodically, so the history keeps only the responses in which the values
// changed. Whatever the router's caching, new values must have appeared between the previous
// response and the one that contains them.
type counterHistory struct {
	lastResponse time.Time
	down         bool            // port was down at lastResponse
	changes      []counterSample // oldest first

	speed       flowspec.BytesPerSecond
	hasDiscards bool
}

// counterSample holds the values of a response in which the counters had changed.
type counterSample struct {
	at              time.Time
	octets, packets uint64
	discards        uint32        // a 32-bit counter that wraps
	age             time.Duration // upper bound on the age of the values
}

// add records a response received at the given time. It ignores unchanged counters, and clears the
// history if the counters were reset.
func (c *counterHistory) add(at time.Time, octets, packets uint64, discards uint32) {
	// The age of the first sample is unknown. Subtracting the zero time makes it the maximum.
	now := counterSample{at, octets, packets, discards, at.Sub(c.lastResponse)}
	c.lastResponse = at
	if n := len(c.changes); n > 0 {
		switch last := c.changes[n-1]; {
		case octets == last.octets && packets == last.packets:
			return
		case octets < last.octets || packets < last.packets || discards-last.discards > math.MaxInt32:
			// Counter reset.
			c.changes = nil
		}
	}
	c.changes = append(c.changes, now)
	keep := maxRateWindow + c.cacheTime()
	c.changes = slices.DeleteFunc(c.changes, func(old counterSample) bool { return at.Sub(old.at) > keep })
}

// cacheTime returns the longest time for which the router has recently repeated the same counter
// values before they changed, up to maxCacheTime.
func (c *counterHistory) cacheTime() (longest time.Duration) {
	for i := 1; i < len(c.changes); i++ {
		longest = max(longest, c.changes[i].at.Sub(c.changes[i-1].at)-c.changes[i].age)
	}
	return min(longest, maxCacheTime)
}

// load estimates the current load. If there are too few samples, it returns false and a Load in
// which only the field At is set, to the time of the last counter change.
//
// The rate is the least-squares slope through the samples in the window. For a link bundle, using
// only the first and last samples could overestimate the rate by 50 %.
func (c *counterHistory) load() (Load, bool) {
	if len(c.changes) == 0 {
		return Load{}, false
	}
	newest := c.changes[len(c.changes)-1].at
	if c.down && c.lastResponse.After(newest) {
		return Load{At: c.lastResponse, Down: true}, true
	}
	for i, last := range slices.Backward(c.changes) {
		var pause time.Duration
		// These are the least-squares sums, with x in seconds and y in bytes before the last
		// sample.
		n := 1.
		var x, y, xx, xy float64
		for j, first := range slices.Backward(c.changes[:i]) {
			over := last.at.Sub(first.at)
			pause = max(pause, c.changes[j+1].at.Sub(first.at))
			if first.age > maxRateWindow/minWindowFactor {
				continue
			}
			seconds, bytes := over.Seconds(), float64(last.octets-first.octets+ethernetOverhead*(last.packets-first.packets))
			n++
			x += seconds
			y += bytes
			xx += seconds * seconds
			xy += seconds * bytes
			if over/minWindowFactor >= max(first.age, last.age) && over >= min(minRefreshCycles*pause, sufficientWindow) {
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
