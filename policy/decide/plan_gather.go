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

// gather makes of the draft, not yet fitted, one for the prefix around its target that active mitigations of the same kind
// are in too, once all that was reported there is dense enough for j. It returns nil if there is nothing to gather.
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

// family returns the active mitigations of the draft's kind inside of a prefix, and what was reported of them and of the draft.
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

// treatsAlike reports whether m does to its targets what the draft would do to its own, at its first step. A mitigation in
// its probe is left out: an aggregate in its place would not ask the provider again.
func (p *draft) treatsAlike(m *policy.Mitigation) bool {
	samePolicy := m.Origin == policy.FromPolicy && m.Policy == p.policy && m.Vector == p.vector
	atFirstStep := m.Phase == policy.Active && m.Step == 0 && m.Hold.For == 0
	if !samePolicy || !atFirstStep {
		return false
	}
	return m.Action.Stated() == p.action.Stated() && slices.Equal(m.Groups, p.groups) &&
		slices.EqualFunc(m.AttackMatches(), p.base, flowspec.Match.Equal)
}

// gathers ends what the draft takes the place of, in the same decision, and gives its attacks to m.
func (p *draft) gathers(s *policy.State, d *Decision, m *policy.Mitigation, e policy.Entry) {
	if len(p.gathered) == 0 {
		return
	}
	d.inherit(s, m, p.gathered, e)
	ids := make([]policy.MitigationID, 0, len(p.gathered))
	for _, g := range p.gathered {
		ids = append(ids, g.ID)
		if g.Blocked.Code == reason.NotApproved { // what a second person did not want is not asked for again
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

// inherit makes the attacks of mitigations, whose place m takes, causes of m, a copy that nobody else has seen yet.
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
	for _, t := range m.Targets { // those that are counted and not listed
		for _, a := range s.AttacksNear(t) {
			give(a)
		}
	}
}
