package bgp

import (
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"sync"
	"time"

	"github.com/tidegate/tidegate/bgp/internal/plan"
)

// turnQueue limits how many workers do bulk work at the same time, such as processing a whole table
// when a session starts or breaks. A worker needs a turn for such work, and turns are granted in
// the order of the requests. The limit is needed because Go schedules each busy goroutine for 10 ms
// at a time: with 50 busy workers, a new rule for another router would wait half a second at each
// step.
type turnQueue struct {
	mu      sync.Mutex
	free    int
	waiting []*peerWorker
	// granted holds the workers that were granted a turn but have not started it yet.
	granted []*peerWorker
}

const (
	// After a turn, the next one is delayed by turnPauseFactor times the time that the process
	// waited for a CPU during the turn, up to maxTurnPause. This lets a speaker on a busy machine
	// leave CPU time to its controller.
	turnPauseFactor = 4
	maxTurnPause    = time.Second
	// maxTurnWriteWait is the longest time that a turn is held while the routes queued in it are
	// written.
	maxTurnWriteWait = time.Second
)

// newTurnQueue returns a turnQueue that allows as many concurrent turns as half the number of
// processors, and at least one. The other processors remain free for other work.
func newTurnQueue() *turnQueue { return &turnQueue{free: max(1, runtime.GOMAXPROCS(0)/2)} }

// tryBeginTurn starts a turn for worker n and returns the function that ends it, which may be
// called more than once. If no turn is free, it queues the worker and returns nil. The worker is
// woken when it is granted a turn, and must then call tryBeginTurn, declineTurn or leave. The
// function waited returns the cumulative CPU wait time; see totalCPUWait.
func (t *turnQueue) tryBeginTurn(n *peerWorker, waited func() time.Duration) (end func()) {
	if !t.acquireOrEnqueue(n) {
		return nil
	}
	before := waited()
	return sync.OnceFunc(func() {
		time.AfterFunc(min(turnPauseFactor*(waited()-before), maxTurnPause), func() {
			t.mu.Lock()
			defer t.mu.Unlock()
			t.grantTurnToNextWorker()
		})
	})
}

// acquireOrEnqueue acquires a turn for n and returns true, or adds n to the waiting list and
// returns false.
func (t *turnQueue) acquireOrEnqueue(n *peerWorker) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	switch {
	case removeWorker(&t.granted, n):
		return true
	case t.free > 0:
		t.free--
		return true
	case !slices.Contains(t.waiting, n):
		t.waiting = append(t.waiting, n)
	}
	return false
}

// declineTurn passes the turn that was granted to n on to the next worker. If n has not been
// granted a turn yet, it returns false and n keeps its place in the queue.
func (t *turnQueue) declineTurn(n *peerWorker) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	called := removeWorker(&t.granted, n)
	if called {
		t.grantTurnToNextWorker()
	}
	return called
}

// leave removes n from the queue, and passes on a turn that n was granted but has not started.
func (t *turnQueue) leave(n *peerWorker) {
	t.mu.Lock()
	removeWorker(&t.waiting, n)
	t.mu.Unlock()
	t.declineTurn(n)
}

// grantTurnToNextWorker grants a released turn to the first waiting worker and wakes it, or marks
// the turn as free if no worker is waiting. The caller must hold mu.
func (t *turnQueue) grantTurnToNextWorker() {
	if len(t.waiting) == 0 {
		t.free++
		return
	}
	next := t.waiting[0]
	t.waiting = plan.DropFirst(t.waiting)
	t.granted = append(t.granted, next)
	next.wake()
}

// removeWorker removes n from list, and reports whether it was in the list.
func removeWorker(list *[]*peerWorker, n *peerWorker) bool {
	i := slices.Index(*list, n)
	if i >= 0 {
		*list = slices.Delete(*list, i, i+1)
	}
	return i >= 0
}

// turnState is a worker's own record of its state in the turnQueue. It is used only by the worker's
// goroutine.
type turnState struct {
	// end ends the turn that the current step holds. It is nil if the step holds no turn.
	end       func()
	requested bool // the current step requested a turn
	queued    bool // the worker is in the waiting list
}

// tryAcquireTurn reports whether the current step may do bulk work on all routes of the router, and
// acquires a turn from the turnQueue if it needs one. If it returns false, the worker is woken when
// it is granted a turn. A router with at most batchSize routes needs no turn.
func (n *peerWorker) tryAcquireTurn() bool {
	if n.turn.end != nil || n.turns == nil || max(len(n.rib.table), countFor(n.assigned.plan.Classes, &n.assigned.router)) <= batchSize {
		return true
	}
	n.turn.end = n.turns.tryBeginTurn(n, totalCPUWait)
	n.turn.requested, n.turn.queued = true, n.turn.end == nil
	return n.turn.end != nil
}

// endTurn ends the current step's turn for bulk work (see turnQueue) once the updates queued in it
// are written, or after maxTurnWriteWait. If the worker was granted a turn that the step did not
// request, that turn is passed on.
func (n *peerWorker) endTurn() {
	t := n.turn
	n.turn = turnState{queued: t.queued}
	switch {
	case t.end != nil && n.peer.outbox != nil:
		n.peer.outbox.holdTurnUntilWritten(t.end)
		time.AfterFunc(maxTurnWriteWait, t.end)
	case t.end != nil:
		t.end()
	case t.queued && !t.requested:
		n.turn.queued = !n.turns.declineTurn(n)
	}
}

// totalCPUWait returns the total time that the threads of this process have waited for a CPU. It
// returns 0 if the kernel does not provide schedstat files in /proc.
func totalCPUWait() (sum time.Duration) {
	// Glob fails only for a malformed pattern.
	threads, _ := filepath.Glob("/proc/self/task/*/schedstat")
	for _, name := range threads {
		var ran, waited int64
		text, _ := os.ReadFile(name) // A thread that has exited contributes nothing.
		_, _ = fmt.Sscan(string(text), &ran, &waited)
		sum += time.Duration(waited)
	}
	return sum
}
