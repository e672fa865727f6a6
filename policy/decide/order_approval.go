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

// The number of mitigations that await approval is limited, so that a flood of requests cannot grow
// the State. Policies and customers may use only part of the limit.
const (
	MaxPending         = 256 // all pending mitigations
	maxPendingPolicies = MaxPending * 4 / 5
)

// BlastRadius returns the number of addresses in pieces multiplied by the weight of the action.
// IPv6 is counted in /64s, the smallest assignment to a host, and a part of a /64 counts as one.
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

// excessBlastRadiusText explains that the blast radius of the action on pieces exceeds the limit
// that one person may decide alone. It returns "" if it does not.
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

// approvalReason returns the reason why the draft needs approval, or the zero Reason if it does
// not.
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

// checkPendingLimit returns a refusal if no further mitigation may await approval. A fifth of the
// limit is reserved for operators.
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

// makePending puts m into the Pending phase and requests approval for its start. m must be an
// unshared copy.
func makePending(m *policy.Mitigation, why reason.Reason, sg *inventory.Safeguards, e policy.Entry) {
	m.Phase = policy.Pending
	askApproval(m, policy.PendingApproval{Kind: policy.AskStart, Why: why}, sg, e)
	m.Expires = m.Awaits.Until
}

// requestApproval records the approval request a in m and in its history. m must be an unshared
// copy. sg may be nil if a.Until is set.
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

// pendingDecision returns a decision, without changes, which reports that m awaits approval.
func awaitDecision(m *policy.Mitigation, text string) Decision {
	return Decision{
		Verdict: policy.Verdict{Kind: policy.AwaitsApproval, Mitigation: m.ID, Reason: reason.AwaitsApproval.Textf("%s; nothing of it is done before that: "+
			"tidegate approval show M%d", text, m.ID)},
		Mitigations: []*policy.Mitigation{m},
	}
}

// makeSignalPending handles a signal whose mitigation needs approval. The attack joins a matching
// pending mitigation, or a new one is created. The attack's current mitigation stays until the
// approval.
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

// linkPendingAttack sets the mitigation to which the attack belongs while m awaits approval:
// current if there is one, and m otherwise.
func (d *Decision) tellKeeper(current *policy.Mitigation, attack *policy.PutAttack, m *policy.Mitigation) {
	attack.Attack.Mitigation = m.ID
	if current != nil {
		attack.Attack.Mitigation = current.ID
		d.Verdict.Reason.Text += fmt.Sprintf("; M%d stays until then", current.ID)
	}
}

// joinPending adds the attack as a cause of the pending mitigation m.
func (p *draft) joinPending(s *policy.State, m *policy.Mitigation, cause policy.Cause, attack *policy.PutAttack, current *policy.Mitigation, e policy.Entry) Decision {
	if causedBy(m, cause.Source, cause.AttackID) {
		return repetition(m)
	}
	if text, yes := tooManyAlike(s, m, &attack.Attack); yes && current == nil {
		return awaitDecision(m, text)
	}
	cp := *m
	// An unlisted cause can be found only through the attack's record, which here points to
	// current.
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

// detachFromPending removes the attack from the causes of all pending mitigations other than
// except. Those that lose their last cause end, and their IDs are returned.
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

// detachMovedAttack removes an attack that has moved to the mitigation to from all other pending
// mitigations.
func (d *Decision) leavePendingFor(s *policy.State, attack *policy.PutAttack, to policy.MitigationID, e policy.Entry) {
	if s.PendingCount() > 0 {
		d.leavePending(s, attack, to, policy.EndSuperseded, fmt.Sprintf("the attack moved to M%d", to), e)
	}
}

// makeStartPending returns the decision that stores the manual mitigation m as awaiting approval,
// or a refusal if too many are pending.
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

// findIdenticalPending returns the pending mitigation that is identical to p and replaces the same
// mitigation, or nil.
func (p *draft) samePending(s *policy.State) *policy.Mitigation {
	for m := range s.PendingOf(p.customer.ID) {
		if p.same(m) && m.Replaces == p.replaces() {
			return m
		}
	}
	return nil
}

// markBreakGlass records that the required approval of m was bypassed, and limits its lifetime
// accordingly. m must be an unshared copy.
func markBreakGlass(m *policy.Mitigation, sg *inventory.Safeguards, why reason.Reason, e policy.Entry) {
	m.BreakGlassUntil = e.At.Add(sg.UnapprovedLifetime())
	m.Lifetime = min(m.Lifetime, sg.UnapprovedLifetime())
	if until := e.At.Add(m.Lifetime); until.Before(m.Expires) {
		// Bypassing an approval must not postpone the expiry.
		m.Expires = until
	}
	m.Expires = m.CapByBreakGlass(m.Expires)
	m.AddEvent(policy.Event{
		At: e.At, What: policy.EventBreakGlass, By: e.By, Code: reason.BreakGlass,
		Text: fmt.Sprintf("past the approval, for at most %s: %s; because: %s", reason.Span(sg.UnapprovedLifetime()), e.Reason, why.Text),
	})
}

// validateBreakGlassReason returns a violation if breakGlass is set and the entry gives no reason.
func unreasoned(breakGlass bool, e policy.Entry) []reason.Violation {
	var vs violations
	if breakGlass && strings.TrimSpace(e.Reason) == "" {
		vs.add("reason", "say why there is no time for an approval", "acting without approval needs a reason")
	}
	return vs
}

// withLapsedApproval returns a copy of m without its approval request, which was not answered in
// time.
func lapseApproval(m *policy.Mitigation, e policy.Entry) *policy.Mitigation {
	cp := *m
	text := fmt.Sprintf("%s: nobody approved it by %s", m.Asked(), m.Awaits.Until.UTC().Format(time.RFC3339))
	declineApproval(&cp, policy.Event{At: e.At, What: policy.EventLapsed, By: e.By, Code: reason.NotApproved, Text: text})
	return &cp
}

// clearApprovalRequest removes the approval request of m and adds ev to its history. Approval for
// an escalation step is not requested again until the attack returns. m must be an unshared copy.
func declineApproval(m *policy.Mitigation, ev policy.Event) {
	if m.Awaits.Kind == policy.AskStep {
		m.Blocked = reason.Reason{Code: reason.NotApproved, Text: ev.Text}
	}
	m.Awaits = policy.PendingApproval{}
	m.AddEvent(ev)
}
