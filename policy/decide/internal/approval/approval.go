// Package approval approves, rejects and expires pending requests, and processes the other timers
// that are due. An approval evaluates the original request again, so this package imports the
// packages for those requests.
package approval

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/tidegate/tidegate/internal/lib/format"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/decide/internal/apply"
	"github.com/tidegate/tidegate/policy/decide/internal/decision"
	"github.com/tidegate/tidegate/policy/decide/internal/draft"
	"github.com/tidegate/tidegate/policy/decide/internal/lifecycle"
	"github.com/tidegate/tidegate/policy/decide/internal/manual"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
	"github.com/tidegate/tidegate/policy/space"
)

// ApproveRequest approves something that awaits approval. Exactly one of Mitigation and Order must
// be set; Order identifies a pending apply or bulk withdrawal.
type ApproveRequest struct {
	Mitigation record.MitigationID
	Order      record.ApprovalID
	// BreakGlass proceeds without a second person. A mitigation that is started this way has a
	// limited lifetime.
	BreakGlass bool
	// Report is the latest report of the attack whose escalation step is being approved. The leader
	// fills it in from the reports of its current term, and uses an empty report if there was none.
	// If Report is nil, the check that the attack continues is skipped.
	Report *record.AttackReport
	// Loads holds the latest loads of the circuits to upstreams, and is filled in together with
	// Report. An upstream step is refused if its circuits are no longer full.
	Loads []record.LinkLoad `level:"3"`

	validated *apply.ValidatedApply // cache set by Validated
}

// Validated returns a copy of r that caches the validation of the documents that it approves, like
// Request.Validated. It returns r itself if r does not approve a pending apply.
func (r *ApproveRequest) Validated(s *policy.State) *ApproveRequest {
	o, ok := s.Order(r.Order)
	if !ok || o.Kind != record.OrderApply || o.Status != record.OrderPending {
		return r
	}
	cp := *r
	cp.validated = apply.ValidateApply(s, applyRequestOf(o))
	return &cp
}

// RejectRequest rejects something that awaits approval, identified as in ApproveRequest.
type RejectRequest struct {
	Mitigation record.MitigationID
	Order      record.ApprovalID
	// OwnOnly is true if the caller is no approver, and may therefore only cancel its own request.
	OwnOnly bool `level:"9"`
}

// IsRequest marks the type as a request.
func (*ApproveRequest) IsRequest() {}

// IsRequest marks the type as a request.
func (*RejectRequest) IsRequest() {}

// DecideApprove evaluates the pending item again against the current state, and applies it. The
// effect never exceeds the original request.
func DecideApprove(s *policy.State, r *ApproveRequest, e policy.Entry) decision.Decision {
	if vs := lifecycle.ValidateBreakGlassReason(r.BreakGlass, e); len(vs) > 0 {
		return decision.RefuseMalformed(vs)
	}
	if r.Order != 0 {
		return approvePendingRequest(s, r, e)
	}
	m, refusal := mitigationAwaitingApproval(s, r.Mitigation, e)
	if m == nil {
		return refusal
	}
	if !r.BreakGlass && MayBeSamePerson(s, m.Awaits.By, e.By) {
		return refuseSamePerson(s, fmt.Sprintf("M%d", m.ID), m.Awaits.By, e)
	}
	switch m.Awaits.Kind {
	case record.AskStart:
		return approveStart(s, m, r.BreakGlass, e)
	case record.AskStep:
		return approveStep(s, m, r, e)
	case record.AskRelax:
		return approveDeescalation(s, m, r.BreakGlass, e)
	case record.AskExtend:
		return approveExtend(s, m, r.BreakGlass, e)
	}
	return decision.Refusef(reason.Internal, "M%d awaits an approval of kind %q, which this version does not support", m.ID, m.Awaits.Kind)
}

// mitigationAwaitingApproval returns the mitigation with the given ID if it has an open approval
// request, and otherwise nil and the refusal.
func mitigationAwaitingApproval(s *policy.State, id record.MitigationID, e policy.Entry) (*record.Mitigation, decision.Decision) {
	m, ok := s.Mitigation(id)
	var d decision.Decision
	switch {
	case !ok:
		return nil, decision.Refusef(reason.UnknownApproval, "there is no mitigation M%d", id)
	case m.Phase == record.Over:
		d = decision.Refusef(reason.ApprovalOver, "M%d has no pending approval: it ended at %s (%s)",
			id, m.EndedAt.UTC().Format(time.RFC3339), m.End)
	case m.Awaits.Kind == "" && lastApprovalOutcome(m).What == record.EventApproved:
		d = decision.Refusef(reason.ApprovalOver, "M%d has no pending approval: %s approved it at %s",
			id, m.ApprovedBy, m.ApprovedAt.UTC().Format(time.RFC3339))
	case m.Awaits.Kind == "" && lastApprovalOutcome(m).What != "":
		ev := lastApprovalOutcome(m)
		d = decision.Refusef(reason.ApprovalOver, "M%d has no pending approval: %s at %s by %s: %s",
			id, ev.What, ev.At.UTC().Format(time.RFC3339), ev.By, ev.Text)
	case m.Awaits.Kind == "":
		d = decision.Refusef(reason.ApprovalOver, "M%d has no pending approval", id)
	case !m.Awaits.Until.After(e.At):
		d = decision.Refusef(reason.ApprovalOver, "the approval request for M%d (%s) lapsed at %s",
			id, m.Asked(), m.Awaits.Until.UTC().Format(time.RFC3339))
	default:
		return m, decision.Decision{}
	}
	d.Verdict.Mitigation = id
	return nil, d
}

// lastApprovalOutcome returns the last event that approved, rejected, bypassed or expired an
// approval request of m, or the zero Event if there is none.
func lastApprovalOutcome(m *record.Mitigation) record.Event {
	for _, ev := range slices.Backward(m.History) {
		if slices.Contains([]record.EventKind{record.EventApproved, record.EventRejected, record.EventLapsed, record.EventBreakGlass}, ev.What) {
			return ev
		}
	}
	return record.Event{}
}

// markApproved clears the approval request of m, and records the approval or its break-glass
// bypass. The argument changed describes how m has changed since the request. m must be an unshared
// copy.
func markApproved(m *record.Mitigation, breakGlass bool, sg *inventory.Safeguards, changed string, e policy.Entry) {
	request, subject := m.Awaits, m.Asked()
	m.Awaits = record.PendingApproval{}
	if breakGlass {
		lifecycle.MarkBreakGlass(m, sg, request.Why, e)
		return
	}
	m.ApprovedBy, m.ApprovedAt = e.By, e.At
	text := fmt.Sprintf("%s, requested by %s at %s; %s", subject, request.By, request.At.UTC().Format(time.RFC3339), changed)
	if e.Reason != "" {
		text += ": " + e.Reason
	}
	m.AddEvent(record.Event{At: e.At, What: record.EventApproved, By: e.By, Code: reason.Approved, Text: text})
}

// changesSinceRequest describes how a mitigation changed between the approval request and the
// approval.
func changesSinceRequest(was, now *record.Mitigation) string {
	for _, ev := range was.History {
		if ev.What == record.EventNarrowed && !ev.At.Before(was.Awaits.At) {
			return "changed since the request: " + ev.Text
		}
	}
	if slices.Equal(was.Cut.Pieces, now.Cut.Pieces) && len(was.Rules) == len(now.Rules) {
		return "re-checked, unchanged since the request"
	}
	return fmt.Sprintf("changed since the request: %s instead of %d; exempt: %s", format.Plural(len(now.Cut.Pieces), "destination"),
		len(was.Cut.Pieces), space.ExemptList(now.Cut.Exempt))
}

// approveStart activates a pending mitigation, and moves its attacks away from the mitigations that
// they currently keep active.
func approveStart(s *policy.State, m *record.Mitigation, breakGlass bool, e policy.Entry) decision.Decision {
	sg := s.Safeguards()
	if lifecycle.ReplacedHasEnded(m, s) {
		return decision.Refusef(reason.ApprovalChanged, "cannot start M%d: it would replace M%d, which has ended; "+
			"reject M%d and start a new mitigation if one is still needed", m.ID, m.Replaces, m.ID)
	}
	before, alone := currentMitigationOfCauses(s, m, e)
	p, found, refusal := lifecycle.ReevaluateMitigation(m, s, before, alone, m.Action)
	if refusal.Code != "" {
		return decision.Refuse(refusal)
	}
	refusal = p.CheckScrubberAdmission(s, cmp.Or(lifecycle.MitigationReplacedBy(m, s), before), e)
	if refusal.Code != "" {
		return decision.Refuse(refusal)
	}
	if r := draft.CheckSources(s, p.Variants); breakGlass && r.Code != "" {
		return decision.Refuse(reason.Reason{Code: r.Code, Text: r.Text + ": that needs approval, even with --break-glass"})
	}
	rules, refusal := draft.MakeRules(p.RuleParts(), p.Action, p.LimitShares)
	if refusal.Code != "" {
		return decision.Refuse(refusal)
	}
	cp := *m
	cp.Phase = record.Active
	cp.Cut = p.Cut
	cp.Rules = rules
	cp.Action = p.Action
	cp.Services = p.Services
	cp.Edges = p.Edges
	if old := lifecycle.MitigationReplacedBy(m, s); old != nil && m.Awaits.Lifetime == 0 {
		// The change specified no lifetime, so the replacement inherits that of the old mitigation.
		cp.Lifetime = manual.RemainingLifetime(old, e)
	}
	cp.Lifetime = min(cp.Lifetime, draft.MaxLifetime(sg, manual.StartedByOperator(m)))
	cp.Expires = e.At.Add(cp.Lifetime)
	if len(cp.Ladder) > 0 {
		cp.StepSince = e.At
	}
	lifecycle.StartUpstreamHold(&cp, m, sg, e)
	lifecycle.AddNotes(&cp, found.Notes...)
	if m.Canary.Router != "" { // The canary trial starts now, with the current set of routers.
		cp.Canary = record.Canary{}
		cp.Notes = lifecycle.NotesWithoutCanary(&cp)
		if !lifecycle.RoutersHaveMatches(s, &cp) {
			lifecycle.StartCanary(&cp, s, lifecycle.CanaryMatch(cp.Variants), "", e)
		}
		if reason := lifecycle.KeepReplacedDuringTrial(&found, s, p, &cp); reason.Code != "" {
			return decision.Refuse(reason)
		}
	}
	changed := changesSinceRequest(m, &cp)
	markApproved(&cp, breakGlass, sg, changed, e)
	text := fmt.Sprintf("M%d is active: %s for customer %s; %s", m.ID, format.Plural(len(rules), m.Action.RouteWord()), m.Customer, changed)
	if breakGlass {
		text += fmt.Sprintf("; without approval it ends at %s at the latest", cp.Expires.UTC().Format(time.RFC3339))
	}
	d := withCausesMoved(decision.MitigationUpdateDecision(manual.ApprovalReasonCode(breakGlass), &cp, text), s, &cp, e)
	lifecycle.EndReplacedMitigation(&d, s, &cp, e)
	return lifecycle.WithSupersededEnded(d, s, &cp, found.Weaker, e)
}

// currentMitigationOfCauses returns the first active mitigation that currently handles an attack of
// the pending mitigation m, or nil. The result onlyCause is true if that mitigation has no other
// attacks and will end when they move to m.
func currentMitigationOfCauses(s *policy.State, m *record.Mitigation, e policy.Entry) (current *record.Mitigation, onlyCause bool) {
	leaving := 0
	for _, c := range m.Causes {
		att, ok := s.Attack(c.Source, c.AttackID)
		if !ok || att.Mitigation == m.ID {
			continue
		}
		now, ok := s.Mitigation(att.Mitigation)
		active := ok && now.Phase == record.Active
		if !active || current != nil && now.ID != current.ID {
			continue
		}
		current = now
		leaving++
	}
	allLeave := current != nil && current.MoreCauses == 0 && leaving == len(current.Causes)
	return current, allLeave && !current.Hold.Until.After(e.At)
}

// withCausesMoved adds to d the changes that move each attack of m from its previous mitigation to
// m, which is becoming active. It returns the result.
func withCausesMoved(d decision.Decision, s *policy.State, m *record.Mitigation, e policy.Entry) decision.Decision {
	trial := s
	for _, c := range m.Causes {
		att, ok := trial.Attack(c.Source, c.AttackID)
		if !ok || att.Ended || att.Mitigation == m.ID {
			continue
		}
		var part decision.Decision
		attack := &policy.PutAttack{Attack: att}
		if now, ok := trial.Mitigation(att.Mitigation); ok && now.Phase == record.Active {
			lifecycle.RemoveCause(&part, now, attack, record.EndSuperseded, fmt.Sprintf("the attack moved to M%d", m.ID), e)
		}
		attack.Attack.Mitigation, attack.Attack.At = m.ID, e.At
		part.Changes = append(part.Changes, attack)
		next, err := trial.Apply(policy.Entry{Index: s.Index() + 1, At: e.At, By: e.By, Reason: e.Reason}, part.Changes)
		if err != nil {
			return decision.Refusef(reason.Internal, "cannot evaluate the approval of M%d: %v", m.ID, err)
		}
		trial = next
		lifecycle.UpdateMitigations(&d, part.Mitigations)
		d.Changes = append(d.Changes, part.Changes...)
	}
	return d
}

// checkAttackOngoing returns a verdict suffix with the age of the attack's last report, or a
// refusal if that report is too old for an escalation. The age limit is the same as for automatic
// escalation. If r is nil, nothing is checked.
func checkAttackOngoing(m *record.Mitigation, r *record.AttackReport, e policy.Entry) (text string, refusal reason.Reason) {
	const fix = "wait for its next report, reject the step, or let it lapse"
	switch {
	case r == nil:
		return "", reason.Reason{}
	case r.At.IsZero():
		return "", reason.NotReported.Textf("the attack of M%d has not been reported to this leader yet, "+
			"and only an ongoing attack can be escalated: %s", m.ID, fix)
	}
	age := reason.Span(max(e.At.Sub(r.At), 0).Truncate(time.Second))
	if e.At.Sub(r.At) > record.EscalationFreshness {
		return "", reason.NotReported.Textf("the attack of M%d was last reported %s ago, at %s, "+
			"and escalation is permitted only within %s of a report: %s",
			m.ID, age, r.At.UTC().Format(time.RFC3339), reason.Span(record.EscalationFreshness), fix)
	}
	return fmt.Sprintf("; the attack was last reported %s ago", age), reason.Reason{}
}

// approveStep moves m to the escalation step that awaits approval.
func approveStep(s *policy.State, m *record.Mitigation, r *ApproveRequest, e policy.Entry) decision.Decision {
	reportText, why := checkAttackOngoing(m, r.Report, e)
	if why.Code != "" {
		return decision.Refuse(why)
	}
	if m.Ladder[m.Awaits.Step].Action.Divert {
		if refusal := checkCircuitStillFull(s.AwaitedCircuits(m), s, r, e); refusal.Code != "" {
			return decision.Refuse(refusal)
		}
		return manual.ApproveDiversion(s, m, r.BreakGlass, e)
	}
	next, why := lifecycle.WithStepForRate(m, s, m.Awaits.Step, cmp.Or(r.Report, &record.AttackReport{}).Rate, e)
	if why.Code != "" {
		return decision.Refuse(why)
	}
	why = checkCircuitStillFull(record.ProvidersOf(next.Action), s, r, e)
	if why.Code != "" {
		return decision.Refuse(why)
	}
	markApproved(next, r.BreakGlass, s.Safeguards(), "re-checked"+reportText, e)
	text := fmt.Sprintf("step %d of %d, %s instead of %s", next.Step+1, len(m.Ladder), next.Action, m.Action)
	if why := next.FallbackText(); why != "" {
		reportText += "; " + why
	}
	if next.Held() {
		text += "; " + lifecycle.UpstreamHoldText(next)
	}
	next.AddEvent(record.Event{At: e.At, What: record.EventEscalated, By: e.By, Code: reason.Escalated, Text: text})
	return decision.MitigationUpdateDecision(manual.ApprovalReasonCode(r.BreakGlass), next,
		fmt.Sprintf("M%d escalates to step %d of %d, %s instead of %s: %s%s", m.ID, next.Step+1, len(m.Ladder),
			next.Action, m.Action, format.Plural(len(next.Rules), next.Action.RouteWord()), reportText))
}

// checkCircuitStillFull refuses an approved upstream step if the circuits to the given providers
// were measured and none is full, because a blackhole or diversion would then do harm to no benefit.
func checkCircuitStillFull(providers []string, s *policy.State, r *ApproveRequest, e policy.Entry) reason.Reason {
	measured := slices.DeleteFunc(slices.Clone(r.Loads), func(l record.LinkLoad) bool {
		return !slices.Contains(providers, l.Upstream) || lifecycle.LoadSourceQuarantined(s, l, e.At)
	})
	if len(measured) == 0 || slices.ContainsFunc(measured, s.Fills) {
		return reason.Reason{}
	}
	return reason.LinkNotFull.Textf("the circuit to %s is not full any more: approve the step if it fills again, or start a manual mitigation", draft.NameList(providers))
}

// approveDeescalation moves m down to the previous escalation step, for another hold-down time.
func approveDeescalation(s *policy.State, m *record.Mitigation, breakGlass bool, e policy.Entry) decision.Decision {
	if breakGlass {
		return decision.Refusef(reason.BreakGlassRefused, "relaxing M%d needs approval, even with --break-glass; without approval it ends at %s",
			m.ID, m.Due().UTC().Format(time.RFC3339))
	}
	next, refusal := lifecycle.DeescalateToStep(m, s, m.Awaits.Step, e)
	if refusal.Code != "" {
		return decision.Refuse(refusal)
	}
	nextRequest := next.Awaits
	next.Awaits = m.Awaits
	markApproved(next, false, s.Safeguards(), "re-checked", e)
	next.Awaits = nextRequest
	return decision.MitigationUpdateDecision(reason.Approved, next,
		fmt.Sprintf("M%d de-escalates to step %d of %d, %s instead of %s, until %s", m.ID, next.Step+1, len(m.Ladder),
			next.Action, m.Action, next.EndsAt.UTC().Format(time.RFC3339)))
}

// approveExtend grants the requested lifetime to m. If m was started with break-glass, the approval
// also lifts that time limit.
func approveExtend(s *policy.State, m *record.Mitigation, breakGlass bool, e policy.Entry) decision.Decision {
	if breakGlass {
		return decision.Refusef(reason.BreakGlassRefused, "M%d ends at %s, and a longer lifetime needs approval: have it approved, or start it again then with --break-glass", m.ID,
			m.Expires.UTC().Format(time.RFC3339))
	}
	lifetime := m.Awaits.Lifetime
	notes, refused, _ := manual.EvaluateExtension(m, s, e.At.Add(lifetime))
	if refused.Code != "" {
		return decision.Refuse(refused)
	}
	if reason := lifecycle.CheckMaxLifetime(lifetime, s.Safeguards(), manual.StartedByOperator(m)); reason.Code != "" {
		return decision.Refuse(reason)
	}
	cp := *m
	cp.Lifetime, cp.Expires = lifetime, e.At.Add(lifetime)
	if cp.Expires.Before(m.Expires) {
		// The request was for a longer life, so the approval must not shorten it.
		cp.Expires = m.Expires
	}
	cp.BreakGlassUntil = time.Time{}
	lifecycle.AddNotes(&cp, notes...)
	markApproved(&cp, false, s.Safeguards(), "the break-glass time limit no longer applies", e)
	return decision.MitigationUpdateDecision(reason.Approved, &cp, fmt.Sprintf("M%d now ends in %s, at %s", m.ID, reason.Span(lifetime), cp.Expires.UTC().Format(time.RFC3339)))
}

// approvePendingRequest executes a pending apply or bulk withdrawal.
func approvePendingRequest(s *policy.State, r *ApproveRequest, e policy.Entry) decision.Decision {
	o, refusal := findPendingRequest(s, r.Order, e)
	if o == nil {
		return refusal
	}
	status := record.OrderApproved
	switch {
	case r.BreakGlass:
		status = record.OrderBreakGlass
	case MayBeSamePerson(s, o.By, e.By):
		return refuseSamePerson(s, fmt.Sprintf("A%d", o.ID), o.By, e)
	}
	var d decision.Decision
	if o.Kind == record.OrderWithdrawAll {
		d = executeApprovedWithdrawal(o, s, e)
	} else {
		d = executeApprovedApply(o, s, r, e)
	}
	if d.Verdict.Kind == record.Refused {
		return d
	}
	d.Changes = append(d.Changes, lifecycle.CloseRequest(*o, status, e.Reason, e))
	d.Verdict.Approval = o.ID
	d.Verdict.Reason = manual.ApprovalReasonCode(r.BreakGlass).Textf("A%d, requested by %s, is executed: %s", o.ID, o.By, d.Verdict.Reason.Text)
	return d
}

// findPendingRequest returns the request with the given ID if it still awaits approval, and
// otherwise nil and the refusal.
func findPendingRequest(s *policy.State, id record.ApprovalID, e policy.Entry) (*record.PendingRequest, decision.Decision) {
	o, ok := s.Order(id)
	var d decision.Decision
	switch {
	case !ok:
		d = decision.Refusef(reason.UnknownApproval, "there is no request A%d, or it was decided long ago", id)
	case o.Status != record.OrderPending:
		d = decision.Refusef(reason.ApprovalOver, "A%d does not await approval any more: %s by %s at %s", id, o.Status, o.DecidedBy, o.DecidedAt.UTC().Format(time.RFC3339))
	case !o.Until.After(e.At):
		d = decision.Refusef(reason.ApprovalOver, "A%d lapsed at %s", id, o.Until.UTC().Format(time.RFC3339))
	default:
		return o, decision.Decision{}
	}
	return nil, d
}

// executeApprovedWithdrawal executes an approved bulk withdrawal. It ends only mitigations that existed when
// the withdrawal was requested.
func executeApprovedWithdrawal(o *record.PendingRequest, s *policy.State, e policy.Entry) decision.Decision {
	d := manual.WithdrawAll(s, o.Customer, o.UpTo, fmt.Sprintf("A%d of %s: %s", o.ID, o.By, o.Reason), e)
	if d.Verdict.Kind == record.Observed {
		d.Verdict.Kind = record.Ended
	}
	return d
}

// applyRequestOf reconstructs the Request that the pending request o holds.
func applyRequestOf(o *record.PendingRequest) *apply.Request {
	return &apply.Request{Documents: o.Documents, Prune: o.Prune, Deletes: o.Deletes, AllowRemovals: o.Effect.Removals}
}

// executeApprovedApply executes an approved change of documents, unless its effect would now exceed what
// was requested. It reuses the validation cached in the ApproveRequest if that is still current.
func executeApprovedApply(o *record.PendingRequest, s *policy.State, approval *ApproveRequest, e policy.Entry) decision.Decision {
	r, j := applyRequestOf(o), approval.validated
	if j == nil || j.DocumentsVersion != s.DocumentsVersion() {
		j = apply.ValidateApply(s, r)
	}
	d := j.Decide(s, r, e)
	if d.Plan == nil {
		return d
	}
	if need := d.Plan.RemovalsToAllow; need > 0 && need < o.Effect.Removals {
		r.AllowRemovals = need
		d = j.Decide(s, r, e)
	}
	if more := excessScopeText(apply.ApprovalScope(d.Plan), o.Effect); more != "" {
		return decision.Decision{Plan: d.Plan, Verdict: record.Verdict{Kind: record.Refused, Reason: reason.ApprovalChanged.Textf(
			"A%d would now do more than %s requested: %s; reject it, and apply again", o.ID, o.By, more)}}
	}
	if approval.BreakGlass && d.Verdict.Kind == record.Mitigated {
		if weakenings := j.WeakenedApprovals(); len(weakenings) > 0 {
			return apply.RefuseWeakenedApprovals(d.Plan, weakenings)
		}
	}
	return apply.WithObsoleteAppliesClosed(d, s, j.Precomputed, o.ID, e)
}

// excessScopeText describes each count in which the effect x exceeds the requested one. It returns
// "" if there is none.
func excessScopeText(x record.RequestScope, requested record.RequestScope) string {
	var more []string
	for _, n := range [...]struct {
		what           string
		now, requested int
	}{
		{"documents changed", x.Changed + x.Added, requested.Changed + requested.Added},
		{"documents removed", x.Removed, requested.Removed},
		{"links and protected prefixes removed", x.Removals, requested.Removals},
		{"mitigations ended", x.Ended, requested.Ended},
	} {
		if n.now > n.requested {
			more = append(more, fmt.Sprintf("%d %s instead of %d", n.now, n.what, n.requested))
		}
	}
	return strings.Join(more, "; ")
}

// DecideReject rejects a pending request, a pending mitigation, or the approval request of a
// running mitigation.
func DecideReject(s *policy.State, r *RejectRequest, e policy.Entry) decision.Decision {
	if strings.TrimSpace(e.Reason) == "" {
		var vs decision.Violations
		vs.Add("reason", "explain why you reject the request", "a rejection needs a reason")
		return decision.RefuseMalformed(vs)
	}
	if r.Order != 0 {
		o, refusal := findPendingRequest(s, r.Order, e)
		if o == nil {
			return refusal
		}
		if r.OwnOnly && !IsRequester(s, o.By, e.By) {
			return refuseOthersRequest(fmt.Sprintf("A%d", o.ID), o.By)
		}
		return decision.Decision{
			Verdict: record.Verdict{Kind: record.Ended, Approval: o.ID, Reason: reason.Rejected.Textf("A%d of %s is rejected, and nothing was changed", o.ID, o.By)},
			Changes: []policy.Change{lifecycle.CloseRequest(*o, record.OrderRejected, e.Reason, e)},
		}
	}
	m, refusal := mitigationAwaitingApproval(s, r.Mitigation, e)
	if m == nil {
		return refusal
	}
	if r.OwnOnly && !IsRequester(s, m.Awaits.By, e.By) {
		return refuseOthersRequest(fmt.Sprintf("M%d", m.ID), m.Awaits.By)
	}
	if m.Phase == record.Pending {
		d := decision.Decision{Verdict: record.Verdict{Kind: record.Ended, Mitigation: m.ID, Reason: reason.Rejected.Textf(
			"M%d is rejected and was never announced", m.ID)}}
		d.EndMitigation(m, record.EndRejected, e.Reason, e)
		return withRunningMitigationsCapped(d, s, m, e)
	}
	cp := *m
	text := fmt.Sprintf("%s: %s", m.Asked(), e.Reason)
	lifecycle.ClearApprovalRequest(&cp, record.Event{At: e.At, What: record.EventRejected, By: e.By, Code: reason.Rejected, Text: text})
	d := decision.MitigationUpdateDecision(reason.Rejected, &cp,
		fmt.Sprintf("the request for M%d (%s) is rejected: the mitigation stays as it is", m.ID, m.Asked()))
	d.Verdict.Kind = record.Ended
	return d
}

// refuseOthersRequest refuses an operator's rejection of a request that someone else made.
func refuseOthersRequest(subject string, requester record.Principal) decision.Decision {
	return decision.Refusef(reason.NotYours, "%s requested %s, and an operator can cancel only their own requests; "+
		"a person with role approver or admin can reject it", requester, subject)
}

// withRunningMitigationsCapped adds changes to d that set the field Capped on the running
// mitigations for the attacks of the rejected mitigation m, and returns the result. Approval for a
// stronger response to those attacks is then not requested again.
func withRunningMitigationsCapped(d decision.Decision, s *policy.State, m *record.Mitigation, e policy.Entry) decision.Decision {
	seen := map[record.MitigationID]bool{m.ID: true}
	for _, c := range m.Causes {
		att, ok := s.Attack(c.Source, c.AttackID)
		if !ok || seen[att.Mitigation] {
			continue
		}
		seen[att.Mitigation] = true
		now, ok := s.Mitigation(att.Mitigation)
		if !ok || !now.Announced() {
			continue
		}
		cp := *now
		cp.Capped = reason.NotApproved.Textf("M%d, which would have done more, was rejected by %s: M%d stays as it is", m.ID, e.By, now.ID)
		cp.AddEvent(record.Event{At: e.At, What: record.EventRejected, By: e.By, Code: reason.Rejected, Text: fmt.Sprintf("the stronger or wider mitigation M%d: %s", m.ID, e.Reason)})
		d.Mitigations = append(d.Mitigations, &cp)
		d.Changes = append(d.Changes, &policy.PutMitigation{Mitigation: &cp})
	}
	return d
}
