package decide

import (
	"fmt"
	"net/netip"
	"slices"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/space"
)

// looser reports whether a surely keeps back less than o, inside of which it acts. Of a rate of bytes and one of packets neither
// surely does.
func (a acting) looser(o acting) bool {
	if a.action.Holds() != attack.HoldSome || o.action.Holds() != attack.HoldSome {
		return a.action.Holds() < o.action.Holds()
	}
	return a.action.Kind == o.action.Kind && !slices.ContainsFunc(a.pieces, func(p netip.Prefix) bool {
		around, found := space.Holding(o.pieces, p)
		return !found || a.rate(p) <= o.rate(around)
	})
}

// yieldsTo reports whether m, of a policy, surely keeps back less than to, and takes no packet that to does not take as well: then it
// ends when that begins.
func yieldsTo(m *policy.Mitigation, to acting) bool {
	mine := actingOf(m)
	if m.Origin != policy.FromPolicy || m.Action.Continue || to.action.Continue {
		return false
	}
	return mine.looser(to) && mine.inside(to)
}

// inside reports whether every router that hears a hears o too, and each packet that a takes is one that o takes.
func (a acting) inside(o acting) bool {
	if !groupsInside(a.groups, o.groups) {
		return false
	}
	return !slices.ContainsFunc(a.pieces, func(p netip.Prefix) bool {
		around, found := space.Holding(o.pieces, p)
		if !found {
			return true
		}
		others := o.at(around)
		return slices.ContainsFunc(a.at(p), func(m flowspec.Match) bool { return !slices.ContainsFunc(others, m.Inside) })
	})
}

// groupsInside reports whether every router group of a is one of b. No groups means all.
func groupsInside(a, b []string) bool {
	return len(b) == 0 || len(a) > 0 && !slices.ContainsFunc(a, func(g string) bool { return !slices.Contains(b, g) })
}

// superseding ends what m, which the decision makes active or changes, supersedes. What a policy's took the place of gives m
// its attacks as causes, so that m ends when the last of them is over; an operator's order lives without causes.
func (d Decision) superseding(s *policy.State, m *policy.Mitigation, weaker []*policy.Mitigation, e policy.Entry) Decision {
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
		d.inherit(trial, m, gone, e)
	}
	for _, g := range gone {
		d.Mitigations = slices.DeleteFunc(d.Mitigations, func(was *policy.Mitigation) bool { return was.ID == g.ID })
		d.end(g, policy.EndSuperseded, fmt.Sprintf("M%d (%s) is stronger and takes all that it took", m.ID, m.Action), e)
	}
	text := fmt.Sprintf("takes the place of %s, which filtered less", policy.MitigationList(idsOf(gone)))
	m.Notes = append(slices.Clip(m.Notes), text)
	noteTakeOver(m, gone, ", which filtered less", e)
	d.Verdict.Reason.Text += "; it " + text
	return d
}

// amend puts records of mitigations into the decision: of several of one mitigation the last one holds.
func (d *Decision) amend(ms []*policy.Mitigation) {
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

// supersededBy returns what m, which is about to act as it says, supersedes.
func supersededBy(m *policy.Mitigation, s *policy.State) []*policy.Mitigation {
	if s.Composes() || m.Action.RouteKind() != wanted.FlowSpec || m.Action.Holds() == attack.HoldNothing {
		return nil
	}
	var out []*policy.Mitigation
	for other := range s.ActiveNear(m.Customer, m.Cut.Pieces, true) {
		if other.ID == m.ID || other.Action.RouteKind() != wanted.FlowSpec {
			continue
		}
		if _, how := shielded(actingOf(other), actingOf(m)); how == before && yieldsTo(other, actingOf(m)) {
			out = append(out, other)
		}
	}
	return out
}

// stays answers a report of an attack whose mitigation so far, of another policy, is stronger than what the attack's own policy
// asks for: it was given to that when its own was superseded. False if it is not so, or the attack is another one by now.
func (p *draft) stays(s *policy.State, current *policy.Mitigation, shield *policy.Mitigation, attack *policy.Attack) (Decision, bool) {
	ofOtherPolicy := current != nil && current.Origin == policy.FromPolicy && current.Policy != p.policy
	if !ofOtherPolicy || p.fits(current) {
		return Decision{}, false
	}
	if current != shield {
		att, ok := s.Attack(attack.Source, attack.AttackID)
		sameReport := att.Vector == attack.Vector && att.Confidence == attack.Confidence && slices.Equal(att.Targets, attack.Targets)
		if !ok || !sameReport || current.Phase != policy.Active {
			return Decision{}, false
		}
		if !p.acting().looser(actingOf(current)) || !p.acting().inside(actingOf(current)) {
			return Decision{}, false
		}
	}
	d := repetition(current)
	d.Verdict.Reason.Text = fmt.Sprintf("M%d of policy %s (%s) takes all that policy %s would (%s), and holds back more: it stays for this attack as well",
		current.ID, current.Policy, current.Action, p.policy, p.action)
	return d, true
}

// weakens reports whether an action surely lets more through than the one that it replaces.
func weakens(now, was attack.Action) bool {
	higherLimit := now.Kind == was.Kind && now.Limit() > was.Limit()
	return now.Holds() < was.Holds() || higherLimit || now.RouteKind() < was.RouteKind()
}

// tellWeakened says in the verdict when its mitigation replaces a stronger one.
func (d *Decision) tellWeakened() {
	i := slices.IndexFunc(d.Mitigations, func(m *policy.Mitigation) bool { return m.ID == d.Verdict.Mitigation && m.Announced() })
	if i < 0 {
		return
	}
	now := d.Mitigations[i]
	for _, was := range d.Mitigations {
		if was.Phase == policy.Over && was.Awaits.Kind != policy.AskStart && weakens(now.Action, was.Action) {
			d.Verdict.Reason.Text += fmt.Sprintf("; M%d (%s) is weaker than M%d (%s) was", now.ID, now.Action, was.ID, was.Action)
		}
	}
}
