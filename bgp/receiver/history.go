package receiver

import (
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
)

// Change records that a session announced or lost the route for a key.
type Change struct {
	At time.Time
	// Seq is the sequence number of the Update that caused the change. It is 0 if no UPDATE named
	// the route: if its session ended, or if stale routes were removed in bulk.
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
	byKey map[flowspec.Key]*keyHistory
	// order holds the key of each stored Change, oldest first. The field first is the index of the
	// oldest entry that is still in use.
	order []flowspec.Key
	first int
}

func newHistory(limit int) history {
	return history{limit: limit, byKey: make(map[flowspec.Key]*keyHistory)}
}

// forKey returns the history of k, which is empty for an unknown key. The caller must not modify
// it.
func (h *history) forKey(k flowspec.Key) *keyHistory {
	if l := h.byKey[k]; l != nil {
		return l
	}
	return &keyHistory{}
}

// add records c for k, and drops the oldest Change if the limit is exceeded.
func (h *history) add(k flowspec.Key, c Change) {
	l := h.byKey[k]
	if l == nil {
		l = &keyHistory{}
		h.byKey[k] = l
	}
	l.changes = append(l.changes, c)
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
	if l := h.byKey[oldest]; l.dropOldest() {
		delete(h.byKey, oldest)
	}
}

// keyHistory holds the stored Changes of one key, and the key's state before the first of them.
type keyHistory struct {
	before  presence
	changes []Change
}

// dropOldest removes the oldest Change and applies it to the key's initial state. It reports
// whether the history can be deleted, because no Change is left and no session announces the key.
func (l *keyHistory) dropOldest() bool {
	l.before.apply(l.changes[0])
	l.changes = l.changes[1:]
	return len(l.changes) == 0 && len(l.before.announcers) == 0
}

// absentIntervals returns the intervals after the first announcement in which no session announced
// the key.
func (l *keyHistory) absentIntervals() []Interval {
	now := presence{absentSince: l.before.absentSince, announcers: make(map[SessionID]bool, len(l.before.announcers))}
	for id := range l.before.announcers {
		now.announcers[id] = true
	}
	var out []Interval
	for _, c := range l.changes {
		if gap, ended := now.apply(c); ended {
			out = append(out, gap)
		}
	}
	if !now.absentSince.IsZero() {
		out = append(out, Interval{Start: now.absentSince})
	}
	return out
}

// presence records which sessions announce a key at one point in time.
type presence struct {
	announcers map[SessionID]bool
	// absentSince is the time at which the last session lost the key. It is zero if the key is
	// announced or has never been announced.
	absentSince time.Time
}

// apply updates p with c. If c ends an interval in which the key was absent, it returns that
// interval and true.
func (p *presence) apply(c Change) (gap Interval, ended bool) {
	before := len(p.announcers)
	if !c.Announce {
		delete(p.announcers, c.Session)
		if before > 0 && len(p.announcers) == 0 {
			p.absentSince = c.At
		}
		return gap, false
	}
	if p.announcers == nil {
		p.announcers = make(map[SessionID]bool, 1)
	}
	p.announcers[c.Session] = true
	if p.absentSince.IsZero() {
		return gap, false
	}
	gap = Interval{p.absentSince, c.At}
	p.absentSince = time.Time{}
	return gap, true
}
