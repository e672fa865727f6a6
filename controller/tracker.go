package controller

import (
	"sync"
	"time"

	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/policy"
)

// syncTracker records when this process was last in sync with a live leader. The node derives its
// estimate of the log time and its remaining lease from that point.
type tracker struct {
	elapsed func() wanted.Instant
	lease   time.Duration
	live    func(term uint64, index policy.Index) bool
	// wall reads the wall clock. With boot and savedReading, it lets the log time resume after a
	// restart.
	wall func() time.Time
	boot string // see Deps.Boot
	// savedReading is the reading that an earlier process saved at its last lease. It is zero if
	// there is none.
	kept reading

	mu    sync.Mutex // guards the fields below
	at    moment
	heard sighting
}

// syncPoint describes the most recent time at which this node applied the newest entry of a live
// leader.
type moment struct {
	index      policy.Index // 0 if never in sync
	at         time.Time    // log time at that point
	elapsed    wanted.Instant
	leaseUntil wanted.Instant
}

// leaderClockEstimate is this node's estimate of the clock with which a leader stamps the entries
// of its term.
type sighting struct {
	term uint64
	// zero is a lower bound on the leader's clock at the instant when this node's elapsed clock was
	// zero.
	zero time.Time
	// own is true if this node is the leader, so the estimate is exact.
	own bool

	// The field zero is the maximum of the samples in two windows: the current one, which began at
	// since, and the previous one.
	since            wanted.Instant
	present, earlier time.Time
}

// clockSampleWindow is the length of a sampling window for the leader's clock. Clocks drift apart
// by seconds per day and a leader may lead for months, so old samples must expire. A window
// contains at least ten leases at the default interval, so one of them is likely to arrive with
// little delay.
const hearFor = wanted.Instant(5 * time.Minute)

// withSample returns the estimate updated with a sample of the given term's leader, taken at the
// instant e. It ignores samples from older terms, and samples of this node's own term as leader.
func (s sighting) with(term uint64, zero time.Time, e wanted.Instant) sighting {
	switch passed := e - s.since; {
	case term < s.term || term == s.term && s.own:
		return s
	case term > s.term || passed >= 2*hearFor:
		return sighting{term: term, zero: zero, since: e, present: zero}
	case passed >= hearFor:
		s.since = e
		s.earlier = s.present
		s.present = zero
	default:
		s.present = maxTime(s.present, zero)
	}
	s.zero = maxTime(s.present, s.earlier)
	return s
}

// observeLeaderTime records that an entry with the log time at, created by the leader of term, was
// seen at the instant e. The leader's clock is ahead of the entry by the transit delay, which
// varies, so the entry with the least delay gives the best estimate. Samples from earlier leaders
// are discarded: a new leader's clock lags its predecessor's by such a delay, and keeping the old
// estimate would make mitigations expire early.
func (t *tracker) hear(term uint64, at time.Time, e wanted.Instant) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.heard = t.heard.with(term, at.Add(-time.Duration(e)), e)
}

// setOwnClock records that this node leads the given term, and that its log time is at when the
// elapsed clock reads e.
func (t *tracker) lead(term uint64, at time.Time, e wanted.Instant) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if term >= t.heard.term {
		t.heard = sighting{term: term, zero: at.Add(-time.Duration(e)), own: true}
	}
}

// onApplied updates the sync point and the lease deadline if s results from the newest entry of a
// live leader. Raft's FSM goroutine calls it after each entry, before the State is published.
func (t *tracker) applied(term uint64, s *policy.State) {
	if !t.live(term, s.Index()) {
		return
	}
	now := t.elapsed()
	t.hear(term, s.At(), now)
	t.mu.Lock()
	defer t.mu.Unlock()
	t.at.index = s.Index()
	t.at.at = maxTime(s.At(), t.heard.zero.Add(time.Duration(now)))
	t.at.elapsed = now
	if !s.LeaseAt().IsZero() {
		// The lease starts at its own entry, which may be slightly older than this one.
		left := t.lease - t.at.at.Sub(s.LeaseAt())
		t.at.leaseUntil = max(t.at.leaseUntil, now+wanted.Instant(left))
	}
}

func (t *tracker) last() moment {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.at
}

func (m moment) caughtUp() bool { return m.index != 0 }

// logTimeAt estimates the log time at the instant e. The result is not earlier than the time of s,
// and does not depend on the wall clock.
func (m moment) now(s *policy.State, e wanted.Instant) time.Time {
	est := s.At()
	if m.caughtUp() {
		if t := m.at.Add(time.Duration(e - m.elapsed)); t.After(est) {
			est = t
		}
	}
	return est
}
