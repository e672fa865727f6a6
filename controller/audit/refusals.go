package audit

import (
	"cmp"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// maxRefusalKeys is the number of pairs of principal and code that are counted separately in one
// minute. Further pairs share one counter. It also limits how many counters drain returns for a
// minute that has not ended yet.
const maxRefusalKeys = 256

// Refusals counts the calls that this node refused, by principal, code and minute, until the Writer
// writes the counts to the audit file. It is safe for concurrent use.
type Refusals struct {
	now   func() time.Time
	total atomic.Uint64

	mu     sync.Mutex // guards the fields below
	minute time.Time
	counts map[refusalKey]int
	// flushedEarly is the number of counters that drain has already returned for the current
	// minute.
	flushedEarly int
	pending      []Refusal // counts not yet returned by drain
}

type refusalKey struct{ by, code string }

// NewRefusals returns an empty Refusals. The function now must read the wall clock.
func NewRefusals(now func() time.Time) *Refusals {
	return &Refusals{now: now, counts: map[refusalKey]int{}}
}

// Note counts one refused call, under the caller's principal name and the refusal code. It stores
// nothing about the request.
func (r *Refusals) Note(by, code string) {
	r.total.Add(1)
	r.mu.Lock()
	defer r.mu.Unlock()
	r.advanceMinute()
	k := refusalKey{by, code}
	if _, known := r.counts[k]; !known && len(r.counts) >= maxRefusalKeys {
		k = refusalKey{"others", "others"}
	}
	r.counts[k]++
}

// advanceMinute starts a new minute if the current one has ended, after moving its counts to the
// field pending. The caller must hold mu.
func (r *Refusals) advanceMinute() {
	minute := r.now().UTC().Truncate(time.Minute)
	if minute.Equal(r.minute) {
		return
	}
	r.moveCountsToPending()
	r.minute = minute
	r.flushedEarly = 0
}

// moveCountsToPending moves the current counts to the field pending. It drops the oldest pending
// counts beyond a limit, in case drain is not called. The caller must hold mu.
func (r *Refusals) moveCountsToPending() {
	var out []Refusal
	for k, n := range r.counts {
		out = append(out, Refusal{Minute: r.minute, By: k.by, Code: k.code, Count: n})
	}
	slices.SortFunc(out, func(a, b Refusal) int { return cmp.Or(cmp.Compare(a.By, b.By), cmp.Compare(a.Code, b.Code)) })
	r.pending = append(r.pending, out...)
	r.pending = r.pending[max(0, len(r.pending)-8*maxRefusalKeys):]
	clear(r.counts)
}

// drain removes and returns the counts since the last call. For a minute that has not ended yet, it
// returns at most maxRefusalKeys counters in total and holds back the rest, so that a client that
// is refused continuously cannot fill the files. If the argument all is true, it holds nothing
// back.
func (r *Refusals) drain(all bool) []Refusal {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.advanceMinute()
	if all || r.flushedEarly+len(r.counts) <= maxRefusalKeys {
		r.flushedEarly += len(r.counts)
		r.moveCountsToPending()
	}
	out := r.pending
	r.pending = nil
	return out
}
