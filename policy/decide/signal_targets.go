package decide

import (
	"net/netip"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/space"
)

// splitWideTargets returns a copy of the signal in which targets that are too wide, such as carpet
// bombing of a customer's whole prefix, are split into prefixes of the widest permitted length. The
// width limit guards against mistaken targets, so a signal is split only if its detector has
// measured the effect of the rules or marked the attack as inseparable. If the operator has
// tightened the limit, the signal is returned unchanged and is later refused.
func splitWideTargets(s *policy.State, sig *attack.Signal) *attack.Signal {
	if !sig.MeasuresOutcome() && !sig.Inseparable {
		return sig
	}
	sg, defaults := s.Safeguards(), inventory.DefaultSafeguards()
	widest, tightened := int(sg.WidestIPv4), sg.WidestIPv4 > defaults.WidestIPv4
	if space.FamilyOfFirst(sig.Targets) == flowspec.IPv6 {
		widest, tightened = int(sg.WidestIPv6), sg.WidestIPv6 > defaults.WidestIPv6
	}
	if tightened {
		return sig
	}
	unassigned := s.TargetsUnassigned(sig.Targets) && len(s.MitigableUnassignedIn(sig.Targets)) > 0
	var targets []netip.Prefix
	todo := space.Outermost(sig.Targets)
	for len(todo) > 0 {
		if len(targets)+len(todo) > inventory.MaxTargets {
			return sig
		}
		t := todo[len(todo)-1]
		todo = todo[:len(todo)-1]
		_, _, owned := s.Owner(t)
		if t.Bits() >= widest || (!owned && !unassigned) {
			targets = append(targets, t)
			continue
		}
		low, high := space.Halves(t)
		todo = append(todo, low, high)
	}
	out := *sig
	out.Targets = space.Outermost(targets)
	return &out
}

// refineInfrastructureRefusal changes the code of the refusal r to reason.Infrastructure if the
// signal targets the network's own infrastructure, and has signatures or is marked inseparable.
// Other signals keep the code target_protected, which their senders may rely on.
func (seen *reportedAttack) refineInfrastructureRefusal(s *policy.State, r reason.Reason) reason.Reason {
	analysed := len(seen.Signatures) > 0 || seen.Inseparable
	if r.Code != reason.TargetProtected || !analysed {
		return r
	}
	for _, t := range seen.Targets {
		cover, _ := s.Covering(t)
		block, ok := s.Block(cover.Name)
		// An attack on a customer's link has its own alert.
		customersLink := s.Lookup(t.Addr()).Protection.Kind == space.ExemptLink
		infrastructure := ok && cover.Kind == space.ExemptBlock && block.IsInfrastructure()
		if !infrastructure || customersLink {
			return r
		}
	}
	return reason.Infrastructure.Textf("no rule for the %s on the network's own infrastructure: %s; filter it with an infrastructure ACL%s",
		seen.Vector.Words(), r.Text, explanationText(seen.Signal))
}
