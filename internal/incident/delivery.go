package incident

import "time"

// Presence says whether a router has the rules of a mitigation.
type Presence uint8

// The presences of a mitigation's rules.
const (
	PresenceUnknown Presence = iota // no node says anything of the router, or too many rules are in doubt to look them up
	HasAll                          // a session carries them and the router reports nothing else, or it reports that it enforces them
	HasSome
	HasNone
)

// Delivery is what one router has of a mitigation.
type Delivery struct {
	Router   string
	Presence Presence
	Refuses  bool      // the router reports that it has received a rule and does not enforce it
	Why      string    // rules are missing; a sentence without its end
	Since    time.Time // when the last session ended; zero if they are missing for another reason
}
