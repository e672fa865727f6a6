package bgp

import (
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tidegate/tidegate/bgp/internal/session"
	"github.com/tidegate/tidegate/bgp/wanted"
)

// queuedUpdate is an announcement or withdrawal that waits in an outbox.
type queuedUpdate struct {
	*announcement
	// state is announceQueued, withdrawQueued, or announceSent for a route that is sent again after
	// a ROUTE-REFRESH.
	state sendState
}

// isSuperseded reports whether c can be skipped because a later update for the same key follows. A
// withdrawal is never skipped, because later announcements may need the room that it frees on the
// router.
func (c queuedUpdate) isSuperseded() bool {
	return c.state != withdrawQueued && c.announcement.state.Load() != c.state
}

// hasWithdrawalQueued reports whether a withdrawal of c's route is queued. The initial table of a
// session skips only such updates, and not all superseded ones. A replaced route must still be
// sent, because its replacement comes after End-of-RIB, when the router would already have dropped
// the copy that it retained from the previous session.
func (c queuedUpdate) hasWithdrawalQueued() bool {
	return c.announcement.state.Load() == withdrawQueued
}

// outbox writes the updates of one session in order. It has its own goroutine, because a write
// blocks while the router does not read.
type outbox struct {
	conn     transport
	progress *sendProgress
	elapsed  func() wanted.Instant
	onWrite  func() // called after each write
	woken    chan struct{}
	// writeStartedAt is the start time of the current write, or nil between writes.
	writeStartedAt atomic.Pointer[time.Time]

	endOfRIBSent atomic.Bool
	// defersEndOfRIB is true if End-of-RIB waits for addEndOfRIB instead of directly following the
	// initial table.
	defersEndOfRIB bool

	mu      sync.Mutex // guards the fields below
	waiting []queuedUpdate
	// endOfRIBQueued is true if End-of-RIB must be sent after the waiting updates.
	endOfRIBQueued bool
	// endTurn ends the turn for bulk work (see turnQueue) in which the waiting updates were queued.
	// It is nil if the outbox holds no turn.
	endTurn func()
}

const (
	// updatesPerWrite is the maximum number of updates that are encoded and written together.
	updatesPerWrite = 512
	// slowWrite is the duration after which a write counts as blocked by the router. The outbox
	// then gives up its turn for bulk work (see turnQueue), so that other routers do not have to
	// wait too.
	slowWrite = 20 * time.Millisecond
)

// add queues updates without blocking. The caller limits the length of the queue; see outboxWindow.
func (o *outbox) add(changes []queuedUpdate) {
	o.mu.Lock()
	o.waiting = append(o.waiting, changes...)
	o.mu.Unlock()
	select {
	case o.woken <- struct{}{}:
	default:
	}
}

// addEndOfRIB queues End-of-RIB after the updates that are already queued.
func (o *outbox) addEndOfRIB() {
	o.mu.Lock()
	o.endOfRIBQueued = true
	o.mu.Unlock()
	o.add(nil)
}

// holdTurnUntilWritten keeps the worker's turn for bulk work (see turnQueue) until all updates
// queued so far are written, and then calls endTurn. It calls endTurn earlier if a write blocks for
// slowWrite.
func (o *outbox) holdTurnUntilWritten(endTurn func()) {
	o.releaseTurn()
	o.mu.Lock()
	o.endTurn = endTurn
	o.mu.Unlock()
	if since := o.writeStartedAt.Load(); since != nil && time.Since(*since) >= slowWrite {
		o.releaseTurn()
	}
	o.add(nil)
}

// releaseTurn ends the turn for bulk work (see turnQueue) that the outbox holds, if any.
func (o *outbox) releaseTurn() {
	o.mu.Lock()
	end := o.endTurn
	o.endTurn = nil
	o.mu.Unlock()
	if end != nil {
		end()
	}
}

// length returns the number of queued updates, excluding those that the writer has already picked
// up.
func (o *outbox) length() int {
	o.mu.Lock()
	defer o.mu.Unlock()
	return len(o.waiting)
}

// run is the outbox's write loop. It writes the initial table, given as the argument first, then
// End-of-RIB unless that is deferred, and then the updates that are added later. It returns when
// stop is closed or a write fails.
func (o *outbox) run(stop <-chan struct{}, first []queuedUpdate) {
	defer o.releaseTurn()
	err := o.write(first, queuedUpdate.hasWithdrawalQueued)
	if err == nil && !o.defersEndOfRIB {
		err = o.writeEndOfRIB()
	}
	for err == nil {
		select {
		case <-stop:
			return
		case <-o.woken:
		}
		o.mu.Lock()
		changes := o.waiting
		ends := o.endOfRIBQueued
		releases := o.endTurn != nil
		o.waiting, o.endOfRIBQueued = nil, false
		o.mu.Unlock()
		if err = o.write(changes, queuedUpdate.isSuperseded); err == nil && ends {
			err = o.writeEndOfRIB()
		}
		if releases {
			o.releaseTurn()
		}
	}
}

func (o *outbox) writeEndOfRIB() error {
	if err := o.conn.SendEndOfRIB(); err != nil {
		return err
	}
	// Count End-of-RIB as an update, so that ackTracker waits for its acknowledgement.
	o.progress.sent.Add(1)
	o.endOfRIBSent.Store(true)
	o.onWrite()
	return nil
}

// write sends changes in chunks of updatesPerWrite, omitting those for which skip returns true, and
// records when each one was sent.
func (o *outbox) write(changes []queuedUpdate, skip func(queuedUpdate) bool) error {
	var updates []session.Update
	for part := range slices.Chunk(changes, updatesPerWrite) {
		part = slices.DeleteFunc(part, skip)
		updates = updates[:0]
		// Record the send time before the write. If the write fails, the router may still have
		// received part of it, and may have ended the session for that reason.
		at := o.elapsed()
		for _, c := range part {
			updates = append(updates, session.Update{Path: c.checked.Path, Withdraw: c.state == withdrawQueued, NextHop: c.nextHop()})
			if c.state == announceQueued {
				c.sentAt.Store(int64(at))
			}
		}
		o.writeStartedAt.Store(new(time.Now()))
		slow := time.AfterFunc(slowWrite, o.releaseTurn)
		err := o.conn.Send(updates)
		o.writeStartedAt.Store(nil)
		slow.Stop()
		if err != nil {
			return err
		}
		at = o.elapsed()
		for _, c := range part {
			o.progress.markSent(c, at)
		}
		o.onWrite()
	}
	return nil
}
