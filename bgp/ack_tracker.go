package bgp

import (
	"time"

	"github.com/tidegate/tidegate/bgp/internal/session"
	"github.com/tidegate/tidegate/bgp/wanted"
)

// Data that was written to a socket may remain in the kernel, megabytes of it, if the router does
// not read. An update therefore counts as received only when the router's TCP stack has
// acknowledged it. If the kernel does not report acknowledgements, written data counts as received,
// since no better information exists.

// ackTracker tracks how much of the data sent in a session the router has acknowledged at the TCP
// level.
type ackTracker struct {
	conn  transport
	known bool // the kernel reports the send queue
	last  session.SendQueue
	// blockedSince is the time since which data has been pending without a new TCP acknowledgement.
	// It is reset to the current time when the worker's timer fires late, because the stall may
	// then be this process's fault. It is zero if no data is pending, or if the kernel does not
	// report the send queue.
	blockedSince time.Time

	// updatesSent is the number of updates that had been written at the last poll.
	updatesSent uint64
	// lastWriteAt is the time of the last poll at which updatesSent had changed.
	lastWriteAt wanted.Instant

	// mark is the total number of bytes that had been written at the time markAt. Once the router
	// has acknowledged that many bytes, ackedUntil advances to markAt. It is 0 if no mark is set.
	mark uint64
	// markAt is the time, on the boot-time monotonic clock, at which the field mark was set.
	markAt wanted.Instant
	// ackedUntil is the time up to which all written data has been acknowledged.
	ackedUntil wanted.Instant
}

const (
	// ackPollInterval is how often the kernel's send queue is polled while the router has not
	// acknowledged all data.
	ackPollInterval = 25 * time.Millisecond
	// maxTimerDelay is how late a worker's timer may fire before this process counts as short of
	// CPU time.
	maxTimerDelay = 500 * time.Millisecond
)

// poll reads the connection's send queue from the kernel and updates the tracker. The argument sent
// is the total number of updates written. The argument late is true if this process did not run on
// time; the time since the last poll then does not count as blocked.
func (r *ackTracker) poll(now time.Time, at wanted.Instant, late bool, sent uint64) {
	if sent != r.updatesSent {
		r.updatesSent, r.lastWriteAt = sent, at
	}
	queue, known := r.conn.Unacknowledged()
	r.known = known
	if !known {
		r.ackedUntil, r.blockedSince = at, time.Time{}
		return
	}
	r.recordSendQueue(queue, now, at, late)
}

// recordSendQueue updates ackedUntil and blockedSince from a reading of the kernel's send queue.
func (r *ackTracker) recordSendQueue(queue session.SendQueue, now time.Time, at wanted.Instant, late bool) {
	switch {
	case queue.Pending == 0:
		r.ackedUntil, r.mark = at, 0
	case r.mark != 0 && queue.Acknowledged >= r.mark:
		r.ackedUntil, r.mark = r.markAt, 0
	}
	if queue.Pending > 0 && r.mark == 0 {
		r.mark, r.markAt = queue.Acknowledged+queue.Pending, at
	}
	switch {
	case queue.Pending == 0:
		r.blockedSince = time.Time{}
	case late || r.blockedSince.IsZero() || queue.Acknowledged != r.last.Acknowledged:
		r.blockedSince = now
	}
	r.last = queue
}

// isAcked reports whether the router has acknowledged all data written up to the given time. It
// returns true if the kernel does not report acknowledgements.
func (r *ackTracker) isAcked(at wanted.Instant) bool { return !r.known || at <= r.ackedUntil }

// allAcked reports whether the router had acknowledged all written data at the last poll.
func (r *ackTracker) allAcked() bool { return r.isAcked(r.lastWriteAt) && r.blockedSince.IsZero() }

// blockedFor returns how long data has been pending without any new acknowledgement from the
// router.
func (r *ackTracker) blockedFor(now time.Time) time.Duration {
	if r.blockedSince.IsZero() {
		return 0
	}
	return now.Sub(r.blockedSince)
}
