package decide

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/space"
)

// signalEvaluation holds the state of one signal's evaluation. Its methods that return (Decision,
// bool) are the steps of the evaluation: each returns true if its decision is final, and false to
// continue with the next step.
type signalCase struct {
	s   *policy.State
	sig *attack.Signal
	e   policy.Entry

	// known is true if the attack is already recorded. stored then holds its record.
	known bool
	att   policy.Attack
	// update is the change that records the attack as this signal describes it.
	attack *policy.PutAttack
	// current is the mitigation that the attack currently keeps active, or nil.
	current *policy.Mitigation
	// peers holds other detectors' attacks with discards on the same targets.
	peers []*policy.Attack
	// withdrawn is the attack's mitigation that an operator withdrew or rejected, or nil.
	withdrawn *policy.Mitigation
	// onlyCause is true if current has no other attack and would end without this one.
	alone bool

	seen   *reportedAttack // reports combines the signal with the reports of other detectors.
	chosen chosen          // customer, policy, action and matches
	draft  *draft          // the proposed mitigation
	before draft           // unfitted is a copy of draft from before it was adapted to the routers.
	found  surveyed        // related describes the active mitigations that affect draft.

	fallback fallback
	// fallbackNote explains why the more precise attempt failed.
	fallbackNote string
	// remarks explains which traffic was removed from the signal's matches.
	remarks []string

	// retryForScrubber sets the following fields when it repeats the evaluation.
	imitates  bool
	skipped   []string
	skipNotes []string
}

// decideSignal evaluates a detector's signal in three stages: signalEvaluation.decide checks the
// signal against its recorded attack, decideResponse selects a policy and builds a draft, and
// placeDraft finds or starts a mitigation. The first step that yields a decision ends the
// evaluation. docs/reference/policies.md summarises the steps.
func decideSignal(s *policy.State, sig *attack.Signal, e policy.Entry) Decision {
	c := &signalCase{s: s, sig: sig, e: e}
	return c.decide().tellLeftOut(s, sig)
}

// decide runs the steps that concern the signal and its recorded attack, and then calls
// decideResponse.
func (c *signalCase) decide() Decision {
	if d, done := firstAnswer(
		c.malformed,   // Is the signal well-formed?
		c.drill,       // Is it a drill?
		c.outdated,    // Is its sequence number stale or reused?
		c.ends,        // Does it end the attack?
		c.quarantined, // Is its detector quarantined?
		c.repeated,    // Is it a repetition, or withdrawn?
		c.reviewed,    // Do withdrawals or peers narrow it?
		c.excepted,    // Is its traffic declared legitimate?
	); done {
		return d
	}
	return c.answer()
}

// decideResponse selects a policy for the signal, builds a draft and places it. If that fails, it
// retries with another policy, a wider match or a milder action, and reports this in the verdict.
func (c *signalCase) answer() Decision {
	c.seen = gatherReports(c.s, c.sig, c.e.At)
	c.seen.imitates = c.imitates
	c.seen.skipped = c.skipped
	c.seen.warnings = slices.Concat(c.remarks, c.skipNotes)
	if c.seen.fallback = c.fallback; c.fallbackNote != "" {
		c.seen.warnings = append(c.seen.warnings, c.fallbackNote)
	}
	d, done := firstAnswer(
		c.renewsOnly,   // May the signal only renew?
		c.doubtful,     // May the traffic be legitimate?
		c.inseparable,  // Does the signal rule out a filter?
		c.selectPolicy, // Which customer and policy apply?
		c.nothingLeft,  // Which targets may be acted on?
		c.observes,     // Does the policy only observe?
	)
	if !done {
		d = c.remember(c.settle())
	}
	if other, ok := c.detour(&d); ok {
		return other
	}
	if next, ok := c.nextFallback(&d); ok {
		again := *c
		again.fallback = next
		again.chosen, again.draft = chosen{}, nil
		again.fallbackNote = fmt.Sprintf("fallback to a wider match or milder action, because policy %s could not act: %s", c.chosen.policy.Name, d.Verdict.Reason.Text)
		wider := again.answer()
		if slices.Contains([]policy.VerdictKind{policy.Mitigated, policy.Merged, policy.AwaitsApproval, policy.Retry}, wider.Verdict.Kind) && !again.widensMeasured() {
			return wider
		}
	}
	if (d.Verdict.Mitigation != 0 || len(c.skipped) > 0) && len(c.seen.warnings) > 0 {
		d.Verdict.Reason.Text += "; " + strings.Join(c.seen.warnings, "; ")
		d.Verdict.Omitted = strings.Join(c.seen.omitted, "; ")
	}
	return d
}

// placeDraft assigns the attack to an active mitigation that already satisfies the draft, or else
// starts a new one if that is permitted.
func (c *signalCase) settle() Decision {
	if d, done := firstAnswer(
		c.scaled,        // Which rate limit suits the customer?
		c.unfit,         // Can every router enforce the rules?
		c.keepCurrent,   // Does the current mitigation suffice?
		c.joins,         // Does another active one suffice?
		c.onHold,        // Are starts blocked? Can one revive?
		c.unsure,        // Are confidence and quorum met?
		c.scrubberBusy,  // Is the scrubber up, with capacity?
		c.checkBudgets,  // Do the rules fit the budgets?
		c.checkApproval, // Is approval required?
	); done {
		return d
	}
	return c.draft.begin(c.s, &c.found, c.attack, c.current, c.e)
}

// firstDecision runs the steps in order, and returns the decision of the first one that returns
// true.
func firstAnswer(steps ...func() (Decision, bool)) (Decision, bool) {
	for _, step := range steps {
		if d, done := step(); done {
			return d, true
		}
	}
	return Decision{}, false
}

func (c *signalCase) malformed() (Decision, bool) {
	if vs := CheckSignal(c.sig); len(vs) > 0 {
		return malformed(vs), true
	}
	return Decision{}, false
}

// checkSequence loads the stored record of the signal's attack and prepares its update. It returns
// a decision and true if the signal's sequence number is stale or conflicts with the record.
func (c *signalCase) outdated() (Decision, bool) {
	c.att, c.known = c.s.Attack(c.sig.Source, c.sig.AttackID)
	if c.known {
		c.sig = c.sig.Numbered(c.att.Seq)
	}
	c.attack = &policy.PutAttack{Attack: policy.Attack{
		Source: c.sig.Source, AttackID: c.sig.AttackID, Seq: c.sig.Seq, Digest: attack.SignalDigest(*c.sig), At: c.e.At,
		Vector: c.sig.Vector, Confidence: c.sig.Confidence, Targets: space.Fewest(c.sig.Targets),
	}}
	c.rememberSignatures()
	if !c.known {
		return Decision{}, false
	}
	return Outdates(&c.att, c.s, c.sig, c.attack.Attack.Digest, c.e.At)
}

// Outdates compares the sequence number and digest of sig with a, the stored record of its attack.
// It returns a decision and true if the signal is older than the record, or reuses its sequence
// number for another vector or other targets. Rates and similar fields change constantly, and may
// do so under the same number.
func Outdates(a *policy.Attack, s *policy.State, sig *attack.Signal, digest [32]byte, now time.Time) (Decision, bool) {
	nothing := ""
	if sig.Kind == attack.SignalEnd {
		nothing = nothingEnded(s, *a)
	}
	notNewer := sig.Seq < a.Seq || sig.Seq == a.Seq && a.Ended
	switch {
	case notNewer && sig.CountsAnew(a.At, now):
		return Decision{}, false
	case sig.Seq < a.Seq:
		return observe(reason.Stale, a.Mitigation, "attack %q of %s is at sequence number %d, %d is older%s", sig.AttackID, sig.Source, a.Seq, sig.Seq, nothing), true
	case sig.Seq == a.Seq && digest != a.Digest && !sig.Updates(a.Vector, a.Targets):
		return refusef(reason.SeqConflict, "attack %q of %s already sent sequence number %d with another body: a change needs a higher number%s",
			sig.AttackID, sig.Source, sig.Seq, nothing), true
	}
	return Decision{}, false
}

func (c *signalCase) ends() (Decision, bool) {
	if c.sig.Kind != attack.SignalEnd {
		return Decision{}, false
	}
	return decideEnd(c.s, c.sig, c.att, c.known, c.attack.Attack.Digest, c.e), true
}

func (c *signalCase) quarantined() (Decision, bool) { return inQuarantine(c.s, c.sig, c.att, c.e) }

// checkKnownAttack finds the current mitigation of an ongoing attack. It returns a decision and
// true if the signal is an exact repetition, or if an operator withdrew everything that it reports.
// If it reports more than was withdrawn, the rest is evaluated. If the mitigation ended for another
// reason, the signal is evaluated again.
func (c *signalCase) repeated() (Decision, bool) {
	m, ok := c.s.Mitigation(c.att.Mitigation)
	identical := c.sig.Seq == c.att.Seq && c.attack.Attack.Digest == c.att.Digest
	switch {
	case !c.known || c.att.Ended || !ok:
	case (m.Phase == policy.Active || m.Phase == policy.Pending) && identical:
		return repetition(m), true
	case m.Phase == policy.Active:
		c.current, c.alone = m, len(m.Causes) == 1 && m.MoreCauses == 0 && !m.Hold.Until.After(c.e.At)
		c.alone = c.alone && !hidesAttack(m, c.sig.Targets, c.sig.Vector, c.sig.Revision != "")
	case m.EndedByPerson() && targetsWithin(space.Outermost(c.sig.Targets), m.Targets):
		if !c.remembersSignatures() {
			return staysWithdrawn(c.sig, m), true
		}
		c.noteWithdrawal(withdrawalOf(m))
	case m.EndedByPerson() && c.hasOtherVector(m):
		c.noteWithdrawal(withdrawalOf(m))
	case m.EndedByPerson():
		c.withdrawn = m
	}
	return Decision{}, false
}

// selectPolicy selects the customer, policy, action and matches for the signal. It returns a
// decision and true if the signal cannot be acted on.
func (c *signalCase) selectPolicy() (Decision, bool) {
	var d Decision
	var ok bool
	if c.chosen, d, ok = chosenFor(c.s, c.seen); !ok {
		return c.unplanned(d), true
	}
	return Decision{}, false
}

// buildDraft builds the draft for the official, unprotected part of the targets, without the
// addresses that are withdrawn, excepted or would widen the current mitigation. It returns a
// decision and true if nothing remains.
func (c *signalCase) nothingLeft() (Decision, bool) {
	var d Decision
	if c.draft, d = c.chosen.draft(c.s, c.seen); c.draft == nil {
		return c.unplanned(d), true
	}
	if w := c.withdrawalHitBy(c.draft.variants); w != nil {
		// The policy does not use the narrowed signatures, so it would match withdrawn traffic.
		return c.staysWithdrawn(w), true
	}
	if d, done := c.sparesExceptions(); done {
		return d, true
	}
	return c.draft.neverWiden(c.s, c.sig, c.current, c.withdrawn)
}

// handleObserveMode returns a preview of the decision, without changes, if the selected policy only
// observes.
func (c *signalCase) observes() (Decision, bool) {
	if !c.draft.observes {
		return Decision{}, false
	}
	c.current, c.alone = nil, false
	return observeOnly(reason.PolicyObserves, fmt.Sprintf("policy %s only observes: ", c.draft.policy), c.settle()), true
}

// fitDraft aligns the draft with running mitigations to avoid rule churn, and makes it enforceable
// by the routers. It returns a refusal and true if that is impossible.
func (c *signalCase) unfit() (Decision, bool) {
	c.reuseSignatures()
	c.reuseProposedLimit()
	c.replaceWider()
	c.before = *c.draft
	// Both drafts append to their notes, so they must not share spare capacity.
	c.before.notes = slices.Clip(c.before.notes)
	if c.current != nil && c.current.Customer == c.draft.customer.ID && c.draft.action.SparesServices() {
		// A signal never widens the rules on its attack's targets, so keep the exemptions.
		c.draft.services = c.current.Services
	}
	r := c.draft.fit(c.s)
	return refuse(r), r.Code != ""
}

// keepCurrentMitigation keeps the attack on its current mitigation if that satisfies the draft, and
// rebalances or narrows the mitigation where needed.
func (c *signalCase) keepCurrent() (Decision, bool) {
	satisfied := c.current != nil && c.draft.fits(c.current)
	if !satisfied || c.alone && !holdsStill(c.current, c.draft, c.e) {
		return Decision{}, false
	}
	if d, changed := c.rebalance(); changed {
		return d, true
	}
	return c.draft.keepCurrent(c.s, c.attack, c.current, c.alone, c.e), true
}

// joinActiveMitigation finds the mitigations related to the draft. It returns a decision and true
// if the attack stays with a stronger mitigation, or joins an active one that satisfies the draft.
func (c *signalCase) joins() (Decision, bool) {
	c.found = findOverlaps(c.s, c.draft, c.current, c.alone)
	if d, yes := c.draft.stays(c.s, c.current, c.found.shield, &c.attack.Attack); yes && !c.lostEvidence() && c.sig.Revision == "" {
		return d, true
	}
	if c.found.cover == nil || c.found.cover.Phase != policy.Active {
		return Decision{}, false
	}
	return c.draft.merge(c.s, c.found.cover, c.attack, c.current, c.e), true
}

// checkStartOrRevive only observes the signal if the cluster is frozen or the confidence is below
// the safeguards' minimum. Otherwise it revives a mitigation in its hold-down time that satisfies
// the draft, if there is one.
func (c *signalCase) onHold() (Decision, bool) {
	if r := c.draft.mayStart(c.s, c.e); r.Code != "" {
		return observed(r), true
	}
	if c.found.cover == nil {
		return Decision{}, false
	}
	return c.draft.merge(c.s, c.found.cover, c.attack, c.current, c.e), true
}

func (c *signalCase) unsure() (Decision, bool) {
	r := c.draft.unsure(c.s)
	return observed(r), r.Code != ""
}

// checkBudgets fits the draft into the budgets, aggregating targets if necessary, and refuses the
// signal if that is impossible.
func (c *signalCase) checkBudgets() (Decision, bool) {
	c.before.base = c.draft.variants
	var r reason.Reason
	if c.draft, c.found, r = c.draft.findRoom(c.s, &c.before, c.found, c.current, c.alone); r.Code != "" {
		return refuse(r), true
	}
	// Aggregation may have led back to the attack's current mitigation.
	sameAsCurrent := c.current != nil && len(c.draft.gathered) == 0 && c.draft.fits(c.current)
	if sameAsCurrent && halfOrMore(c.draft.cut.Pieces, c.current) {
		return repetition(c.current), true
	}
	return Decision{}, false
}

// checkApproval makes the draft a pending mitigation if it needs approval.
func (c *signalCase) checkApproval() (Decision, bool) {
	need := c.draft.approval(c.s)
	if text := c.draft.exceedsCollateral(); text != "" {
		if need.Code != "" {
			text = need.Text + "; " + text
		}
		need = inventory.Needed([]string{text})
	}
	if need.Code == "" {
		return Decision{}, false
	}
	return c.draft.awaitSignal(c.s, &c.found, need, c.attack, c.current, c.e), true
}

// withAttackRecorded completes a decision that started nothing. If the signal lacked quorum or
// confidence, or was a repetition, it records the attack where that is worth a log entry.
func (c *signalCase) remember(d Decision) Decision {
	if d.Verdict.Reason.Code == reason.NoSafeRule {
		return d
	}
	if c.current != nil && d.Verdict.Kind == policy.Observed {
		d.stays(c.current)
	}
	code := d.Verdict.Reason.Code
	unconfirmed := d.Verdict.Kind == policy.Observed && (code == reason.Quorum || code == reason.LowConfidence)
	plainRepetition := code == reason.Repetition && len(d.Changes) == 0
	if unconfirmed || plainRepetition {
		return noteChanged(c.s, d, c.attack, c.e)
	}
	return d
}

// finishWithoutDraft completes the decision d for a signal that yields no draft. If the signal is
// only observed, the current mitigation stays, and the attack is recorded if further reports could
// make a policy select it.
func (c *signalCase) unplanned(d Decision) Decision {
	if d.Verdict.Kind != policy.Observed {
		return d
	}
	if c.current != nil {
		why := d.Verdict.Reason
		d.stays(c.current)
		d.noteIgnored(c.current, why, c.e)
	}
	if c.seen.mayMatter(c.s) {
		return noteChanged(c.s, d, c.attack, c.e)
	}
	return d
}

// reportCurrentRemains adds to the verdict on an observed signal that the attack's current
// mitigation stays.
func (d *Decision) stays(current *policy.Mitigation) {
	d.Verdict.Mitigation = current.ID
	d.Verdict.Reason.Text += fmt.Sprintf("; M%d stays until the attack ends or its lifetime is over", current.ID)
}

// recordIgnoredReport adds an event to the history of current, once for each reason code, stating
// that reports of its attack no longer renew or escalate it.
func (d *Decision) noteIgnored(current *policy.Mitigation, why reason.Reason, e policy.Entry) {
	if slices.ContainsFunc(current.History, func(ev policy.Event) bool { return ev.What == policy.EventHeld && ev.Code == why.Code }) {
		return
	}
	cp := *current
	cp.AddEvent(policy.Event{At: e.At, What: policy.EventHeld, By: e.By, Code: why.Code, Text: why.Text + "; reports no longer renew it, and it takes no further step"})
	d.Mitigations, d.Changes = append(d.Mitigations, &cp), append(d.Changes, &policy.PutMitigation{Mitigation: &cp})
}

// endedByPersonVerb returns "rejected" or "withdrew", according to how a person ended m.
func howEndedByPerson(m *policy.Mitigation) string {
	if m.End == policy.EndRejected {
		return "rejected"
	}
	return "withdrew"
}

func staysWithdrawn(sig *attack.Signal, m *policy.Mitigation) Decision {
	if m.End == policy.EndRejected {
		return observe(reason.NotApproved, m.ID, "M%d for attack %q was rejected by %s: start one manually, or send the attack under another id",
			m.ID, sig.AttackID, m.EndedBy)
	}
	if now, changed := parseChangedNote(m.EndNote); changed {
		return observe(reason.StaysWithdrawn, m.ID, "M%d for attack %q was changed by %s: %s, and reports of the attack change nothing about that", m.ID, sig.AttackID, m.EndedBy, now)
	}
	return observe(reason.StaysWithdrawn, m.ID, "M%d for attack %q was withdrawn by %s: start one manually, or send the attack under another id",
		m.ID, sig.AttackID, m.EndedBy)
}

// repetitionDecision returns the decision, without changes, for a signal that the mitigation m
// already handles.
func repetition(m *policy.Mitigation) Decision {
	if m.Phase == policy.Pending {
		d := awaitDecision(m, fmt.Sprintf("M%d for this attack still awaits approval", m.ID))
		d.Verdict.Reason.Code = reason.Repetition
		return d
	}
	return Decision{
		Verdict:     policy.Verdict{Kind: policy.Merged, Mitigation: m.ID, Reason: reason.Reason{Code: reason.Repetition, Text: fmt.Sprintf("M%d is already active for this attack", m.ID)}},
		Mitigations: []*policy.Mitigation{m},
	}
}

// observef returns a decision with the verdict Observed, a formatted reason and no changes.
func observe(code reason.Code, id policy.MitigationID, format string, args ...any) Decision {
	return Decision{Verdict: policy.Verdict{Kind: policy.Observed, Reason: reason.Reason{Code: code, Text: fmt.Sprintf(format, args...)}, Mitigation: id}}
}
