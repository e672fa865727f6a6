package bgp

import (
	"slices"
	"time"

	"github.com/tidegate/tidegate/bgp/wanted"
)

const (
	// batchSize is the maximum number of announcements that are queued at once. The worker checks
	// for a newer plan between batches.
	batchSize = 1000
	// outboxWindow is the number of waiting updates in the outbox at which no more announcements
	// are queued. It bounds the queue for a router that does not read, and thus how long an urgent
	// rule waits behind others after the initial table.
	window = 4096
	// refusedRouteWait is the longest time that the withdrawal of a rule waits for its replacement
	// if the current guard would refuse that rule.
	violatorWait = time.Second
	// supersededWait is the longest time that any other withdrawal waits for the rule's
	// replacement, so that a paced or slow router does not keep an unwanted rule for long. No
	// withdrawal waits beyond the rule's own NotAfter.
	supersededWait = 5 * time.Second
	// forcedWithdrawalDivisor determines how many routes are withdrawn at once to make room on a
	// full router: the router's limit divided by this number.
	forcedShare = 10
)

// pruneCompletedUpdates polls the TCP acknowledgements, and removes the updates that have been
// written or acknowledged from inflight, unacked and withdrawing.
func (rib *ribOut) reap(now time.Time) {
	rib.mu.Lock()
	defer rib.mu.Unlock()
	if rib.peer.established {
		sent := rib.progress.sent.Load() // The counter must be read before the clock.
		rib.peer.receipt.look(now, rib.elapsed(), rib.late, sent)
	}
	// Check only the heads of the lists, because this runs at every step and a slow router may have
	// its whole table in them.
	for ; len(rib.inflight) > 0 && rib.inflight[0].a.state.Load() != announceQueued; rib.inflight = rest(rib.inflight) {
		rib.uncover(rib.inflight[0])
	}
	for len(rib.unread) > 0 && !rib.unread[0].unread(rib.peer) {
		rib.unread = rest(rib.unread)
	}
	for key, a := range rib.leaving {
		switch a.state.Load() {
		case withdrawQueued:
			continue
		case withdrawSent:
			if !rib.peer.receipt.has(wanted.Instant(a.withdrawnAt.Load())) {
				continue
			}
		}
		delete(rib.leaving, key)
	}
}

// dropFirst returns list without its first element, which it sets to nil. It returns nil instead of
// an empty slice, so that the backing array can be freed.
func rest[T any](list []*T) []*T {
	if list[0] = nil; len(list) == 1 {
		return nil
	}
	return list[1:]
}

// announceBatch queues the next batch of announcements, as many as pacing, the router's limits and
// outboxWindow allow. It reports whether another batch can follow immediately.
func (rib *ribOut) announceSome(now time.Time) bool {
	rib.mu.Lock()
	batch := rib.nextBatch(now)
	rib.mu.Unlock()
	rib.send(batch, announceQueued)
	return len(batch) > 0 && rib.todo.size > rib.backlog
}

// addToOutbox adds one update with state d to the outbox for each announcement in batch. It does
// nothing if there is no session.
func (rib *ribOut) send(batch []*announcement, d sendState) {
	if rib.peer.outbox == nil || len(batch) == 0 {
		return
	}
	changes := make([]change, len(batch))
	for i, a := range batch {
		changes[i] = change{a, d}
	}
	rib.peer.outbox.add(changes)
}

// serveRouteRefresh queues the next batch of routes that the router has requested with a
// ROUTE-REFRESH. It works in batches so that other updates do not have to wait for the whole table.
func (rib *ribOut) repeat() {
	s := rib.peer
	if len(s.repeats) == 0 && len(s.refresh) > 0 {
		for _, e := range rib.table {
			if slices.Contains(s.refresh, e.j.family()) {
				s.repeats = append(s.repeats, &e.a)
			}
		}
		s.refresh = nil
	}
	if len(s.repeats) == 0 || s.outbox.length() >= batchSize {
		return
	}
	size := min(batchSize, len(s.repeats))
	rib.send(s.repeats[:size], announceSent)
	if s.repeats = s.repeats[size:]; len(s.repeats) == 0 {
		s.repeats = nil
	}
}

// nextBatch moves the most urgent routes of toAnnounce into the table, as far as pacing and the
// router's limits allow, and returns their announcements. The caller must hold mu.
func (rib *ribOut) nextBatch(now time.Time) []*announcement {
	batch := rib.overdue()
	rib.backlog = max(0, rib.backlog-len(batch))
	limit := min(batchSize, len(batch)+rib.todo.size-rib.backlog)
	if rib.peer.established {
		limit = min(limit, window-rib.peer.outbox.length())
	}
	limit = rib.pace.available(limit, now)
	has := rib.has()
	for len(batch) < limit {
		j := rib.todo.first()
		old := rib.table[j.route.Key]
		if old == nil {
			f := j.family()
			if len(rib.table) >= rib.assigned.router.MaxRoutes || rib.limits.byFamily[f].reached(has[f]) {
				break
			}
			has[f]++
		}
		batch = append(batch, rib.load(old, rib.todo.pop()))
	}
	rib.pace.take(len(batch))
	return batch
}

// addToTable creates an entry for j that replaces old, which may be nil. The caller must pass the
// returned announcement to the outbox.
func (rib *ribOut) load(old *entry, j *judged) *announcement {
	e := newEntry(j, &rib.assigned.router)
	e.seen = rib.sweep
	rib.replace(old, e)
	return &e.a
}

// replaceExpiredRoutes moves those routes from toAnnounce into the table that replace an entry past
// its NotAfter, and returns their announcements. They bypass pacing, because the router would
// otherwise keep enforcing the expired rule. They still consume tokens, which delays later
// announcements. The caller must hold mu.
func (rib *ribOut) overdue() []*announcement {
	if len(rib.outdated) == 0 || !rib.peer.established {
		return nil
	}
	at := rib.elapsed()
	var due []*judged
	rib.outdated = slices.DeleteFunc(rib.outdated, func(e *entry) bool {
		key := e.j.route.Key
		if rib.table[key] != e {
			return true // The entry has already been replaced.
		}
		if e.j.route.NotAfter > at {
			return false
		}
		due = append(due, rib.planned(key))
		return true
	})
	slices.SortFunc(due, mostUrgent)
	var batch []*announcement
	for _, j := range due {
		rib.todo.remove(j)
		batch = append(batch, rib.load(rib.table[j.route.Key], j))
	}
	return batch
}

// replaceEntry stores e in the table in place of old, which may be nil. If the session is
// established, it marks the announcement of e as queued.
func (rib *ribOut) replace(old, e *entry) {
	key := e.j.route.Key
	if old != nil {
		rib.progress.release(&old.a, superseded)
		rib.retire(old)
		rib.uncover(old)
		old.seen = 0
	} else {
		rib.inTable[e.j.family()]++
	}
	if a := rib.leaving[key]; a != nil {
		rib.progress.release(a, superseded)
		delete(rib.leaving, key)
	}
	rib.table[key] = e
	if rib.peer.established {
		if rib.progress.queued.Load() <= 0 {
			rib.peer.lastProgress = time.Now()
		}
		rib.progress.enqueue(&e.a, announceQueued)
		// The destination was added to pendingDsts for toAnnounce, and the entry now owns that
		// count.
		e.covers = true
		rib.inflight, rib.unread = append(rib.inflight, e), append(rib.unread, e)
		rib.counts.announced++
	} else {
		rib.coverage.remove(e.j.dst)
	}
}

// withdrawReadyRoutes queues the withdrawals of the obsolete routes that need not wait any longer,
// and of those that must make room on a full router.
func (rib *ribOut) withdrawSome(now time.Time) {
	rib.mu.Lock()
	var batch []*announcement
	rib.obsolete = slices.DeleteFunc(rib.obsolete, func(e *entry) bool {
		if !rib.mayLeave(e, now) {
			return false
		}
		batch = append(batch, rib.remove(e))
		return true
	})
	if force := rib.forceCount(len(batch)); force > 0 {
		for _, e := range rib.obsolete[:force] {
			batch = append(batch, rib.remove(e))
		}
		rib.obsolete = rib.obsolete[force:]
		rib.counts.forced += uint64(force)
	}
	rib.timePhase(now)
	rib.mu.Unlock()
	rib.send(slices.DeleteFunc(batch, func(a *announcement) bool { return !rib.peer.carries(a.j) }), withdrawQueued)
}

// recordWithdrawalWait updates the metrics for how long obsolete routes wait for their
// replacements. The caller must hold mu.
func (rib *ribOut) timePhase(now time.Time) {
	switch waiting := len(rib.obsolete) > 0; {
	case waiting && rib.phaseSince.IsZero():
		rib.phaseSince = now
	case !waiting && !rib.phaseSince.IsZero():
		rib.counts.phaseWaits++
		rib.counts.phaseWaited += now.Sub(rib.phaseSince)
		rib.phaseSince = time.Time{}
	}
}

// canWithdraw reports whether the obsolete entry e may be withdrawn now. That is the case if no
// overlapping announcement is pending, so that the withdrawal leaves no gap in protection, or if it
// must not wait any longer in spite of a gap.
func (rib *ribOut) mayLeave(e *entry, now time.Time) bool {
	if !rib.peer.established || e.hurry {
		return true
	}
	overdue := !now.Before(rib.deadlines[e]) || e.j.route.NotAfter <= rib.elapsed()
	return overdue || !rib.coverage.overlaps(e.j.dst)
}

// forcedWithdrawalCount returns how many obsolete routes must be withdrawn before their
// replacements are sent. That is necessary when the router is full and no other update is in
// progress or possible; a gap of one message is then unavoidable. withdrawn is the number of
// regular withdrawals in the current batch.
func (rib *ribOut) forceCount(leaving int) int {
	updatesInProgress := leaving > 0 || len(rib.inflight) > 0
	nothingToExchange := rib.todo.size == 0 || len(rib.obsolete) == 0
	if !rib.peer.established || updatesInProgress || nothingToExchange {
		return 0
	}
	// A route that replaces an entry with the same key needs no room.
	if rib.table[rib.todo.first().route.Key] != nil {
		return 0
	}
	most := rib.assigned.router.MaxRoutes
	if len(rib.table) < most {
		f := rib.todo.first().family()
		l := rib.limits.byFamily[f]
		if len(rib.leaving) > 0 || !l.reached(rib.has()[f]) {
			return 0
		}
		most = l.most
	}
	return min(rib.todo.size, len(rib.obsolete), max(1, most/forcedShare))
}

// removeEntry deletes e from the table, and marks its withdrawal as queued if the session carries
// the route. The caller must hold mu, and must pass the returned announcement to the outbox.
func (rib *ribOut) remove(e *entry) *announcement {
	key := e.j.route.Key
	delete(rib.table, key)
	delete(rib.deadlines, e)
	rib.inTable[e.j.family()]--
	rib.retire(e)
	if rib.peer.carries(e.j) {
		if rib.progress.queued.Load() <= 0 {
			rib.peer.lastProgress = time.Now()
		}
		rib.progress.enqueue(&e.a, withdrawQueued)
		rib.leaving[key] = &e.a
		rib.counts.withdrawn++
	} else {
		// The announcement may still be counted as queued from the last session.
		rib.progress.release(&e.a, unsent)
	}
	return &e.a
}

// recordRemoval does the bookkeeping for an entry that leaves the table. It saves the proof that
// the router accepted the route, and records that a router without a session may still hold it.
func (rib *ribOut) retire(e *entry) {
	rib.suspicion.keepProof(rib, e)
	rib.confirm.diverged = rib.confirm.diverged || e.a.sentAt.Load() != 0
}

// updateSettledRevision updates the confirmed revision, and sets settledRevision to the plan's
// revision if no work remains for it.
func (rib *ribOut) conclude() {
	rib.mu.Lock()
	defer rib.mu.Unlock()
	rib.confirmSent()
	loaded := rib.todo.size == 0 || !rib.peer.established
	written := len(rib.inflight) == 0 || !rib.peer.established
	withdrawn := len(rib.obsolete) == 0 && len(rib.leaving) == 0
	settled := loaded && written && withdrawn
	if rib.peer.awaitsTurn == nil && settled {
		rib.reached = rib.assigned.plan.revision
	}
}
