package decide

import (
	"fmt"
	"net/netip"
	"slices"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/space"
)

// isWeakerThan reports whether the receiver certainly blocks less traffic than o, assuming that its
// destinations lie within those of o. A byte rate and a packet rate are not comparable, so neither
// is weaker.
func (a scopedAction) isWeakerThan(o scopedAction) bool {
	if a.action.Holds() != attack.HoldSome || o.action.Holds() != attack.HoldSome {
		return a.action.Holds() < o.action.Holds()
	}
	return a.action.Kind == o.action.Kind && !slices.ContainsFunc(a.pieces, func(p netip.Prefix) bool {
		around, found := space.Holding(o.pieces, p)
		return !found || a.rateAt(p) <= o.rateAt(around)
	})
}

// isSupersededBy reports whether m belongs to a policy, certainly blocks less than the other
// action, and matches only packets that the other action matches too. Such a mitigation can end
// when the other one starts.
func isSupersededBy(m *policy.Mitigation, other scopedAction) bool {
	scope := scopedActionOf(m)
	if m.Origin != policy.FromPolicy || m.Action.Continue || other.action.Continue {
		return false
	}
	return scope.isWeakerThan(other) && scope.isCoveredBy(other)
}

// isCoveredBy reports whether o applies to all of the receiver's router groups, and matches every
// packet that the receiver matches.
func (a scopedAction) isCoveredBy(o scopedAction) bool {
	if !groupsSubset(a.groups, o.groups) {
		return false
	}
	return !slices.ContainsFunc(a.pieces, func(p netip.Prefix) bool {
		around, found := space.Holding(o.pieces, p)
		if !found {
			return true
		}
		others := o.matchesAt(around)
		return slices.ContainsFunc(a.matchesAt(p), func(m flowspec.Match) bool { return !slices.ContainsFunc(others, m.Inside) })
	})
}

// groupsSubset reports whether every router group in a is also in b. An empty list means all
// groups.
func groupsSubset(a, b []string) bool {
	return len(b) == 0 || len(a) > 0 && !slices.ContainsFunc(a, func(g string) bool { return !slices.Contains(b, g) })
}

// withSupersededEnded adds to d the end of the weaker mitigations that m supersedes, and returns
// the result. If m belongs to a policy, it inherits their attacks as causes, so that it ends when
// the last of them ends. A manual mitigation has no causes.
func (d Decision) withSupersededEnded(s *policy.State, m *policy.Mitigation, weaker []*policy.Mitigation, e policy.Entry) Decision {
	if len(weaker) == 0 {
		return d
	}
	trial, err := s.Apply(policy.Entry{Index: s.Index() + 1, At: e.At, By: e.By, Reason: e.Reason}, d.Changes)
	if err != nil {
		return refusef(reason.Internal, "what M%d supersedes could not be tried: %v", m.ID, err)
	}
	var gone []*policy.Mitigation
	for _, w := range weaker {
		if now, ok := trial.Mitigation(w.ID); ok && now.Announced() {
			gone = append(gone, now)
		}
	}
	if d.Verdict.Kind == policy.Refused || len(gone) == 0 {
		return d
	}
	if m.Origin == policy.FromPolicy {
		d.inheritCauses(trial, m, gone, e)
	}
	for _, g := range gone {
		d.Mitigations = slices.DeleteFunc(d.Mitigations, func(was *policy.Mitigation) bool { return was.ID == g.ID })
		d.endMitigation(g, policy.EndSuperseded, fmt.Sprintf("M%d (%s) is stronger and takes all that it took", m.ID, m.Action), e)
	}
	text := fmt.Sprintf("takes the place of %s, which filtered less", policy.MitigationList(idsOf(gone)))
	m.Notes = append(slices.Clip(m.Notes), text)
	recordReplacement(m, gone, ", which filtered less", e)
	d.Verdict.Reason.Text += "; it " + text
	return d
}

// updateMitigations adds ms to d.Mitigations, replacing earlier records with the same ID.
func (d *Decision) updateMitigations(ms []*policy.Mitigation) {
	for _, now := range ms {
		d.Mitigations = append(slices.DeleteFunc(d.Mitigations, func(was *policy.Mitigation) bool { return was.ID == now.ID }), now)
	}
}

func idsOf(ms []*policy.Mitigation) []policy.MitigationID {
	ids := make([]policy.MitigationID, 0, len(ms))
	for _, m := range ms {
		ids = append(ids, m.ID)
	}
	return ids
}

// keepStrongerMitigation keeps the attack on its current mitigation if that mitigation belongs to
// another policy and is stronger than the draft. This situation arises after the attack's own
// mitigation was superseded. It returns false in any other situation, or if the attack has changed
// since.
func (p *draft) keepStrongerMitigation(s *policy.State, current *policy.Mitigation, attack *policy.Attack) (Decision, bool) {
	ofOtherPolicy := current != nil && current.Origin == policy.FromPolicy && current.Policy != p.policyName
	if !ofOtherPolicy || p.isSatisfiedBy(current) {
		return Decision{}, false
	}
	att, ok := s.Attack(attack.Source, attack.AttackID)
	sameReport := att.Vector == attack.Vector && att.Confidence == attack.Confidence && slices.Equal(att.Targets, attack.Targets)
	if !ok || !sameReport || current.Phase != policy.Active {
		return Decision{}, false
	}
	if !p.scopedAction().isWeakerThan(scopedActionOf(current)) || !p.scopedAction().isCoveredBy(scopedActionOf(current)) {
		return Decision{}, false
	}
	d := repetitionDecision(current)
	d.Verdict.Reason.Text = fmt.Sprintf("M%d of policy %s (%s) takes all that policy %s would (%s), and holds back more: it stays for this attack as well",
		current.ID, current.Policy, current.Action, p.policyName, p.action)
	return d, true
}

// isWeakerAction reports whether the new action (now) certainly lets more traffic through than the
// action that it replaces (was).
func isWeakerAction(now, was attack.Action) bool {
	higherLimit := now.Kind == was.Kind && now.Limit() > was.Limit()
	return now.Holds() < was.Holds() || higherLimit || now.RouteKind() < was.RouteKind()
}

// reportWeakening adds a remark to the verdict if its mitigation replaces a stronger one.
func (d *Decision) reportWeakening() {
	i := slices.IndexFunc(d.Mitigations, func(m *policy.Mitigation) bool { return m.ID == d.Verdict.Mitigation && m.Announced() })
	if i < 0 {
		return
	}
	now := d.Mitigations[i]
	for _, was := range d.Mitigations {
		if was.Phase == policy.Over && was.Awaits.Kind != policy.AskStart && isWeakerAction(now.Action, was.Action) {
			d.Verdict.Reason.Text += fmt.Sprintf("; M%d (%s) is weaker than M%d (%s) was", now.ID, now.Action, was.ID, was.Action)
		}
	}
}
