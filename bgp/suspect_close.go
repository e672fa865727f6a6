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
	// closesToQuarantine is how often the router must close the connection without a NOTIFICATION,
	// while one rule is the only suspect on trial, before that rule is quarantined. A single close
	// may be a coincidence.
	closesToQuarantine = 2
	// maxFailedControls is the number of consecutive sessions that must break while all suspect
	// rules are withheld. The suspects are then evidently not the cause, and are announced again.
	maxFailedControls = 2
	// closesAfterRelease is the number of connection closes that are ignored after the suspect
	// rules were announced again as not being the cause. A flapping session thus has all its rules
	// most of the time.
	closesAfterRelease = 20
	// closeMemory is how long a session must last for earlier closes to be forgotten. It is long
	// because a paced router needs minutes to receive a full table.
	closeMemory = 10 * time.Minute
	// longestFlap is the longest session that uptimeRequiredBeforeRetry treats as flapping. The bound prevents
	// one long session from delaying every trial of suspect rules by minutes.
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
	// recent holds the durations of the last sessions before the search for a rejected rule began.
	// It omits the first closed session, which may have started long before the rule was sent.
	recent [closesToSuspect - 1]time.Duration
}

// uptimeRequiredBeforeRetry returns how long the session must stay up without the suspect rules before some of
// them are resent on trial. It is the largest of:
//   - provenAfter;
//   - twice the shortest recent session, to outlast a cause that closes sessions at a fixed
//     interval;
//   - twice the longest recent session that lasted at most longestFlap.
func (c *silentCloses) uptimeRequiredBeforeRetry(provenAfter time.Duration) time.Duration {
	life := slices.Min(c.recent[:])
	for _, lasted := range c.recent {
		if lasted <= longestFlap {
			life = max(life, lasted)
		}
	}
	return max(provenAfter, 2*life)
}

// isBisectingAfterSilentClose reports whether a search for a rejected rule is in progress, and the
// last rejection was a close without a NOTIFICATION.
func (s *suspectRules) isBisectingAfterSilentClose() bool {
	return s.lastReason.silent && len(s.trial)+len(s.queue) > 0
}

// recordSessionEnd records the end of a session and its duration. The argument closed is true if
// the router closed the connection without a NOTIFICATION. The result reports whether a rule may
// have caused that close.
func (s *suspectRules) recordSessionEnd(closed bool, lasted, provenAfter time.Duration) bool {
	if !closed || lasted > closeMemory {
		s.closes = silentCloses{}
	}
	if !closed {
		return false
	}
	s.closes.count++
	if !s.isBisectingAfterSilentClose() {
		// A session with a trial includes the control period, so recording its duration would
		// double the next control period.
		copy(s.closes.recent[1:], s.closes.recent[:])
		s.closes.recent[0] = lasted
	}
	if s.isBisectingAfterSilentClose() && s.trial == nil && lasted < s.closes.uptimeRequiredBeforeRetry(provenAfter) {
		s.closes.failedControls++
	} else {
		s.closes.failedControls = 0
	}
	return s.closes.count >= closesToSuspect || s.isBisectingAfterSilentClose()
}

// releaseUnrelatedSuspects releases the suspects if the session keeps breaking without them, and
// reports whether it did so.
func (s *suspectRules) releaseUnrelatedSuspects() bool {
	if s.closes.failedControls < maxFailedControls {
		return false
	}
	s.queue = nil
	s.closes = silentCloses{count: -closesAfterRelease}
	return true
}
