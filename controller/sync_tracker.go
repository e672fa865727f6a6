package controller

import (
	"sync"
	"time"

	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/policy"
)

// syncTracker records when this process was last in sync with a live leader. The node derives its
// estimate of the log time and its remaining lease from that point.
type syncTracker struct {
	elapsed        func() wanted.Instant
	lease          time.Duration
	isLatestCommit func(term uint64, index policy.Index) bool
	// wall reads the wall clock. With boot and savedReading, it lets the log time resume after a
	// restart.
	wall func() time.Time
	boot string // see Deps.Boot
	// savedReading is the reading that an earlier process saved at its last lease. It is zero if
	// there is none.
	savedReading clockReading

	mu            sync.Mutex // guards the fields below
	lastSyncPoint syncPoint
	leaderClock   leaderClockEstimate
}

// syncPoint describes the most recent time at which this node applied the newest entry of a live
// leader.
type syncPoint struct {
	index      policy.Index // 0 if never in sync
	at         time.Time    // log time at that point
	elapsed    wanted.Instant
	leaseUntil wanted.Instant
}

// leaderClockEstimate is this node's estimate of the clock with which a leader stamps the entries
// of its term.
type leaderClockEstimate struct {
	term uint64
	// zero is a lower bound on the leader's clock at the instant when this node's elapsed clock was
	// zero.
	zero time.Time
	// own is true if this node is the leader, so the estimate is exact.
	own bool

	// The field zero is the maximum of the samples in two windows: the current one, which began at
	// since, and the previous one.
	since                   wanted.Instant
	currentMax, previousMax time.Time
}

// clockSampleWindow is the length of a sampling window for the leader's clock. Clocks drift apart
// by seconds per day and a leader may lead for months, so old samples must expire. A window
// contains at least ten leases at the default interval, so one of them is likely to arrive with
// little delay.
const clockSampleWindow = wanted.Instant(5 * time.Minute)

// withSample returns the estimate updated with a sample of the given term's leader, taken at the
// instant e. It ignores samples from older terms, and samples of this node's own term as leader.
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

// observeLeaderTime records that an entry with the log time at, created by the leader of term, was
// seen at the instant e. The leader's clock is ahead of the entry by the transit delay, which
// varies, so the entry with the least delay gives the best estimate. Samples from earlier leaders
// are discarded: a new leader's clock lags its predecessor's by such a delay, and keeping the old
// estimate would make mitigations expire early.
func (t *syncTracker) observeLeaderTime(term uint64, at time.Time, e wanted.Instant) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.leaderClock = t.leaderClock.withSample(term, at.Add(-time.Duration(e)), e)
}

// setOwnClock records that this node leads the given term, and that its log time is at when the
// elapsed clock reads e.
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
		// The lease starts at its own entry, which may be slightly older than this one.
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

// logTimeAt estimates the log time at the instant e. The result is not earlier than the time of s,
// and does not depend on the wall clock.
func (m syncPoint) logTimeAt(s *policy.State, e wanted.Instant) time.Time {
	est := s.At()
	if m.caughtUp() {
		if t := m.at.Add(time.Duration(e - m.elapsed)); t.After(est) {
			est = t
		}
	}
	return est
}
