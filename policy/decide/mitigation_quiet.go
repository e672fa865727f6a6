package decide

import (
	"fmt"
	"time"

	"github.com/tidegate/tidegate/internal/format"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
)

// quieten begins the quiet time of m, a copy that nobody else has seen yet. The lifetime still bounds it. A step that asks upstreams is quiet until it
// is lifted, and after that at least until the probe is over.
func quieten(m *policy.Mitigation, e policy.Entry) {
	m.Phase = policy.Ending
	if m.EndsAt = e.At.Add(m.QuietTime()); m.Held() || m.Idle() || m.EndsAt.Before(m.Hold.Until) {
		m.EndsAt = m.Hold.Until
	}
	if probed := m.OffloadsEnd(); probed.After(m.EndsAt) && !m.Held() && !m.Idle() {
		m.EndsAt = probed
	}
	if m.EndsAt.After(m.Expires) {
		m.EndsAt = m.Expires
	}
	if m.Awaits.Kind == policy.AskStep || m.Awaits.Kind == policy.AskRelax { // of what was before
		m.Awaits = policy.PendingApproval{}
	}
}

// askToRelax asks a second person for the step before, if m, a copy that nobody else has seen yet, is to be asked that.
func askToRelax(m *policy.Mitigation, e policy.Entry) {
	canRelax := m.Relax == inventory.RelaxApprove && m.Step > 0
	if !canRelax || m.Held() || m.Awaits.Kind != "" {
		return
	}
	askApproval(m, policy.PendingApproval{
		Kind: policy.AskRelax, Step: m.Step - 1, Until: m.EndsAt,
		Why: reason.AwaitsApproval.Textf("policy %s relaxes with approval only; without one it ends from step %d", m.Policy, m.Step+1),
	}, nil, e)
}

// quietOn fits the quiet time of m, a copy that nobody else has seen yet, into a lifetime that was changed from one that
// ended at before: a shorter one bounds it, and what the one before had cut off begins anew. It returns words for the
// verdict, none if m is not quiet.
func quietOn(m *policy.Mitigation, before time.Time, e policy.Entry) string {
	if m.Held() && m.Hold.Until.Before(m.Expires) {
		if m.Phase == policy.Ending {
			m.EndsAt = m.Hold.Until
		}
		return fmt.Sprintf(" at the latest; it asks %s: %s", m.Action, holdText(m))
	}
	if m.Phase != policy.Ending {
		return ""
	}
	if !m.EndsAt.Before(before) {
		quieten(m, e)
	} else if m.EndsAt.After(m.Expires) {
		m.EndsAt = m.Expires
	}
	return fmt.Sprintf(" at the latest; its attack is over, and it stays announced for a hold-down time until %s", m.EndsAt.UTC().Format(time.RFC3339))
}

// windDown begins the quiet time of m instead of ending it, if it has one that would not be over already.
func (d *Decision) windDown(m *policy.Mitigation, end policy.EndCause, note string, e policy.Entry) bool {
	hidden := m.Hold.Until.After(e.At) || m.OffloadsEnd().After(e.At)
	if m.Quiet <= 0 && !hidden || !m.Expires.After(e.At) {
		return false
	}
	cp := *m // the causes go on to tell what caused it
	quieten(&cp, e)
	if end != policy.EndAttackOver && cp.EndsAt.After(cp.Hold.Until) { // the attack moved: only the probe is left to wait for
		cp.EndsAt = cp.Hold.Until
	}
	text := fmt.Sprintf("it stays announced for a hold-down time of %s%s", reason.Span(cp.EndsAt.Sub(e.At)), damping(m.Pulses))
	if len(cp.OffloadedTo()) > 0 {
		text = "that proves nothing while the provider filters it; " + text
	}
	if cp.Held() {
		text = holdText(&cp)
		if end == policy.EndAttackOver {
			text = "that proves nothing while the provider discards it; " + text
		}
	}
	cp.AddEvent(policy.Event{At: e.At, What: policy.EventQuiet, By: e.By, Code: reason.AttackOver, Text: note + ": " + text})
	askToRelax(&cp, e)
	d.Mitigations = append(d.Mitigations, &cp)
	d.Changes = append(d.Changes, &policy.PutMitigation{Mitigation: &cp})
	return true
}

func damping(pulses int) string {
	if pulses == 0 {
		return ""
	}
	return fmt.Sprintf(", longer after %s", format.Plural(pulses, "pulse"))
}

// revive makes m, a copy that nobody else has seen yet, active again for one attack, at the step that it is at.
func revive(m *policy.Mitigation, cause policy.Cause, e policy.Entry) {
	m.Phase = policy.Active
	m.Causes = []policy.Cause{cause}
	m.MoreCauses = 0
	m.EndsAt, m.NarrowAt = time.Time{}, time.Time{}
	m.Pulses++
	if m.Awaits.Kind == policy.AskRelax {
		m.Awaits = policy.PendingApproval{}
	}
	if m.Blocked.Code == reason.NotApproved {
		m.Blocked = reason.Reason{}
	}
	if len(m.Ladder) > 0 {
		m.StepSince = e.At
	}
	text := fmt.Sprintf("attack %q of %s within the hold-down time: pulse %d", cause.AttackID, cause.Source, m.Pulses)
	if m.Quiet > 0 {
		text += fmt.Sprintf(", the next hold-down time is %s", reason.Span(m.QuietTime()))
	}
	m.AddEvent(policy.Event{At: e.At, What: policy.EventRevived, By: e.By, Code: reason.Revived, Text: text})
}

// quietOver is what becomes of m at the end of its quiet time: with RelaxAuto it goes a step down for another one; else, or
// if that is refused, it ends.
func (d *Decision) quietOver(s *policy.State, m *policy.Mitigation, e policy.Entry) (change policy.Change) {
	if holdOver(m, e.At) {
		return d.lift(s, m, e)
	}
	note := fmt.Sprintf("quiet for %s after the attack", reason.Span(m.QuietTime()))
	if m.Lifted() {
		if note = notTakenAgain(m); note == "" {
			note = "the attack did not fill the circuit again"
		}
	}
	if m.Relax == inventory.RelaxAuto && m.Step > 0 {
		next, reason := relaxStep(m, s, m.Step-1, e)
		if reason.Code == "" {
			change = &policy.PutMitigation{Mitigation: next}
			d.Mitigations, d.Changes = append(d.Mitigations, next), append(d.Changes, change)
			return change
		}
		note = fmt.Sprintf("%s; escalation step %d was refused: %s", note, m.Step, reason.Text)
	}
	if m.Awaits.Kind == policy.AskRelax {
		note = fmt.Sprintf("%s; nobody approved %s", note, m.Asked())
	}
	d.end(m, policy.EndAttackOver, note, e)
	return d.Changes[len(d.Changes)-1]
}

// relaxStep returns m at an earlier step of its ladder, for another quiet time, or why it stays at the one that it is at.
func relaxStep(m *policy.Mitigation, s *policy.State, to int, e policy.Entry) (*policy.Mitigation, reason.Reason) {
	next, why := atStep(m, s, to, e)
	if why.Code != "" {
		return nil, why
	}
	quieten(next, e)
	next.AddEvent(policy.Event{
		At: e.At, What: policy.EventRelaxed, By: e.By, Code: reason.AttackOver,
		Text: fmt.Sprintf("step %d of %d, %s instead of %s, for another hold-down time of %s", next.Step+1, len(m.Ladder), next.Action, m.Action, reason.Span(next.EndsAt.Sub(e.At))),
	})
	askToRelax(next, e)
	return next, reason.Reason{}
}
