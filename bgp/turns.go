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

// turns let few routers at a time do bulk work, as they do when their sessions begin or break. Go gives each goroutine 10 ms in
// turn: with 50 at work a new rule for another router would wait for half a second at each of its steps. Who asks first gets the next turn.
type turns struct {
	mu      sync.Mutex
	free    int
	waiting []*neighbour
	called  []*neighbour // they have a turn, and have not begun it
}

const (
	// turnRest multiplies the time that the process waited for a processor during a turn. The next turn is delayed by that, up to longestRest,
	// so that a speaker on a busy machine leaves time to its controller.
	turnRest    = 4
	longestRest = time.Second
	// longestWrite is how long a turn waits at most until its routes are written.
	longestWrite = time.Second
)

// newTurns leaves half of the processors to the rest.
func newTurns() *turns { return &turns{free: max(1, runtime.GOMAXPROCS(0)/2)} }

// try begins a turn of n. If it is not its turn it returns nil, and wakes n when it is; n must then try again, decline or leave. waited is
// processorWait. end may be called more than once.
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

// claim takes a turn for n, or puts it among those that wait.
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

// decline passes on the turn for which n was woken. It reports false if n is still waiting, and keeps its place then.
func (t *turns) decline(n *neighbour) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	called := takeOut(&t.called, n)
	if called {
		t.pass()
	}
	return called
}

// leave gives up the place of n, or the turn that it has not begun.
func (t *turns) leave(n *neighbour) {
	t.mu.Lock()
	takeOut(&t.waiting, n)
	t.mu.Unlock()
	t.decline(n)
}

// pass gives a turn to the next router. It runs under mu.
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

// takeOut removes n from a list, and reports whether it was there.
func takeOut(list *[]*neighbour, n *neighbour) bool {
	i := slices.Index(*list, n)
	if i >= 0 {
		*list = slices.Delete(*list, i, i+1)
	}
	return i >= 0
}

// turn is where a neighbour stands with the turns. It is of the router's goroutine alone.
type turn struct {
	end    func() // of the turn that this step has; nil if it has none
	asked  bool   // in this step
	queued bool   // it has a place among those that wait
}

// inTurn reports whether this step may go through all routes of the router. If not, the router is woken when it may. Few routes need no turn.
func (n *neighbour) inTurn() bool {
	if n.turn.end != nil || n.turns == nil || max(len(n.rib.table), n.assigned.plan.classes.heardBy(&n.assigned.router)) <= batchSize {
		return true
	}
	n.turn.end = n.turns.try(n, processorWait)
	n.turn.asked, n.turn.queued = true, n.turn.end == nil
	return n.turn.end != nil
}

// endTurn ends the turn of a step, once what it handed over is written. A turn that the step did not ask for is passed on.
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

// processorWait is how long the threads of this process have waited for a processor so far; 0 where the kernel does not say.
func processorWait() (sum time.Duration) {
	threads, _ := filepath.Glob("/proc/self/task/*/schedstat") // the pattern is well-formed
	for _, name := range threads {
		var ran, waited int64
		text, _ := os.ReadFile(name) // a thread that has ended counts for nothing
		_, _ = fmt.Sscan(string(text), &ran, &waited)
		sum += time.Duration(waited)
	}
	return sum
}
