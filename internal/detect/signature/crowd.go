package signature

import (
	"math"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/congestion"
)

// mayBeCrowd reports whether legitimate clients could cause the overload.
func (r *planner) mayBeCrowd() bool {
	return !r.mayDiscard && r.unrelieved*congestion.UnconfirmedMargin > 1
}

// widenForCrowd adapts the search for a rate limit to traffic that may be a flash crowd. It removes
// and forbids conditions on specific ephemeral ports and, unless there are only a few hosts, on
// source addresses, because later connections will use different ones. It returns a search for
// other traffic unchanged.
func (r *planner) anyClient(s search) search {
	connections := share(s.attack, (*point).Responsive) > mostly && r.traitsOf(s.attack).senders != Flowless
	if !r.mayBeCrowd() || !connections {
		return s
	}
	usual := filter(r.baseline.points, func(p *point) bool { return !matchesAny(r.signature, p) })
	wide := r.newSearch(s.class, weigh(r.load, usual), usual)
	b := s.box
	for f := range length {
		if s.ephemeral(f) {
			b.ranges[f] = spans{{firstUserPort, math.MaxUint16}}
			wide.barred = append(wide.barred, s.component(f))
		}
	}
	fewHosts := b.sources != nil && countSources(s.attack) < MaxSignatures
	if !fewHosts {
		b.sources = nil
		wide.barred = append(wide.barred, flowspec.SourcePrefix)
	}
	return wide.inside(b)
}

// hasEphemeralPorts reports whether the excess uses ports in field f that are chosen anew for each
// connection.
func (s *search) ephemeral(f field) bool {
	// widestService is an upper bound of the number of adjacent ports on which a service listens.
	// GridFTP uses 1,001.
	const widestService = 4096
	allowed := s.allowed(f)
	scattered := allowed[len(allowed)-1].hi-allowed[0].lo > widestService
	_, commonest := mode(s.attack, func(p *point) uint16 { return p.value(f) })
	return scattered && commonest < causeShare && share(s.attack, func(p *point) bool { return p.value(f) >= firstUserPort }) > mostly
}
