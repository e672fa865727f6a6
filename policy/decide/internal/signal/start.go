package signal

import (
	"fmt"
	"slices"
	"time"

	"github.com/tidegate/tidegate/internal/lib/format"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/decide/internal/decision"
	"github.com/tidegate/tidegate/policy/decide/internal/draft"
	"github.com/tidegate/tidegate/policy/decide/internal/lifecycle"
	"github.com/tidegate/tidegate/policy/decide/internal/selection"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
)

// keepOrNarrowMitigation keeps the attack on its current mitigation, which already covers it, and
// narrows that mitigation if fewer targets are reported. If it cannot narrow yet, it records why
// and may schedule the narrowing.
func keepOrNarrowMitigation(p *draft.Draft, s *policy.State, attack *policy.PutAttack, current *record.Mitigation, onlyCause bool, e policy.Entry) decision.Decision {
	if d, narrowed := lifecycle.DecideNarrowing(p, s, current, attack, e); narrowed {
		return d
	}
	d := lifecycle.RepetitionDecision(current)
	explanation := lifecycle.NotNarrowedText(p, current, onlyCause, e)
	if explanation != "" {
		d.Verdict.Reason.Text += "; " + explanation
	}
	addsEvent, schedules := !lifecycle.HasNotNarrowedEvent(current), current.NarrowAt.IsZero() && lifecycle.AttackHasShrunk(p, s, current, &attack.Attack)
	needsUpdate := addsEvent || schedules
	if explanation != "" && needsUpdate && current.Phase == record.Active {
		cp := *current
		if addsEvent {
			cp.AddEvent(record.Event{At: e.At, What: record.EventHeld, By: e.By, Code: reason.Repetition, Text: explanation})
		}
		if schedules {
			lifecycle.SetNarrowTime(&cp, e)
		}
		attack.Attack.Mitigation = cp.ID
		d.Mitigations, d.Changes = []*record.Mitigation{&cp}, []policy.Change{&policy.PutMitigation{Mitigation: &cp}, attack}
	}
	return d
}

// startForSignal starts a mitigation from the draft, and moves the attack to it from its current
// and pending mitigations. If a limit on the start rate is reached, the verdict is Retry.
func startForSignal(p *draft.Draft, s *policy.State, found *draft.RelatedMitigations, attack *policy.PutAttack, current *record.Mitigation, e policy.Entry) decision.Decision {
	m, r := p.NewMitigation(s, e)
	if r.Code != "" {
		return decision.Refuse(r)
	}
	if r, until := lifecycle.CheckStartRate(p, s, len(m.Rules), e); r.Code != "" {
		return decision.Decision{Verdict: record.Verdict{Kind: record.Retry, Reason: r, RetryAfter: until}}
	}
	m.Notes = append(m.Notes, found.Notes...)
	m.Causes = []record.Cause{{Source: attack.Attack.Source, AttackID: attack.Attack.AttackID, Since: e.At}}
	attack.Attack.Mitigation = m.ID
	d := decision.Decision{Verdict: record.Verdict{Kind: record.Mitigated, Reason: m.Reason, Mitigation: m.ID}, Mitigations: []*record.Mitigation{m}}
	d.Changes = append(d.Changes, &policy.PutMitigation{Mitigation: m})
	p.AddConfirmingCauses(&d, m, e)
	p.AbsorbReplacedMitigations(s, &d, m, e)
	p.ReportCollateral(&d, m)
	if !slices.Contains(found.Weaker, current) && !slices.Contains(p.Replaced, current) {
		// A current mitigation that is weaker or replaced ends as a whole, and all of its attacks
		// move.
		moveCause(&d, current, attack, m, e)
	}
	lifecycle.DetachMovedAttack(&d, s, attack, m.ID, e)
	d.Changes = append(d.Changes, attack)
	return lifecycle.WithSupersededEnded(d, s, m, found.Weaker, e)
}

// moveCause removes the attack from its current mitigation, and describes the effect on that
// mitigation in the verdict. The argument to is the attack's new mitigation, and must be an
// unshared copy.
func moveCause(d *decision.Decision, current *record.Mitigation, attack *policy.PutAttack, to *record.Mitigation, e policy.Entry) {
	if current == nil {
		return
	}
	end := record.EndSuperseded
	revisedNow := wasRevised(to) && lastRevisedAt(to).Equal(e.At)
	if offloadMayHideAttack(current, to.Targets, to.Vector, revisedNow) {
		// This keeps the old mitigation in place until its offload to the provider ends.
		end = record.EndAttackOver
	}
	lifecycle.RemoveCause(d, current, attack, end, fmt.Sprintf("the attack moved to M%d", to.ID), e)
	text := fmt.Sprintf("M%d is superseded and ends", current.ID)
	switch now := d.Mitigations[len(d.Mitigations)-1]; now.Phase {
	case record.Active:
		text = fmt.Sprintf("M%d stays for %s", current.ID, format.Plural(len(now.Causes)+now.MoreCauses, "other cause"))
	case record.Ending:
		text = fmt.Sprintf("M%d stays; %s", current.ID, lifecycle.UpstreamHoldText(now))
		if !now.Held() {
			text = fmt.Sprintf("M%d stays for the rest of its probe, until %s", current.ID, now.EndsAt.UTC().Format(time.RFC3339))
		}
	default:
		draft.RecordReplacement(to, []*record.Mitigation{current}, "", e)
	}
	d.Verdict.Reason.Text += "; " + text
}

// mergeInto adds the attack as a cause of m, and renews the lifetime of m.
func mergeInto(p *draft.Draft, s *policy.State, m *record.Mitigation, attack *policy.PutAttack, current *record.Mitigation, e policy.Entry) decision.Decision {
	if current == nil && m.Phase == record.Active {
		if text, tooMany := selection.TooManyDuplicateAttacks(s, m, &attack.Attack); tooMany {
			return decision.Decision{Verdict: record.Verdict{Kind: record.Merged, Mitigation: m.ID, Reason: reason.Reason{Code: reason.Merged, Text: text}}, Mitigations: []*record.Mitigation{m}}
		}
	}
	next := *m
	why := lifecycle.AddCause(&next, record.Cause{Source: attack.Attack.Source, AttackID: attack.Attack.AttackID, Since: e.At}, p, e)
	selection.RaiseConfidence(&next, p.Signal)
	draft.RecordRevision(&next, p.Signal.Revision, e)
	if len(next.Reported) > 0 {
		next.Reported = draft.MergeReported(next.Reported, p.ReportedTargets())
	}
	if until := next.CapByBreakGlass(e.At.Add(p.Lifetime)); until.After(next.Expires) {
		// Each node also stops announcing after Lifetime by its own clock, so Lifetime must grow
		// along with Expires.
		next.Expires, next.Lifetime = until, max(next.Lifetime, p.Lifetime)
	}
	attack.Attack.Mitigation = m.ID
	d := decision.Decision{
		Verdict:     record.Verdict{Kind: record.Merged, Mitigation: m.ID, Reason: why},
		Mitigations: []*record.Mitigation{&next},
		Changes:     []policy.Change{&policy.PutMitigation{Mitigation: &next}, attack},
	}
	if current == nil && s.PendingCount() == 0 {
		return d
	}
	return withCauseMoved(d, s, current, attack, &next, e)
}

// withCauseMoved adds changes to d that remove the attack from its current mitigation and from
// pending ones, and returns the result. The change that records the attack must be the last one in
// d, and stays last.
func withCauseMoved(d decision.Decision, s *policy.State, current *record.Mitigation, attack *policy.PutAttack, to *record.Mitigation, e policy.Entry) decision.Decision {
	d.Changes = slices.Clone(d.Changes[:len(d.Changes)-1])
	moveCause(&d, current, attack, to, e)
	lifecycle.DetachMovedAttack(&d, s, attack, to.ID, e)
	d.Changes = append(d.Changes, attack)
	return d
}

// ignoreMoveFromUnassigned ignores a signal that would move a measured attack from unassigned space to a
// customer. Its detector has not learned of the new customer yet, so it has not checked the rules
// against that customer's traffic.
func (c *signalEvaluation) ignoreMoveFromUnassigned() (decision.Decision, bool) {
	wasUnassigned := c.current != nil && c.current.Customer == record.UnassignedID
	if wasUnassigned && c.sig.MeasuresOutcome() && !c.s.TargetsUnassigned(c.sig.Targets) {
		return lifecycle.RepetitionDecision(c.current), true
	}
	return decision.Decision{}, false
}
