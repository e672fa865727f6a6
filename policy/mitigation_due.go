package policy

import "time"

// maxDamping is how often pulses double the quiet time: up to eight times as long.
const maxDamping = 3

// QuietTime is how long m stays announced after its attack is over: what its policy says, doubled with every pulse, up to
// eight times as long.
func (m *Mitigation) QuietTime() time.Duration { return m.Quiet << min(m.Pulses, maxDamping) }

// Due is when something is to be done about m at the latest, if nothing else happens.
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

// NarrowingDue reports whether m is due to narrow to the attacks that remain.
func (m *Mitigation) NarrowingDue(at time.Time) bool {
	return m.Phase == Active && !m.NarrowAt.IsZero() && !m.NarrowAt.After(at)
}
