package lifecycle

// Event is an input of the state machine. The types in this file are all of its implementations.
type Event interface {
	// apply changes the copy of the state that Next returns. Next then updates the phase of a
	// running signal.
	apply(s *State) Action
}

// Tick is the event that Elapsed seconds have passed. It holds the cluster's latest verdict and the
// measurements of that period.
type Tick struct {
	Elapsed float64
	Verdict Verdict
	// ExportersActive is true if all exporters that saw the attack still send flows.
	ExportersActive bool

	// RateLimit is true if the signal's rule is a rate limit, and Costly is true if it is a discard
	// that also hits legitimate traffic.
	RateLimit, Costly bool
	// Unwanted is true if the signal's traffic is never legitimate.
	Unwanted bool

	// Matched is true if the rules match enough traffic to show the attack, and Harmful is true if
	// that traffic would do harm without them.
	Matched, Harmful bool
	// SeenBehindFilter is true if the attack was sampled although the filter was in place.
	SeenBehindFilter bool
	// Revised is true if the rules have changed since the last report.
	Revised bool
}

func (t Tick) apply(s *State) Action {
	s.Verdict = t.Verdict
	s.Age += t.Elapsed
	s.nextReportIn -= t.Elapsed
	s.FilteredFor += t.Elapsed
	if s.Verdict != Mitigated {
		s.FilteredFor = 0
	}
	s.Visible = s.Visible || t.SeenBehindFilter
	s.UnseenFor += t.Elapsed
	switch {
	case t.showsAttack(s):
		endPause(s)
		confirmRestored(s)
	case t.ExportersActive:
		s.QuietFor += t.Elapsed
	}

	if t.hasEnded(s) {
		s.Phase = Ended
		return End
	}
	if s.nextReportIn > 0 {
		return None
	}
	s.nextReportIn = ReportInterval
	if t.Revised {
		s.revisedAt = s.Age
	}
	stale := s.UnseenFor >= staleAfter && !t.Revised
	if s.Phase == Restored || stale {
		return Renew
	}
	return Report
}

// showsAttack reports whether the attack is still running. Unwanted traffic is discarded even at a
// harmless rate. Other traffic keeps its rules only as long as it would do harm without them,
// unless a rate limit hides its rate.
func (t Tick) showsAttack(s *State) bool {
	rateIsHidden := t.RateLimit && !s.Visible
	needsRules := t.Unwanted || t.Harmful || rateIsHidden
	return s.hasRules && t.Matched && needsRules
}

// hasEnded reports whether the signal's traffic has been absent for long enough to end the signal.
func (t Tick) hasEnded(s *State) bool {
	wait := EndAfter
	switch {
	case !s.hasRules, s.Phase == Restored && s.Verdict != Mitigated:
		wait = ListedEndAfter
	case t.Costly && s.RulesMayHideAttack():
		wait = CostlyHiddenEndAfter
	case t.Costly:
		wait = CostlyEndAfter
	case s.RulesMayHideAttack():
		wait = HiddenEndAfter
	}
	unseenTooLong := s.UnseenFor > silentEndAfter || (t.Costly && s.UnseenFor > CostlyHiddenEndAfter)
	return s.QuietFor > float64(wait) || unseenTooLong
}

// Derived is the event that an analysis has seen the signal's traffic and produced a new result.
type Derived struct {
	// HasRules is true if the result requests rules, and NewMatches is true if their matches differ
	// from the previous ones.
	HasRules, NewMatches bool
	// Significant is true if the result differs enough from the previous one to be reported at
	// once.
	Significant bool
	// EndsPause is true if the result shows that the attack is running, even without new matches.
	EndsPause bool
	// WasRateLimit is true if the previous rule was a rate limit, which passes some of its traffic.
	WasRateLimit bool
}

func (d Derived) apply(s *State) Action {
	action := None
	if d.NewMatches {
		action = resetRuleEffect(s)
	}
	if d.NewMatches || d.EndsPause {
		endPause(s)
	}
	if d.Significant {
		s.nextReportIn = 0
	}
	s.Visible = s.Visible || (s.FilteredFor > visibleAfter && !d.WasRateLimit)
	s.hasRules = d.HasRules
	confirmRestored(s)
	return action
}

// Retargeted is a change of the attack's targets.
type Retargeted struct{}

func (Retargeted) apply(s *State) Action { return resetRuleEffect(s) }

// KnownVisible is the event that the signal has taken over rules despite which the attack was
// sampled.
type KnownVisible struct{}

func (KnownVisible) apply(s *State) Action {
	s.Visible = true
	return None
}

// CapacityChanged is a new estimate of the capacity on which the signal's rate limit is based. The
// limit must settle again.
type CapacityChanged struct{}

func (CapacityChanged) apply(s *State) Action {
	s.FilteredFor = 0
	return None
}

// Amended is a change that keeps the matches but must be reported at the next Tick, such as another
// rate or another mode.
type Amended struct{}

func (Amended) apply(s *State) Action {
	s.nextReportIn = 0
	return None
}

// Stop is a decision to stop a signal before its traffic has ended. A signal without rules simply
// ends, whatever the cause.
type Stop uint8

// The causes of a Stop.
const (
	// Obsolete means that the signal is no longer needed, as when its targets leave the inventory.
	Obsolete Stop = iota
	// Faulty means that the signal's rules do harm or are not justified.
	Faulty
	// Replaced means that other rules take over, but that the signal's rules do no measured harm.
	Replaced
)

func (cause Stop) apply(s *State) Action {
	if s.hasRules && cause == Replaced {
		s.Phase = Superseded
		return None
	}
	s.Phase = Ended
	if s.hasRules && cause == Faulty {
		return Withdraw
	}
	return End
}

// Replacement tells a Superseded signal whether the cluster has accepted the rules that replace it.
type Replacement struct {
	// Pending is true if the cluster has yet to accept the new rules.
	Pending bool
	// Waited is the time since one of the attack's signals was last superseded.
	Waited float64
}

func (r Replacement) apply(s *State) Action {
	if r.Pending && r.Waited < supersededEndAfter {
		return None
	}
	s.Phase = Ended
	if r.Pending {
		return End
	}
	return Withdraw
}

// resetRuleEffect resets what is known about the effect of the rules, and schedules a report.
func resetRuleEffect(s *State) Action {
	s.nextReportIn = 0
	s.FilteredFor = 0
	s.Visible = false
	return ResetMeters
}

func endPause(s *State) {
	s.QuietFor = 0
	s.UnseenFor = 0
}

// confirmRestored moves a Restored signal to its running phase and schedules a report. It does nothing in
// any other phase.
func confirmRestored(s *State) {
	if s.Phase == Restored {
		s.Phase = s.runningPhase()
		s.nextReportIn = 0
	}
}
