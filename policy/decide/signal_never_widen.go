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

// preventWidening keeps a signal from widening the response to its attack. If an operator withdrew
// the attack's mitigation, it removes that mitigation's targets from the draft. Otherwise it
// removes the addresses that the current mitigation targets but does not act on. If no destination
// remains, it returns the resulting decision and true.
//
// The draft keeps the signal's targets, and lists the removed addresses as unprotected. Later
// signals of the attack therefore find the exclusion in the current mitigation, however their
// targets grow, for as long as the attack has a mitigation.
func (p *draft) preventWidening(s *policy.State, sig *attack.Signal, current, withdrawn *policy.Mitigation) (d Decision, nothingLeft bool) {
	switch {
	case withdrawn != nil:
		out := space.Intersect(p.cut.Pieces, withdrawn.Targets)
		if len(out) == 0 {
			return Decision{}, false
		}
		p.excludeDestinations(out, s.Safeguards())
		p.notes = append(p.notes, fmt.Sprintf("%s is left out: %s %s M%d for this attack", space.List(out), withdrawn.EndedBy,
			endedByPersonVerb(withdrawn), withdrawn.ID))
		return stillWithdrawnDecision(sig, withdrawn), len(p.cut.Pieces) == 0
	case current != nil && current.Customer == p.customer.ID:
		out := p.newDestinationsWithinTargets(current)
		if len(out) == 0 {
			return Decision{}, false
		}
		p.excludeDestinations(out, s.Safeguards())
		p.notes = append(p.notes, fmt.Sprintf("%s is left out, as it was of M%d: a signal never widens what acts on an attack's targets", space.List(out), current.ID))
		return refusef(reason.NothingLeft, "M%d acts on nothing of %s, and a further signal of attack %q does not widen it: start one manually",
			current.ID, space.List(p.targets), sig.AttackID), len(p.cut.Pieces) == 0
	}
	return Decision{}, false
}

// newDestinationsWithinTargets returns the draft's destinations that the current mitigation targets
// but does not act on, because they used to be protected or an operator withdrew them. It returns
// nil if that mitigation dropped destinations to stay within their limit and the targets have
// changed since. An attack that narrows to the dropped addresses is therefore mitigated.
func (p *draft) newDestinationsWithinTargets(current *policy.Mitigation) []netip.Prefix {
	if space.Covered(p.cut.Pieces, current.Cut.Pieces) || current.Cut.Rounded && !slices.Equal(p.targets, current.Targets) {
		return nil
	}
	known := space.Intersect(p.cut.Pieces, current.Targets)
	if len(known) == 0 {
		return nil
	}
	return space.Subtract(known, current.Cut.Pieces)
}

// excludeDestinations removes the excluded addresses from the draft's destinations and lists them
// as unprotected. If the result has too many destinations, the smallest are dropped too.
func (p *draft) excludeDestinations(excluded []netip.Prefix, sg *inventory.Safeguards) {
	pieces, given := keepLargest(space.Subtract(p.cut.Pieces, excluded), sg.MaxPieces, nil)
	p.cut.Unprotected = space.Fewest(slices.Concat(p.cut.Unprotected, excluded, given))
	p.cut.Pieces, p.cut.Rounded = pieces, p.cut.Rounded || len(given) > 0
}
