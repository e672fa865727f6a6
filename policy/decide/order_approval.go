package decide

import (
	"fmt"
	"math"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/format"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/space"
)

// What awaits a second person is bounded, so that a flood of it does not grow the State.
const (
	MaxPending         = 256 // mitigations
	maxPendingPolicies = MaxPending * 4 / 5
)

// BlastRadius is the number of addresses acted on times the weight of the action. IPv6 is counted in /64s, the least that a
// host is given; a part of one counts as one.
func BlastRadius(pieces []netip.Prefix, a attack.Action) float64 {
	sum := 0.0
	for _, p := range pieces {
		bits := 32
		if space.FamilyOf(p) == flowspec.IPv6 {
			bits = 64
		}
		sum += math.Exp2(float64(max(bits-p.Bits(), 0)))
	}
	return sum * float64(a.Weight())
}

// tooFar says that an action on pieces reaches further than one person may decide; empty if it does not.
func tooFar(sg *inventory.Safeguards, pieces []netip.Prefix, a attack.Action) string {
	most := sg.ApprovalAddresses
	r := BlastRadius(pieces, a)
	if most == 0 || r <= float64(most) {
		return ""
	}
	unit := "addresses"
	if len(pieces) > 0 && space.FamilyOf(pieces[0]) == flowspec.IPv6 {
		unit = "/64s"
	}
	return fmt.Sprintf("%.0f %s × %d for %s are %.0f, above %d (approval_addresses)", r/float64(a.Weight()), unit, a.Weight(), a.Words().Noun, r, most)
}

// approval says why the draft awaits a second person; zero if it does not.
func (p *draft) approval(s *policy.State) reason.Reason {
	var why []string
	if p.asks {
		why = append(why, fmt.Sprintf("policy %s asks for approval", p.policy))
	}
	if text := tooFar(s.Safeguards(), p.cut.Pieces, p.action); text != "" {
		why = append(why, text)
	}
	if p.origin == policy.FromOperator {
		if r := checkSources(s, p.variants); r.Code != "" {
			why = append(why, r.Text)
		}
		if text := p.lastAddress(s, nil); text != "" {
			why = append(why, text)
		}
	}
	return inventory.Needed(why)
}

// room refuses what would be one pending mitigation too many. A fifth of the room is kept for operators.
func (p *draft) room(s *policy.State) reason.Reason {
	most, whose := MaxPending, ""
	if p.shares() {
		most, whose = maxPendingPolicies, " of policies"
	}
	if n := s.PendingCount(); n >= most {
		return reason.PendingLimit.Textf("%s await approval, at most %d%s may: approve or reject some (tidegate approval list), or let them lapse",
			format.Plural(n, "mitigation"), most, whose)
	}
	return reason.Reason{}
}

// makePending makes m, a copy that nobody else has seen yet, pending.
func makePending(m *policy.Mitigation, why reason.Reason, sg *inventory.Safeguards, e policy.Entry) {
	m.Phase = policy.Pending
	askApproval(m, policy.PendingApproval{Kind: policy.AskStart, Why: why}, sg, e)
	m.Expires = m.Awaits.Until
}

// askApproval notes what of m, a copy that nobody else has seen yet, awaits a second person.
func askApproval(m *policy.Mitigation, a policy.PendingApproval, sg *inventory.Safeguards, e policy.Entry) {
	a.By, a.At = e.By, e.At
	if a.Until.IsZero() {
		a.Until = e.At.Add(sg.ApproveTimeout())
	}
	m.Awaits = a
	m.AddEvent(policy.Event{
		At: e.At, What: policy.EventAsked, By: e.By, Code: reason.AwaitsApproval,
		Text: fmt.Sprintf("%s awaits approval until %s: %s", m.DescribeApproval(a), a.Until.UTC().Format(time.RFC3339), a.Why.Text),
	})
}

// awaitDecision is the decision on something that awaits a second person.
func awaitDecision(m *policy.Mitigation, text string) Decision {
	return Decision{
		Verdict: policy.Verdict{Kind: policy.AwaitsApproval, Mitigation: m.ID, Reason: reason.AwaitsApproval.Textf("%s; nothing of it is done before that: "+
			"tidegate approval show M%d", text, m.ID)},
		Mitigations: []*policy.Mitigation{m},
	}
}

// awaitSignal is the decision on a signal whose mitigation needs a second person: it joins one that is pending already, or
// becomes one. What the attack keeps alive so far stays until that is approved.
func (p *draft) awaitSignal(s *policy.State, f *surveyed, need reason.Reason, attack *policy.PutAttack, current *policy.Mitigation, e policy.Entry) Decision {
	if current != nil && current.Capped.Code != "" {
		return Decision{Verdict: policy.Verdict{Kind: policy.Merged, Mitigation: current.ID, Reason: current.Capped}, Mitigations: []*policy.Mitigation{current}}
	}
	cause := policy.Cause{Source: attack.Attack.Source, AttackID: attack.Attack.AttackID, Since: e.At}
	for m := range s.PendingOf(p.customer.ID) {
		if p.fits(m) {
			return p.joinPending(s, m, cause, attack, current, e)
		}
	}
	if r := f.admit(s, p); r.Code != "" {
		return refuse(r)
	}
	if r := p.room(s); r.Code != "" {
		return refuse(r)
	}
	m, r := p.mitigation(s, e)
	if r.Code != "" {
		return refuse(r)
	}
	m.Notes = append(m.Notes, f.notes...)
	m.Causes = []policy.Cause{cause}
	makePending(m, need, s.Safeguards(), e)
	d := awaitDecision(m, fmt.Sprintf("%s; M%d (%s) awaits approval: %s", m.Reason.Text, m.ID, format.Plural(len(m.Rules), policy.RouteWord(m.Action.RouteKind())), need.Text))
	d.Changes = []policy.Change{&policy.PutMitigation{Mitigation: m}}
	p.joinOthers(&d, m, e)
	p.tellCollateral(&d, m)
	d.tellKeeper(current, attack, m)
	d.leavePendingFor(s, attack, m.ID, e)
	d.Changes = append(d.Changes, attack)
	return d
}

// tellKeeper says whose cause the attack is until m, which awaits approval, is approved.
func (d *Decision) tellKeeper(current *policy.Mitigation, attack *policy.PutAttack, m *policy.Mitigation) {
	attack.Attack.Mitigation = m.ID
	if current != nil {
		attack.Attack.Mitigation = current.ID
		d.Verdict.Reason.Text += fmt.Sprintf("; M%d stays until then", current.ID)
	}
}

// joinPending makes the attack a further cause of m, which awaits approval.
func (p *draft) joinPending(s *policy.State, m *policy.Mitigation, cause policy.Cause, attack *policy.PutAttack, current *policy.Mitigation, e policy.Entry) Decision {
	if causedBy(m, cause.Source, cause.AttackID) {
		return repetition(m)
	}
	if text, yes := tooManyAlike(s, m, &attack.Attack); yes && current == nil {
		return awaitDecision(m, text)
	}
	cp := *m
	// An attack that is not listed is told by what it keeps alive; with current that is another one.
	if len(m.Causes) >= policy.MaxCauses && current != nil {
		return repetition(m)
	}
	addCause(&cp, cause, p, e)
	raiseConfidence(&cp, p.seen)
	n := len(cp.Causes) + cp.MoreCauses
	d := awaitDecision(&cp, fmt.Sprintf("M%d of policy %s, which awaits approval, covers %s: attack %q of %s is its cause %d",
		m.ID, m.Policy, space.List(p.targets), cause.AttackID, cause.Source, n))
	d.Changes = []policy.Change{&policy.PutMitigation{Mitigation: &cp}}
	d.tellKeeper(current, attack, m)
	d.leavePendingFor(s, attack, m.ID, e)
	d.Changes = append(d.Changes, attack)
	return d
}

func causedBy(m *policy.Mitigation, source, attackID string) bool {
	return slices.ContainsFunc(m.Causes, func(c policy.Cause) bool { return c.Source == source && c.AttackID == attackID })
}

// leavePending takes the attack away from the pending mitigations that it causes, but for one; those that it alone asked
// for end. It returns the ids of those that end.
func (d *Decision) leavePending(s *policy.State, attack *policy.PutAttack, except policy.MitigationID, end policy.EndCause, note string, e policy.Entry) (ended []policy.MitigationID) {
	for m := range s.Pending() {
		if m.ID == except || !causedBy(m, attack.Attack.Source, attack.Attack.AttackID) {
			continue
		}
		d.removeCause(m, attack, end, note, e)
		if d.Mitigations[len(d.Mitigations)-1].Phase == policy.Over {
			ended = append(ended, m.ID)
		}
	}
	return ended
}

// leavePendingFor is leavePending of an attack that another mitigation is for now.
func (d *Decision) leavePendingFor(s *policy.State, attack *policy.PutAttack, to policy.MitigationID, e policy.Entry) {
	if s.PendingCount() > 0 {
		d.leavePending(s, attack, to, policy.EndSuperseded, fmt.Sprintf("the attack moved to M%d", to), e)
	}
}

// awaitStart is the decision on an operator's order that needs a second person.
func (p *draft) awaitStart(s *policy.State, m *policy.Mitigation, need reason.Reason, e policy.Entry) Decision {
	if r := p.room(s); r.Code != "" {
		return refuse(r)
	}
	makePending(m, need, s.Safeguards(), e)
	if m.Replaces != 0 && !p.asLong {
		m.Awaits.Lifetime = m.Lifetime
	}
	d := awaitDecision(m, fmt.Sprintf("M%d (%s for customer %s) awaits approval by somebody else than %s: %s", m.ID,
		format.Plural(len(m.Rules), policy.RouteWord(m.Action.RouteKind())), m.Customer, e.By, need.Text))
	d.Changes = []policy.Change{&policy.PutMitigation{Mitigation: m}}
	return d
}

// samePending returns the pending mitigation that is p to the letter, or nil.
func (p *draft) samePending(s *policy.State) *policy.Mitigation {
	for m := range s.PendingOf(p.customer.ID) {
		if p.same(m) && m.Replaces == p.replaces() {
			return m
		}
	}
	return nil
}

// markBreakGlass makes m, a copy that nobody else has seen yet, one that nobody waited for a second person for.
func markBreakGlass(m *policy.Mitigation, sg *inventory.Safeguards, why reason.Reason, e policy.Entry) {
	m.BreakGlassUntil = e.At.Add(sg.UnapprovedLifetime())
	m.Lifetime = min(m.Lifetime, sg.UnapprovedLifetime())
	if until := e.At.Add(m.Lifetime); until.Before(m.Expires) { // it lengthens the life of nothing
		m.Expires = until
	}
	m.Expires = m.CapByBreakGlass(m.Expires)
	m.AddEvent(policy.Event{
		At: e.At, What: policy.EventBreakGlass, By: e.By, Code: reason.BreakGlass,
		Text: fmt.Sprintf("past the approval, for at most %s: %s; because: %s", reason.Span(sg.UnapprovedLifetime()), e.Reason, why.Text),
	})
}

// unreasoned is what is malformed in going past an approval without saying why.
func unreasoned(breakGlass bool, e policy.Entry) []reason.Violation {
	var vs violations
	if breakGlass && strings.TrimSpace(e.Reason) == "" {
		vs.add("reason", "say why there is no time for an approval", "acting without approval needs a reason")
	}
	return vs
}

// lapseApproval takes back what of m awaits a second person, because nobody answered in time.
func lapseApproval(m *policy.Mitigation, e policy.Entry) *policy.Mitigation {
	cp := *m
	text := fmt.Sprintf("%s: nobody approved it by %s", m.Asked(), m.Awaits.Until.UTC().Format(time.RFC3339))
	declineApproval(&cp, policy.Event{At: e.At, What: policy.EventLapsed, By: e.By, Code: reason.NotApproved, Text: text})
	return &cp
}

// declineApproval takes back what of m, a copy that nobody else has seen yet, awaits a second person. A step is not asked for
// again before the attack comes back.
func declineApproval(m *policy.Mitigation, ev policy.Event) {
	if m.Awaits.Kind == policy.AskStep {
		m.Blocked = reason.Reason{Code: reason.NotApproved, Text: ev.Text}
	}
	m.Awaits = policy.PendingApproval{}
	m.AddEvent(ev)
}
