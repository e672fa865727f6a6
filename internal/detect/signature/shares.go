package signature

import (
	"math"
	"net/netip"
	"slices"
)

// maxShares is among how many destinations a signal can divide a rate limit. More share it by their sizes.
const maxShares = 64

// Share is the part of a rate limit that one destination gets, 0 to 1.
type Share struct {
	Prefix netip.Prefix
	Share  float64
}

// shares divides a plan's rate limit among the destinations, each of which has its own policer. Each gets its usual traffic first,
// and of the rest as much as it is offered. The shares in force stay while they are about right.
func (r *planner) shares(p *plan) []Share {
	if len(r.Destinations) <= 1 || len(r.Destinations) > maxShares {
		return nil
	}
	offered := filter(r.load, p.limited)
	usual := filter(r.observed, p.limited)
	if len(offered) == 0 {
		return nil
	}
	spare := max(p.limit-r.busy*sum(usual).rate.Bits, 0) / sum(offered).rate.Bits
	var out []Share
	total := 0.0
	for _, d := range r.Destinations {
		toward := func(q *point) bool { return d.Contains(q.Dst) }
		bits := r.busy*sum(filter(usual, toward)).rate.Bits + spare*sum(filter(offered, toward)).rate.Bits
		bits = max(bits, smallestLimit*p.limit/float64(len(r.Destinations))) // for what no sample shows
		out = append(out, Share{d, bits})
		total += bits
	}
	for i := range out {
		out[i].Share /= total
	}
	similar := func(a, b Share) bool {
		starved := b.Share > 2*a.Share+smallestLimit
		return a.Prefix == b.Prefix && math.Abs(a.Share-b.Share) <= LimitTolerance && !starved
	}
	for _, running := range r.Proposed {
		if slices.EqualFunc(running.Shares, out, similar) {
			return running.Shares
		}
	}
	return out
}
