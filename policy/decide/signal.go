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

// signalCase is a signal on its way through the steps of decideSignal, with what they found so far.
type signalCase struct {
	s   *policy.State
	sig *attack.Signal
	e   policy.Entry

	known     bool // the attack is remembered, as att
	att       policy.Attack
	attack    *policy.PutAttack  // what is to be remembered of it
	current   *policy.Mitigation // what the attack keeps active so far; nil if nothing
	peers     []*policy.Attack   // other detectors' discards on its targets
	withdrawn *policy.Mitigation // what an operator withdrew of it
	alone     bool               // current has no other attack, and ends without this one

	seen   *reportedAttack // the signal with what other detectors report
	chosen chosen          // who answers, and what is matched
	draft  *draft          // what would be done
	before draft           // the same before it was fitted to the routers
	found  surveyed        // the active mitigations around it

	fallback     fallback
	fallbackNote string   // why the more precise attempt failed
	remarks      []string // what was taken out of the signal's matches, and why

	// See detour.
	imitates  bool
	skipped   []string
	skipNotes []string
}

// decideSignal judges a signal by the steps that docs/reference/policies.md lists. The first step that has an answer ends the judgement.
func decideSignal(s *policy.State, sig *attack.Signal, e policy.Entry) Decision {
	c := &signalCase{s: s, sig: sig, e: e}
	return c.decide().tellLeftOut(s, sig)
}

func (c *signalCase) decide() Decision {
	if d, done := firstAnswer(
		c.malformed,   // 1. Can it be meant?
		c.drill,       // 2. Is it an exercise?
		c.outdated,    // 3. Is it news of its attack?
		c.ends,        // 4. Is the attack over?
		c.quarantined, // 5. Is its detector in quarantine?
		c.repeated,    // 6. Is the attack mitigated already, or did an operator withdraw that?
		c.reviewed,    // What of its matches was withdrawn, or cuts what another collector spares?
		c.excepted,    // What of them was declared legitimate?
	); done {
		return d
	}
	return c.answer()
}

// answer drafts and settles the signal, with less precision if that is the only way. The verdict then says so.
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
		c.doubtful,     // Is it harmless, and perhaps legitimate?
		c.inseparable,  // Does the signal itself rule out a filter?
		c.selectPolicy, // 7. Whose are the targets, and which policy answers?
		c.nothingLeft,  // 8. What of the targets may be acted on?
		c.observes,     // 9. Does the policy only observe?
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

// settle finds a place for the draft: an active mitigation that does it already, else a new one.
func (c *signalCase) settle() Decision {
	if d, done := firstAnswer(
		c.scaled,        // Which rate limit suits the customer, if any?
		c.unfit,         // 10. Can every router carry it out?
		c.keepCurrent,   // 11. Does the attack's own mitigation do it?
		c.joins,         // 12. Does another active mitigation do it?
		c.onHold,        // 13. Are starts held back?
		c.unsure,        // 14. Are the detectors sure enough, and enough of them?
		c.scrubberBusy,  // Is its scrubber up, with room?
		c.checkBudgets,  // 15. Is there room in the limits, if need be by joining targets?
		c.checkApproval, // 16. Must a second person approve it?
	); done {
		return d
	}
	return c.draft.begin(c.s, &c.found, c.attack, c.current, c.e) // 17. It starts.
}

// firstAnswer takes the steps until one has an answer.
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

// outdated finds what is known of the signal's attack, and whether the signal is news of it.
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

// Outdates answers a signal of the attack by its number and digest, if they are enough: what is older than the last signal is stale, and
// one number is for one vector and its targets. Rates and the like may change under it, as they do all the time.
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

// repeated finds what a running attack keeps active. It has an answer if there is nothing to judge anew: the signal is a repetition,
// or an operator withdrew what it asks for. If it asks for more than was withdrawn, the rest is judged. What ended for another
// reason is judged again.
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

// selectPolicy finds the customer and the policy that answer, and what is to be matched.
func (c *signalCase) selectPolicy() (Decision, bool) {
	var d Decision
	var ok bool
	if c.chosen, d, ok = chosenFor(c.s, c.seen); !ok {
		return c.unplanned(d), true
	}
	return Decision{}, false
}

// nothingLeft makes the draft: the official part of the targets without what is protected, and without what the attack may not have.
func (c *signalCase) nothingLeft() (Decision, bool) {
	var d Decision
	if c.draft, d = c.chosen.draft(c.s, c.seen); c.draft == nil {
		return c.unplanned(d), true
	}
	if w := c.withdrawalHitBy(c.draft.variants); w != nil { // its policy does not follow the signatures
		return c.staysWithdrawn(w), true
	}
	if d, done := c.sparesExceptions(); done {
		return d, true
	}
	return c.draft.neverWiden(c.s, c.sig, c.current, c.withdrawn)
}

func (c *signalCase) observes() (Decision, bool) {
	if !c.draft.observes {
		return Decision{}, false
	}
	c.current, c.alone = nil, false
	return observeOnly(reason.PolicyObserves, fmt.Sprintf("policy %s only observes: ", c.draft.policy), c.settle()), true
}

func (c *signalCase) unfit() (Decision, bool) {
	c.reuseSignatures()
	c.reuseProposedLimit()
	c.replaceWider()
	c.before = *c.draft
	c.before.notes = slices.Clip(c.before.notes) // both are added to
	if c.current != nil && c.current.Customer == c.draft.customer.ID && c.draft.action.SparesServices() {
		c.draft.services = c.current.Services // a signal never widens what acts on its attack's targets
	}
	r := c.draft.fit(c.s)
	return refuse(r), r.Code != ""
}

// keepCurrent keeps the attack's current mitigation where that does what the draft would.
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

// onHold answers while the cluster is frozen or policies start too much. Otherwise a mitigation that is about to end comes back.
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

// checkBudgets finds room for the draft within the budgets, or refuses it.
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

// checkApproval leaves the draft pending if it needs a second person.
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

// remember adds what is worth remembering of an attack for which nothing was done, or nothing new.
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

// unplanned is what becomes of an attack for which d says why there is no draft.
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

// stays says of an attack that is only observed what it keeps all the same.
func (d *Decision) stays(current *policy.Mitigation) {
	d.Verdict.Mitigation = current.ID
	d.Verdict.Reason.Text += fmt.Sprintf("; M%d stays until the attack ends or its lifetime is over", current.ID)
}

// noteIgnored notes in the history of current, once for each reason, that its attack is reported and that nothing follows from it any
// more: no renewal, and no further step.
func (d *Decision) noteIgnored(current *policy.Mitigation, why reason.Reason, e policy.Entry) {
	if slices.ContainsFunc(current.History, func(ev policy.Event) bool { return ev.What == policy.EventHeld && ev.Code == why.Code }) {
		return
	}
	cp := *current
	cp.AddEvent(policy.Event{At: e.At, What: policy.EventHeld, By: e.By, Code: why.Code, Text: why.Text + "; reports no longer renew it, and it takes no further step"})
	d.Mitigations, d.Changes = append(d.Mitigations, &cp), append(d.Changes, &policy.PutMitigation{Mitigation: &cp})
}

// howEndedByPerson is what that person did.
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

// repetition answers a signal that changes nothing.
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

// observe is a decision that notes something and changes nothing.
func observe(code reason.Code, id policy.MitigationID, format string, args ...any) Decision {
	return Decision{Verdict: policy.Verdict{Kind: policy.Observed, Reason: reason.Reason{Code: code, Text: fmt.Sprintf(format, args...)}, Mitigation: id}}
}
