package signature

import (
	"math"
	"net/netip"
	"slices"
)

// Share is the fraction of a rate limit, from 0 to 1, that is assigned to one destination.
type Share struct {
	Prefix netip.Prefix
	Share  float64
}

// destinationShares divides p's rate limit among the destinations, each of which has its own
// policer. Each destination first gets its baseline traffic, and the remainder is divided in
// proportion to the offered traffic. If the shares of an active proposal are close to the result,
// it returns those instead. It returns nil if there is only one destination, there are too many, or
// no traffic is offered.
func (r *reliefPlanner) destinationShares(p *reliefOption) []Share {
	if len(r.Destinations) <= 1 || len(r.Destinations) > maxShares {
		return nil
	}
	offered := filterSamples(r.load, p.isRateLimited)
	usual := filterSamples(r.observed, p.isRateLimited)
	if len(offered) == 0 {
		return nil
	}
	spare := max(p.limit-r.busyFactor*sumSamples(usual).rate.Bits, 0) / sumSamples(offered).rate.Bits
	var out []Share
	total := 0.0
	for _, d := range r.Destinations {
		toward := func(q *annotatedSample) bool { return d.Contains(q.Dst) }
		bits := r.busyFactor*sumSamples(filterSamples(usual, toward)).rate.Bits + spare*sumSamples(filterSamples(offered, toward)).rate.Bits
		// Reserve a minimum for traffic that was not sampled.
		bits = max(bits, minDestinationShare*p.limit/float64(len(r.Destinations)))
		out = append(out, Share{d, bits})
		total += bits
	}
	for i := range out {
		out[i].Share /= total
	}
	similar := func(a, b Share) bool {
		starved := b.Share > starvedShareFactor*a.Share+starvedShareMargin
		return a.Prefix == b.Prefix && math.Abs(a.Share-b.Share) <= shareTolerance && !starved
	}
	for _, running := range r.Proposed {
		if slices.EqualFunc(running.Shares, out, similar) {
			return running.Shares
		}
	}
	return out
}
