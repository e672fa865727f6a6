package lifecycle

import (
	"fmt"
	"time"

	"github.com/tidegate/tidegate/internal/lib/format"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/decide/internal/decision"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
)

// StartHoldDown puts m into its hold-down time, during which it stays announced after its attack
// has ended. For an upstream step the hold-down time lasts until the step is lifted, and after that
// at least until the probe ends. It never extends past m.Expires. m must be an unshared copy.
func StartHoldDown(m *record.Mitigation, e policy.Entry) {
	m.Phase = record.Ending
	m.EndsAt = e.At.Add(m.QuietTime())
	if m.Held() || m.Idle() || m.EndsAt.Before(m.Hold.Until) {
		m.EndsAt = m.Hold.Until
	}
	if probed := m.OffloadsEnd(); probed.After(m.EndsAt) && !m.Held() && !m.Idle() {
		m.EndsAt = probed
	}
	if m.EndsAt.After(m.Expires) {
		m.EndsAt = m.Expires
	}
	if m.Awaits.Kind == record.AskStep || m.Awaits.Kind == record.AskRelax {
		// The approval request concerned the previous phase or step.
		m.Awaits = record.PendingApproval{}
	}
}

// requestDeescalationApproval requests approval to move m down one escalation step, if its policy
// relaxes only with approval and no other request is pending. It modifies m, which must be an
// unshared copy.
func requestDeescalationApproval(m *record.Mitigation, e policy.Entry) {
	canRelax := m.Relax == inventory.RelaxApprove && m.Step > 0
	if !canRelax || m.Held() || m.Awaits.Kind != "" {
		return
	}
	RequestApproval(m, record.PendingApproval{
		Kind: record.AskRelax, Step: m.Step - 1, Until: m.EndsAt,
		Why: reason.AwaitsApproval.Textf("policy %s de-escalates only with approval; without approval, the mitigation ends at step %d", m.Policy, m.Step+1),
	}, nil, e)
}

// AdjustHoldDown adapts the hold-down time of m after its expiry has changed from oldExpiry. An
// earlier expiry shortens the hold-down time. If the old expiry had cut the hold-down time short,
// that time starts again. It returns a suffix for the verdict, or "" if m is in neither an upstream
// hold nor a hold-down time. m must be an unshared copy.
func AdjustHoldDown(m *record.Mitigation, oldExpiry time.Time, e policy.Entry) string {
	if m.Held() && m.Hold.Until.Before(m.Expires) {
		if m.Phase == record.Ending {
			m.EndsAt = m.Hold.Until
		}
		return fmt.Sprintf(" at the latest; its action is %s: %s", m.Action, UpstreamHoldText(m))
	}
	if m.Phase != record.Ending {
		return ""
	}
	if !m.EndsAt.Before(oldExpiry) {
		StartHoldDown(m, e)
	} else if m.EndsAt.After(m.Expires) {
		m.EndsAt = m.Expires
	}
	return fmt.Sprintf(" at the latest; its attack has ended, and it stays announced for a hold-down time until %s",
		m.EndsAt.UTC().Format(time.RFC3339))
}

// tryHoldDown starts the hold-down time of m instead of ending m, and reports whether it did so. It
// returns false if m has expired, or if m has no hold-down time configured and no upstream hold or
// offload is running.
func tryHoldDown(d *decision.Decision, m *record.Mitigation, end record.EndCause, note string, e policy.Entry) bool {
	hidden := m.Hold.Until.After(e.At) || m.OffloadsEnd().After(e.At)
	if m.Quiet <= 0 && !hidden || !m.Expires.After(e.At) {
		return false
	}
	cp := *m // Keep the causes, so that the record still shows why m was started.
	StartHoldDown(&cp, e)
	if end != record.EndAttackOver && cp.EndsAt.After(cp.Hold.Until) {
		// The attack moved to another mitigation, so only the hold or probe remains to be waited
		// for.
		cp.EndsAt = cp.Hold.Until
	}
	text := fmt.Sprintf("it stays announced for a hold-down time of %s%s", reason.Span(cp.EndsAt.Sub(e.At)), pulseDampingText(m.Pulses))
	if len(cp.OffloadedTo()) > 0 {
		text = "that proves nothing while the provider filters it; " + text
	}
	if cp.Held() {
		text = UpstreamHoldText(&cp)
		if end == record.EndAttackOver {
			text = "that proves nothing while the provider discards it; " + text
		}
	}
	cp.AddEvent(record.Event{At: e.At, What: record.EventQuiet, By: e.By, Code: reason.AttackOver, Text: note + ": " + text})
	requestDeescalationApproval(&cp, e)
	d.Mitigations = append(d.Mitigations, &cp)
	d.Changes = append(d.Changes, &policy.PutMitigation{Mitigation: &cp})
	return true
}

// pulseDampingText returns a clause stating that the hold-down time is longer because the attack
// has returned the given number of times, or "" if it has not returned.
func pulseDampingText(pulses int) string {
	if pulses == 0 {
		return ""
	}
	return fmt.Sprintf(", longer after %s", format.Plural(pulses, "pulse"))
}

// reviveMitigation makes m active again at its current escalation step, because an attack has
// returned during its hold-down time. That attack becomes its only cause. It modifies m, which must
// be an unshared copy.
func reviveMitigation(m *record.Mitigation, cause record.Cause, e policy.Entry) {
	m.Phase = record.Active
	m.Causes = []record.Cause{cause}
	m.MoreCauses = 0
	m.EndsAt, m.NarrowAt = time.Time{}, time.Time{}
	m.Pulses++
	if m.Awaits.Kind == record.AskRelax {
		m.Awaits = record.PendingApproval{}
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
	m.AddEvent(record.Event{At: e.At, What: record.EventRevived, By: e.By, Code: reason.Revived, Text: text})
}

// EndHoldDown handles the end of the hold-down time of m, adds the resulting change to d and
// returns it. With RelaxAuto, m moves down one escalation step for another hold-down time.
// Otherwise, or if that step is refused, m ends. An expired hold or probe is passed to
// endHoldOrProbe.
func EndHoldDown(d *decision.Decision, s *policy.State, m *record.Mitigation, e policy.Entry) (change policy.Change) {
	if HoldOrProbeExpired(m, e.At) {
		return endHoldOrProbe(d, s, m, e)
	}
	note := fmt.Sprintf("quiet for %s after the attack", reason.Span(m.QuietTime()))
	if m.Lifted() {
		note = resumeRefusedText(m)
		if note == "" {
			note = "the attack did not fill the circuit again"
		}
	}
	if m.Relax == inventory.RelaxAuto && m.Step > 0 {
		next, reason := DeescalateToStep(m, s, m.Step-1, e)
		if reason.Code == "" {
			change = &policy.PutMitigation{Mitigation: next}
			d.Mitigations, d.Changes = append(d.Mitigations, next), append(d.Changes, change)
			return change
		}
		note = fmt.Sprintf("%s; escalation step %d was refused: %s", note, m.Step, reason.Text)
	}
	if m.Awaits.Kind == record.AskRelax {
		note = fmt.Sprintf("%s; de-escalation was not approved (%s)", note, m.Asked())
	}
	d.EndMitigation(m, record.EndAttackOver, note, e)
	return d.Changes[len(d.Changes)-1]
}

// DeescalateToStep returns a copy of m at the earlier escalation step with the given index, and
// starts a new hold-down time for it. If the step is refused, it returns nil and the refusal.
func DeescalateToStep(m *record.Mitigation, s *policy.State, to int, e policy.Entry) (*record.Mitigation, reason.Reason) {
	next, refusal := WithStep(m, s, to, e)
	if refusal.Code != "" {
		return nil, refusal
	}
	StartHoldDown(next, e)
	next.AddEvent(record.Event{
		At: e.At, What: record.EventRelaxed, By: e.By, Code: reason.AttackOver,
		Text: fmt.Sprintf("step %d of %d, %s instead of %s, for another hold-down time of %s", next.Step+1, len(m.Ladder), next.Action, m.Action, reason.Span(next.EndsAt.Sub(e.At))),
	})
	requestDeescalationApproval(next, e)
	return next, reason.Reason{}
}
