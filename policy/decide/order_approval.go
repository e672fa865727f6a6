package decide

import (
	"fmt"
	"math"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/lib/format"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/space"
)

// The number of mitigations that await approval is limited, so that a flood of requests cannot grow
// the State. Policies and customers may use only part of the limit.
const (
	MaxPending            = 256 // all pending mitigations
	maxPendingNonOperator = MaxPending * 4 / 5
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
func excessBlastRadiusText(sg *inventory.Safeguards, pieces []netip.Prefix, a attack.Action) string {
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
func (p *draft) approvalReason(s *policy.State) reason.Reason {
	var approvalReasons []string
	if p.needsApproval {
		approvalReasons = append(approvalReasons, fmt.Sprintf("policy %s asks for approval", p.policyName))
	}
	if text := excessBlastRadiusText(s.Safeguards(), p.cut.Pieces, p.action); text != "" {
		approvalReasons = append(approvalReasons, text)
	}
	if p.origin == policy.FromOperator {
		if r := checkSources(s, p.variants); r.Code != "" {
			approvalReasons = append(approvalReasons, r.Text)
		}
		if text := p.lastAddressText(s, nil); text != "" {
			approvalReasons = append(approvalReasons, text)
		}
	}
	if p.action.Divert && len(approvalReasons) > 0 {
		approvalReasons = append(approvalReasons, policy.DiversionROACaution)
	}
	return inventory.Needed(approvalReasons)
}

// checkPendingLimit returns a refusal if no further mitigation may await approval. A fifth of the
// limit is reserved for operators.
func (p *draft) checkPendingLimit(s *policy.State) reason.Reason {
	most, whose := MaxPending, ""
	if p.limitedToBudgetShare() {
		most, whose = maxPendingNonOperator, " of policies"
	}
	if n := s.PendingCount(); n >= most {
		return reason.PendingLimit.Textf("%s await approval, at most %d%s may: approve or reject some (tidegate approval list), or let them lapse",
			format.Plural(n, "mitigation"), most, whose)
	}
	return reason.Reason{}
}

// makePending puts m into the Pending phase and requests approval for its start. m must be an
// unshared copy.
func makePending(m *policy.Mitigation, need reason.Reason, sg *inventory.Safeguards, e policy.Entry) {
	m.Phase = policy.Pending
	requestApproval(m, policy.PendingApproval{Kind: policy.AskStart, Why: need}, sg, e)
	m.Expires = m.Awaits.Until
}

// requestApproval records the approval request a in m and in its history. m must be an unshared
// copy. sg may be nil if a.Until is set.
func requestApproval(m *policy.Mitigation, a policy.PendingApproval, sg *inventory.Safeguards, e policy.Entry) {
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
func pendingDecision(m *policy.Mitigation, text string) Decision {
	return Decision{
		Verdict: policy.Verdict{Kind: policy.AwaitsApproval, Mitigation: m.ID, Reason: reason.AwaitsApproval.Textf("%s; nothing of it is done before that: "+
			"tidegate approval show M%d", text, m.ID)},
		Mitigations: []*policy.Mitigation{m},
	}
}

// makeSignalPending handles a signal whose mitigation needs approval. The attack joins a matching
// pending mitigation, or a new one is created. The attack's current mitigation stays until the
// approval.
func (p *draft) makeSignalPending(s *policy.State, f *relatedMitigations, need reason.Reason, attack *policy.PutAttack, current *policy.Mitigation, e policy.Entry) Decision {
	if current != nil && current.Capped.Code != "" {
		return Decision{Verdict: policy.Verdict{Kind: policy.Merged, Mitigation: current.ID, Reason: current.Capped}, Mitigations: []*policy.Mitigation{current}}
	}
	cause := policy.Cause{Source: attack.Attack.Source, AttackID: attack.Attack.AttackID, Since: e.At}
	for m := range s.PendingOf(p.customer.ID) {
		if p.isSatisfiedBy(m) {
			return p.joinPending(s, m, cause, attack, current, e)
		}
	}
	if r := f.checkAdmission(s, p); r.Code != "" {
		return refuse(r)
	}
	if r := p.checkPendingLimit(s); r.Code != "" {
		return refuse(r)
	}
	m, r := p.newMitigation(s, e)
	if r.Code != "" {
		return refuse(r)
	}
	m.Notes = append(m.Notes, f.notes...)
	m.Causes = []policy.Cause{cause}
	makePending(m, need, s.Safeguards(), e)
	d := pendingDecision(m, fmt.Sprintf("%s; M%d (%s) awaits approval: %s", m.Reason.Text, m.ID, format.Plural(len(m.Rules), m.Action.RouteWord()), need.Text))
	d.Changes = []policy.Change{&policy.PutMitigation{Mitigation: m}}
	p.addConfirmingCauses(&d, m, e)
	p.reportCollateral(&d, m)
	d.linkPendingAttack(current, attack, m)
	d.detachMovedAttack(s, attack, m.ID, e)
	d.Changes = append(d.Changes, attack)
	return d
}

// linkPendingAttack records which mitigation the attack belongs to while m awaits approval. That is
// the attack's current mitigation if it has one, and m otherwise.
func (d *Decision) linkPendingAttack(current *policy.Mitigation, attack *policy.PutAttack, m *policy.Mitigation) {
	attack.Attack.Mitigation = m.ID
	if current != nil {
		attack.Attack.Mitigation = current.ID
		d.Verdict.Reason.Text += fmt.Sprintf("; M%d stays until then", current.ID)
	}
}

// joinPending adds the attack as a cause of the pending mitigation m.
func (p *draft) joinPending(s *policy.State, m *policy.Mitigation, cause policy.Cause, attack *policy.PutAttack, current *policy.Mitigation, e policy.Entry) Decision {
	if hasAttackCause(m, cause.Source, cause.AttackID) {
		return repetitionDecision(m)
	}
	if text, tooMany := tooManyDuplicateAttacks(s, m, &attack.Attack); tooMany && current == nil {
		return pendingDecision(m, text)
	}
	cp := *m
	// A cause beyond policy.MaxCauses is not listed, and can be found only through the attack's
	// record. That record points to the attack's current mitigation, so the attack cannot join m.
	if len(m.Causes) >= policy.MaxCauses && current != nil {
		return repetitionDecision(m)
	}
	addCause(&cp, cause, p, e)
	raiseConfidence(&cp, p.signal)
	n := len(cp.Causes) + cp.MoreCauses
	d := pendingDecision(&cp, fmt.Sprintf("M%d of policy %s, which awaits approval, covers %s: attack %q of %s is its cause %d",
		m.ID, m.Policy, space.List(p.targets), cause.AttackID, cause.Source, n))
	d.Changes = []policy.Change{&policy.PutMitigation{Mitigation: &cp}}
	d.linkPendingAttack(current, attack, m)
	d.detachMovedAttack(s, attack, m.ID, e)
	d.Changes = append(d.Changes, attack)
	return d
}

func hasAttackCause(m *policy.Mitigation, source, attackID string) bool {
	return slices.ContainsFunc(m.Causes, func(c policy.Cause) bool { return c.Source == source && c.AttackID == attackID })
}

// detachFromPending removes the attack from the causes of all pending mitigations, apart from the
// one whose ID is the argument except. Mitigations that lose their last cause end, and their IDs
// are returned.
func (d *Decision) detachFromPending(s *policy.State, attack *policy.PutAttack, except policy.MitigationID, end policy.EndCause, note string, e policy.Entry) (ended []policy.MitigationID) {
	for m := range s.Pending() {
		if m.ID == except || !hasAttackCause(m, attack.Attack.Source, attack.Attack.AttackID) {
			continue
		}
		d.removeCause(m, attack, end, note, e)
		if d.Mitigations[len(d.Mitigations)-1].Phase == policy.Over {
			ended = append(ended, m.ID)
		}
	}
	return ended
}

// detachMovedAttack removes an attack from all pending mitigations other than the one that it has
// moved to.
func (d *Decision) detachMovedAttack(s *policy.State, attack *policy.PutAttack, to policy.MitigationID, e policy.Entry) {
	if s.PendingCount() > 0 {
		d.detachFromPending(s, attack, to, policy.EndSuperseded, fmt.Sprintf("the attack moved to M%d", to), e)
	}
}

// makeStartPending returns the decision that stores the manual mitigation m as awaiting approval,
// or a refusal if too many are pending.
func (p *draft) makeStartPending(s *policy.State, m *policy.Mitigation, need reason.Reason, e policy.Entry) Decision {
	if r := p.checkPendingLimit(s); r.Code != "" {
		return refuse(r)
	}
	makePending(m, need, s.Safeguards(), e)
	if m.Replaces != 0 && !p.inheritsLifetime {
		m.Awaits.Lifetime = m.Lifetime
	}
	d := pendingDecision(m, fmt.Sprintf("M%d (%s for customer %s) awaits approval by a person other than %s: %s", m.ID,
		format.Plural(len(m.Rules), m.Action.RouteWord()), m.Customer, e.By, need.Text))
	d.Changes = []policy.Change{&policy.PutMitigation{Mitigation: m}}
	return d
}

// findIdenticalPending returns the pending mitigation that is identical to p and replaces the same
// mitigation, or nil.
func (p *draft) findIdenticalPending(s *policy.State) *policy.Mitigation {
	for m := range s.PendingOf(p.customer.ID) {
		if p.identicalTo(m) && m.Replaces == p.replacedID() {
			return m
		}
	}
	return nil
}

// markBreakGlass records that the required approval of m was bypassed, and limits its lifetime
// accordingly. m must be an unshared copy.
func markBreakGlass(m *policy.Mitigation, sg *inventory.Safeguards, need reason.Reason, e policy.Entry) {
	m.BreakGlassUntil = e.At.Add(sg.UnapprovedLifetime())
	m.Lifetime = min(m.Lifetime, sg.UnapprovedLifetime())
	if until := e.At.Add(m.Lifetime); until.Before(m.Expires) {
		// Bypassing an approval must not postpone the expiry.
		m.Expires = until
	}
	m.Expires = m.CapByBreakGlass(m.Expires)
	m.AddEvent(policy.Event{
		At: e.At, What: policy.EventBreakGlass, By: e.By, Code: reason.BreakGlass,
		Text: fmt.Sprintf("approval bypassed for at most %s: %s; approval was required because: %s", reason.Span(sg.UnapprovedLifetime()), e.Reason, need.Text),
	})
}

// validateBreakGlassReason returns a violation if breakGlass is set and the entry gives no reason.
func validateBreakGlassReason(breakGlass bool, e policy.Entry) []reason.Violation {
	var vs violations
	if breakGlass && strings.TrimSpace(e.Reason) == "" {
		vs.add("reason", "explain why there is no time for an approval", "acting without approval needs a reason")
	}
	return vs
}

// withLapsedApproval returns a copy of m without its approval request, which was not answered in
// time.
func withLapsedApproval(m *policy.Mitigation, e policy.Entry) *policy.Mitigation {
	cp := *m
	text := fmt.Sprintf("%s: not approved by %s", m.Asked(), m.Awaits.Until.UTC().Format(time.RFC3339))
	clearApprovalRequest(&cp, policy.Event{At: e.At, What: policy.EventLapsed, By: e.By, Code: reason.NotApproved, Text: text})
	return &cp
}

// clearApprovalRequest removes the approval request of m and adds ev to its history. Approval for
// an escalation step is not requested again until the attack returns. m must be an unshared copy.
func clearApprovalRequest(m *policy.Mitigation, ev policy.Event) {
	if m.Awaits.Kind == policy.AskStep {
		m.Blocked = reason.Reason{Code: reason.NotApproved, Text: ev.Text}
	}
	m.Awaits = policy.PendingApproval{}
	m.AddEvent(ev)
}
