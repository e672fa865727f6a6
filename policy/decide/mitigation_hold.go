package decide

import (
	"cmp"
	"fmt"
	"time"

	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
)

// firstHold is how long a step that asks upstreams holds for the first time.
const firstHold = 30 * time.Minute

// inHold reports whether m is at such a step, and its time is not over: then no report and no end of an attack changes what it does.
func inHold(m *policy.Mitigation, at time.Time) bool { return m.Held() && at.Before(m.Hold.Until) }

// inProbe reports whether the probe goes on.
func inProbe(m *policy.Mitigation, at time.Time) bool { return m.Lifted() && at.Before(m.Hold.Until) }

// holdOver reports whether it is time to lift the step of m, or to end m after a probe in which it did nothing.
func holdOver(m *policy.Mitigation, at time.Time) bool {
	return (m.Held() || m.Idle()) && !m.Hold.Until.After(at)
}

// startHold has m, a copy that nobody else has seen yet, stay at the step that it takes now, if that asks upstreams. Was is m before.
func startHold(m *policy.Mitigation, was *policy.Mitigation, sg *inventory.Safeguards, e policy.Entry) {
	if m.Origin != policy.FromPolicy || m.Action.Upstreams == "" {
		return
	}
	var probed time.Duration
	if inProbe(was, e.At) {
		probed = was.Hold.For
	}
	long := holdLength(probed, sg)
	m.Hold, m.StepSince = policy.Hold{Step: m.Step, For: long, Until: e.At.Add(long)}, e.At
	outliveHold(m, sg)
}

// holdLength returns how long a provider is asked. Probed is the hold whose probe has just failed; 0 for none.
func holdLength(probed time.Duration, sg *inventory.Safeguards) time.Duration {
	length := cmp.Or(2*probed, firstHold)
	return max(min(length, sg.MaxLifetime-policy.ProbeTime), policy.ProbeTime) // the lifetime has room for the probe, too
}

// outliveHold lengthens the life of m, a copy that nobody else has seen yet, beyond its hold, as far as the safeguards permit.
func outliveHold(m *policy.Mitigation, sg *inventory.Safeguards) {
	end := m.Hold.Until.Add(m.LifetimeAfterHold())
	if most := m.StepSince.Add(sg.MaxLifetime); end.After(most) {
		end = most
	}
	if end = m.CapByBreakGlass(end); end.After(m.Expires) {
		m.Expires = end
	}
}

// forgetHold is for m, a copy that nobody else has seen yet, that asks no upstream any more since a document changed. That is no probe, so
// the next steps are due as in any ladder, and it lives no longer than a lifetime, unless reports renew it.
func forgetHold(m *policy.Mitigation, e policy.Entry) {
	if m.Hold.For == 0 {
		return
	}
	m.Hold = policy.Hold{}
	if end := e.At.Add(m.Lifetime); end.Before(m.Expires) {
		m.Expires = end
	}
	if m.Phase == policy.Ending { // that its attack ended proved nothing: whatever is left of it is seen from now on
		m.EndsAt = e.At.Add(max(m.QuietTime(), policy.ProbeTime))
	}
	if m.EndsAt.After(m.Expires) {
		m.EndsAt = m.Expires
	}
}

// holdText says how long the step of m holds.
func holdText(m *policy.Mitigation) string {
	return fmt.Sprintf("it holds until %s, and is lifted then for %s to see whether the circuit fills again", m.Hold.Until.UTC().Format(time.RFC3339), reason.Span(policy.ProbeTime))
}

// lift is what becomes of m at the end of its hold, or of a probe in which it did nothing.
func (d *Decision) lift(s *policy.State, m *policy.Mitigation, e policy.Entry) policy.Change {
	if m.Idle() && frozen(s, e).Code == "" {
		cause := policy.EndAttackOver
		if m.Phase == policy.Active { // the attack is back, and does not fill the link
			cause = policy.EndExpired
		}
		note := notTakenAgain(m)
		if note == "" {
			note = fmt.Sprintf("the circuit was not full within %s after %s was lifted", reason.Span(policy.ProbeTime), m.Action)
		}
		d.end(m, cause, note, e)
		return d.Changes[len(d.Changes)-1]
	}
	next := forProbe(m, s, e)
	change := &policy.PutMitigation{Mitigation: next}
	d.Mitigations, d.Changes = append(d.Mitigations, next), append(d.Changes, change)
	return change
}

// notTakenAgain says why the step that was lifted for a probe was refused when the link was full again; empty if it was not.
func notTakenAgain(m *policy.Mitigation) string {
	if m.Blocked.Code == "" {
		return ""
	}
	return fmt.Sprintf("%s was lifted for a probe and not taken again: %s", m.Ladder[m.Hold.Step].Action, m.Blocked.Text)
}

// forProbe returns m at the last step before that asks no upstream. If there is none, or it is refused, m has no rules during the probe. While
// the cluster is frozen the step is not lifted, and a probe without rules is not over, since nobody would take the step again.
func forProbe(m *policy.Mitigation, s *policy.State, e policy.Entry) *policy.Mitigation {
	next, did := *m, "nothing"
	if why := frozen(s, e); why.Code != "" {
		next.Hold.Until = e.At.Add(policy.ProbeTime)
		outliveHold(&next, s.Safeguards())
		if next.Phase == policy.Ending {
			quieten(&next, e)
		}
		if n := len(m.History); n == 0 || m.History[n-1].Code != why.Code { // once, not every five minutes
			next.AddEvent(policy.Event{At: e.At, What: policy.EventHeld, By: e.By, Code: why.Code, Text: "it stays as it is, though its time is over: " + why.Text})
		}
		return &next
	}
	to := m.Step - 1
	for to >= 0 && m.Ladder[to].Action.Upstreams != "" {
		to--
	}
	if to >= 0 {
		if milder, why := atStep(m, s, to, e); why.Code == "" {
			next, did = *milder, fmt.Sprintf("step %d of %d, %s", to+1, len(m.Ladder), milder.Action)
		} else {
			did = fmt.Sprintf("nothing (step %d, %s, was refused: %s)", to+1, m.Ladder[to].Action, why.Text)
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
	next.Hold.Until = e.At.Add(policy.ProbeTime)
	if end := e.At.Add(next.LifetimeAfterHold()); end.Before(next.Expires) {
		next.Expires = end
	}
	next.AddEvent(policy.Event{
		At: e.At, What: policy.EventRelaxed, By: e.By, Code: reason.Probe,
		Text: fmt.Sprintf("%s instead of %s for a probe of %s: if the circuit fills again, the provider is asked again at once, for twice as long", did, m.Action, reason.Span(policy.ProbeTime)),
	})
	if next.Phase == policy.Ending {
		quieten(&next, e)
		askToRelax(&next, e)
	} else if next.Awaits.Kind == policy.AskStep { // of what was before
		next.Awaits = policy.PendingApproval{}
	}
	return &next
}
