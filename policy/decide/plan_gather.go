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

// aggregateWithNeighbours returns a copy of the unfitted draft for an enclosing prefix that also
// contains similar active mitigations, which the copy replaces. It returns nil unless the targets
// reported within that prefix are dense enough for j.
func (p *draft) gather(s *policy.State, j *joiner, current *policy.Mitigation) *draft {
	around, err := p.targets[0].Addr().Prefix(min(j.widest, p.targets[0].Bits()))
	if err != nil {
		return nil
	}
	kin, reported := p.family(s, current, around)
	if len(kin) == 0 {
		return nil
	}
	joined := space.Outermost(j.dense(space.Outermost(reported)))
	at, found := space.Holding(joined, p.targets[0])
	if !found || !space.Covered(p.targets, []netip.Prefix{at}) || slices.Contains(p.targets, at) {
		return nil
	}
	next := *p
	next.targets = []netip.Prefix{at}
	next.reported = nil
	next.gathered = nil
	for _, m := range kin {
		if space.Covered(m.Targets, next.targets) {
			next.gathered = append(next.gathered, m)
			next.services = attack.WithServices(next.services, m.Services)
			next.reported = append(next.reported, reportedExtent(m)...)
		}
	}
	if next.reported = space.Outermost(append(next.reported, p.extent()...)); len(next.gathered) == 0 {
		return nil
	}
	var r reason.Reason
	if next.cut, r = CutTarget(s, next.customer.ID, next.targets, s.Safeguards()); r.Code != "" || next.cut.Rounded {
		return nil
	}
	return &next
}

// similarMitigations returns the active mitigations inside the prefix around that are similar to
// the draft, other than current. It also returns their reported targets together with those of the
// draft.
func (p *draft) family(s *policy.State, current *policy.Mitigation, around netip.Prefix) (kin []*policy.Mitigation, reported []netip.Prefix) {
	reported = slices.Clone(p.extent())
	for m := range s.ActiveNear(p.customer.ID, []netip.Prefix{around}, true) {
		if m != current && p.treatsAlike(m) && space.Covered(m.Targets, []netip.Prefix{around}) {
			kin = append(kin, m)
			reported = append(reported, reportedExtent(m)...)
		}
	}
	return kin, reported
}

// isSimilarTo reports whether m is active at its first escalation step, and treats its targets as
// the draft would treat its own. A mitigation that has had an upstream hold is excluded, because an
// aggregate that replaced it would not restore the upstream step.
func (p *draft) treatsAlike(m *policy.Mitigation) bool {
	samePolicy := m.Origin == policy.FromPolicy && m.Policy == p.policy && m.Vector == p.vector
	atFirstStep := m.Phase == policy.Active && m.Step == 0 && m.Hold.For == 0
	if !samePolicy || !atFirstStep {
		return false
	}
	return m.Action.Stated() == p.action.Stated() && slices.Equal(m.Groups, p.groups) &&
		slices.EqualFunc(m.AttackMatches(), p.base, flowspec.Match.Equal)
}

// absorbReplaced ends the mitigations that the draft replaces, in the same decision, and moves
// their attacks to m.
func (p *draft) gathers(s *policy.State, d *Decision, m *policy.Mitigation, e policy.Entry) {
	if len(p.gathered) == 0 {
		return
	}
	d.inherit(s, m, p.gathered, e)
	ids := make([]policy.MitigationID, 0, len(p.gathered))
	for _, g := range p.gathered {
		ids = append(ids, g.ID)
		if g.Blocked.Code == reason.NotApproved {
			// An escalation that was not approved must not be requested again.
			m.Blocked = g.Blocked
		}
		if g.Capped.Code != "" {
			m.Capped = g.Capped
		}
		d.end(g, policy.EndSuperseded, fmt.Sprintf("M%d takes its place at %s", m.ID, space.List(m.Targets)), e)
	}
	text := fmt.Sprintf("takes the place of %s", policy.MitigationList(ids))
	m.Notes = append(m.Notes, text)
	noteTakeOver(m, p.gathered, " at "+space.List(m.Targets), e)
	d.Verdict.Reason.Text += "; it " + text
}

// inheritCauses makes the ongoing attacks of the mitigations in from causes of m, which replaces
// them. It modifies m, which must be an unshared copy.
func (d *Decision) inherit(s *policy.State, m *policy.Mitigation, from []*policy.Mitigation, e policy.Entry) {
	moved := map[policy.Cause]bool{}
	give := func(a *policy.Attack) {
		key := policy.Cause{Source: a.Source, AttackID: a.AttackID}
		if moved[key] || a.Ended || !slices.ContainsFunc(from, func(g *policy.Mitigation) bool { return g.ID == a.Mitigation }) {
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
