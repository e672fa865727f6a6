package policy

import (
	"net/netip"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/reason"
)

// EscalationFreshness is how long ago an attack may have been reported for the last time and still be taken to go on,
// when a step is to be taken. A detector that repeats itself once a minute has half of that to spare.
const EscalationFreshness = 90 * time.Second

// AttackMatches are the matches that the attack called for; a blackhole has another one.
func (m *Mitigation) AttackMatches() []flowspec.Match {
	if len(m.Matches) > 0 {
		return m.Matches
	}
	return m.Variants
}

// NextStepIndex is the place in the ladder of the step that comes next, if there is one.
func (m *Mitigation) NextStepIndex() int {
	if m.Lifted() {
		return m.Hold.Step
	}
	return m.Step + 1
}

// Next is which step comes next, counted from 1, if StepDue says when.
func (m *Mitigation) Next() int { return m.NextStepIndex() + 1 }

// StepDue returns when the next step may be taken at the earliest; false if there is none to be taken by itself. An
// operator's order never takes one. A step that asks upstreams is taken only while their links are full besides: see NextAsks.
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

// AttackReport is what a leader heard last of the attacks of a mitigation.
type AttackReport struct {
	ID         MitigationID
	At         time.Time               // entry time
	Confidence float64                 // 0: not stated
	Source     string                  // the detector; empty: it is not known, and its confidence stands alone
	Rate       flowspec.BytesPerSecond `level:"3"` // 0: not stated
	// MayBeLegitimate is that of the last proposal.
	MayBeLegitimate bool `level:"6"`
}

// ProbeTime is how long a step that asks upstreams is lifted after its hold: enough for a flood to be seen and reported.
const ProbeTime = 5 * time.Minute

// Hold is for a step that asks upstreams to discard. Nothing of the attack arrives then, so neither silence nor an end that a detector reports
// says that it is over. The step holds for a time, and is lifted then as a probe: if the links fill again, it is taken again.
type Hold struct {
	Step  int           `level:"3"` // in the ladder
	For   time.Duration `level:"3"` // 0: there was no such step yet; it doubles each time that the links fill again within the probe
	Until time.Time     `level:"3"` // when the step is lifted; once it is, when the probe is over
}

// Held reports whether m is at a step that is to be lifted as a probe. An operator's order just lives until its end.
func (m *Mitigation) Held() bool { return m.Hold.For > 0 && m.Action.Upstreams != "" && !m.Idle() }

// HeldUntil returns when the step that asks upstreams is lifted for a probe, or when a probe in which m does nothing is over; false: neither will be.
func (m *Mitigation) HeldUntil() (time.Time, bool) {
	liftedBeforeExpiry := m.Held() && m.Hold.Until.Before(m.Expires)
	return m.Hold.Until, m.Announced() && (m.Idle() || liftedBeforeExpiry)
}

// Idle reports whether m does nothing for a probe, as there is no step before the one that was lifted.
func (m *Mitigation) Idle() bool { return m.Step < 0 }

// Lifted reports whether m is still where a probe has put it: then the step that was lifted is the next one, and due at once.
func (m *Mitigation) Lifted() bool {
	return m.Idle() || m.Step < m.Hold.Step && m.StepSince.Before(m.Hold.Until)
}

// LifetimeAfterHold is how long m lives once its step is lifted, unless reports renew it.
func (m *Mitigation) LifetimeAfterHold() time.Duration { return max(m.Lifetime, ProbeTime) }

// Left is how long m may still be announced at a time: until it expires, and never longer than a mitigation like it lives. So a clock that is
// wrong lengthens nothing.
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

// KeptStep is an earlier escalation step that stays in force. A blackhole reaches other sessions than FlowSpec rules do, and an upstream
// blackhole only one provider's edge, so withdrawing the earlier step would let the attack in everywhere else.
type KeptStep struct {
	Action   attack.Action    `level:"4"`
	Pieces   []netip.Prefix   `level:"4"`
	Rules    []flowspec.Rule  `level:"4"`
	Services []attack.Service `level:"4"`
}

// InForce yields m, and then a read-only view of m at each kept step. No two have the same kind of route.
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

// AtKeptStep returns a read-only view of m at one of its kept steps.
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

// StepOfKind returns the step in force that has routes of a kind; nil if there is none.
func (m *Mitigation) StepOfKind(kind wanted.Kind) *Mitigation {
	for step := range m.InForce {
		if step.Action.RouteKind() == kind {
			return step
		}
	}
	return nil
}

// FlowSpecStep returns the step in force that has FlowSpec rules; nil if there is none.
func (m *Mitigation) FlowSpecStep() *Mitigation { return m.StepOfKind(wanted.FlowSpec) }
