package signature

import (
	"math"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/line/congestion"
)

// mayBeCrowd reports whether legitimate clients could cause the overload.
func (r *reliefPlanner) mayBeCrowd() bool {
	return !r.mayDiscard && r.unmitigatedShare*congestion.UnconfirmedMargin > 1
}

// widenForCrowd adapts the search for a rate limit to traffic that may be a flash crowd. Later
// connections will use other ephemeral ports and source addresses, so it removes and forbids
// conditions on them. It keeps conditions on source addresses if there are only a few hosts. If the
// traffic cannot be a flash crowd, it returns the search unchanged.
func (r *reliefPlanner) widenForCrowd(s matchSearch) matchSearch {
	connections := excessShare(s.attack, (*annotatedSample).HasCongestionControl) > dominantShare && r.traitsOf(s.attack).senders != Flowless
	if !r.mayBeCrowd() || !connections {
		return s
	}
	usual := filterSamples(r.baseline.samples, func(p *annotatedSample) bool { return !matchesAny(r.signatures, p) })
	wide := r.newSearch(s.packetClass, computeExcess(r.load, usual), usual)
	b := s.candidateMatch
	for f := range length {
		if s.hasEphemeralPorts(f) {
			b.ranges[f] = valueRanges{{firstUserPort, math.MaxUint16}}
			wide.barred = append(wide.barred, s.componentFor(f))
		}
	}
	fewHosts := b.sources != nil && countSources(s.attack) < minCrowdHosts
	if !fewHosts {
		b.sources = nil
		wide.barred = append(wide.barred, flowspec.SourcePrefix)
	}
	return wide.restrictedTo(b)
}

// hasEphemeralPorts reports whether the excess uses ports in field f that are chosen anew for each
// connection.
func (s *matchSearch) hasEphemeralPorts(f headerField) bool {
	allowed := s.allowedValues(f)
	scattered := allowed[len(allowed)-1].hi-allowed[0].lo > maxServicePortSpan
	_, commonest := dominantKey(s.attack, func(p *annotatedSample) uint16 { return p.fieldValue(f) })
	return scattered && commonest < minFixedPortShare && excessShare(s.attack, func(p *annotatedSample) bool { return p.fieldValue(f) >= firstUserPort }) > dominantShare
}
