package bgp

import (
	"time"

	"github.com/tidegate/tidegate/bgp/wanted"
)

// What is written may wait in the kernel for a router that reads nothing, megabytes of it. What the router has is what
// its side of the connection has acknowledged. Where the kernel does not say, what is written counts, and nothing better is known.

// outstanding is what the kernel says of a connection, in octets.
type outstanding struct {
	acknowledged uint64 // ever; not asked for if nothing waits
	waits        uint64 // written and not acknowledged, be it sent or not
}

// receipt is how far a router has acknowledged what it was told in a session.
type receipt struct {
	conn         *connection
	known        bool // the kernel says it
	last         outstanding
	blockedSince time.Time // since when something waits and nothing was acknowledged; zero: nothing does

	paid   uint64         // duties done, when it was looked last
	leftAt wanted.Instant // when the last one was seen to be done

	mark   uint64         // octets that were written by markAt; 0: none
	markAt wanted.Instant // of the elapsed clock
	until  wanted.Instant // all that was written by then is acknowledged
}

const (
	// receiptEvery is how often the kernel is asked while the router has not acknowledged all that it was told.
	receiptEvery = 25 * time.Millisecond
	// lateAfter is how late this process may be for its own timers without being short of processor time.
	lateAfter = 500 * time.Millisecond
)

// look asks the kernel; paid is how many duties are done. Time in which this process did not run counts for nothing.
func (r *receipt) look(now time.Time, at wanted.Instant, late bool, paid uint64) {
	if paid != r.paid {
		r.paid, r.leftAt = paid, at
	}
	o, known := r.conn.outstanding()
	r.known = known
	if !known {
		r.until, r.blockedSince = at, time.Time{}
		return
	}
	r.take(o, now, at, late)
}

// take takes what the kernel said.
func (r *receipt) take(o outstanding, now time.Time, at wanted.Instant, late bool) {
	switch {
	case o.waits == 0:
		r.until, r.mark = at, 0
	case r.mark != 0 && o.acknowledged >= r.mark:
		r.until, r.mark = r.markAt, 0
	}
	if o.waits > 0 && r.mark == 0 {
		r.mark, r.markAt = o.acknowledged+o.waits, at
	}
	switch {
	case o.waits == 0:
		r.blockedSince = time.Time{}
	case late || r.blockedSince.IsZero() || o.acknowledged != r.last.acknowledged:
		r.blockedSince = now
	}
	r.last = o
}

// has reports whether the router has what was written at that time.
func (r *receipt) has(at wanted.Instant) bool { return !r.known || at <= r.until }

// complete reports whether the router has all that has left.
func (r *receipt) complete() bool { return r.has(r.leftAt) && r.blockedSince.IsZero() }

// blocked is for how long the router has acknowledged nothing of what waits for it.
func (r *receipt) blocked(now time.Time) time.Duration {
	if r.blockedSince.IsZero() {
		return 0
	}
	return now.Sub(r.blockedSince)
}
