package bgprouter

import (
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
)

// Change records that a session announced or lost the route for a key.
type Change struct {
	At time.Time
	// Seq is the sequence number of the Update that caused the change. It is 0 if the route was
	// removed with its session or as a stale route of a whole family.
	Seq      uint64
	Session  SessionID
	Announce bool // false if withdrawn or otherwise lost
}

// Interval is a span of time. A zero End means that it has not ended.
type Interval struct{ Start, End time.Time }

const defaultHistoryLimit = 500_000

// history stores the most recent Changes of all keys, up to limit in total.
type history struct {
	limit int
	lives map[flowspec.Key]*life
	// order holds the key of each stored Change, oldest first, starting at index first.
	order []flowspec.Key
	first int
}

func newHistory(limit int) history { return history{limit: limit, lives: make(map[flowspec.Key]*life)} }

// forKey returns the history of k, which is empty for an unknown key. The caller must not modify
// it.
func (h *history) of(k flowspec.Key) *life {
	if l := h.lives[k]; l != nil {
		return l
	}
	return &life{}
}

// add records c for k, and drops the oldest Change if the limit is exceeded.
func (h *history) add(k flowspec.Key, c Change) {
	l := h.lives[k]
	if l == nil {
		l = &life{}
		h.lives[k] = l
	}
	l.kept = append(l.kept, c)
	h.order = append(h.order, k)
	if len(h.order)-h.first <= h.limit {
		return
	}
	oldest := h.order[h.first]
	h.first++
	if h.first > len(h.order)/2 {
		h.order = append(h.order[:0], h.order[h.first:]...)
		h.first = 0
	}
	if l := h.lives[oldest]; l.forget() {
		delete(h.lives, oldest)
	}
}

// keyHistory holds the stored Changes of one key, and the key's state before the first of them.
type life struct {
	before presence
	kept   []Change
}

// dropOldest folds the oldest Change into the initial state. It reports whether the history can be
// deleted, because no Change and no announcement is left.
func (l *life) forget() bool {
	l.before.take(l.kept[0])
	l.kept = l.kept[1:]
	return len(l.kept) == 0 && len(l.before.up) == 0
}

// absentIntervals returns the intervals after the first announcement in which no session announced
// the key.
func (l *life) absent() []Interval {
	now := presence{since: l.before.since, up: make(map[SessionID]bool, len(l.before.up))}
	for id := range l.before.up {
		now.up[id] = true
	}
	var out []Interval
	for _, c := range l.kept {
		if gap, ended := now.take(c); ended {
			out = append(out, gap)
		}
	}
	if !now.since.IsZero() {
		out = append(out, Interval{Start: now.since})
	}
	return out
}

// presence records which sessions announce a key at one point in time.
type presence struct {
	up map[SessionID]bool
	// absentSince is the time at which the last session lost the key. It is zero if the key is
	// announced or has never been announced.
	since time.Time
}

// apply updates p with c. If c ends an interval in which the key was absent, it returns that
// interval and true.
func (p *presence) take(c Change) (gap Interval, ended bool) {
	before := len(p.up)
	if !c.Announce {
		delete(p.up, c.Session)
		if before > 0 && len(p.up) == 0 {
			p.since = c.At
		}
		return gap, false
	}
	if p.up == nil {
		p.up = make(map[SessionID]bool, 1)
	}
	p.up[c.Session] = true
	if p.since.IsZero() {
		return gap, false
	}
	gap = Interval{p.since, c.At}
	p.since = time.Time{}
	return gap, true
}
