package bgp

import (
	"slices"
	"time"

	"github.com/tidegate/tidegate/bgp/wanted"
)

// confirmationGracePeriod is how long an established session may take to confirm a revision before
// it is reported as overdue.
const inTransit = wanted.Instant(2 * time.Second)

// revisionConfirmation tracks the latest revision for which a router is known to have dropped all
// withdrawn and replaced routes.
type confirmation struct {
	revision uint64
	// waitingSince is the time since which a newer revision has been outstanding without progress.
	// It is 0 if none is outstanding.
	waitsSince wanted.Instant

	// writtenRevision is a newer revision that is confirmed once the router acknowledges all data
	// written up to writtenAt.
	written   uint64
	writtenAt wanted.Instant

	// staleUntil is the time until which the router may hold the routes of a lost session.
	staleUntil wanted.Instant
	// diverged is true if some routes of the lost session are no longer desired.
	diverged bool
}

// recordSessionLoss records the end of a session whose routes the router may hold until the given
// time.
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

// routeRetentionTime returns how long a router may hold our routes after their session is lost: the
// hold time plus the graceful restart time.
func (s *peer) retention() time.Duration { return s.holdTime + s.cfg.RestartTime }

// updateConfirmedRevision advances the confirmed revision once the router can no longer hold any
// route that the current plan has withdrawn or replaced. The caller must hold mu.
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

// unconfirmedStatus reports whether the router may still hold routes that are withdrawn as of the
// given revision, and for how long. It returns false if the session is healthy and has confirmed
// the revision, or if it is down and the router's retention time has passed. The caller must hold
// mu.
func (rib *ribOut) unconfirmed(revision uint64, now wanted.Instant) (u wanted.Unconfirmed, is bool) {
	c, s := &rib.confirm, rib.peer
	u = wanted.Unconfirmed{Router: rib.name, State: s.state, Revision: c.revision, Overdue: c.waitsSince != 0}
	if !s.established {
		u.Remaining = time.Duration(c.staleUntil - now)
		return u, u.Remaining > 0
	}
	u.Overdue = u.Overdue && (s.stuck || now-c.waitsSince >= inTransit)
	// In the worst case, the router stops reading now.
	u.Remaining = rib.cfg.StuckAfter + rib.cfg.ResetAfter + s.retention()
	if rib.pace.rate > 0 {
		u.Remaining += max(rib.pace.duration(rib.todo.size), time.Duration(rib.resync.until-now))
	}
	return u, s.stuck || c.revision < revision
}
