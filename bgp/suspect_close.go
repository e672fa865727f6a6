package bgp

import (
	"slices"
	"time"
)

// Some routers react to a rule that they cannot parse by closing the connection without a
// NOTIFICATION. A restart, a firewall or a second session from our address has the same effect.
// Such a close therefore makes the newest rules suspects only if it repeats, and each trial is
// preceded by a control period, in which the session must stay up without the suspects.

const (
	// closesToSuspect is the number of consecutive sessions that the router must close before rules
	// are withheld. With fewer closes, a router with graceful restart keeps all its rules.
	closesToSuspect = 4
	// closesToQuarantine is the number of trials that a rule must fail alone, by a close without a
	// NOTIFICATION, before it is quarantined. A single close may be a coincidence.
	closesToQuarantine = 2
	// maxFailedControls is the number of consecutive sessions that must break without the suspects
	// before the suspects are released.
	maxFailedControls = 2
	// closesAfterRelease is the number of closes that are ignored after the suspects were released,
	// so that a flapping session has all its rules most of the time.
	closesAfterRelease = 20
	// closeMemory is how long a session must last for earlier closes to be forgotten. It is long
	// because a paced router needs minutes to receive a full table.
	closeMemory = 10 * time.Minute
	// longestFlap is the maximum duration of a session that counts as flapping when the control
	// period is computed. It prevents one long session from delaying every trial by minutes.
	longestFlap = 30 * time.Second
)

// closedSilentlyText is the reason that is logged and reported when there is no NOTIFICATION text.
const closedSilentlyText = "closed the connection without a NOTIFICATION"

// silentCloses tracks the consecutive sessions that a router closed without a NOTIFICATION.
type silentCloses struct {
	count int // negative while closes are ignored
	// failedControls counts the most recent consecutive sessions that broke during the control
	// period, while all suspects were withheld.
	failedControls int
	// recent holds the durations of the last sessions before the search began. It omits the first
	// closed session, which may have started long before the rule was sent.
	recent [closesToSuspect - 1]time.Duration
}

// controlPeriod returns how long the session must stay up without the suspects before a trial
// starts. The period is at least provenAfter. It is also at least twice the shortest recent
// session, to outlast a cause that closes sessions at a fixed interval, and twice the longest
// recent session that counts as flapping.
func (c *silentCloses) controlPeriod(provenAfter time.Duration) time.Duration {
	life := slices.Min(c.recent[:])
	for _, lasted := range c.recent {
		if lasted <= longestFlap {
			life = max(life, lasted)
		}
	}
	return max(provenAfter, 2*life)
}

// isSearchingAfterClose reports whether a search for a rejected rule is in progress, and the last
// rejection was a close without a NOTIFICATION.
func (s *suspectRules) isSearchingAfterClose() bool {
	return s.lastReason.silent && len(s.trial)+len(s.queue) > 0
}

// recordSessionEnd records the end of a session with the duration lasted. closed is true if the
// router closed the connection without a NOTIFICATION. It reports whether a rule may have caused
// that close.
func (s *suspectRules) recordSessionEnd(closed bool, lasted, provenAfter time.Duration) bool {
	if !closed || lasted > closeMemory {
		s.closes = silentCloses{}
	}
	if !closed {
		return false
	}
	s.closes.count++
	if !s.isSearchingAfterClose() {
		// A session with a trial includes the control period, so recording its duration would
		// double the next control period.
		copy(s.closes.recent[1:], s.closes.recent[:])
		s.closes.recent[0] = lasted
	}
	if s.isSearchingAfterClose() && s.trial == nil && lasted < s.closes.controlPeriod(provenAfter) {
		s.closes.failedControls++
	} else {
		s.closes.failedControls = 0
	}
	return s.closes.count >= closesToSuspect || s.isSearchingAfterClose()
}

// releaseIfUnrelated releases the suspects if the session keeps breaking without them, and reports
// whether it did so.
func (s *suspectRules) releaseIfUnrelated() bool {
	if s.closes.failedControls < maxFailedControls {
		return false
	}
	s.queue = nil
	s.closes = silentCloses{count: -closesAfterRelease}
	return true
}
