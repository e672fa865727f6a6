package incident

import "time"

// Presence describes whether a router has all, some or none of the rules of a mitigation.
type Presence uint8

// The values of Presence.
const (
	// PresenceUnknown means that no node reports on the router, or that there are too many
	// uncertain rules to look up.
	PresenceUnknown Presence = iota
	// HasAll means that the rules were sent in a BGP session and the router reports no problem, or
	// that the router reports enforcing them.
	HasAll
	HasSome
	HasNone
)

// Delivery describes whether one router has the rules of a mitigation.
type Delivery struct {
	Router   string
	Presence Presence
	// Refuses is true if the router reports that it has received a rule but does not enforce it.
	Refuses bool
	// Why explains why rules are missing, as a sentence without the final full stop.
	Why string
	// Since is the time at which the last BGP session ended. It is zero if the rules are missing
	// for another reason.
	Since time.Time
}
