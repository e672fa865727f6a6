package decide

import (
	"fmt"
	"net/netip"
	"slices"

	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/space"
)

// neverWiden takes out of a signal's draft what its attack may not have: what an operator withdrew, and what its current
// mitigation does not act on. With nothing left the decision says so.
//
// The targets stay those of the signal: what is taken out is listed as unprotected. So the attack's further signals
// find it in the current mitigation, however their targets grow, for as long as the attack has one.
func (p *draft) neverWiden(s *policy.State, sig *attack.Signal, current, withdrawn *policy.Mitigation) (d Decision, nothing bool) {
	switch {
	case withdrawn != nil:
		out := space.Intersect(p.cut.Pieces, withdrawn.Targets)
		if len(out) == 0 {
			return Decision{}, false
		}
		p.leaveOut(out, s.Safeguards())
		p.notes = append(p.notes, fmt.Sprintf("%s is left out: %s %s M%d for this attack", space.List(out), withdrawn.EndedBy,
			howEndedByPerson(withdrawn), withdrawn.ID))
		return staysWithdrawn(sig, withdrawn), len(p.cut.Pieces) == 0
	case current != nil && current.Customer == p.customer.ID:
		out := p.beyond(current)
		if len(out) == 0 {
			return Decision{}, false
		}
		p.leaveOut(out, s.Safeguards())
		p.notes = append(p.notes, fmt.Sprintf("%s is left out, as it was of M%d: a signal never widens what acts on an attack's targets", space.List(out), current.ID))
		return refusef(reason.NothingLeft, "M%d acts on nothing of %s, and a further signal of attack %q does not widen it: start one manually",
			current.ID, space.List(p.targets), sig.AttackID), len(p.cut.Pieces) == 0
	}
	return Decision{}, false
}

// beyond returns what the draft would act on inside the targets of its attack's current mitigation, and that does not:
// protection was removed meanwhile, or an operator withdrew it earlier. What was given up by rounding is not meant: an
// attack that narrows to it gets it.
func (p *draft) beyond(current *policy.Mitigation) []netip.Prefix {
	if space.Covered(p.cut.Pieces, current.Cut.Pieces) || current.Cut.Rounded && !slices.Equal(p.targets, current.Targets) {
		return nil
	}
	known := space.Intersect(p.cut.Pieces, current.Targets)
	if len(known) == 0 {
		return nil
	}
	return space.Subtract(known, current.Cut.Pieces)
}

// leaveOut takes space, which is some of the draft's pieces, out of them.
func (p *draft) leaveOut(rest []netip.Prefix, sg *inventory.Safeguards) {
	pieces, given := largest(space.Subtract(p.cut.Pieces, rest), sg.MaxPieces, nil)
	p.cut.Unprotected = space.Fewest(slices.Concat(p.cut.Unprotected, rest, given))
	p.cut.Pieces, p.cut.Rounded = pieces, p.cut.Rounded || len(given) > 0
}
