package bgp

import (
	"slices"
	"time"

	"github.com/tidegate/tidegate/bgp/wanted"
)

// confirmationGracePeriod is how long an established session may take to confirm a revision before
// it is reported as overdue.
const confirmationGracePeriod = wanted.Instant(2 * time.Second)

// revisionConfirmation tracks the latest revision for which a router is known to have dropped all
// withdrawn and replaced routes.
type revisionConfirmation struct {
	revision uint64
	// waitingSince is the time since which the router has been behind the plan without confirming a
	// newer revision. It is 0 if the router is not behind.
	waitingSince wanted.Instant

	// writtenRevision is a newer revision that is confirmed once the router acknowledges all data
	// written up to writtenAt.
	writtenRevision uint64
	writtenAt       wanted.Instant

	// staleUntil is the time until which the router may hold the routes of a lost session.
	staleUntil wanted.Instant
	// diverged is true if some routes of the lost session are no longer desired.
	diverged bool
}

// recordSessionLoss records the end of a session whose routes the router may hold until the given
// time.
func (c *revisionConfirmation) recordSessionLoss(until wanted.Instant, diverged bool) {
	c.writtenRevision = 0
	c.staleUntil = until
	c.diverged = diverged
}

func (c *revisionConfirmation) advanceToRevision(revision uint64) {
	if revision > c.revision {
		c.revision, c.waitingSince = revision, 0
	}
}

// routeRetentionTime returns how long a router may hold our routes after their session is lost: the
// hold time plus the graceful restart time.
func (s *peer) routeRetentionTime() time.Duration { return s.holdTime + s.cfg.RestartTime }

// updateConfirmedRevision advances the confirmed revision once the router can no longer hold any
// route that the current plan has withdrawn or replaced. The caller must hold mu.
func (rib *ribOut) updateConfirmedRevision() {
	c := &rib.confirm
	s := rib.peer
	now := rib.elapsed()
	revision := rib.assigned.plan.revision
	replaced := len(rib.obsolete) == 0 && !slices.ContainsFunc(rib.outdated, func(e *ribEntry) bool { return rib.table[e.checked.route.Key] == e })
	if !s.established {
		if now >= c.staleUntil || replaced && !c.diverged {
			c.advanceToRevision(revision)
		}
	} else {
		if s.acks.isAcked(c.writtenAt) {
			c.advanceToRevision(c.writtenRevision)
		}
		complete := s.outbox.endOfRIBSent.Load() || !s.mayHoldStaleRoutes
		// The ackTracker must have seen the last write for its lastWriteAt to be valid.
		allWritten := rib.progress.queued.Load() == 0 && rib.progress.sent.Load() == s.acks.updatesSent
		readyToConfirm := replaced && complete && allWritten
		if c.writtenRevision <= c.revision && readyToConfirm {
			c.writtenRevision, c.writtenAt = revision, s.acks.lastWriteAt
			if s.acks.isAcked(c.writtenAt) {
				c.advanceToRevision(revision)
			}
		}
	}
	if c.revision < revision && c.waitingSince == 0 {
		c.waitingSince = now
	}
}

// unconfirmedStatus reports whether the router may still hold routes that are withdrawn as of the
// given revision, and for how long. It returns false if the session is healthy and has confirmed
// the revision, or if it is down and the router's retention time has passed. The caller must hold
// mu.
func (rib *ribOut) unconfirmedStatus(revision uint64, now wanted.Instant) (u wanted.Unconfirmed, is bool) {
	c, s := &rib.confirm, rib.peer
	u = wanted.Unconfirmed{Router: rib.name, State: s.state, Revision: c.revision, Overdue: c.waitingSince != 0}
	if !s.established {
		u.Remaining = time.Duration(c.staleUntil - now)
		return u, u.Remaining > 0
	}
	u.Overdue = u.Overdue && (s.stuck || now-c.waitingSince >= confirmationGracePeriod)
	// In the worst case, the router stops reading now.
	u.Remaining = rib.cfg.StuckAfter + rib.cfg.ResetAfter + s.routeRetentionTime()
	if rib.pace.rate > 0 {
		u.Remaining += max(rib.pace.timeToSend(rib.toAnnounce.size), time.Duration(rib.resync.until-now))
	}
	return u, s.stuck || c.revision < revision
}
