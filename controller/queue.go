package controller

import (
	"iter"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
)

const (
	// maxSources limits the number of sources that may have queued work at the same time.
	maxSources = 256
	// maxChunkSignals is the maximum number of signals in a signalChunk, and thus the most that are
	// decided for one source before the next source has its turn. A turn also ends when its batch
	// ends.
	maxChunkSignals = 256
	// maxBatchSignals and maxBatchWrites limit the work in one batch.
	maxBatchSignals = 4096
	maxBatchWrites  = 128
)

// workClaim resolves the race for a queued item between the decider, which acquires it, and the
// caller, which may cancel it. Only one of them succeeds.
type workClaim struct{ v atomic.Int32 }

func (c *workClaim) acquire() bool { return c.v.CompareAndSwap(0, 1) }
func (c *workClaim) cancel() bool  { return c.v.CompareAndSwap(0, 2) }
func (c *workClaim) release()      { c.v.Store(0) }

// queuedWrite is a Command that is waiting in the queue or being decided.
type queuedWrite struct {
	workClaim
	cmd    Command
	digest [32]byte
	// resultStored is true if the write changed nothing, and that result was stored under its
	// request ID.
	resultStored bool
	out          Outcome
	err          error
	done         chan struct{}
}

func (w *queuedWrite) finish(out Outcome, err error) {
	w.out, w.err = out, err
	close(w.done)
}

// signalChunk is a part of one Report call: some signals from one source, and their verdicts.
type signalChunk struct {
	workClaim
	by      record.Principal
	signals []attack.Signal
	// verdicts is parallel to signals. The decider writes to it until done is closed.
	verdicts []record.Verdict
	next     int // index of the first undecided signal
	// hadTurn is true if the chunk has used up its source's turn: it came first in the previous
	// batch, and some of its signals were decided.
	hadTurn bool
	err     error
	done    chan struct{}
}

func (r *signalChunk) finish(err error) {
	r.err = err
	close(r.done)
}

// finishWithRetry gives the remaining signals the verdict Retry and completes the chunk. Repeated
// signals are recognised, so this is safe even if they were already committed.
func (r *signalChunk) finishWithRetry() {
	for i := r.next; i < len(r.verdicts); i++ {
		r.verdicts[i] = record.Verdict{Kind: record.Retry, RetryAfter: time.Second, Reason: reason.Reason{
			Code: reason.LeaderLost, Text: "the leader changed while the signal was being evaluated: send it again",
		}}
	}
	r.finish(nil)
}

// fairQueue holds one queue per source and serves them round-robin, so that a flooding source
// delays each other source by only one turn.
type fairQueue[T any] struct {
	bySource map[record.Principal]*sourceQueue[T]
	order    []record.Principal // sources with work; the first is next
	weight   int
}

// sourceQueue holds the queued work of one source, with the size of each item and their total.
type sourceQueue[T any] struct {
	work   []T
	sizes  []int
	weight int
}

// push appends the item w to the queue of its source. It returns false if the source's total size
// would exceed limit, or the number of sources would exceed maxSources.
func (l *fairQueue[T]) push(from record.Principal, w T, size, limit int) bool {
	ln := l.bySource[from]
	if ln == nil {
		if len(l.bySource) >= maxSources || size > limit {
			return false
		}
		ln = &sourceQueue[T]{}
		if l.bySource == nil {
			l.bySource = make(map[record.Principal]*sourceQueue[T])
		}
		l.bySource[from] = ln
		l.order = append(l.order, from)
	} else if ln.weight+size > limit {
		return false
	}
	ln.work, ln.sizes = append(ln.work, w), append(ln.sizes, size)
	ln.weight += size
	l.weight += size
	return true
}

func (l *fairQueue[T]) pop() (w T, ok bool) {
	if len(l.order) == 0 {
		return w, false
	}
	from := l.order[0]
	l.order = l.order[1:]
	ln := l.bySource[from]
	w = ln.work[0]
	size := ln.sizes[0]
	var zero T
	ln.work[0] = zero
	ln.work, ln.sizes = ln.work[1:], ln.sizes[1:]
	ln.weight -= size
	l.weight -= size
	if len(ln.work) == 0 {
		delete(l.bySource, from)
	} else {
		l.order = append(l.order, from)
	}
	return w, true
}

// putBack returns w to the front of its source's queue, ignoring the limits. All other sources get
// their turn before it.
func (l *fairQueue[T]) putBack(from record.Principal, w T, size int) {
	ln := l.bySource[from]
	if ln == nil {
		ln = &sourceQueue[T]{}
		l.bySource[from] = ln
	}
	ln.work, ln.sizes = slices.Insert(ln.work, 0, w), slices.Insert(ln.sizes, 0, size)
	ln.weight += size
	l.weight += size
	l.order = append(slices.DeleteFunc(l.order, func(p record.Principal) bool { return p == from }), from)
}

// queue holds the writes and signals that are waiting for the decider. It accepts work only while
// this node is the leader.
type queue struct {
	limit int
	wake  chan struct{} // capacity 1; signalled on new work

	mu     sync.Mutex // guards the fields below
	open   bool
	writes fairQueue[*queuedWrite]
	chunks fairQueue[*signalChunk]
}

func newQueue(limit int) *queue { return &queue{limit: limit, wake: make(chan struct{}, 1)} }

func (q *queue) wakeDecider() {
	select {
	case q.wake <- struct{}{}:
	default:
	}
}

// start opens the queue.
func (q *queue) start() {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.open = true
}

// stop closes the queue and fails the queued work with err. A partly decided chunk keeps its
// verdicts instead, and its remaining signals get the verdict Retry.
func (q *queue) stop(err error) {
	q.mu.Lock()
	q.open = false
	writes, reports := q.writes, q.chunks
	q.writes, q.chunks = fairQueue[*queuedWrite]{}, fairQueue[*signalChunk]{}
	q.mu.Unlock()
	for w, ok := writes.pop(); ok; w, ok = writes.pop() {
		if w.acquire() {
			w.finish(Outcome{}, err)
		}
	}
	for r, ok := reports.pop(); ok; r, ok = reports.pop() {
		switch {
		case !r.acquire():
		case r.next > 0:
			r.finishWithRetry()
		default:
			r.finish(err)
		}
	}
}

// addWrite queues w. It reports whether the queue is open, and whether w was within the limits and
// was accepted.
func (q *queue) addWrite(w *queuedWrite) (open, accepted bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if !q.open {
		return false, false
	}
	accepted = q.writes.push(w.cmd.By, w, 1, q.limit)
	q.wakeDecider()
	return true, accepted
}

// addChunk queues r. It reports whether the queue is open, and whether r was within the limits and
// was accepted.
func (q *queue) addChunk(r *signalChunk) (open, accepted bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if !q.open {
		return false, false
	}
	accepted = q.chunks.push(r.by, r, len(r.signals), q.limit)
	q.wakeDecider()
	return true, accepted
}

// putBack returns a partly decided chunk to the queue. Its remaining signals wait for the next turn
// of their source.
func (q *queue) putBack(r *signalChunk) {
	q.mu.Lock()
	defer q.mu.Unlock()
	r.hadTurn = false
	r.release()
	q.chunks.putBack(r.by, r, len(r.signals)-r.next)
}

// acquireWorkFairly returns an iterator over the work for a batch. It first yields the items that are
// already in the slice *taken. It then acquires items from the fairQueue l one at a time, and
// appends each to that slice. Work that the batch does not reach thus stays in the queue, where
// sources are served in turn. Items that their callers have cancelled are skipped.
func acquireWorkFairly[T interface{ acquire() bool }](q *queue, l *fairQueue[T], taken *[]T) iter.Seq[T] {
	next := func() (w T, ok bool) {
		q.mu.Lock()
		defer q.mu.Unlock()
		for {
			if w, ok = l.pop(); !ok || w.acquire() {
				return w, ok
			}
		}
	}
	return func(yield func(T) bool) {
		for i := 0; ; i++ {
			if i == len(*taken) {
				w, ok := next()
				if !ok {
					return
				}
				*taken = append(*taken, w)
			}
			if !yield((*taken)[i]) {
				return
			}
		}
	}
}

// length returns the numbers of queued writes and signals.
func (q *queue) length() (writes, signals int) {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.writes.weight, q.chunks.weight
}

// The snapshot and the digest of a large State each occupy a CPU for about two seconds, and all
// nodes compute the digest at the same time. To avoid delaying decisions, both pause after every
// pacedRecords records, for restFactor times as long as those records took. On a busy machine the
// records take longer, so the pauses grow too.
const (
	pacedRecords = 256
	restFactor   = 8
	minPacedRest = 10 * time.Millisecond
	maxPacedRest = 200 * time.Millisecond
)

// pacer determines when a traversal of a State's records pauses, and for how long.
type pacer struct {
	records int
	began   time.Time // time of the first record after a pause
}

// pauseAfterRecord must be called after each record. It returns how long to pause now, which is 0
// for most records.
func (p *pacer) pauseAfterRecord() time.Duration {
	p.records++
	switch p.records % pacedRecords {
	case 1:
		p.began = time.Now()
	case 0:
		return min(max(restFactor*time.Since(p.began), minPacedRest), maxPacedRest)
	}
	return 0
}
