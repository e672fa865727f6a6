// Package signal evaluates a detector's signal. It starts, joins, revises or ends a mitigation as
// the selected policy prescribes, and respects what people have withdrawn or declared legitimate.
package signal

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/tidegate/tidegate/internal/lib/format"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/decide/internal/decision"
	"github.com/tidegate/tidegate/policy/decide/internal/draft"
	"github.com/tidegate/tidegate/policy/decide/internal/lifecycle"
	"github.com/tidegate/tidegate/policy/decide/internal/selection"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
	"github.com/tidegate/tidegate/policy/space"
)

// signalEvaluation holds the state of one signal's evaluation. Each step of the evaluation is a
// method that returns a Decision and a bool: true if the decision is final, and false to continue
// with the next step.
type signalEvaluation struct {
	s   *policy.State
	sig *attack.Signal
	e   policy.Entry

	// known is true if the attack is already recorded. stored then holds its record.
	known  bool
	stored record.Attack
	// update is the change that records the attack as this signal describes it.
	update *policy.PutAttack
	// current is the mitigation that the attack currently keeps active, or nil.
	current *record.Mitigation
	// peers holds the attacks for which other detectors want traffic to the same targets discarded.
	peers []*record.Attack
	// withdrawn is the attack's mitigation that an operator withdrew or rejected, or nil.
	withdrawn *record.Mitigation
	// sharedLimit is the rate limit that the attack shares with other collectors, if the draft may
	// replace it.
	sharedLimit *record.Mitigation
	// onlyCause is true if this attack is the only cause of its current mitigation, which would end
	// without it.
	onlyCause bool

	reports   *selection.ReportedAttack // signal plus other detectors' reports
	selection draft.PolicySelection     // customer, policy, action and matches
	draft     *draft.Draft              // the proposed mitigation
	unfitted  draft.Draft               // draft before MakeEnforceable
	related   draft.RelatedMitigations  // active mitigations that affect draft

	// fallback is the amount of precision that this attempt has given up.
	fallback selection.FallbackLevel
	// fallbackNote explains why the more precise attempt failed.
	fallbackNote string
	// remarks explains which traffic was removed from the signal's matches.
	remarks []string

	// retryForScrubber sets the following fields when it repeats the evaluation.
	imitatesService bool
	skippedPolicies []string
	skipNotes       []string
}

// Decide evaluates a detector's signal in three stages: signalEvaluation.decide checks the
// signal against its recorded attack, decideResponse selects a policy and builds a draft, and
// joinOrStartMitigation finds or starts a mitigation. The first step that yields a decision ends
// the evaluation. docs/reference/policies.md summarises the steps.
func Decide(s *policy.State, sig *attack.Signal, e policy.Entry) decision.Decision {
	c := &signalEvaluation{s: s, sig: sig, e: e}
	return draft.ReportExemptServices(c.withWithdrawnReportRecorded(c.decide()), s, sig)
}

// decide runs the steps that concern the signal and its recorded attack. Unless one of them yields
// a decision, it then calls decideResponse.
func (c *signalEvaluation) decide() decision.Decision {
	if d, done := firstDecision(
		c.validate,                 // Is the signal well-formed?
		c.handleDrill,              // Is it a drill?
		c.checkSequence,            // Is its sequence number stale or reused?
		c.handleEnd,                // Does it end the attack?
		c.checkQuarantine,          // Is its detector quarantined?
		c.checkKnownAttack,         // Is it a repetition, or withdrawn?
		c.ignoreMoveFromUnassigned, // Does it predate a new customer?
		c.narrowSignalMatches,      // Do withdrawals or peers narrow it?
		c.removeExceptedMatches,    // Is its traffic declared legitimate?
	); done {
		return d
	}
	return c.decideResponse()
}

// decideResponse selects a policy for the signal, builds a draft, and joins or starts a mitigation
// for it. If that fails, it retries with another policy, a wider match or a milder action, and
// reports the retry in the verdict.
func (c *signalEvaluation) decideResponse() decision.Decision {
	c.reports = selection.CollectReports(c.s, c.sig, c.e.At)
	c.reports.ImitatesService = c.imitatesService
	c.reports.SkippedPolicies = c.skippedPolicies
	c.reports.Warnings = slices.Concat(c.remarks, c.skipNotes)
	c.reports.Fallback = c.fallback
	if c.fallbackNote != "" {
		c.reports.Warnings = append(c.reports.Warnings, c.fallbackNote)
	}
	d, done := firstDecision(
		c.handleRenewOnly,   // May the signal only renew?
		c.handleDoubtful,    // May the traffic be legitimate?
		c.handleInseparable, // Does the signal rule out a filter?
		c.selectPolicy,      // Which customer and policy apply?
		c.buildDraft,        // Which targets may be acted on?
		c.handleObserveMode, // Does the policy only observe?
	)
	if !done {
		d = c.withAttackRecorded(c.joinOrStartMitigation())
	}
	if other, ok := c.retryForScrubber(&d); ok {
		return other
	}
	if next, ok := c.nextFallback(&d); ok {
		again := *c
		again.fallback = next
		again.selection, again.draft = draft.PolicySelection{}, nil
		again.fallbackNote = fmt.Sprintf("fallback to a wider match or milder action, because policy %s could not act: %s", c.selection.Policy.Name, d.Verdict.Reason.Text)
		wider := again.decideResponse()
		if slices.Contains([]record.VerdictKind{record.Mitigated, record.Merged, record.AwaitsApproval, record.Retry}, wider.Verdict.Kind) && !again.widensMeasuredMatch() {
			return wider
		}
	}
	if (d.Verdict.Mitigation != 0 || len(c.skippedPolicies) > 0) && len(c.reports.Warnings) > 0 {
		d.Verdict.Reason.Text += "; " + strings.Join(c.reports.Warnings, "; ")
		d.Verdict.Omitted = strings.Join(c.reports.Omitted, "; ")
	}
	return d
}

// joinOrStartMitigation assigns the attack to an active mitigation that already satisfies the
// draft, or else starts a new one if that is permitted.
func (c *signalEvaluation) joinOrStartMitigation() decision.Decision {
	if d, done := firstDecision(
		c.scaleRateLimit,        // Which rate limit suits the customer?
		c.shareRateLimit,        // Has another collector set a limit?
		c.adaptDraftToRouters,   // Can every router enforce the rules?
		c.keepCurrentMitigation, // Does the current mitigation suffice?
		c.joinActiveMitigation,  // Does another active one suffice?
		c.checkStartOrRevive,    // Are starts blocked, or is this a revival?
		c.checkConfidence,       // Are confidence and quorum met?
		c.checkScrubber,         // Is the scrubber up, with capacity?
		c.checkBudgets,          // Do the rules fit the budgets?
		c.checkApproval,         // Is approval required?
	); done {
		return d
	}
	return startForSignal(c.draft, c.s, &c.related, c.update, c.current, c.e)
}

// firstDecision runs the steps in order, and returns the decision of the first one that returns
// true.
func firstDecision(steps ...func() (decision.Decision, bool)) (decision.Decision, bool) {
	for _, step := range steps {
		if d, done := step(); done {
			return d, true
		}
	}
	return decision.Decision{}, false
}

func (c *signalEvaluation) validate() (decision.Decision, bool) {
	if vs := decision.CheckSignal(c.sig); len(vs) > 0 {
		return decision.RefuseMalformed(vs), true
	}
	return decision.Decision{}, false
}

// checkSequence loads the stored record of the signal's attack and prepares its update. It returns
// a decision and true if the signal's sequence number is stale or conflicts with the record.
func (c *signalEvaluation) checkSequence() (decision.Decision, bool) {
	c.stored, c.known = c.s.Attack(c.sig.Source, c.sig.AttackID)
	if c.known {
		c.sig = c.sig.Numbered(c.stored.Seq)
	}
	c.update = &policy.PutAttack{Attack: record.Attack{
		Source: c.sig.Source, AttackID: c.sig.AttackID, Seq: c.sig.Seq, Digest: attack.SignalDigest(*c.sig), At: c.e.At,
		Vector: c.sig.Vector, Confidence: c.sig.Confidence, Targets: space.Fewest(c.sig.Targets),
	}}
	c.recordSignatures()
	if !c.known {
		return decision.Decision{}, false
	}
	return Outdates(&c.stored, c.s, c.sig, c.update.Attack.Digest, c.e.At)
}

// Outdates checks whether the stored record of an attack makes the signal sig obsolete, by
// comparing sequence numbers and digests. It returns a decision and true if the signal is older
// than the record, or reuses its sequence number for another vector or other targets. Rates and
// similar fields change constantly, and may do so under the same number.
func Outdates(a *record.Attack, s *policy.State, sig *attack.Signal, digest [32]byte, now time.Time) (decision.Decision, bool) {
	endText := ""
	if sig.Kind == attack.SignalEnd {
		endText = lifecycle.IgnoredEndText(s, *a)
	}
	notNewer := sig.Seq < a.Seq || sig.Seq == a.Seq && a.Ended
	switch {
	case notNewer && sig.CountsAnew(a.At, now):
		return decision.Decision{}, false
	case sig.Seq < a.Seq:
		return decision.Observef(reason.Stale, a.Mitigation, "attack %q of %s is at sequence number %d, %d is older%s", sig.AttackID, sig.Source, a.Seq, sig.Seq, endText), true
	case sig.Seq == a.Seq && digest != a.Digest && !sig.Updates(a.Vector, a.Targets):
		return decision.Refusef(reason.SeqConflict, "attack %q of %s already sent sequence number %d with another body: a change needs a higher number%s",
			sig.AttackID, sig.Source, sig.Seq, endText), true
	}
	return decision.Decision{}, false
}

func (c *signalEvaluation) handleEnd() (decision.Decision, bool) {
	if c.sig.Kind != attack.SignalEnd {
		return decision.Decision{}, false
	}
	return lifecycle.DecideAttackEnd(c.s, c.sig, c.stored, c.known, c.update.Attack.Digest, c.e), true
}

func (c *signalEvaluation) checkQuarantine() (decision.Decision, bool) {
	return lifecycle.ObserveIfQuarantined(c.s, c.sig, c.stored, c.e)
}

// checkKnownAttack finds the current mitigation of an ongoing attack. It returns a decision and
// true if the signal is an exact repetition, or if an operator withdrew everything that it reports.
// If it reports more than was withdrawn, the rest is evaluated. If the mitigation ended for another
// reason, the signal is evaluated again.
func (c *signalEvaluation) checkKnownAttack() (decision.Decision, bool) {
	m, ok := c.s.Mitigation(c.stored.Mitigation)
	identical := c.sig.Seq == c.stored.Seq && c.update.Attack.Digest == c.stored.Digest
	switch {
	case !c.known || c.stored.Ended || !ok:
	case (m.Phase == record.Active || m.Phase == record.Pending) && identical:
		return lifecycle.RepetitionDecision(m), true
	case m.Phase == record.Active:
		c.current, c.onlyCause = m, len(m.Causes) == 1 && m.MoreCauses == 0 && !m.Hold.Until.After(c.e.At)
		c.onlyCause = c.onlyCause && !offloadMayHideAttack(m, c.sig.Targets, c.sig.Vector, c.sig.Revision != "")
	case m.EndedByPerson():
		if d, done := c.respectWithdrawal(m); done {
			return d, true
		}
	}
	return c.inheritCollectorWithdrawals()
}

// respectWithdrawal keeps the signal from restoring m, which an operator withdrew or rejected. It
// returns a decision and true if nothing of the signal remains to be evaluated.
func (c *signalEvaluation) respectWithdrawal(m *record.Mitigation) (decision.Decision, bool) {
	switch {
	case draft.TargetsWithin(space.Outermost(c.sig.Targets), m.Targets):
		if !c.tracksSignatures() {
			return stillWithdrawnDecision(c.sig, m), true
		}
		c.recordWithdrawal(lifecycle.NewWithdrawalRecord(m))
	case c.hasOtherVector(m):
		c.recordWithdrawal(lifecycle.NewWithdrawalRecord(m))
	default:
		c.withdrawn = m
	}
	return decision.Decision{}, false
}

// selectPolicy selects the customer, policy, action and matches for the signal. It returns a
// decision and true if the signal cannot be acted on.
func (c *signalEvaluation) selectPolicy() (decision.Decision, bool) {
	var d decision.Decision
	var ok bool
	if c.selection, d, ok = draft.NewPolicySelection(c.s, c.reports); !ok {
		return c.finishWithoutDraft(d), true
	}
	return decision.Decision{}, false
}

// buildDraft builds the draft for the official, unprotected part of the targets. It leaves out
// addresses that an operator withdrew, that an exception covers, or that would widen the current
// mitigation. It returns a decision and true if nothing remains.
func (c *signalEvaluation) buildDraft() (decision.Decision, bool) {
	var d decision.Decision
	c.draft, d = c.selection.NewDraft(c.s, c.reports)
	if c.draft == nil {
		return c.finishWithoutDraft(d), true
	}
	if w := c.findOverlappingWithdrawal(c.draft.Variants); w != nil {
		// The policy does not use the narrowed signatures, so it would match withdrawn traffic.
		return c.observeWithdrawn(w), true
	}
	if d, done := c.removeExceptedTargets(); done {
		return d, true
	}
	return preventWidening(c.draft, c.s, c.sig, c.current, c.withdrawn)
}

// handleObserveMode returns a preview of the decision, without changes, if the selected policy only
// observes.
func (c *signalEvaluation) handleObserveMode() (decision.Decision, bool) {
	if !c.draft.ObserveOnly {
		return decision.Decision{}, false
	}
	c.current, c.onlyCause = nil, false
	return asPreview(reason.PolicyObserves, fmt.Sprintf("policy %s only observes: ", c.draft.PolicyName), c.joinOrStartMitigation()), true
}

// adaptDraftToRouters aligns the draft with running mitigations to avoid rule churn, and makes it
// enforceable by the routers. It returns a refusal and true if that is impossible.
func (c *signalEvaluation) adaptDraftToRouters() (decision.Decision, bool) {
	c.reuseSignatures()
	c.reuseProposedLimit()
	c.replaceWiderPeerMitigations()
	c.unfitted = *c.draft
	// Both drafts append to their notes, so they must not share spare capacity.
	c.unfitted.Notes = slices.Clip(c.unfitted.Notes)
	if c.current != nil && c.current.Customer == c.draft.Customer.ID && c.draft.Action.SparesServices() {
		// A signal never widens the rules on its attack's targets, so keep the exemptions.
		c.draft.Services = c.current.Services
	}
	r := c.draft.MakeEnforceable(c.s)
	return decision.Refuse(r), r.Code != ""
}

// keepCurrentMitigation keeps the attack on its current mitigation if that satisfies the draft, and
// rebalances or narrows the mitigation where needed.
func (c *signalEvaluation) keepCurrentMitigation() (decision.Decision, bool) {
	satisfied := c.current != nil && c.draft.IsSatisfiedBy(c.current)
	if !satisfied || c.onlyCause && !lifecycle.MustNotNarrow(c.current, c.draft, c.e) {
		return decision.Decision{}, false
	}
	if d, changed := c.rebalanceRateLimit(); changed {
		return d, true
	}
	return keepOrNarrowMitigation(c.draft, c.s, c.update, c.current, c.onlyCause, c.e), true
}

// joinActiveMitigation finds the mitigations related to the draft. It returns a decision and true
// if the attack stays with a stronger mitigation, or joins an active one that satisfies the draft.
func (c *signalEvaluation) joinActiveMitigation() (decision.Decision, bool) {
	if m := c.sharedLimit; m != nil && !c.draft.IsSatisfiedBy(m) && !slices.Contains(c.draft.Replaced, m) {
		c.draft.Replaced = append(c.draft.Replaced, m)
		c.draft.ReplacedRules = c.draft.ExclusiveRules(c.s, c.draft.Replaced)
	}
	c.related = draft.FindRelatedMitigations(c.s, c.draft, c.current, c.onlyCause)
	if d, kept := lifecycle.KeepStrongerMitigation(c.draft, c.s, c.current, &c.update.Attack); kept && !c.failsCurrentPolicyRequirement() && c.sig.Revision == "" {
		return d, true
	}
	if c.related.Covering == nil || c.related.Covering.Phase != record.Active {
		return decision.Decision{}, false
	}
	return mergeInto(c.draft, c.s, c.related.Covering, c.update, c.current, c.e), true
}

// checkStartOrRevive returns an Observed decision if the cluster is frozen or the confidence is
// below the safeguards' minimum. Otherwise it looks for a mitigation that is in its hold-down time
// and satisfies the draft, and revives it.
func (c *signalEvaluation) checkStartOrRevive() (decision.Decision, bool) {
	if r := checkStartAllowed(c.draft, c.s, c.e); r.Code != "" {
		return draft.ObserveDecision(r), true
	}
	if c.related.Covering == nil {
		return decision.Decision{}, false
	}
	return mergeInto(c.draft, c.s, c.related.Covering, c.update, c.current, c.e), true
}

func (c *signalEvaluation) checkConfidence() (decision.Decision, bool) {
	r := lifecycle.CheckConfidence(c.draft, c.s)
	return draft.ObserveDecision(r), r.Code != ""
}

// checkBudgets fits the draft into the budgets, aggregating targets if necessary, and refuses the
// signal if that is impossible.
func (c *signalEvaluation) checkBudgets() (decision.Decision, bool) {
	c.unfitted.FittedVariants = c.draft.Variants
	var r reason.Reason
	c.draft, c.related, r = c.draft.AdmitOrAggregate(c.s, &c.unfitted, c.related, c.current, c.onlyCause)
	if r.Code != "" {
		return decision.Refuse(r), true
	}
	// Aggregation may have led back to the attack's current mitigation.
	sameAsCurrent := c.current != nil && len(c.draft.Replaced) == 0 && c.draft.IsSatisfiedBy(c.current)
	if sameAsCurrent && lifecycle.IsAtLeastHalfOf(c.draft.Cut.Pieces, c.current) {
		return lifecycle.RepetitionDecision(c.current), true
	}
	return decision.Decision{}, false
}

// checkApproval makes the draft a pending mitigation if it needs approval.
func (c *signalEvaluation) checkApproval() (decision.Decision, bool) {
	need := c.draft.ApprovalReason(c.s)
	if text := collateralApprovalText(c.draft); text != "" {
		if need.Code != "" {
			text = need.Text + "; " + text
		}
		need = inventory.Needed([]string{text})
	}
	if need.Code == "" {
		return decision.Decision{}, false
	}
	return lifecycle.MakeSignalPending(c.draft, c.s, &c.related, need, c.update, c.current, c.e), true
}

// withAttackRecorded completes the decision of joinOrStartMitigation. If the signal lacked quorum
// or confidence, or was a repetition, it adds a record of the attack where that is worth a log
// entry.
func (c *signalEvaluation) withAttackRecorded(d decision.Decision) decision.Decision {
	if d.Verdict.Reason.Code == reason.NoSafeRule {
		return d
	}
	if c.current != nil && d.Verdict.Kind == record.Observed {
		reportMitigationStaysActive(&d, c.current)
	}
	code := d.Verdict.Reason.Code
	unconfirmed := d.Verdict.Kind == record.Observed && (code == reason.Quorum || code == reason.LowConfidence)
	plainRepetition := code == reason.Repetition && len(d.Changes) == 0
	if unconfirmed || plainRepetition {
		return recordAttackIfChanged(c.s, d, c.update, c.e)
	}
	return d
}

// finishWithoutDraft completes the decision d for a signal that yields no draft. If the signal is
// only observed, the current mitigation stays, and the attack is recorded if further reports could
// make a policy select it.
func (c *signalEvaluation) finishWithoutDraft(d decision.Decision) decision.Decision {
	if d.Verdict.Kind != record.Observed {
		return d
	}
	if c.current != nil {
		why := d.Verdict.Reason
		reportMitigationStaysActive(&d, c.current)
		recordIgnoredReport(&d, c.current, why, c.e)
	}
	if mayMatchWithMoreReports(c.reports, c.s) {
		return recordAttackIfChanged(c.s, d, c.update, c.e)
	}
	return d
}

// reportMitigationStaysActive adds to the verdict on an observed signal that the attack's current
// mitigation stays.
func reportMitigationStaysActive(d *decision.Decision, current *record.Mitigation) {
	d.Verdict.Mitigation = current.ID
	d.Verdict.Reason.Text += fmt.Sprintf("; M%d stays until the attack ends or its lifetime is over", current.ID)
}

// recordIgnoredReport adds an event to the history of current, once for each reason code, stating
// that reports of its attack no longer renew or escalate it.
func recordIgnoredReport(d *decision.Decision, current *record.Mitigation, cause reason.Reason, e policy.Entry) {
	if slices.ContainsFunc(current.History, func(ev record.Event) bool { return ev.What == record.EventHeld && ev.Code == cause.Code }) {
		return
	}
	cp := *current
	cp.AddEvent(record.Event{At: e.At, What: record.EventHeld, By: e.By, Code: cause.Code, Text: cause.Text + "; reports no longer renew it, and it takes no further step"})
	d.Mitigations, d.Changes = append(d.Mitigations, &cp), append(d.Changes, &policy.PutMitigation{Mitigation: &cp})
}

// endedByPersonVerb returns "rejected" or "withdrew", according to how a person ended m.
func endedByPersonVerb(m *record.Mitigation) string {
	if m.End == record.EndRejected {
		return "rejected"
	}
	return "withdrew"
}

func stillWithdrawnDecision(sig *attack.Signal, m *record.Mitigation) decision.Decision {
	if m.End == record.EndRejected {
		return decision.Observef(reason.NotApproved, m.ID, "M%d for attack %q was rejected by %s: start one manually, or send the attack under another id",
			m.ID, sig.AttackID, m.EndedBy)
	}
	if now, changed := decision.ParseChangedNote(m.EndNote); changed {
		return decision.Observef(reason.StaysWithdrawn, m.ID, "M%d for attack %q was changed by %s: %s, and reports of the attack change nothing about that", m.ID, sig.AttackID, m.EndedBy, now)
	}
	return decision.Observef(reason.StaysWithdrawn, m.ID, "M%d for attack %q was withdrawn by %s: start one manually, or send the attack under another id",
		m.ID, sig.AttackID, m.EndedBy)
}

// Request submits a detector's signal for evaluation.
type Request struct{ Signal attack.Signal }

// IsRequest marks the type as a request.
func (*Request) IsRequest() {}

// offloadMayHideAttack reports whether a report may lack the vector or some targets of m merely
// because a provider filters that traffic. It returns false if the detector has deliberately
// revised its rules.
func offloadMayHideAttack(m *record.Mitigation, targets []netip.Prefix, vector attack.Vector, revised bool) bool {
	if len(m.OffloadedTo()) == 0 || revised {
		return false
	}
	return vector != m.Vector || !draft.TargetsWithin(m.Targets, space.Outermost(targets))
}

// handleDrill evaluates a drill signal as a preview: the verdict describes what would have
// happened, and nothing changes.
func (c *signalEvaluation) handleDrill() (decision.Decision, bool) {
	if !c.sig.Drill {
		return decision.Decision{}, false
	}
	if c.sig.Kind == attack.SignalEnd {
		return decision.Observef(reason.Drill, 0, format.DrillPrefix+"the end of attack %q of %s would have been recorded", c.sig.AttackID, c.sig.Source), true
	}
	c.update = &policy.PutAttack{Attack: record.Attack{Source: c.sig.Source, AttackID: c.sig.AttackID, Seq: c.sig.Seq, At: c.e.At}}
	d, done := c.checkQuarantine()
	if !done {
		d = c.decideResponse()
	}
	return asPreview(reason.Drill, format.DrillPrefix, d), true
}

// asPreview converts d into an Observed decision, without changes, whose text describes what d
// would have done.
func asPreview(code reason.Code, prefix string, d decision.Decision) decision.Decision {
	would := "would not have been mitigated"
	switch d.Verdict.Kind {
	case record.Mitigated:
		would = "would have been mitigated with " + format.Plural(len(d.Mitigations[0].Rules), "rule")
	case record.Merged:
		would = fmt.Sprintf("would have been merged into M%d", d.Verdict.Mitigation)
	case record.AwaitsApproval:
		would = "would have awaited approval with " + format.Plural(len(d.Mitigations[0].Rules), "rule")
	case record.Refused:
		would = "would have been refused (" + string(d.Verdict.Reason.Code) + ")"
	case record.Observed, record.Ended, record.Retry:
	}
	return decision.Observef(code, 0, "%s%s: %s", prefix, would, d.Verdict.Reason.Text)
}

// checkStartAllowed returns a refusal if a policy's draft may not start or revive a mitigation,
// because the cluster is frozen or the confidence is below the safeguards' minimum for the action.
func checkStartAllowed(p *draft.Draft, s *policy.State, e policy.Entry) reason.Reason {
	if r := decision.CheckFreeze(s, e); r.Code != "" {
		return r
	}
	return s.Safeguards().FloorFor(p.Action, p.Confidence)
}
