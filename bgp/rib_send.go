package bgp

import (
	"slices"
	"time"

	"github.com/tidegate/tidegate/bgp/wanted"
)

const (
	// batchSize is how many rules are handed over at once; between two batches a newer plan is looked for.
	batchSize = 1000
	// window is how many changes may wait in the outbox before more are announced. It bounds what waits for a router
	// that does not read, and with it how long an urgent rule waits behind others once the session has got its table.
	window = 4096
	// violatorWait is how long a rule that the newest guard would refuse may wait for what replaces it.
	violatorWait = time.Second
	// supersededWait is how long any other withdrawal waits at most for what replaces the rule: a paced or slow router
	// must not keep for long what nobody wants any more. No withdrawal waits beyond the rule's own NotAfter.
	supersededWait = 5 * time.Second
	// forcedShare is the part of a full router's budget that is withdrawn at once to make room, as a divisor.
	forcedShare = 10
)

// reap takes notice of what has left, and of what the router has acknowledged.
func (rib *ribOut) reap(now time.Time) {
	rib.mu.Lock()
	defer rib.mu.Unlock()
	if rib.peer.established {
		sent := rib.progress.sent.Load() // before the clock is read
		rib.peer.receipt.look(now, rib.elapsed(), rib.late, sent)
	}
	// Only the heads are looked at: a router that reads slowly has a whole table here, and this runs at each step.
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

// rest is a list without its head. An empty one takes no memory, however long it was.
func rest[T any](list []*T) []*T {
	if list[0] = nil; len(list) == 1 {
		return nil
	}
	return list[1:]
}

// announceSome hands over the next announcements, as many as pacing, the router's budget and the window allow. It
// reports whether more can follow at once.
func (rib *ribOut) announceSome(now time.Time) bool {
	rib.mu.Lock()
	batch := rib.nextBatch(now)
	rib.mu.Unlock()
	rib.send(batch, announceQueued)
	return len(batch) > 0 && rib.todo.size > rib.backlog
}

// send puts announcements into the outbox, if there is a session.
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

// repeat announces once more what the router has asked for again, a batch at a time, so that changes need not wait for all of it.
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

// nextBatch moves the head of todo into the table. It runs under mu.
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

// load puts j into the table in place of old, which may be nil. The caller hands it over.
func (rib *ribOut) load(old *entry, j *judged) *announcement {
	e := newEntry(j, &rib.assigned.router)
	e.seen = rib.sweep
	rib.replace(old, e)
	return &e.a
}

// overdue moves those of todo into the table that take the place of a rule whose time has passed. They wait for nothing,
// since the router would act on the old rule meanwhile; what comes after them pays for it by the pace. It runs under mu.
func (rib *ribOut) overdue() []*announcement {
	if len(rib.outdated) == 0 || !rib.peer.established {
		return nil
	}
	at := rib.elapsed()
	var due []*judged
	rib.outdated = slices.DeleteFunc(rib.outdated, func(e *entry) bool {
		key := e.j.route.Key
		if rib.table[key] != e {
			return true // replaced meanwhile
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

// replace puts e into the table in place of old, which may be nil.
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
		e.covers = true // todo's count of it goes over to the entry
		rib.inflight, rib.unread = append(rib.inflight, e), append(rib.unread, e)
		rib.counts.announced++
	} else {
		rib.coverage.remove(e.j.dst)
	}
}

// withdrawSome hands over the withdrawals that need not wait any longer.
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

// timePhase measures how long obsolete rules wait for what replaces them. It runs under mu.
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

// mayLeave reports whether obsolete e can be withdrawn without a gap, or must be in spite of one.
func (rib *ribOut) mayLeave(e *entry, now time.Time) bool {
	if !rib.peer.established || e.hurry {
		return true
	}
	overdue := !now.Before(rib.deadlines[e]) || e.j.route.NotAfter <= rib.elapsed()
	return overdue || !rib.coverage.overlaps(e.j.dst)
}

// forceCount is how many obsolete rules have to make room although what replaces them has not left: when the router
// is full, nothing else can leave and nothing is on its way. A gap of one message cannot be avoided then.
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

// remove takes e out of the table. It runs under mu; the caller hands the withdrawal over.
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
		rib.progress.release(&e.a, unsent) // the last session may have owed it
	}
	return &e.a
}

// retire notes that e leaves the table. A router without a session may still hold it.
func (rib *ribOut) retire(e *entry) {
	rib.suspicion.keepProof(rib, e)
	rib.confirm.diverged = rib.confirm.diverged || e.a.sentAt.Load() != 0
}

// conclude notes the revision if nothing of it is left to do.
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
