package decide

import (
	"slices"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/space"
)

// A customer that has stopped sending from its link addresses uses other addresses instead, such as
// a NAT pool, and its renumbering plan (links.Plan) lists them. All of the customer's users are
// behind these addresses.

// excludeRenumberedAddresses removes the addresses to which the customer has renumbered from a
// policy's draft that would discard all traffic to them. It returns a refusal if that leaves no
// destination, or too many.
func (p *draft) excludeRenumberedAddresses(s *policy.State) reason.Reason {
	all := p.action.GivesUp() ||
		p.action.Kind == attack.Discard && slices.ContainsFunc(p.variants, func(m flowspec.Match) bool { return len(m.Components) == 0 })
	if p.origin != policy.FromPolicy || !all {
		return reason.Reason{}
	}
	at := s.MovedPrefixes(p.customer.ID, p.cut.Pieces)
	if len(at) == 0 {
		return reason.Reason{}
	}
	p.renumbered = at
	left := space.Subtract(p.cut.Pieces, p.renumbered)
	if len(left) == 0 || len(left) > max(s.Safeguards().MaxPieces, len(p.cut.Pieces)) {
		return p.renumberedAddressRefusal()
	}
	p.cut.Pieces, p.cut.Unprotected = left, space.Fewest(slices.Concat(p.cut.Unprotected, p.renumbered))
	p.notes = append(p.notes, p.renumberedAddressRefusal().Text)
	return reason.Reason{}
}

func (p *draft) renumberedAddressRefusal() reason.Reason {
	return reason.MovesTo.Textf("%s; no policy does that: start it manually if it has to be", policy.CutsOffMovedText(p.renumbered, string(p.customer.ID)))
}
