package policy

import "time"

// Freeze suspends automatic mitigation so that operators make the decisions. During a freeze,
// policies do not start or escalate mitigations, and do not reactivate those in phase Ending.
// Active mitigations are renewed, ended, expired, withdrawn and narrowed as usual, and operators
// can still start new ones.
type Freeze struct {
	By     Principal
	Reason string
	Since  time.Time
	Until  time.Time // zero if there is no time limit
}

// HoldsAt reports whether the freeze is still in effect at t.
func (f Freeze) HoldsAt(t time.Time) bool { return f.Until.IsZero() || t.Before(f.Until) }

// PutFreeze freezes the cluster, or replaces the current freeze. State.Apply sets Since.
type PutFreeze struct{ Freeze Freeze }

// EndFreeze ends the freeze. It has no effect if the cluster is not frozen.
type EndFreeze struct{}

func (*PutFreeze) isChange() {}
func (*EndFreeze) isChange() {}
func (*PutFreeze) isRecord() {}

// Frozen returns the current freeze, if there is one. An expired freeze is still returned until the
// leader commits an entry that ends it.
func (s *State) Frozen() (Freeze, bool) {
	if s.freeze == nil {
		return Freeze{}, false
	}
	return *s.freeze, true
}
