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

// anyClient widens the search for a limit on a crowd, and bars conditions on its addresses and ephemeral ports: the next connections
// have others. A search for any other traffic is returned as it is.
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

// ephemeral reports whether the excess has ports in a field that are chosen for each connection.
func (s *search) ephemeral(f field) bool {
	// widestService is more adjacent ports than a service listens on. GridFTP takes 1,001.
	const widestService = 4096
	allowed := s.allowed(f)
	scattered := allowed[len(allowed)-1].hi-allowed[0].lo > widestService
	_, commonest := mode(s.attack, func(p *point) uint16 { return p.value(f) })
	return scattered && commonest < causeShare && share(s.attack, func(p *point) bool { return p.value(f) >= firstUserPort }) > mostly
}
