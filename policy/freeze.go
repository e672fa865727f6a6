package policy

import "time"

// Freeze says that nothing starts by itself: while it holds policies start, escalate and revive nothing. What is active
// stays, is renewed, ends, expires, is withdrawn and is narrowed as ever, and operators start what they want: a freeze is
// for the time in which people, and not policies, decide.
type Freeze struct {
	By     Principal
	Reason string
	Since  time.Time
	Until  time.Time // zero: until it is ended
}

// HoldsAt reports whether the freeze holds at t.
func (f Freeze) HoldsAt(t time.Time) bool { return f.Until.IsZero() || t.Before(f.Until) }

// PutFreeze freezes the cluster, or replaces the freeze that there is. State.Apply sets Since.
type PutFreeze struct{ Freeze Freeze }

// EndFreeze ends the freeze; without one it does nothing.
type EndFreeze struct{}

func (*PutFreeze) isChange() {}
func (*EndFreeze) isChange() {}
func (*PutFreeze) isRecord() {}

// Frozen returns the freeze, if there is one. A freeze that is limited in time stays until an entry ends it, which the
// leader writes when it is due.
func (s *State) Frozen() (Freeze, bool) {
	if s.freeze == nil {
		return Freeze{}, false
	}
	return *s.freeze, true
}
