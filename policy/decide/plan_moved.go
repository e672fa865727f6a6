package decide

import (
	"slices"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/space"
)

// Customers that left the addresses of their links send from others, such as the pool of their NAT, which the plan for their links names. All
// of their users are behind these.

// leaveMoved leaves such addresses out of what a policy would discard everything to.
func (p *draft) leaveMoved(s *policy.State) reason.Reason {
	all := p.action.GivesUp() ||
		p.action.Kind == attack.Discard && slices.ContainsFunc(p.variants, func(m flowspec.Match) bool { return len(m.Components) == 0 })
	if p.origin != policy.FromPolicy || !all {
		return reason.Reason{}
	}
	at := s.MovedPrefixes(p.customer.ID, p.cut.Pieces)
	if len(at) == 0 {
		return reason.Reason{}
	}
	p.moved = at
	left := space.Subtract(p.cut.Pieces, p.moved)
	if len(left) == 0 || len(left) > max(s.Safeguards().MaxPieces, len(p.cut.Pieces)) {
		return p.sparesMoved()
	}
	p.cut.Pieces, p.cut.Unprotected = left, space.Fewest(slices.Concat(p.cut.Unprotected, p.moved))
	p.notes = append(p.notes, p.sparesMoved().Text)
	return reason.Reason{}
}

func (p *draft) sparesMoved() reason.Reason {
	return reason.MovesTo.Textf("%s; no policy does that: start it manually if it has to be", policy.CutsOffMovedText(p.moved, string(p.customer.ID)))
}
