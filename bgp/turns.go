package bgp

import (
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"sync"
	"time"
)

// turnQueue limits how many workers do bulk work at the same time, such as processing a whole table
// when a session starts or breaks. A worker needs a turn for such work, and turns are granted in
// the order of the requests. The limit is needed because Go schedules each busy goroutine for 10 ms
// at a time: with 50 busy workers, a new rule for another router would wait half a second at each
// step.
type turns struct {
	mu      sync.Mutex
	free    int
	waiting []*neighbour
	// granted holds the workers that were granted a turn but have not started it yet.
	called []*neighbour
}

const (
	// After a turn, the next one is delayed by turnPauseFactor times the time that the process
	// waited for a CPU during the turn, up to maxTurnPause. This lets a speaker on a busy machine
	// leave CPU time to its controller.
	turnRest    = 4
	longestRest = time.Second
	// maxTurnWriteWait is the longest time that a turn is held while the routes queued in it are
	// written.
	longestWrite = time.Second
)

// newTurnQueue returns a turnQueue that allows as many concurrent turns as half the number of
// processors, and at least one. The other processors remain free for other work.
func newTurns() *turns { return &turns{free: max(1, runtime.GOMAXPROCS(0)/2)} }

// tryBegin starts a turn for n and returns the function that ends it, which may be called more than
// once. If no turn is free, it queues n and returns nil. n is woken when it is granted a turn, and
// must then call tryBegin, decline or leave. waited returns the cumulative CPU wait time; see
// totalCPUWait.
func (t *turns) try(n *neighbour, waited func() time.Duration) (end func()) {
	if !t.claim(n) {
		return nil
	}
	before := waited()
	return sync.OnceFunc(func() {
		time.AfterFunc(min(turnRest*(waited()-before), longestRest), func() {
			t.mu.Lock()
			defer t.mu.Unlock()
			t.pass()
		})
	})
}

// acquireOrEnqueue acquires a turn for n and returns true, or adds n to the waiting list and
// returns false.
func (t *turns) claim(n *neighbour) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	switch {
	case takeOut(&t.called, n):
		return true
	case t.free > 0:
		t.free--
		return true
	case !slices.Contains(t.waiting, n):
		t.waiting = append(t.waiting, n)
	}
	return false
}

// decline passes the turn that was granted to n on to the next worker. If n has not been granted a
// turn yet, it returns false and n keeps its place in the queue.
func (t *turns) decline(n *neighbour) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	called := takeOut(&t.called, n)
	if called {
		t.pass()
	}
	return called
}

// leave removes n from the queue, and passes on a turn that n was granted but has not started.
func (t *turns) leave(n *neighbour) {
	t.mu.Lock()
	takeOut(&t.waiting, n)
	t.mu.Unlock()
	t.decline(n)
}

// grantNext grants a released turn to the first waiting worker and wakes it, or marks the turn as
// free if no worker is waiting. The caller must hold mu.
func (t *turns) pass() {
	if len(t.waiting) == 0 {
		t.free++
		return
	}
	next := t.waiting[0]
	t.waiting = rest(t.waiting)
	t.called = append(t.called, next)
	next.wake()
}

// removeWorker removes n from list, and reports whether it was in the list.
func takeOut(list *[]*neighbour, n *neighbour) bool {
	i := slices.Index(*list, n)
	if i >= 0 {
		*list = slices.Delete(*list, i, i+1)
	}
	return i >= 0
}

// turnState is a worker's own record of its state in the turnQueue. It is used only by the worker's
// goroutine.
type turn struct {
	// end ends the turn that the current step holds. It is nil if the step holds no turn.
	end    func()
	asked  bool // the current step requested a turn
	queued bool // the worker is in the waiting list
}

// tryAcquireTurn reports whether the current step may process all routes of the router, and
// acquires a turn if it needs one. If it returns false, the worker is woken when it is granted a
// turn. A router with at most batchSize routes needs no turn.
func (n *neighbour) inTurn() bool {
	if n.turn.end != nil || n.turns == nil || max(len(n.rib.table), n.assigned.plan.classes.heardBy(&n.assigned.router)) <= batchSize {
		return true
	}
	n.turn.end = n.turns.try(n, processorWait)
	n.turn.asked, n.turn.queued = true, n.turn.end == nil
	return n.turn.end != nil
}

// endTurn ends the turn of the current step, as soon as the updates queued in it are written. If
// the worker was granted a turn that the step did not request, that turn is passed on.
func (n *neighbour) endTurn() {
	t := n.turn
	n.turn = turn{queued: t.queued}
	switch {
	case t.end != nil && n.peer.outbox != nil:
		n.peer.outbox.keepTurn(t.end)
		time.AfterFunc(longestWrite, t.end)
	case t.end != nil:
		t.end()
	case t.queued && !t.asked:
		n.turn.queued = !n.turns.decline(n)
	}
}

// totalCPUWait returns the total time that the threads of this process have waited for a CPU. It
// returns 0 if the kernel does not provide schedstat files in /proc.
func processorWait() (sum time.Duration) {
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
