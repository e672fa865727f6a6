package controller

import (
	"sync"
	"time"

	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/policy"
)

// tracker knows when this process was last level with a live leader. Everything on this node that needs to know the
// time in terms of the log, or how long it may still announce, goes back to such a moment.
type tracker struct {
	elapsed func() wanted.Instant
	lease   time.Duration
	live    func(term uint64, index policy.Index) bool
	wall    func() time.Time // for resume only, as are the next two
	boot    string           // see Deps.Boot
	kept    reading          // by an earlier process, at its last lease; the zero one if there is none

	mu    sync.Mutex // guards the fields below
	at    moment
	heard sighting
}

// moment is when the last entry was applied that was the newest one of a live leader.
type moment struct {
	index      policy.Index // 0: there was none yet
	at         time.Time    // the time in the log
	elapsed    wanted.Instant
	leaseUntil wanted.Instant
}

// sighting is what this node knows of the clock of a leader, which stamps the entries of its term.
type sighting struct {
	term uint64
	zero time.Time // what that clock showed, at the latest, when the elapsed clock of this node was at zero
	own  bool      // it is the clock of this node, and known exactly

	// Zero is the later of what was heard in two windows: the one that began at since, and the one before it.
	since            wanted.Instant
	present, earlier time.Time
}

// hearFor is how long a window is. Two clocks drift apart by seconds a day, and a leader may lead for months: what was heard long
// ago says nothing. A window holds ten leases at least, and one of them is fast.
const hearFor = wanted.Instant(5 * time.Minute)

// with returns what is known after the leader of that term was heard at the instant e.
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

// hear is told that the leader of a term had made an entry at that time, in terms of the log, when this node's clock was at
// e. The leader's clock is past the entry by the time that the entry took to get here, which differs from one to the next:
// the one that took least tells most. What an earlier leader said does not count: this one's clock is behind it by just
// such a time, and the log would run ahead of its lifetimes if it caught up.
func (t *tracker) hear(term uint64, at time.Time, e wanted.Instant) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.heard = t.heard.with(term, at.Add(-time.Duration(e)), e)
}

// lead is told that this node leads from now on, and what its entries say when its clock is at e.
func (t *tracker) lead(term uint64, at time.Time, e wanted.Instant) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if term >= t.heard.term {
		t.heard = sighting{term: term, zero: at.Add(-time.Duration(e)), own: true}
	}
}

// applied is called by raft's FSM goroutine after each entry, before the State is published.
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
		// The lease counts from its own entry, which may be a little older than this one.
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

// now estimates the time in terms of the log, for the State s at the instant e. It never uses the wall clock.
func (m moment) now(s *policy.State, e wanted.Instant) time.Time {
	est := s.At()
	if m.caughtUp() {
		if t := m.at.Add(time.Duration(e - m.elapsed)); t.After(est) {
			est = t
		}
	}
	return est
}
