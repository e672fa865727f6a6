package policy

import "time"

// maxDoublings limits how often a mitigation's quiet time or a scrubber's hold-down time is
// doubled. Each grows to at most eight times its base value.
const maxDoublings = 3

// QuietTime returns how long m stays announced after its attack has ended. The policy's quiet time
// doubles each time the attack resumes, up to eight times the original value.
func (m *Mitigation) QuietTime() time.Duration { return m.Quiet << min(m.Pulses, maxDoublings) }

// Due returns the earliest time at which a timer of m fires: its expiry, the end of its quiet time,
// hold or probe, an approval or canary deadline, or a scheduled narrowing.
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
