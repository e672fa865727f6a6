package bgp

import (
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tidegate/tidegate/bgp/internal/session"
	"github.com/tidegate/tidegate/bgp/wanted"
)

// change is something that a router is to be told.
type change struct {
	*announcement
	state sendState // announceQueued, withdrawQueued, or announceSent for a repetition that the router asked for
}

// overtaken reports whether c need not be sent, since a later change of its key follows. A withdrawal is always sent: what
// follows it may need the room.
func (c change) overtaken() bool {
	return c.state != withdrawQueued && c.announcement.state.Load() != c.state
}

// withdrawn is overtaken for the routes with which a session begins. One that is replaced is sent all the same: what replaces it comes
// after End-of-RIB, at which the router would drop the route that it has kept.
func (c change) withdrawn() bool { return c.announcement.state.Load() == withdrawQueued }

// outbox writes the changes of one session in order. It has a goroutine of its own, since a write waits for the router.
type outbox struct {
	conn     transport
	progress *sendProgress
	elapsed  func() wanted.Instant
	wrote    func() // called after each write
	woken    chan struct{}
	writing  atomic.Pointer[time.Time] // since when; nil between writes

	endSent   atomic.Bool
	defersEnd bool // End-of-RIB does not follow the first routes, but waits for addEnd

	mu      sync.Mutex // guards what follows
	waiting []change
	ends    bool   // End-of-RIB follows them
	endTurn func() // of the turn that queued them; nil if none did
}

const (
	// writeSize is how many changes are encoded and written together.
	writeSize = 512
	// slowWrite is how long a write takes that waits for the router. Other routers do not wait with it.
	slowWrite = 20 * time.Millisecond
)

// add queues changes, and never waits. The caller bounds how many wait: see window.
func (o *outbox) add(changes []change) {
	o.mu.Lock()
	o.waiting = append(o.waiting, changes...)
	o.mu.Unlock()
	select {
	case o.woken <- struct{}{}:
	default:
	}
}

// addEnd queues End-of-RIB.
func (o *outbox) addEnd() {
	o.mu.Lock()
	o.ends = true
	o.mu.Unlock()
	o.add(nil)
}

// keepTurn has endTurn called once all is written that was queued so far, or when a write waits for the router.
func (o *outbox) keepTurn(endTurn func()) {
	o.release()
	o.mu.Lock()
	o.endTurn = endTurn
	o.mu.Unlock()
	if since := o.writing.Load(); since != nil && time.Since(*since) >= slowWrite {
		o.release()
	}
	o.add(nil)
}

// release ends the turn, if there is one.
func (o *outbox) release() {
	o.mu.Lock()
	end := o.endTurn
	o.endTurn = nil
	o.mu.Unlock()
	if end != nil {
		end()
	}
}

// length is how many changes wait behind those that are being written.
func (o *outbox) length() int {
	o.mu.Lock()
	defer o.mu.Unlock()
	return len(o.waiting)
}

// run writes the routes with which the session begins, then End-of-RIB, then what is added, until stop is closed or it fails.
func (o *outbox) run(stop <-chan struct{}, first []change) {
	defer o.release()
	err := o.write(first, change.withdrawn)
	if err == nil && !o.defersEnd {
		err = o.writeEnd()
	}
	for err == nil {
		select {
		case <-stop:
			return
		case <-o.woken:
		}
		o.mu.Lock()
		changes := o.waiting
		ends := o.ends
		releases := o.endTurn != nil
		o.waiting, o.ends = nil, false
		o.mu.Unlock()
		if err = o.write(changes, change.overtaken); err == nil && ends {
			err = o.writeEnd()
		}
		if releases {
			o.release()
		}
	}
}

func (o *outbox) writeEnd() error {
	if err := o.conn.SendEndOfRIB(); err != nil {
		return err
	}
	o.progress.sent.Add(1) // so that the receipt covers it
	o.endSent.Store(true)
	o.wrote()
	return nil
}

func (o *outbox) write(changes []change, leaveOut func(change) bool) error {
	var updates []session.Update
	for part := range slices.Chunk(changes, writeSize) {
		part = slices.DeleteFunc(part, leaveOut)
		updates = updates[:0]
		// The router may get a part of a write that fails, and have ended the session because of it.
		at := o.elapsed()
		for _, c := range part {
			updates = append(updates, session.Update{Path: c.j.path, Withdraw: c.state == withdrawQueued, NextHop: c.nextHop()})
			if c.state == announceQueued {
				c.sentAt.Store(int64(at))
			}
		}
		o.writing.Store(new(time.Now()))
		slow := time.AfterFunc(slowWrite, o.release)
		err := o.conn.Send(updates)
		o.writing.Store(nil)
		if slow.Stop(); err != nil {
			return err
		}
		at = o.elapsed()
		for _, c := range part {
			o.progress.markSent(c, at)
		}
		o.wrote()
	}
	return nil
}
