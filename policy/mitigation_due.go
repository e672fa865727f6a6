package policy

import "time"

// maxDoublings limits how often the hold-down time of a mitigation (QuietTime) or of a scrubber is
// doubled. Each grows to at most eight times its base value.
const maxDoublings = 3

// QuietTime returns the hold-down time of m: how long it stays announced after its attack has
// ended. The policy's value doubles each time the attack resumes, to at most eight times the
// original value.
func (m *Mitigation) QuietTime() time.Duration { return m.Quiet << min(m.Pulses, maxDoublings) }

// Due returns the earliest time at which a timer of m fires. The timers are its expiry, the end of
// its hold-down time, the start or end of an upstream probe (see Hold), an approval or canary
// deadline, and a scheduled narrowing.
func (m *Mitigation) Due() time.Time {
	due := m.Expires
	if m.Phase == Ending && m.EndsAt.Before(due) {
		due = m.EndsAt
	}
	if (m.Held() || m.Idle()) && m.Hold.Until.Before(due) {
		due = m.Hold.Until
	}
	if m.Awaits.Kind != "" && m.Awaits.Until.Before(due) {
		due = m.Awaits.Until
	}
	if m.NarrowingDue(due) {
		due = m.NarrowAt
	}
	if m.CanaryUndecided(due) {
		due = m.Canary.Until
	}
	return due
}

// NarrowingDue reports whether m is due to be narrowed to its remaining attacks at the given time.
func (m *Mitigation) NarrowingDue(at time.Time) bool {
	return m.Phase == Active && !m.NarrowAt.IsZero() && !m.NarrowAt.After(at)
}
