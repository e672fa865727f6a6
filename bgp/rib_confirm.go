package bgp

import (
	"slices"
	"time"

	"github.com/tidegate/tidegate/bgp/wanted"
)

// inTransit is how long an established session may take to confirm a revision before that is overdue.
const inTransit = wanted.Instant(2 * time.Second)

// confirmation tracks up to which revision a router is known to have dropped what was withdrawn or replaced.
type confirmation struct {
	revision   uint64
	waitsSince wanted.Instant // since when a newer revision is outstanding without progress; 0: none is

	written   uint64 // a newer revision that is confirmed once the router acknowledges what was written by writtenAt
	writtenAt wanted.Instant

	staleUntil wanted.Instant // until when the router may hold the routes of a lost session
	diverged   bool           // some of those are no longer wanted
}

// lost notes the end of a session whose routes the router may hold until then.
func (c *confirmation) lost(until wanted.Instant, diverged bool) {
	c.written = 0
	c.staleUntil = until
	c.diverged = diverged
}

func (c *confirmation) advance(revision uint64) {
	if revision > c.revision {
		c.revision, c.waitsSince = revision, 0
	}
}

// retention is how long a router may hold our routes after their session is lost: until its hold timer expires, and then as a graceful
// restart helper.
func (s *peer) retention() time.Duration { return s.holdTime + s.cfg.RestartTime }

// confirmSent advances the confirmed revision. It runs under mu.
func (rib *ribOut) confirmSent() {
	c := &rib.confirm
	s := rib.peer
	now := rib.elapsed()
	revision := rib.assigned.plan.revision
	replaced := len(rib.obsolete) == 0 && !slices.ContainsFunc(rib.outdated, func(e *entry) bool { return rib.table[e.j.route.Key] == e })
	if !s.established {
		if now >= c.staleUntil || replaced && !c.diverged {
			c.advance(revision)
		}
	} else {
		if s.receipt.has(c.writtenAt) {
			c.advance(c.written)
		}
		complete := s.outbox.endSent.Load() || !s.retains
		// The ackTracker must have seen the last write for its lastWriteAt to be valid.
		allWritten := rib.progress.queued.Load() == 0 && rib.progress.sent.Load() == s.receipt.sent
		readyToConfirm := replaced && complete && allWritten
		if c.written <= c.revision && readyToConfirm {
			if c.written, c.writtenAt = revision, s.receipt.leftAt; s.receipt.has(c.writtenAt) {
				c.advance(revision)
			}
		}
	}
	if c.revision < revision && c.waitsSince == 0 {
		c.waitsSince = now
	}
}

// unconfirmed describes the session, unless it works and has confirmed that revision. It runs under mu.
func (rib *ribOut) unconfirmed(revision uint64, now wanted.Instant) (u wanted.Unconfirmed, is bool) {
	c, s := &rib.confirm, rib.peer
	u = wanted.Unconfirmed{Router: rib.name, State: s.state, Revision: c.revision, Overdue: c.waitsSince != 0}
	if !s.established {
		u.Remaining = time.Duration(c.staleUntil - now)
		return u, u.Remaining > 0
	}
	u.Overdue = u.Overdue && (s.stuck || now-c.waitsSince >= inTransit)
	u.Remaining = rib.cfg.StuckAfter + rib.cfg.ResetAfter + s.retention() // at worst it stops reading now
	if rib.pace.rate > 0 {
		u.Remaining += max(rib.pace.duration(rib.todo.size), time.Duration(rib.resync.until-now))
	}
	return u, s.stuck || c.revision < revision
}
