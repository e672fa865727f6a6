package bgp

import (
	"slices"
	"time"

	"github.com/tidegate/tidegate/bgp/internal/guard"
	"github.com/tidegate/tidegate/bgp/internal/plan"
	"github.com/tidegate/tidegate/bgp/wanted"
)

const (
	// batchSize is the maximum number of announcements that are queued at once. The worker checks
	// for a newer plan between batches.
	batchSize = 1000
	// outboxWindow is the number of waiting updates in the outbox at which no more announcements
	// are queued. It bounds the queue for a router that does not read, and thus how long an urgent
	// rule waits behind others after the initial table.
	outboxWindow = 4096
	// refusedRouteWait is the longest time that the withdrawal of a rule waits for its replacement
	// if the current guard would refuse that rule.
	refusedRouteWait = time.Second
	// supersededWait is the longest time that any other withdrawal waits for the rule's
	// replacement, so that a paced or slow router does not keep an unwanted rule for long. No
	// withdrawal waits beyond the rule's own NotAfter.
	supersededWait = 5 * time.Second
	// forcedWithdrawalDivisor determines how many routes are withdrawn at once to make room on a
	// full router: the router's limit divided by this number.
	forcedWithdrawalDivisor = 10
)

// pruneCompletedUpdates polls the TCP acknowledgements and stops tracking finished updates. It
// removes announcements that are no longer queued from the head of rib.inflight, acknowledged
// announcements from the head of rib.unacked, and completed withdrawals from rib.withdrawing.
func (rib *ribOut) pruneCompletedUpdates(now time.Time) {
	rib.mu.Lock()
	defer rib.mu.Unlock()
	if rib.peer.established {
		sent := rib.progress.sent.Load() // The counter must be read before the clock.
		rib.peer.acks.poll(now, rib.elapsed(), rib.timerLate, sent)
	}
	// Check only the heads of the lists, because this runs at every step and a slow router may have
	// its whole table in them.
	for ; len(rib.inflight) > 0 && rib.inflight[0].announcement.state.Load() != announceQueued; rib.inflight = plan.DropFirst(rib.inflight) {
		rib.removePendingDst(rib.inflight[0])
	}
	for len(rib.unacked) > 0 && !rib.unacked[0].isUnacked(rib.peer) {
		rib.unacked = plan.DropFirst(rib.unacked)
	}
	for key, a := range rib.withdrawing {
		switch a.state.Load() {
		case withdrawQueued:
			continue
		case withdrawSent:
			if !rib.peer.acks.isAcked(wanted.Instant(a.withdrawnAt.Load())) {
				continue
			}
		}
		delete(rib.withdrawing, key)
	}
}

// announceBatch queues the next batch of announcements, as many as pacing, the router's limits and
// outboxWindow allow. It reports whether another batch can follow immediately.
func (rib *ribOut) announceBatch(now time.Time) bool {
	rib.mu.Lock()
	batch := rib.nextBatch(now)
	rib.mu.Unlock()
	rib.addToOutbox(batch, announceQueued)
	return len(batch) > 0 && rib.toAnnounce.Size > rib.backlog
}

// addToOutbox adds one update with state d to the outbox for each announcement in batch. It does
// nothing if there is no session.
func (rib *ribOut) addToOutbox(batch []*announcement, d sendState) {
	if rib.peer.outbox == nil || len(batch) == 0 {
		return
	}
	changes := make([]queuedUpdate, len(batch))
	for i, a := range batch {
		changes[i] = queuedUpdate{a, d}
	}
	rib.peer.outbox.add(changes)
}

// serveRouteRefresh queues the next batch of routes that the router has requested with a
// ROUTE-REFRESH. It works in batches so that other updates do not have to wait for the whole table.
func (rib *ribOut) serveRouteRefresh() {
	s := rib.peer
	if len(s.refreshQueue) == 0 && len(s.refreshFamilies) > 0 {
		for _, e := range rib.table {
			if slices.Contains(s.refreshFamilies, e.checked.Family()) {
				s.refreshQueue = append(s.refreshQueue, &e.announcement)
			}
		}
		s.refreshFamilies = nil
	}
	if len(s.refreshQueue) == 0 || s.outbox.length() >= batchSize {
		return
	}
	size := min(batchSize, len(s.refreshQueue))
	rib.addToOutbox(s.refreshQueue[:size], announceSent)
	s.refreshQueue = s.refreshQueue[size:]
	if len(s.refreshQueue) == 0 {
		s.refreshQueue = nil
	}
}

// nextBatch moves the most urgent routes of toAnnounce into the table, as far as pacing and the
// router's limits allow, and returns their announcements. The caller must hold mu.
func (rib *ribOut) nextBatch(now time.Time) []*announcement {
	batch := rib.replaceExpiredRoutes()
	rib.backlog = max(0, rib.backlog-len(batch))
	limit := min(batchSize, len(batch)+rib.toAnnounce.Size-rib.backlog)
	if rib.peer.established {
		limit = min(limit, outboxWindow-rib.peer.outbox.length())
	}
	limit = rib.pace.sendableCount(limit, now)
	has := rib.routesPerFamily()
	for len(batch) < limit {
		j := rib.toAnnounce.First()
		old := rib.table[j.Route.Key]
		if old == nil {
			f := j.Family()
			if len(rib.table) >= rib.assigned.router.MaxRoutes || isReached(rib.limits.byFamily[f], has[f]) {
				break
			}
			has[f]++
		}
		batch = append(batch, rib.addToTable(old, rib.toAnnounce.Pop()))
	}
	rib.pace.consumeTokens(len(batch))
	return batch
}

// addToTable creates a table entry for route j, replacing the entry old if that is not nil. The
// caller must pass the returned announcement to the outbox.
func (rib *ribOut) addToTable(old *ribEntry, j *guard.CheckedRoute) *announcement {
	e := newRIBEntry(j, &rib.assigned.router)
	e.wantedInSweep = rib.sweep
	rib.replaceEntry(old, e)
	return &e.announcement
}

// replaceExpiredRoutes moves those routes from toAnnounce into the table that replace an entry past
// its NotAfter, and returns their announcements. They bypass pacing, because the router would
// otherwise keep enforcing the expired rule. They still consume tokens, which delays later
// announcements. The caller must hold mu.
func (rib *ribOut) replaceExpiredRoutes() []*announcement {
	if len(rib.outdated) == 0 || !rib.peer.established {
		return nil
	}
	at := rib.elapsed()
	var due []*guard.CheckedRoute
	rib.outdated = slices.DeleteFunc(rib.outdated, func(e *ribEntry) bool {
		key := e.checked.Route.Key
		if rib.table[key] != e {
			return true // The entry has already been replaced.
		}
		if e.checked.Route.NotAfter > at {
			return false
		}
		due = append(due, rib.plannedRoute(key))
		return true
	})
	slices.SortFunc(due, plan.CompareMostUrgentFirst)
	var batch []*announcement
	for _, j := range due {
		rib.toAnnounce.Remove(j)
		batch = append(batch, rib.addToTable(rib.table[j.Route.Key], j))
	}
	return batch
}

// replaceEntry stores e in the table, replacing the entry old if that is not nil. If the session is
// established, it marks the announcement of e as queued.
func (rib *ribOut) replaceEntry(old, e *ribEntry) {
	key := e.checked.Route.Key
	if old != nil {
		rib.progress.markUnqueued(&old.announcement, superseded)
		rib.recordRemoval(old)
		rib.removePendingDst(old)
		old.wantedInSweep = 0
	} else {
		rib.tableSizes[e.checked.Family()]++
	}
	if a := rib.withdrawing[key]; a != nil {
		rib.progress.markUnqueued(a, superseded)
		delete(rib.withdrawing, key)
	}
	rib.table[key] = e
	if rib.peer.established {
		if rib.progress.queued.Load() <= 0 {
			rib.peer.lastProgress = time.Now()
		}
		rib.progress.markQueued(&e.announcement, announceQueued)
		// The destination was added to pendingDsts when the route entered toAnnounce. From now on,
		// the entry is responsible for removing it.
		e.inPendingDsts = true
		rib.inflight, rib.unacked = append(rib.inflight, e), append(rib.unacked, e)
		rib.counters.announced++
	} else {
		rib.pendingDsts.remove(e.checked.Dst)
	}
}

// withdrawReadyRoutes queues the withdrawals of the obsolete routes that need not wait any longer,
// and of those that must make room on a full router.
func (rib *ribOut) withdrawReadyRoutes(now time.Time) {
	rib.mu.Lock()
	var batch []*announcement
	rib.obsolete = slices.DeleteFunc(rib.obsolete, func(e *ribEntry) bool {
		if !rib.canWithdraw(e, now) {
			return false
		}
		batch = append(batch, rib.removeEntry(e))
		return true
	})
	if force := rib.forcedWithdrawalCount(len(batch)); force > 0 {
		for _, e := range rib.obsolete[:force] {
			batch = append(batch, rib.removeEntry(e))
		}
		rib.obsolete = rib.obsolete[force:]
		rib.counters.forcedWithdrawals += uint64(force)
	}
	rib.recordWithdrawalWait(now)
	rib.mu.Unlock()
	rib.addToOutbox(slices.DeleteFunc(batch, func(a *announcement) bool { return !rib.peer.canCarryRoute(a.checked) }), withdrawQueued)
}

// recordWithdrawalWait updates the metrics for how long obsolete routes wait for their
// replacements. The caller must hold mu.
func (rib *ribOut) recordWithdrawalWait(now time.Time) {
	switch waiting := len(rib.obsolete) > 0; {
	case waiting && rib.withdrawalWaitSince.IsZero():
		rib.withdrawalWaitSince = now
	case !waiting && !rib.withdrawalWaitSince.IsZero():
		rib.counters.withdrawalWaits++
		rib.counters.withdrawalWaitTime += now.Sub(rib.withdrawalWaitSince)
		rib.withdrawalWaitSince = time.Time{}
	}
}

// canWithdraw reports whether the obsolete entry e may be withdrawn now. It may if no announcement
// with an overlapping destination is pending, so that the withdrawal leaves no gap in protection.
// It also may, despite a gap, if there is no session, if e.withdrawNow is set, or if the entry's
// deadline or NotAfter has passed.
func (rib *ribOut) canWithdraw(e *ribEntry, now time.Time) bool {
	if !rib.peer.established || e.withdrawNow {
		return true
	}
	overdue := !now.Before(rib.withdrawDeadlines[e]) || e.checked.Route.NotAfter <= rib.elapsed()
	return overdue || !rib.pendingDsts.overlaps(e.checked.Dst)
}

// forcedWithdrawalCount returns how many obsolete routes must be withdrawn before their
// replacements are sent. That is necessary when the router is full and no other update is in
// progress or possible; a brief gap in protection is then unavoidable. The argument withdrawn is
// the number of regular withdrawals in the current batch.
func (rib *ribOut) forcedWithdrawalCount(withdrawn int) int {
	updatesInProgress := withdrawn > 0 || len(rib.inflight) > 0
	nothingToExchange := rib.toAnnounce.Size == 0 || len(rib.obsolete) == 0
	if !rib.peer.established || updatesInProgress || nothingToExchange {
		return 0
	}
	// A route that replaces an entry with the same key needs no room.
	if rib.table[rib.toAnnounce.First().Route.Key] != nil {
		return 0
	}
	most := rib.assigned.router.MaxRoutes
	if len(rib.table) < most {
		f := rib.toAnnounce.First().Family()
		l := rib.limits.byFamily[f]
		if len(rib.withdrawing) > 0 || !isReached(l, rib.routesPerFamily()[f]) {
			return 0
		}
		most = l.Allowed
	}
	return min(rib.toAnnounce.Size, len(rib.obsolete), max(1, most/forcedWithdrawalDivisor))
}

// removeEntry deletes e from the table, and marks its withdrawal as queued if the session carries
// the route. The caller must hold mu, and must pass the returned announcement to the outbox.
func (rib *ribOut) removeEntry(e *ribEntry) *announcement {
	key := e.checked.Route.Key
	delete(rib.table, key)
	delete(rib.withdrawDeadlines, e)
	rib.tableSizes[e.checked.Family()]--
	rib.recordRemoval(e)
	if rib.peer.canCarryRoute(e.checked) {
		if rib.progress.queued.Load() <= 0 {
			rib.peer.lastProgress = time.Now()
		}
		rib.progress.markQueued(&e.announcement, withdrawQueued)
		rib.withdrawing[key] = &e.announcement
		rib.counters.withdrawn++
	} else {
		// The announcement may still be counted as queued from the last session.
		rib.progress.markUnqueued(&e.announcement, unsent)
	}
	return &e.announcement
}

// recordRemoval does the bookkeeping for an entry that leaves the table. If the router is known to
// accept the route, that is remembered (see rememberAcceptedRule). If the route was ever sent, it notes that
// the routes that the router retains from a lost session may differ from the table.
func (rib *ribOut) recordRemoval(e *ribEntry) {
	rib.suspects.rememberAcceptedRule(rib, e)
	rib.confirm.diverged = rib.confirm.diverged || e.announcement.sentAt.Load() != 0
}

// updateSettledRevision updates the confirmed revision, and sets settledRevision to the plan's
// revision if no work remains for it. Pending announcements count as work only while the session is
// established.
func (rib *ribOut) updateSettledRevision() {
	rib.mu.Lock()
	defer rib.mu.Unlock()
	rib.updateConfirmedRevision()
	loaded := rib.toAnnounce.Size == 0 || !rib.peer.established
	written := len(rib.inflight) == 0 || !rib.peer.established
	withdrawn := len(rib.obsolete) == 0 && len(rib.withdrawing) == 0
	settled := loaded && written && withdrawn
	if rib.peer.awaitingTurn == nil && settled {
		rib.settledRevision = rib.assigned.plan.Revision
	}
}
