package lifecycle

import (
	"cmp"
	"fmt"
	"time"

	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/decide/internal/decision"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
)

// FirstHold is the length of the first hold. A hold is the period for which an upstream blackhole
// or offload stays in place before it is lifted for a probe, which tests whether the circuit fills
// again.
const FirstHold = 30 * time.Minute

// inUpstreamHold reports whether m is at an upstream blackhole step that is not yet due to be
// lifted for a probe. Until then, neither reports nor the end of the attack change the mitigation's
// routes.
func inUpstreamHold(m *record.Mitigation, at time.Time) bool {
	return m.Held() && at.Before(m.Hold.Until)
}

// inUpstreamProbe reports whether, at the given time, the upstream blackhole of m is lifted to test
// whether the circuit fills again.
func inUpstreamProbe(m *record.Mitigation, at time.Time) bool {
	return m.Lifted() && at.Before(m.Hold.Until)
}

// HoldOrProbeExpired reports whether an upstream timer of m has expired. Either its hold is over,
// so that the upstream blackhole must be lifted for a probe, or a probe during which m had no rules
// is over, so that m must end.
func HoldOrProbeExpired(m *record.Mitigation, at time.Time) bool {
	return (m.Held() || m.Idle()) && !m.Hold.Until.After(at)
}

// StartUpstreamHold starts the period for which an upstream blackhole stays in place before a
// probe. It does nothing unless m belongs to a policy and is at such a step. The argument was is
// the mitigation before that step. It modifies m, which must be an unshared copy.
func StartUpstreamHold(m *record.Mitigation, was *record.Mitigation, sg *inventory.Safeguards, e policy.Entry) {
	if m.Origin != record.FromPolicy || m.Action.Upstreams == "" {
		return
	}
	var probed time.Duration
	if inUpstreamProbe(was, e.At) {
		probed = was.Hold.For
	}
	long := NextHoldLength(probed, sg)
	m.Hold, m.StepSince = record.Hold{Step: m.Step, For: long, Until: e.At.Add(long)}, e.At
	extendExpiryPastHold(m, sg)
}

// NextHoldLength returns how long an upstream blackhole or offload stays in place before its next
// probe. If a probe has just failed, the argument probed is the previous length, which is doubled.
// If it is 0, FirstHold is used. The maximum lifetime limits the result.
func NextHoldLength(probed time.Duration, sg *inventory.Safeguards) time.Duration {
	length := cmp.Or(2*probed, FirstHold)
	// The lifetime must also cover the probe.
	return max(min(length, sg.MaxLifetime-record.ProbeTime), record.ProbeTime)
}

// extendExpiryPastHold postpones the expiry of m beyond the end of its upstream hold, as far as the
// safeguards and a break-glass limit permit. It modifies m, which must be an unshared copy.
func extendExpiryPastHold(m *record.Mitigation, sg *inventory.Safeguards) {
	end := m.Hold.Until.Add(m.LifetimeAfterHold())
	if most := m.StepSince.Add(sg.MaxLifetime); end.After(most) {
		end = most
	}
	end = m.CapByBreakGlass(end)
	if end.After(m.Expires) {
		m.Expires = end
	}
}

// ClearUpstreamHold removes the upstream hold of m after a document change has ended its upstream
// blackhole step. No probe follows: further escalation steps become due as usual, and m expires
// within one lifetime unless reports renew it. It modifies m, which must be an unshared copy.
func ClearUpstreamHold(m *record.Mitigation, e policy.Entry) {
	if m.Hold.For == 0 {
		return
	}
	m.Hold = record.Hold{}
	if end := e.At.Add(m.Lifetime); end.Before(m.Expires) {
		m.Expires = end
	}
	if m.Phase == record.Ending {
		// The provider's blackhole may have hidden the attack, so allow time for it to show again.
		m.EndsAt = e.At.Add(max(m.QuietTime(), record.ProbeTime))
	}
	if m.EndsAt.After(m.Expires) {
		m.EndsAt = m.Expires
	}
}

// UpstreamHoldText describes when the upstream blackhole of m will be lifted, and the probe that
// follows.
func UpstreamHoldText(m *record.Mitigation) string {
	return fmt.Sprintf("it holds until %s, and is lifted then for %s to see whether the circuit fills again", m.Hold.Until.UTC().Format(time.RFC3339), reason.Span(record.ProbeTime))
}

// endHoldOrProbe lifts the upstream step of m at the end of its hold, or ends m at the end of a
// probe during which it had no rules. It adds the resulting change to d and returns it.
func endHoldOrProbe(d *decision.Decision, s *policy.State, m *record.Mitigation, e policy.Entry) policy.Change {
	if m.Idle() && decision.CheckFreeze(s, e).Code == "" {
		cause := record.EndAttackOver
		if m.Phase == record.Active { // The attack is reported again but does not fill the circuit.
			cause = record.EndExpired
		}
		note := resumeRefusedText(m)
		if note == "" {
			note = fmt.Sprintf("the circuit was not full within %s after %s was lifted", reason.Span(record.ProbeTime), m.Action)
		}
		d.EndMitigation(m, cause, note, e)
		return d.Changes[len(d.Changes)-1]
	}
	next := liftUpstreamForProbe(m, s, e)
	change := &policy.PutMitigation{Mitigation: next}
	d.Mitigations, d.Changes = append(d.Mitigations, next), append(d.Changes, change)
	return change
}

// resumeRefusedText explains why an upstream blackhole that was lifted for a probe could not be
// restored. It returns "" if no escalation step of m was refused.
func resumeRefusedText(m *record.Mitigation) string {
	if m.Blocked.Code == "" {
		return ""
	}
	return fmt.Sprintf("%s was lifted for a probe and could not be restored: %s", m.Ladder[m.Hold.Step].Action, m.Blocked.Text)
}

// liftUpstreamForProbe returns a copy of m without its upstream blackhole, to test whether the
// circuit fills again. The copy is at the latest earlier escalation step that involves no upstream.
// If there is none, or that step is refused, the copy has no rules during the probe. While the
// cluster is frozen, the current hold or probe is extended instead, because the blackhole could not
// be restored.
func liftUpstreamForProbe(m *record.Mitigation, s *policy.State, e policy.Entry) *record.Mitigation {
	next, did := *m, "nothing"
	if refusal := decision.CheckFreeze(s, e); refusal.Code != "" {
		next.Hold.Until = e.At.Add(record.ProbeTime)
		extendExpiryPastHold(&next, s.Safeguards())
		if next.Phase == record.Ending {
			StartHoldDown(&next, e)
		}
		if n := len(m.History); n == 0 || m.History[n-1].Code != refusal.Code {
			// Record the freeze once, not at every extension.
			next.AddEvent(record.Event{At: e.At, What: record.EventHeld, By: e.By, Code: refusal.Code, Text: "the mitigation stays unchanged, although its hold or probe has expired: " + refusal.Text})
		}
		return &next
	}
	to := m.Step - 1
	for to >= 0 && m.Ladder[to].Action.Upstreams != "" {
		to--
	}
	if to >= 0 {
		if milder, refusal := WithStep(m, s, to, e); refusal.Code == "" {
			next, did = *milder, fmt.Sprintf("step %d of %d, %s", to+1, len(m.Ladder), milder.Action)
		} else {
			did = fmt.Sprintf("nothing (step %d, %s, was refused: %s)", to+1, m.Ladder[to].Action, refusal.Text)
		}
	}
	if next.Held() {
		next.Step = -1
		next.StepSince = e.At
		next.Rules = nil
		next.Blocked = reason.Reason{}
		if len(m.Ladder) == 0 {
			next.Ladder = []inventory.Step{{Action: m.Action}}
		}
	}
	next.Hold.Until = e.At.Add(record.ProbeTime)
	if end := e.At.Add(next.LifetimeAfterHold()); end.Before(next.Expires) {
		next.Expires = end
	}
	next.AddEvent(record.Event{
		At: e.At, What: record.EventRelaxed, By: e.By, Code: reason.Probe,
		Text: fmt.Sprintf("%s instead of %s for a probe of %s: if the circuit fills again, the upstream blackhole returns immediately, for twice as long", did, m.Action, reason.Span(record.ProbeTime)),
	})
	if next.Phase == record.Ending {
		StartHoldDown(&next, e)
		requestDeescalationApproval(&next, e)
	} else if next.Awaits.Kind == record.AskStep {
		// The approval request concerned the previous step.
		next.Awaits = record.PendingApproval{}
	}
	return &next
}
