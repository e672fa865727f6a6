package bgp

import (
	"slices"
	"time"
)

// Some routers answer a rule that they cannot parse by closing the connection, without a NOTIFICATION. So do a restart, a firewall and a
// second session from our address. A close therefore counts against the newest rules only when it repeats, and each trial begins with a
// control: the session must first stay up without the suspects.

const (
	// closesToSuspect is how many sessions in a row the router must close before rules are held back. A router with graceful
	// restart keeps all rules over fewer.
	closesToSuspect = 4
	// closesToQuarantine is how many trials a rule must fail alone. One close may be a coincidence.
	closesToQuarantine = 2
	// failedControls is how many sessions in a row must break without the suspects for these to be released.
	failedControls = 2
	// closesAfterRelease is how many further closes are then ignored, so that a flapping session mostly has all its rules.
	closesAfterRelease = 20
	// closeMemory is how long a session must last for earlier closes to be forgotten. A paced router needs minutes for a full table.
	closeMemory = 10 * time.Minute
	// longestFlap is the longest session that counts as flapping by itself. One longer session must not delay every trial by minutes.
	longestFlap = 30 * time.Second
)

// closedSilently stands in place of the text of a NOTIFICATION.
const closedSilently = "closed the connection without a NOTIFICATION"

// silentCloses counts the sessions in a row that a router closed without a NOTIFICATION.
type silentCloses struct {
	count    int // negative while closes are ignored
	controls int // the last of them that broke early while all suspects were held back
	// recent is how long the last sessions before the search lasted. It omits the first, which may have begun long before the rule.
	recent [closesToSuspect - 1]time.Duration
}

// control returns how long the session must stay up without the suspects. It outlasts whatever closes sessions at a fixed period,
// and the longest of the recent short sessions.
func (c *silentCloses) control(provenAfter time.Duration) time.Duration {
	life := slices.Min(c.recent[:])
	for _, lasted := range c.recent {
		if lasted <= longestFlap {
			life = max(life, lasted)
		}
	}
	return max(provenAfter, 2*life)
}

// searchesAfterClose reports whether rules are suspected because of such closes.
func (s *suspicion) searchesAfterClose() bool {
	return s.why.silent && len(s.trial)+len(s.queue) > 0
}

// countEnd notes the end of a session that lasted so long, and reports whether it is a close that rules may have caused.
func (s *suspicion) countEnd(closed bool, lasted, provenAfter time.Duration) bool {
	if !closed || lasted > closeMemory {
		s.closes = silentCloses{}
	}
	if !closed {
		return false
	}
	s.closes.count++
	if !s.searchesAfterClose() { // a trial includes its control, so counting it would double the next control
		copy(s.closes.recent[1:], s.closes.recent[:])
		s.closes.recent[0] = lasted
	}
	if s.searchesAfterClose() && s.trial == nil && lasted < s.closes.control(provenAfter) {
		s.closes.controls++
	} else {
		s.closes.controls = 0
	}
	return s.closes.count >= closesToSuspect || s.searchesAfterClose()
}

// releaseIfUnrelated ends the search if the session also breaks without the suspects, and reports whether it did.
func (s *suspicion) releaseIfUnrelated() bool {
	if s.closes.controls < failedControls {
		return false
	}
	s.queue = nil
	s.closes = silentCloses{count: -closesAfterRelease}
	return true
}
