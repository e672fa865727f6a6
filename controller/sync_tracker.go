package controller

import (
	"sync"
	"time"

	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/record"
)

// syncTracker records when this process was last in sync with a live leader. The node derives its
// estimate of the log time and its remaining lease from that point.
type syncTracker struct {
	elapsed        func() wanted.Instant
	lease          time.Duration
	isLatestCommit func(term uint64, index record.Index) bool
	// wall reads the wall clock. Together with the fields boot and savedReading, it lets the log
	// time resume after a restart.
	wall func() time.Time
	boot string // see Deps.Boot
	// savedReading is the clock reading that an earlier process saved with its last lease entry. It
	// is the zero value if there is none.
	savedReading clockReading

	mu            sync.Mutex // guards the fields below
	lastSyncPoint syncPoint
	leaderClock   leaderClockEstimate
}

// syncPoint describes the most recent time at which this node applied the newest entry of a live
// leader.
type syncPoint struct {
	index      record.Index // 0 if never in sync
	at         time.Time    // log time at that point
	elapsed    wanted.Instant
	leaseUntil wanted.Instant
}

// leaderClockEstimate is this node's estimate of the clock with which a leader stamps the entries
// of its term.
type leaderClockEstimate struct {
	term uint64
	// zero is the offset between the two clocks: a lower bound on the time that the leader's clock
	// showed when this node's monotonic clock read 0.
	zero time.Time
	// own is true if this node is itself the leader of the term, in which case the estimate is
	// exact.
	own bool

	// Samples are collected in windows of clockSampleWindow. The field since is the start of the
	// current window. currentMax and previousMax are the largest samples of the current and
	// previous windows, and the field zero is the larger of the two.
	since                   wanted.Instant
	currentMax, previousMax time.Time
}

// clockSampleWindow is the length of a sampling window for the leader's clock. Clocks drift apart
// by seconds per day and a leader may lead for months, so old samples must expire. A window
// contains at least ten leases at the default interval, so one of them is likely to arrive with
// little delay.
const clockSampleWindow = wanted.Instant(5 * time.Minute)

// withSample returns the estimate updated with a new sample for the field zero. The sample is of
// the given term's leader and was taken at the instant e. Samples from older terms, or from a term
// that this node leads, are ignored.
func (s leaderClockEstimate) withSample(term uint64, zero time.Time, e wanted.Instant) leaderClockEstimate {
	switch passed := e - s.since; {
	case term < s.term || term == s.term && s.own:
		return s
	case term > s.term || passed >= 2*clockSampleWindow:
		return leaderClockEstimate{term: term, zero: zero, since: e, currentMax: zero}
	case passed >= clockSampleWindow:
		s.since = e
		s.previousMax = s.currentMax
		s.currentMax = zero
	default:
		s.currentMax = maxTime(s.currentMax, zero)
	}
	s.zero = maxTime(s.currentMax, s.previousMax)
	return s
}

// observeLeaderTime updates the estimate of the leader's clock from one entry. The leader of the
// given term stamped the entry with the log time at, and this node saw it at the instant e.
//
// The leader's clock is ahead of the entry by the transit delay, which varies, so the entry with
// the least delay gives the best estimate. Samples from earlier leaders are discarded: a new
// leader's clock lags its predecessor's by such a delay, and keeping the old estimate would make
// mitigations expire early.
func (t *syncTracker) observeLeaderTime(term uint64, at time.Time, e wanted.Instant) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.leaderClock = t.leaderClock.withSample(term, at.Add(-time.Duration(e)), e)
}

// setOwnClock records that this node leads the given term. The arguments at and e are simultaneous
// readings of the log time and the monotonic clock.
func (t *syncTracker) setOwnClock(term uint64, at time.Time, e wanted.Instant) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if term >= t.leaderClock.term {
		t.leaderClock = leaderClockEstimate{term: term, zero: at.Add(-time.Duration(e)), own: true}
	}
}

// onApplied updates the sync point and the lease deadline if s results from the newest entry of a
// live leader. Raft's FSM goroutine calls it after each entry, before the State is published.
func (t *syncTracker) onApplied(term uint64, s *policy.State) {
	if !t.isLatestCommit(term, s.Index()) {
		return
	}
	now := t.elapsed()
	t.observeLeaderTime(term, s.At(), now)
	t.mu.Lock()
	defer t.mu.Unlock()
	t.lastSyncPoint.index = s.Index()
	t.lastSyncPoint.at = maxTime(s.At(), t.leaderClock.zero.Add(time.Duration(now)))
	t.lastSyncPoint.elapsed = now
	if !s.LeaseAt().IsZero() {
		// The lease runs from the entry that last renewed it, which may be older than this entry.
		left := t.lease - t.lastSyncPoint.at.Sub(s.LeaseAt())
		t.lastSyncPoint.leaseUntil = max(t.lastSyncPoint.leaseUntil, now+wanted.Instant(left))
	}
}

func (t *syncTracker) lastSync() syncPoint {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.lastSyncPoint
}

func (m syncPoint) caughtUp() bool { return m.index != 0 }

// logTimeAt estimates the log time at which the monotonic clock reads e. The result is not earlier
// than the time of the State s, and does not depend on the wall clock.
func (m syncPoint) logTimeAt(s *policy.State, e wanted.Instant) time.Time {
	est := s.At()
	if m.caughtUp() {
		if t := m.at.Add(time.Duration(e - m.elapsed)); t.After(est) {
			est = t
		}
	}
	return est
}
