package record

import "time"

// Canary describes a canary trial, in which only one router receives the rules of a mitigation, to
// check that the rules do not crash it or reset its session. In 2013, a rule for an impossible
// packet length took down every edge router of a network at once.
type Canary struct {
	// Router is the name of the canary router. It is empty if the rules go to all routers for which
	// they are meant.
	Router string
	// The field For is the time for which the router must keep its session up with the rules. See
	// Canary.Trial.
	For time.Duration
	// The field Until is the time at which the next router becomes the canary if the trial still
	// has no result.
	Until time.Time
}

// proposedHoldTime is the BGP hold time that speakers propose. A router can only shorten it (RFC
// 4271 section 4.2), so a router that fails silently is detected within this time.
const proposedHoldTime = 30 * time.Second

// Trial returns how long the canary router must keep the rules in an uninterrupted session for them
// to count as accepted. It adds the BGP hold time to c.For, because a router that crashes just
// before c.For has passed still appears alive for one hold time.
func (c Canary) Trial() time.Duration { return c.For + proposedHoldTime }

// CanaryUndecided reports whether the canary trial of m has reached its deadline without a result
// at the given time.
func (m *Mitigation) CanaryUndecided(at time.Time) bool {
	inTrial := m.Announced() && m.Canary.Router != ""
	deadlinePassed := !m.Canary.Until.IsZero() && !m.Canary.Until.After(at)
	return inTrial && deadlinePassed
}
