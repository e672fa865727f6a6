package lifecycle

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/tidegate/tidegate/internal/lib/format"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/decide/internal/decision"
	"github.com/tidegate/tidegate/policy/decide/internal/draft"
	"github.com/tidegate/tidegate/policy/decide/internal/selection"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
	"github.com/tidegate/tidegate/policy/space"
)

// The number of mitigations that await approval is limited, so that a flood of requests cannot grow
// the State. Policies and customers may use only part of the limit.
const (
	MaxPending            = 256 // all pending mitigations
	maxPendingNonOperator = MaxPending * 4 / 5
)

// checkPendingLimit returns a refusal if no further mitigation may await approval. A fifth of the
// limit is reserved for operators.
func checkPendingLimit(p *draft.Draft, s *policy.State) reason.Reason {
	most, whose := MaxPending, ""
	if p.LimitedToBudgetShare() {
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
func makePending(m *record.Mitigation, need reason.Reason, sg *inventory.Safeguards, e policy.Entry) {
	m.Phase = record.Pending
	RequestApproval(m, record.PendingApproval{Kind: record.AskStart, Why: need}, sg, e)
	m.Expires = m.Awaits.Until
}

// RequestApproval records the approval request a in m and in its history. m must be an unshared
// copy. sg may be nil if a.Until is set.
func RequestApproval(m *record.Mitigation, a record.PendingApproval, sg *inventory.Safeguards, e policy.Entry) {
	a.By, a.At = e.By, e.At
	if a.Until.IsZero() {
		a.Until = e.At.Add(sg.ApproveTimeout())
	}
	m.Awaits = a
	m.AddEvent(record.Event{
		At: e.At, What: record.EventAsked, By: e.By, Code: reason.AwaitsApproval,
		Text: fmt.Sprintf("%s awaits approval until %s: %s", m.DescribeApproval(a), a.Until.UTC().Format(time.RFC3339), a.Why.Text),
	})
}

// PendingDecision returns a decision, without changes, which reports that m awaits approval.
func PendingDecision(m *record.Mitigation, text string) decision.Decision {
	return decision.Decision{
		Verdict: record.Verdict{Kind: record.AwaitsApproval, Mitigation: m.ID, Reason: reason.AwaitsApproval.Textf("%s; nothing of it is done before that: "+
			"tidegate approval show M%d", text, m.ID)},
		Mitigations: []*record.Mitigation{m},
	}
}

// MakeSignalPending handles a signal whose mitigation needs approval. The attack joins a matching
// pending mitigation, or a new one is created. The attack's current mitigation stays until the
// approval.
func MakeSignalPending(p *draft.Draft, s *policy.State, f *draft.RelatedMitigations, need reason.Reason, attack *policy.PutAttack, current *record.Mitigation, e policy.Entry) decision.Decision {
	if current != nil && current.Capped.Code != "" {
		return decision.Decision{Verdict: record.Verdict{Kind: record.Merged, Mitigation: current.ID, Reason: current.Capped}, Mitigations: []*record.Mitigation{current}}
	}
	cause := record.Cause{Source: attack.Attack.Source, AttackID: attack.Attack.AttackID, Since: e.At}
	for m := range s.PendingOf(p.Customer.ID) {
		if p.IsSatisfiedBy(m) {
			return joinPending(p, s, m, cause, attack, current, e)
		}
	}
	if r := f.CheckAdmission(s, p); r.Code != "" {
		return decision.Refuse(r)
	}
	if r := checkPendingLimit(p, s); r.Code != "" {
		return decision.Refuse(r)
	}
	m, r := p.NewMitigation(s, e)
	if r.Code != "" {
		return decision.Refuse(r)
	}
	m.Notes = append(m.Notes, f.Notes...)
	m.Causes = []record.Cause{cause}
	makePending(m, need, s.Safeguards(), e)
	d := PendingDecision(m, fmt.Sprintf("%s; M%d (%s) awaits approval: %s", m.Reason.Text, m.ID, format.Plural(len(m.Rules), m.Action.RouteWord()), need.Text))
	d.Changes = []policy.Change{&policy.PutMitigation{Mitigation: m}}
	p.AddConfirmingCauses(&d, m, e)
	p.ReportCollateral(&d, m)
	linkPendingAttack(&d, current, attack, m)
	DetachMovedAttack(&d, s, attack, m.ID, e)
	d.Changes = append(d.Changes, attack)
	return d
}

// linkPendingAttack records which mitigation the attack belongs to while m awaits approval. That is
// the attack's current mitigation if it has one, and m otherwise.
func linkPendingAttack(d *decision.Decision, current *record.Mitigation, attack *policy.PutAttack, m *record.Mitigation) {
	attack.Attack.Mitigation = m.ID
	if current != nil {
		attack.Attack.Mitigation = current.ID
		d.Verdict.Reason.Text += fmt.Sprintf("; M%d stays until then", current.ID)
	}
}

// joinPending adds the attack as a cause of the pending mitigation m.
func joinPending(p *draft.Draft, s *policy.State, m *record.Mitigation, cause record.Cause, attack *policy.PutAttack, current *record.Mitigation, e policy.Entry) decision.Decision {
	if selection.HasAttackCause(m, cause.Source, cause.AttackID) {
		return RepetitionDecision(m)
	}
	if text, tooMany := selection.TooManyDuplicateAttacks(s, m, &attack.Attack); tooMany && current == nil {
		return PendingDecision(m, text)
	}
	cp := *m
	// A cause beyond record.MaxCauses is not listed, and can be found only through the attack's
	// record. That record points to the attack's current mitigation, so the attack cannot join m.
	if len(m.Causes) >= record.MaxCauses && current != nil {
		return RepetitionDecision(m)
	}
	AddCause(&cp, cause, p, e)
	selection.RaiseConfidence(&cp, p.Signal)
	n := len(cp.Causes) + cp.MoreCauses
	d := PendingDecision(&cp, fmt.Sprintf("M%d of policy %s, which awaits approval, covers %s: attack %q of %s is its cause %d",
		m.ID, m.Policy, space.List(p.Targets), cause.AttackID, cause.Source, n))
	d.Changes = []policy.Change{&policy.PutMitigation{Mitigation: &cp}}
	linkPendingAttack(&d, current, attack, m)
	DetachMovedAttack(&d, s, attack, m.ID, e)
	d.Changes = append(d.Changes, attack)
	return d
}

// DetachFromPending removes the attack from the causes of all pending mitigations, apart from the
// one whose ID is the argument except. Mitigations that lose their last cause end, and their IDs
// are returned.
func DetachFromPending(d *decision.Decision, s *policy.State, attack *policy.PutAttack, except record.MitigationID, end record.EndCause, note string, e policy.Entry) (ended []record.MitigationID) {
	for m := range s.Pending() {
		if m.ID == except || !selection.HasAttackCause(m, attack.Attack.Source, attack.Attack.AttackID) {
			continue
		}
		RemoveCause(d, m, attack, end, note, e)
		if d.Mitigations[len(d.Mitigations)-1].Phase == record.Over {
			ended = append(ended, m.ID)
		}
	}
	return ended
}

// DetachMovedAttack removes an attack from all pending mitigations other than the one that it has
// moved to.
func DetachMovedAttack(d *decision.Decision, s *policy.State, attack *policy.PutAttack, to record.MitigationID, e policy.Entry) {
	if s.PendingCount() > 0 {
		DetachFromPending(d, s, attack, to, record.EndSuperseded, fmt.Sprintf("the attack moved to M%d", to), e)
	}
}

// MakeStartPending returns the decision that stores the manual mitigation m as awaiting approval,
// or a refusal if too many are pending.
func MakeStartPending(p *draft.Draft, s *policy.State, m *record.Mitigation, need reason.Reason, e policy.Entry) decision.Decision {
	if r := checkPendingLimit(p, s); r.Code != "" {
		return decision.Refuse(r)
	}
	makePending(m, need, s.Safeguards(), e)
	if m.Replaces != 0 && !p.InheritsLifetime {
		m.Awaits.Lifetime = m.Lifetime
	}
	d := PendingDecision(m, fmt.Sprintf("M%d (%s for customer %s) awaits approval by a person other than %s: %s", m.ID,
		format.Plural(len(m.Rules), m.Action.RouteWord()), m.Customer, e.By, need.Text))
	d.Changes = []policy.Change{&policy.PutMitigation{Mitigation: m}}
	return d
}

// FindIdenticalPending returns the pending mitigation that is identical to p and replaces the same
// mitigation, or nil.
func FindIdenticalPending(p *draft.Draft, s *policy.State) *record.Mitigation {
	for m := range s.PendingOf(p.Customer.ID) {
		if IdenticalTo(p, m) && m.Replaces == ReplacedID(p) {
			return m
		}
	}
	return nil
}

// MarkBreakGlass records that the required approval of m was bypassed, and limits its lifetime
// accordingly. m must be an unshared copy.
func MarkBreakGlass(m *record.Mitigation, sg *inventory.Safeguards, need reason.Reason, e policy.Entry) {
	m.BreakGlassUntil = e.At.Add(sg.UnapprovedLifetime())
	m.Lifetime = min(m.Lifetime, sg.UnapprovedLifetime())
	if until := e.At.Add(m.Lifetime); until.Before(m.Expires) {
		// Bypassing an approval must not postpone the expiry.
		m.Expires = until
	}
	m.Expires = m.CapByBreakGlass(m.Expires)
	m.AddEvent(record.Event{
		At: e.At, What: record.EventBreakGlass, By: e.By, Code: reason.BreakGlass,
		Text: fmt.Sprintf("approval bypassed for at most %s: %s; approval was required because: %s", reason.Span(sg.UnapprovedLifetime()), e.Reason, need.Text),
	})
}

// ValidateBreakGlassReason returns a violation if breakGlass is set and the entry gives no reason.
func ValidateBreakGlassReason(breakGlass bool, e policy.Entry) []reason.Violation {
	var vs decision.Violations
	if breakGlass && strings.TrimSpace(e.Reason) == "" {
		vs.Add("reason", "explain why there is no time for an approval", "acting without approval needs a reason")
	}
	return vs
}

// WithLapsedApproval returns a copy of m without its approval request, which was not answered in
// time.
func WithLapsedApproval(m *record.Mitigation, e policy.Entry) *record.Mitigation {
	cp := *m
	text := fmt.Sprintf("%s: not approved by %s", m.Asked(), m.Awaits.Until.UTC().Format(time.RFC3339))
	ClearApprovalRequest(&cp, record.Event{At: e.At, What: record.EventLapsed, By: e.By, Code: reason.NotApproved, Text: text})
	return &cp
}

// ClearApprovalRequest removes the approval request of m and adds ev to its history. Approval for
// an escalation step is not requested again until the attack returns. m must be an unshared copy.
func ClearApprovalRequest(m *record.Mitigation, ev record.Event) {
	if m.Awaits.Kind == record.AskStep {
		m.Blocked = reason.Reason{Code: reason.NotApproved, Text: ev.Text}
	}
	m.Awaits = record.PendingApproval{}
	m.AddEvent(ev)
}

// MakeRequestPending returns the decision that stores an apply or bulk withdrawal as awaiting
// approval, unless an identical request is already pending or too many are. If the request is new,
// hint is appended to the verdict.
func MakeRequestPending(o record.PendingRequest, s *policy.State, need reason.Reason, hint string, e policy.Entry) decision.Decision {
	for other := range s.OpenOrders() {
		if sameRequest(other, &o) {
			return decision.Decision{Verdict: record.Verdict{Kind: record.AwaitsApproval, Approval: other.ID, Reason: reason.AwaitsApproval.Textf(
				"A%d is an identical request and already awaits approval: %s", other.ID, other.Why.Text)}}
		}
	}
	if n := s.OpenOrderCount(); n >= record.MaxOpenOrders {
		return decision.Refusef(reason.PendingLimit,
			"%s await approval, and the maximum is %d: approve or reject some (tidegate approval list), or let them lapse",
			format.Plural(n, "request"), record.MaxOpenOrders)
	}
	o.ID = s.NextApprovalID()
	o.Why = need
	o.Status = record.OrderPending
	o.By = e.By
	o.Reason = e.Reason
	o.At = e.At
	o.Until = e.At.Add(s.Safeguards().ApproveTimeout())
	return decision.Decision{
		Verdict: record.Verdict{Kind: record.AwaitsApproval, Approval: o.ID, Reason: reason.AwaitsApproval.Textf(
			"A%d (%s) awaits approval by a person other than %s until %s, and nothing was changed: %s; "+
				"approve it with tidegate approval approve A%d%s",
			o.ID, o.What(), e.By, o.Until.UTC().Format(time.RFC3339), need.Text, o.ID, hint)},
		Changes: []policy.Change{&policy.PutOrder{Order: o}},
	}
}

// BreakGlassHint returns a verdict suffix that describes how to proceed without waiting for
// approval.
func BreakGlassHint(o *record.PendingRequest) string {
	if o.Kind != record.OrderWithdrawAll {
		return ", or retry with --break-glass"
	}
	return ", or retry with --break-glass; tidegate speaker withdraw-all on each node withdraws all routes and needs no approval"
}

// sameRequest reports whether both pending requests are for the same operation, regardless of who
// made them.
func sameRequest(o *record.PendingRequest, other *record.PendingRequest) bool {
	sameOperation := o.Kind == other.Kind && o.Effect == other.Effect
	sameWithdrawal := o.Customer == other.Customer && o.UpTo == other.UpTo
	sameRemovals := o.Prune == other.Prune && slices.Equal(o.Deletes, other.Deletes)
	if !sameOperation || !sameWithdrawal || !sameRemovals {
		return false
	}
	return slices.EqualFunc(o.Documents, other.Documents, sameRefAndContent)
}

func sameRefAndContent(a, b inventory.Document) bool {
	return inventory.RefOf(a) == inventory.RefOf(b) && inventory.SameDocument(a, b)
}

// CloseRequest returns the change that closes o with the given status and drops its documents.
func CloseRequest(o record.PendingRequest, st record.OrderStatus, note string, e policy.Entry) *policy.PutOrder {
	o.Documents = nil
	o.Deletes = nil
	o.Status = st
	o.DecidedBy = e.By
	o.DecidedAt = e.At
	o.Note = note
	return &policy.PutOrder{Order: o}
}

// RecordBreakGlass returns the change that records that the request o was executed without its
// required approval.
func RecordBreakGlass(o record.PendingRequest, s *policy.State, need reason.Reason, e policy.Entry) *policy.PutOrder {
	o.ID = s.NextApprovalID()
	o.Why = need
	o.By = e.By
	o.Reason = e.Reason
	o.At = e.At
	o.Until = e.At
	return CloseRequest(o, record.OrderBreakGlass, e.Reason, e)
}
