package bgp

import (
	"cmp"
	"maps"
	"net/netip"
	"slices"
	"sync/atomic"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/internal/guard"
	"github.com/tidegate/tidegate/bgp/internal/plan"
	"github.com/tidegate/tidegate/bgp/wanted"
)

// ribOut is the Adj-RIB-Out of one router (RFC 4271 section 3.2), together with the queues of
// changes that bring it in line with the assigned plan.
type ribOut struct {
	*routerEnv
	peer     *peer
	limits   *prefixLimits
	suspects *suspectRules

	table      map[flowspec.Key]*ribEntry
	tableSizes [flowspec.IPv6 + 1]int // number of table entries per family
	// withdrawing holds the withdrawals that the router has not acknowledged yet.
	withdrawing map[flowspec.Key]*announcement
	// toAnnounce holds the routes that still have to be announced, most urgent first.
	toAnnounce plan.UrgencyQueue
	// backlog is the number of routes in toAnnounce that may be sent only during a turn for bulk
	// work; see turnQueue and sendBacklog.
	backlog int
	// inflight holds the entries whose announcements are in the outbox, in the order of the outbox.
	inflight []*ribEntry
	// unacked holds the entries whose announcements are queued or written but not acknowledged, in
	// the order of the outbox.
	unacked []*ribEntry
	// obsolete holds the table entries that are no longer desired and wait to be withdrawn.
	obsolete []*ribEntry
	// withdrawDeadlines holds the time at which each obsolete entry is withdrawn even if its
	// replacement has not been sent.
	withdrawDeadlines map[*ribEntry]time.Time
	// outdated holds the entries for which toAnnounce has a new version with the same key. Some of
	// them may already have been replaced in the table.
	outdated    []*ribEntry
	progress    sendProgress
	confirm     revisionConfirmation
	resync      resyncState
	budget      plan.RouteBudget
	withheld    withheldRoutes
	pendingDsts pendingDestinations
	pace        pacer
	// needsSelection is true if the suspect rules, the limits or the families have changed since
	// the last call of selectRoutes.
	needsSelection bool
	// withdrawalWaitSince is the time since which obsolete entries have been waiting for their
	// replacements. It is zero if none is waiting.
	withdrawalWaitSince time.Time
	sweep               uint64 // number of calls of selectRoutes
	// settledRevision is the latest revision that was sent completely, or loaded into the table
	// while there is no session.
	settledRevision uint64
}

// ribEntry is a route in the Adj-RIB-Out of one router. One exists per route and router, so it
// should stay small.
type ribEntry struct {
	announcement announcement
	checked      *guard.CheckedRoute
	// wantedInSweep is the value of ribOut.sweep, the count of full route selections, when the
	// entry was last selected. The entry is obsolete unless the two are equal. The field is reset
	// to 0 if the entry is dropped or replaced between two full selections.
	wantedInSweep uint64
	// inPendingDsts is true if the entry's destination is counted in ribOut.pendingDsts.
	inPendingDsts bool
	// withdrawNow is true if the entry is obsolete and must be withdrawn without waiting for a
	// replacement.
	withdrawNow bool
	// fromEarlierSession is true if the route was not announced in this session, but the router may
	// have retained it from an earlier one.
	fromEarlierSession bool
	// proven is true if the router has held the route for long enough that it cannot be the cause
	// of a session reset. See suspectRules.routerAcceptsEntry.
	proven bool
}

// newRIBEntry returns a table entry for route j at router r. For a unicast route it sets the
// router's discard next hop.
func newRIBEntry(j *guard.CheckedRoute, r *wanted.Router) *ribEntry {
	e := &ribEntry{announcement: announcement{checked: j}, checked: j}
	if j.Route.Kind != wanted.FlowSpec {
		e.announcement.via = new(guard.NextHopOf(r, j))
	}
	return e
}

// sendState is the stage that an announcement has reached on its way to the router.
type sendState = uint32

const (
	unsent         sendState = iota // in the table; the next session sends it
	announceQueued                  // waiting in the session's outbox
	announceSent                    // written to the connection
	withdrawQueued                  // its withdrawal is in the outbox
	withdrawSent                    // its withdrawal is written
	superseded                      // replaced by a newer one for the key
)

// announcement tracks the sending of one route to one router. One exists per route and router, so
// data that routers can share belongs in CheckedRoute instead.
type announcement struct {
	// The field checked holds the route as it was when the announcement was created. If the route
	// is updated without a new announcement, its encoding stays the same.
	checked *guard.CheckedRoute
	via     *netip.Addr // next hop; nil for a FlowSpec rule
	// sentAt is the wanted.Instant at which the announcement was written, in the latest session
	// that was sent the initial table. The write may have failed. It is 0 if there was no write.
	sentAt atomic.Int64
	// withdrawnAt is the wanted.Instant at which the withdrawal was written.
	withdrawnAt atomic.Int64
	state       atomic.Uint32
}

// nextHop returns the next hop of an RTBH or Upstream route, or the zero Addr for a FlowSpec rule.
func (a *announcement) nextHop() netip.Addr {
	if a.via == nil {
		return netip.Addr{}
	}
	return *a.via
}

// sendProgress counts the queued and the written updates of one router.
type sendProgress struct {
	// queued is the number of announcements in state announceQueued or withdrawQueued.
	queued atomic.Int64
	sent   atomic.Uint64 // total number of updates written
}

// markQueued sets the announcement's state to d, which must be announceQueued or withdrawQueued,
// and counts the announcement as queued.
func (l *sendProgress) markQueued(a *announcement, d sendState) {
	if old := a.state.Swap(d); old != announceQueued && old != withdrawQueued {
		l.queued.Add(1)
	}
}

// markUnqueued sets the announcement's state to d, which must not be a queued state, and stops
// counting the announcement as queued.
func (l *sendProgress) markUnqueued(a *announcement, d sendState) {
	if old := a.state.Swap(d); old == announceQueued || old == withdrawQueued {
		l.queued.Add(-1)
	}
}

// markSent records that c was written at the given time. It leaves the announcement's state alone
// if that has changed since c was queued.
func (l *sendProgress) markSent(c queuedUpdate, at wanted.Instant) {
	var done sendState
	switch c.state {
	case announceQueued:
		c.sentAt.Store(int64(at))
		done = announceSent
	case withdrawQueued:
		c.withdrawnAt.Store(int64(at))
		done = withdrawSent
	default:
		return
	}
	if c.announcement.state.CompareAndSwap(c.state, done) {
		l.sent.Add(1)
		l.queued.Add(-1)
	}
}

// queueUpdates queues the withdrawals that are ready and one batch of announcements. It reports
// whether another batch can follow immediately.
func (rib *ribOut) queueUpdates(now time.Time) (more bool) {
	rib.withdrawReadyRoutes(now)
	more = rib.announceBatch(now)
	rib.withdrawReadyRoutes(now)
	return more
}

// loadTable moves all routes that a new session may receive at once into the table. This matters
// for graceful restart, where the router drops the retained routes that are not announced again
// before End-of-RIB.
func (rib *ribOut) loadTable(now time.Time) {
	if rib.pace.rate > 0 {
		rib.requeueTableForPacing(now)
	}
	rib.backlog = 0
	for rib.queueUpdates(now) {
	}
	rib.moveQueueToBacklog()
}

// clearSendRecords resets the send time and state of every table entry. It runs at the start of the
// next session, when the worker holds a turn for bulk work (see turnQueue). It does not run when a
// session ends, because many sessions may end at once and would delay the other routers. The caller
// must hold mu.
func (rib *ribOut) clearSendRecords() {
	for _, e := range rib.table {
		e.proven = rib.suspects.routerAcceptsEntry(e)
		e.announcement.sentAt.Store(0)
		rib.progress.markUnqueued(&e.announcement, unsent)
	}
	rib.peer.sendRecordsStale = false
}

// entriesByUrgency returns the table entries that the session carries, most urgent first. The
// caller must hold mu.
func (rib *ribOut) entriesByUrgency() []*ribEntry {
	out := make([]*ribEntry, 0, len(rib.table))
	for _, j := range rib.assigned.plan.Routes { // The plan's routes are already sorted by urgency.
		if e := rib.table[j.Route.Key]; e != nil && e.checked == j {
			out = append(out, e)
		}
	}
	if len(out) < len(rib.table) {
		out = slices.SortedFunc(maps.Values(rib.table), func(a, b *ribEntry) int { return plan.CompareMostUrgentFirst(a.checked, b.checked) })
	}
	return slices.DeleteFunc(out, func(e *ribEntry) bool { return !rib.peer.canCarryRoute(e.checked) })
}

// reselectAfterSessionEnd updates the selection of routes after a session has ended. The table
// entries keep their send times and states until clearSendRecords is called.
func (rib *ribOut) reselectAfterSessionEnd(now time.Time) {
	rib.mu.Lock()
	defer rib.mu.Unlock()
	rib.peer.sendRecordsStale = true
	rib.refreshSelection(now)
	rib.moveQueueToBacklog()
}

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
	revision := rib.assigned.plan.Revision
	replaced := len(rib.obsolete) == 0 && !slices.ContainsFunc(rib.outdated, func(e *ribEntry) bool { return rib.table[e.checked.Route.Key] == e })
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
		u.Remaining += max(rib.pace.timeToSend(rib.toAnnounce.Size), time.Duration(rib.resync.until-now))
	}
	return u, s.stuck || c.revision < revision
}

// resyncSlack is how long End-of-RIB may be deferred beyond the time needed to send the table at
// the router's rate limit. A bound is needed because the queue never empties if new rules arrive
// faster than that rate.
const resyncSlack = 5 * time.Minute

// resyncState describes the period between the start of a session and End-of-RIB. At End-of-RIB, a
// graceful restart helper drops the retained routes that it has not received again (RFC 4724
// section 4.2).
type resyncState struct {
	// retainedPlan is the plan whose routes the router may still hold although they are not in the
	// table. It is nil if there is none.
	retainedPlan *plan.Plan
	// until is the deadline for deferring End-of-RIB while the table is sent at the router's rate
	// limit. It is 0 if End-of-RIB does not wait for the table.
	until wanted.Instant
}

// beginResync decides whether a new session defers End-of-RIB. It does so if graceful restart was
// negotiated and pacing has held back part of the table, or if the plan may be incomplete.
func (rib *ribOut) beginResync(gracefulRestart bool) {
	rib.mu.Lock()
	defer rib.mu.Unlock()
	s := rib.peer
	now := rib.elapsed()
	kept := cmp.Or(rib.resync.retainedPlan, rib.assigned.plan)
	rib.resync = resyncState{}
	s.mayHoldStaleRoutes = gracefulRestart && now < rib.confirm.staleUntil
	if gracefulRestart && rib.pace.rate > 0 && rib.toAnnounce.Size > 0 {
		rib.resync.until = now + wanted.Instant(rib.pace.timeToSend(rib.toAnnounce.Size)+resyncSlack)
		if s.mayHoldStaleRoutes {
			rib.resync.retainedPlan = kept
		}
	}
	s.endOfRIBDeferred = rib.resync.until != 0 || now < rib.assigned.plan.IncompleteUntil
}

// withdrawStaleRoutes schedules the withdrawal of routes that the router may have retained from the
// previous session and that are no longer planned. Without it, they would remain until the deferred
// End-of-RIB.
func (rib *ribOut) withdrawStaleRoutes(now time.Time) {
	kept := rib.resync.retainedPlan
	p := rib.assigned.plan
	r := &rib.assigned.router
	if !rib.peer.established || kept == nil || kept == p {
		return
	}
	rib.mu.Lock()
	defer rib.mu.Unlock()
	candidates := kept.Routes
	if d, known := p.DeltaSince(kept); known {
		candidates = d.Removed
	}
	for _, j := range candidates {
		if !isRecipientWithFamily(r, j) || !rib.peer.canCarryRoute(j) {
			continue
		}
		if k := j.Route.Key; rib.table[k] == nil && rib.withdrawing[k] == nil && rib.plannedRoute(k) == nil {
			e := newRIBEntry(j, r)
			e.fromEarlierSession = true
			rib.table[k] = e
			rib.tableSizes[j.Family()]++
			rib.addObsolete(e, now)
		}
	}
	rib.sortObsolete()
	rib.resync.retainedPlan = p
}

// endResync queues a deferred End-of-RIB once the plan is complete, and either the whole table is
// queued or the deadline for that has passed.
func (rib *ribOut) endResync() {
	s, now := rib.peer, rib.elapsed()
	if !s.established || !s.endOfRIBDeferred {
		return
	}
	planIncomplete := now < rib.assigned.plan.IncompleteUntil
	tablePending := rib.toAnnounce.Size > 0 && now < rib.resync.until
	if planIncomplete || tablePending {
		return
	}
	rib.mu.Lock()
	defer rib.mu.Unlock()
	s.endOfRIBDeferred = false
	rib.resync = resyncState{}
	s.outbox.addEndOfRIB()
}
