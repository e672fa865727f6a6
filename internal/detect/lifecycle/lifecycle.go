// Package lifecycle is the state machine of one signal of an attack, from its first report to its
// end. Package detect keeps a [State] for each signal, turns its measurements and the cluster's
// verdicts into events, and carries out the [Action] that [State.Next] returns.
// docs/contributing/detector.md has the state diagram.
//
// The package is pure: it uses no clock, I/O or randomness, and knows neither samples nor rules.
// All times are in seconds.
package lifecycle

// Phase is the stage that a signal has reached.
type Phase uint8

// The phases of a signal.
const (
	// Listed means that the signal reports traffic but requests no rules.
	Listed Phase = iota
	// Requested means that the signal requests rules, and the cluster has not responded yet.
	Requested
	// Refused means that the cluster has no mitigation for the requested rules, as for links and in
	// observe mode.
	Refused
	// Settling means that the cluster accepted the current rules less than SettleTime ago.
	Settling
	// Active means that the rules have had time to take effect.
	Active
	// Restored means that the signal was loaded from the state file, and that no samples have
	// confirmed it since. It may renew a mitigation but not start one.
	Restored
	// Superseded means that the signal's rules stay only until the cluster accepts their
	// replacement.
	Superseded
	// Ended is the final phase.
	Ended
)

// Verdict is the cluster's latest response to a signal.
type Verdict uint8

// The responses of the cluster.
const (
	Unanswered Verdict = iota
	Unmitigated
	Mitigated
)

// Action is what the caller must do after an event.
type Action uint8

// The actions that State.Next requests.
const (
	None Action = iota
	// Report sends the signal to the cluster.
	Report
	// Renew is like Report, but the signal has no fresh samples and must not start a mitigation.
	Renew
	// ResetMeters discards the measurements of the effect of the previous rules.
	ResetMeters
	// End reports the signal's end. Its rules stay for the policy's hold-down time.
	End
	// Withdraw reports the signal's end, and has its rules withdrawn at once.
	Withdraw
)

// State is the state of one signal. The zero value is a new signal in the phase Listed, which is
// reported at the next Tick. Callers may read the fields, but only Next changes them.
type State struct {
	Phase Phase
	// Verdict is stored separately from Phase, because the cluster also responds to signals that
	// are Listed or Restored. For example, a policy may divert the traffic of a signal without
	// rules.
	Verdict Verdict
	// Visible is true if the exporters sample the attack despite the filter.
	Visible bool
	// QuietFor is the length of the attack's current pause, counted only while its exporters are
	// active. UnseenFor is the whole time since its traffic was seen.
	QuietFor, UnseenFor float64

	Age float64
	// FilteredFor is the time since the cluster accepted the current rules. It is 0 unless the
	// verdict is Mitigated.
	FilteredFor float64

	hasRules     bool
	revisedAt    float64 // age at which a change of the rules was last reported
	nextReportIn float64
}

// Restore returns the state of a signal that was loaded from the state file. The argument hasRules
// is true if the signal requests rules.
func Restore(hasRules bool) State { return State{Phase: Restored, hasRules: hasRules} }

// Next returns the state after the event e, and the action that the caller must take. A signal that
// is Ended ignores all events, and one that is Superseded ignores all but Replacement.
func (s State) Next(e Event) (State, Action) {
	_, isReplacement := e.(Replacement)
	if s.Phase == Ended || isReplacement != (s.Phase == Superseded) {
		return s, None
	}
	action := e.apply(&s)
	if s.Phase != Restored && s.Phase != Superseded && s.Phase != Ended {
		s.Phase = s.runningPhase()
	}
	return s, action
}

// runningPhase returns the phase of a signal that samples have confirmed and that has not stopped.
func (s State) runningPhase() Phase {
	switch {
	case !s.hasRules:
		return Listed
	case s.Verdict == Unanswered:
		return Requested
	case s.Verdict == Unmitigated:
		return Refused
	case s.IsSettled():
		return Active
	}
	return Settling
}

// IsSettled reports whether the signal's mitigation has had time to take effect.
func (s State) IsSettled() bool { return s.FilteredFor >= SettleTime }

// RulesMayHideAttack reports whether the attack may be continuing unseen, because its rules are
// active and the exporters have not sampled it despite them.
func (s State) RulesMayHideAttack() bool { return s.Verdict == Mitigated && !s.Visible }

// SinceRevision returns the time since a change of the signal's rules was last reported.
func (s State) SinceRevision() float64 { return s.Age - s.revisedAt }

// IsInCooldown reports whether the signal's rules changed too recently for another change that is
// not urgent. The cooldown grows with the signal's age at the last change, from MinCooldown up to
// maxCooldown.
func (s State) IsInCooldown() bool {
	return s.SinceRevision() < min(max(s.revisedAt, MinCooldown), maxCooldown)
}
