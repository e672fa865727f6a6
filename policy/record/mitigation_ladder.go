package record

import (
	"net/netip"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/reason"
)

// EscalationFreshness is the maximum age of the last report of an attack for the attack to count as
// ongoing when an escalation step is due. It leaves a margin of 30 seconds for a detector that
// repeats its signal once a minute.
const EscalationFreshness = 90 * time.Second

// AttackMatches returns the matches that describe the attack traffic. They differ from Variants
// while the current step is a blackhole or a scrubber.
func (m *Mitigation) AttackMatches() []flowspec.Match {
	if len(m.Matches) > 0 {
		return m.Matches
	}
	return m.Variants
}

// NextStepIndex returns the index in Ladder of the next escalation step. The index is out of range
// if there is no further step.
func (m *Mitigation) NextStepIndex() int {
	if m.Lifted() {
		return m.Hold.Step
	}
	return m.Step + 1
}

// Next returns the 1-based number of the next escalation step. It is meaningful only if StepDue
// returns true.
func (m *Mitigation) Next() int { return m.NextStepIndex() + 1 }

// StepDue returns the earliest time of the next automatic escalation step, or false if there is
// none. Manual mitigations never escalate automatically. An upstream blackhole step additionally
// requires the circuits to the upstream to be full; see NextAsks.
func (m *Mitigation) StepDue() (time.Time, bool) {
	to := m.NextStepIndex()
	canEscalate := m.Phase == Active && m.Origin == FromPolicy && to < len(m.Ladder)
	lacksApproval := m.Awaits.Kind == AskStep || m.Blocked.Code == reason.NotApproved
	if !canEscalate || lacksApproval {
		return time.Time{}, false
	}
	if m.Lifted() {
		return m.StepSince, true
	}
	return m.StepSince.Add(m.Ladder[to].After - m.Ladder[m.Step].After), true
}

// AttackReport summarises the latest signals that the leader received for the attacks of a
// mitigation.
type AttackReport struct {
	ID         MitigationID
	At         time.Time // time according to the log's clock
	Confidence float64   // 0 if not reported
	// Source is the name of the detector. If it is empty, the detector is unknown and Confidence is
	// not combined with that of other detectors.
	Source string
	Rate   flowspec.BytesPerSecond `level:"3"` // 0 if not reported
	// MayBeLegitimate is true if a recent proposal indicated that the traffic may be legitimate.
	MayBeLegitimate bool `level:"6"`
}

// ProbeTime is the duration of a probe, during which an upstream blackhole is suspended to test
// whether the attack continues. It is long enough for a continuing flood to be detected and
// reported.
const ProbeTime = 5 * time.Minute

// Hold is the timer of an escalation step that asks upstreams to discard traffic. No attack traffic
// arrives during such a step, so neither the absence of signals nor an end signal proves that the
// attack has ended. The step therefore stays in force for a fixed time, and is then lifted
// (suspended) for a probe. If the circuits to the upstream fill again, the step is applied again.
type Hold struct {
	Step int `level:"3"` // index of the upstream step in Ladder
	// The field For is the time for which the step stays in force. It doubles each time the
	// circuits fill again during a probe, and is 0 if no upstream step has been applied yet.
	For time.Duration `level:"3"`
	// The field Until is the time at which the step is suspended for a probe. During the probe, it
	// is the time at which the probe ends.
	Until time.Time `level:"3"`
}

// Held reports whether m is at an upstream blackhole step that will later be suspended for a probe
// (see Hold). Manual mitigations are not probed; they stay in force until they end.
func (m *Mitigation) Held() bool { return m.Hold.For > 0 && m.Action.Upstreams != "" && !m.Idle() }

// HeldUntil returns the time at which the upstream blackhole step of m is suspended for a probe. If
// m.Idle is true, it returns the time at which the probe ends. The second result is false if
// neither is scheduled.
func (m *Mitigation) HeldUntil() (time.Time, bool) {
	liftedBeforeExpiry := m.Held() && m.Hold.Until.Before(m.Expires)
	return m.Hold.Until, m.Announced() && (m.Idle() || liftedBeforeExpiry)
}

// Idle reports whether m currently takes no action, because its upstream blackhole step is
// suspended for a probe and there is no earlier step to return to.
func (m *Mitigation) Idle() bool { return m.Step < 0 }

// Lifted reports whether the upstream blackhole step of m was suspended for a probe and m has not
// changed its step since. In that case the suspended step is the next one, and it is due
// immediately.
func (m *Mitigation) Lifted() bool {
	return m.Idle() || m.Step < m.Hold.Step && m.StepSince.Before(m.Hold.Until)
}

// LifetimeAfterHold returns how long m stays active after its upstream blackhole step is suspended
// for a probe, unless further signals renew it.
func (m *Mitigation) LifetimeAfterHold() time.Duration { return max(m.Lifetime, ProbeTime) }

// Left returns the remaining time for which m may be announced, as of the given time. The result is
// the time until Expires, capped at the longest lifetime that m can have, so that a wrong clock
// cannot prolong the mitigation.
func (m *Mitigation) Left(now time.Time) time.Duration {
	longest := m.Lifetime
	if m.Hold.For > 0 {
		longest = m.Hold.For + m.LifetimeAfterHold()
	}
	for _, o := range m.Offloads {
		longest = max(longest, o.Hold.For+ProbeTime)
	}
	return min(m.Expires.Sub(now), longest)
}

// KeptStep is an earlier escalation step that stays in force alongside a blackhole step. A
// blackhole is sent over different sessions than FlowSpec rules, and an upstream blackhole covers
// only one provider's edge. Withdrawing the earlier step would therefore let the attack in
// everywhere else.
type KeptStep struct {
	Action   attack.Action    `level:"4"`
	Pieces   []netip.Prefix   `level:"4"`
	Rules    []flowspec.Rule  `level:"4"`
	Services []attack.Service `level:"4"`
}

// InForce yields m, followed by a read-only copy of m for each earlier step that stays in force
// (see KeptStep). Each yielded step has a different kind of route.
func (m *Mitigation) InForce(yield func(*Mitigation) bool) {
	if !yield(m) {
		return
	}
	for _, k := range m.Kept {
		if !yield(m.AtKeptStep(k)) {
			return
		}
	}
}

// AtKeptStep returns a read-only copy of m that has the action and the rules of the earlier step k.
func (m *Mitigation) AtKeptStep(k KeptStep) *Mitigation {
	view := *m
	view.Action = k.Action
	view.Cut.Pieces = k.Pieces
	view.Rules = k.Rules
	view.Services = k.Services
	view.Edges = nil
	view.Kept = nil
	if k.Action.Scrubber != "" {
		view.Variants = MatchAll(m.Family())
	} else if k.Action.RouteKind() == wanted.FlowSpec {
		view.Variants, view.Matches = m.AttackMatches(), nil
	}
	return &view
}

// StepOfKind returns the step in force that has routes of the given kind, or nil if there is none.
func (m *Mitigation) StepOfKind(kind wanted.Kind) *Mitigation {
	for step := range m.InForce {
		if step.Action.RouteKind() == kind {
			return step
		}
	}
	return nil
}

// FlowSpecStep returns the step in force that has FlowSpec rules, or nil if there is none.
func (m *Mitigation) FlowSpecStep() *Mitigation { return m.StepOfKind(wanted.FlowSpec) }
