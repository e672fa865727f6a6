package draft

import (
	"fmt"
	"net/netip"
	"slices"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/decide/internal/decision"
	"github.com/tidegate/tidegate/policy/decide/internal/selection"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
	"github.com/tidegate/tidegate/policy/space"
)

// aggregateWithNeighbours returns a copy of the draft that targets an enclosing prefix and replaces
// the similar active mitigations inside that prefix. It returns nil unless the reported targets
// there are dense enough for the aggregator j. The draft must not have been adapted by
// MakeEnforceable yet.
func (p *Draft) aggregateWithNeighbours(s *policy.State, j *Aggregator, current *record.Mitigation) *Draft {
	around, err := p.Targets[0].Addr().Prefix(min(j.minPrefixLen, p.Targets[0].Bits()))
	if err != nil {
		return nil
	}
	similar, reported := p.similarMitigations(s, current, around)
	if len(similar) == 0 {
		return nil
	}
	joined := space.Outermost(j.AggregateDense(space.Outermost(reported)))
	at, found := space.Holding(joined, p.Targets[0])
	if !found || !space.Covered(p.Targets, []netip.Prefix{at}) || slices.Contains(p.Targets, at) {
		return nil
	}
	next := *p
	next.Targets = []netip.Prefix{at}
	next.Reported = nil
	next.Replaced = nil
	for _, m := range similar {
		if space.Covered(m.Targets, next.Targets) {
			next.Replaced = append(next.Replaced, m)
			next.Services = attack.WithServices(next.Services, m.Services)
			next.Reported = append(next.Reported, ReportedTargetsOf(m)...)
		}
	}
	next.Reported = space.Outermost(append(next.Reported, p.ReportedTargets()...))
	if len(next.Replaced) == 0 {
		return nil
	}
	var r reason.Reason
	next.Cut, r = CutTarget(s, next.Customer.ID, next.Targets, s.Safeguards())
	if r.Code != "" || next.Cut.Rounded {
		return nil
	}
	return &next
}

// similarMitigations returns the active mitigations that are similar to the draft and lie inside
// the given prefix, except for the attack's current mitigation. It also returns their reported
// targets together with those of the draft.
func (p *Draft) similarMitigations(s *policy.State, current *record.Mitigation, around netip.Prefix) (similar []*record.Mitigation, reported []netip.Prefix) {
	reported = slices.Clone(p.ReportedTargets())
	for m := range s.ActiveNear(p.Customer.ID, []netip.Prefix{around}, true) {
		if m != current && p.isSimilarTo(m) && space.Covered(m.Targets, []netip.Prefix{around}) {
			similar = append(similar, m)
			reported = append(reported, ReportedTargetsOf(m)...)
		}
	}
	return similar, reported
}

// isSimilarTo reports whether m is active at its first escalation step, with the same policy,
// vector, action, groups and matches as the draft. A mitigation that has been at an upstream
// blackhole step is never similar, because an aggregate that replaced it would not restore that
// step.
func (p *Draft) isSimilarTo(m *record.Mitigation) bool {
	samePolicy := m.Origin == record.FromPolicy && m.Policy == p.PolicyName && m.Vector == p.Vector
	atFirstStep := m.Phase == record.Active && m.Step == 0 && m.Hold.For == 0
	if !samePolicy || !atFirstStep {
		return false
	}
	return m.Action.Stated() == p.Action.Stated() && slices.Equal(m.Groups, p.Groups) &&
		slices.EqualFunc(m.AttackMatches(), p.FittedVariants, flowspec.Match.Equal)
}

// AbsorbReplacedMitigations ends the mitigations that the draft replaces, in the same decision, and
// moves their attacks to m.
func (p *Draft) AbsorbReplacedMitigations(s *policy.State, d *decision.Decision, m *record.Mitigation, e policy.Entry) {
	if len(p.Replaced) == 0 {
		return
	}
	InheritCauses(d, s, m, p.Replaced, e)
	ids := make([]record.MitigationID, 0, len(p.Replaced))
	for _, g := range p.Replaced {
		ids = append(ids, g.ID)
		if g.Blocked.Code == reason.NotApproved {
			// An escalation that was not approved must not be requested again.
			m.Blocked = g.Blocked
		}
		if g.Capped.Code != "" {
			m.Capped = g.Capped
		}
		d.EndMitigation(g, record.EndSuperseded, fmt.Sprintf("M%d takes its place at %s", m.ID, space.List(m.Targets)), e)
	}
	text := fmt.Sprintf("takes the place of %s", record.MitigationList(ids))
	m.Notes = append(m.Notes, text)
	RecordReplacement(m, p.Replaced, " at "+space.List(m.Targets), e)
	d.Verdict.Reason.Text += "; it " + text
}

// InheritCauses moves the ongoing attacks of the replaced mitigations (the argument from) to their
// replacement m, as its causes. It modifies m, which must be an unshared copy.
func InheritCauses(d *decision.Decision, s *policy.State, m *record.Mitigation, from []*record.Mitigation, e policy.Entry) {
	moved := map[record.Cause]bool{}
	give := func(a *record.Attack) {
		key := record.Cause{Source: a.Source, AttackID: a.AttackID}
		if moved[key] || a.Ended || selection.HasAttackCause(m, a.Source, a.AttackID) || !slices.ContainsFunc(from, func(g *record.Mitigation) bool { return g.ID == a.Mitigation }) {
			return
		}
		moved[key] = true
		if len(m.Causes) < record.MaxCauses {
			m.Causes = append(slices.Clip(m.Causes), record.Cause{Source: a.Source, AttackID: a.AttackID, Since: a.At})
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
