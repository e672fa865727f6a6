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

// aggregateWithNeighbours returns a copy of the draft that targets an enclosing prefix and replaces
// the similar active mitigations inside that prefix. It returns nil unless the reported targets
// there are dense enough for the aggregator j. The draft must not have been adapted by
// makeEnforceable yet.
func (p *draft) aggregateWithNeighbours(s *policy.State, j *aggregator, current *policy.Mitigation) *draft {
	around, err := p.targets[0].Addr().Prefix(min(j.minPrefixLen, p.targets[0].Bits()))
	if err != nil {
		return nil
	}
	similar, reported := p.similarMitigations(s, current, around)
	if len(similar) == 0 {
		return nil
	}
	joined := space.Outermost(j.aggregateDense(space.Outermost(reported)))
	at, found := space.Holding(joined, p.targets[0])
	if !found || !space.Covered(p.targets, []netip.Prefix{at}) || slices.Contains(p.targets, at) {
		return nil
	}
	next := *p
	next.targets = []netip.Prefix{at}
	next.reported = nil
	next.replaced = nil
	for _, m := range similar {
		if space.Covered(m.Targets, next.targets) {
			next.replaced = append(next.replaced, m)
			next.services = attack.WithServices(next.services, m.Services)
			next.reported = append(next.reported, reportedTargetsOf(m)...)
		}
	}
	next.reported = space.Outermost(append(next.reported, p.reportedTargets()...))
	if len(next.replaced) == 0 {
		return nil
	}
	var r reason.Reason
	next.cut, r = CutTarget(s, next.customer.ID, next.targets, s.Safeguards())
	if r.Code != "" || next.cut.Rounded {
		return nil
	}
	return &next
}

// similarMitigations returns the active mitigations that are similar to the draft and lie inside
// the given prefix, except for the attack's current mitigation. It also returns their reported
// targets together with those of the draft.
func (p *draft) similarMitigations(s *policy.State, current *policy.Mitigation, around netip.Prefix) (similar []*policy.Mitigation, reported []netip.Prefix) {
	reported = slices.Clone(p.reportedTargets())
	for m := range s.ActiveNear(p.customer.ID, []netip.Prefix{around}, true) {
		if m != current && p.isSimilarTo(m) && space.Covered(m.Targets, []netip.Prefix{around}) {
			similar = append(similar, m)
			reported = append(reported, reportedTargetsOf(m)...)
		}
	}
	return similar, reported
}

// isSimilarTo reports whether m is active at its first escalation step, with the same policy,
// vector, action, groups and matches as the draft. A mitigation that has been at an upstream
// blackhole step is never similar, because an aggregate that replaced it would not restore that
// step.
func (p *draft) isSimilarTo(m *policy.Mitigation) bool {
	samePolicy := m.Origin == policy.FromPolicy && m.Policy == p.policyName && m.Vector == p.vector
	atFirstStep := m.Phase == policy.Active && m.Step == 0 && m.Hold.For == 0
	if !samePolicy || !atFirstStep {
		return false
	}
	return m.Action.Stated() == p.action.Stated() && slices.Equal(m.Groups, p.groups) &&
		slices.EqualFunc(m.AttackMatches(), p.fittedVariants, flowspec.Match.Equal)
}

// absorbReplacedMitigations ends the mitigations that the draft replaces, in the same decision, and
// moves their attacks to m.
func (p *draft) absorbReplacedMitigations(s *policy.State, d *Decision, m *policy.Mitigation, e policy.Entry) {
	if len(p.replaced) == 0 {
		return
	}
	d.inheritCauses(s, m, p.replaced, e)
	ids := make([]policy.MitigationID, 0, len(p.replaced))
	for _, g := range p.replaced {
		ids = append(ids, g.ID)
		if g.Blocked.Code == reason.NotApproved {
			// An escalation that was not approved must not be requested again.
			m.Blocked = g.Blocked
		}
		if g.Capped.Code != "" {
			m.Capped = g.Capped
		}
		d.endMitigation(g, policy.EndSuperseded, fmt.Sprintf("M%d takes its place at %s", m.ID, space.List(m.Targets)), e)
	}
	text := fmt.Sprintf("takes the place of %s", policy.MitigationList(ids))
	m.Notes = append(m.Notes, text)
	recordReplacement(m, p.replaced, " at "+space.List(m.Targets), e)
	d.Verdict.Reason.Text += "; it " + text
}

// inheritCauses moves the ongoing attacks of the replaced mitigations (the argument from) to their
// replacement m, as its causes. It modifies m, which must be an unshared copy.
func (d *Decision) inheritCauses(s *policy.State, m *policy.Mitigation, from []*policy.Mitigation, e policy.Entry) {
	moved := map[policy.Cause]bool{}
	give := func(a *policy.Attack) {
		key := policy.Cause{Source: a.Source, AttackID: a.AttackID}
		if moved[key] || a.Ended || hasAttackCause(m, a.Source, a.AttackID) || !slices.ContainsFunc(from, func(g *policy.Mitigation) bool { return g.ID == a.Mitigation }) {
			return
		}
		moved[key] = true
		if len(m.Causes) < policy.MaxCauses {
			m.Causes = append(slices.Clip(m.Causes), policy.Cause{Source: a.Source, AttackID: a.AttackID, Since: a.At})
		} else {
			m.MoreCauses++
		}
		cp := *a
		cp.Mitigation, cp.At = m.ID, e.At
		d.Changes = append(d.Changes, &policy.PutAttack{Attack: cp})
	}
	for _, g := range from {
		for _, c := range g.Causes {
			if a, ok := s.Attack(c.Source, c.AttackID); ok {
				give(&a)
			}
		}
	}
	for _, t := range m.Targets { // Find the attacks that are only counted in MoreCauses.
		for _, a := range s.AttacksNear(t) {
			give(a)
		}
	}
}
