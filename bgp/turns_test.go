package bgp

import (
	"testing"
	"time"

	"github.com/tidegate/tidegate/internal/testing/faketime"
)

// TestPauseBetweenBulkWorkDependsOnCPUWait checks the pause between two turns for bulk work in a
// turnQueue. It must depend on how long the process waited for a CPU during the first turn, and not
// on the length of that turn.
func TestPauseBetweenBulkWorkDependsOnCPUWait(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		// The map gives the expected pause for each CPU wait during the first turn.
		for waits, want := range map[time.Duration]time.Duration{0: 0, time.Millisecond: turnPauseFactor * time.Millisecond, time.Second: maxTurnPause} {
			one, waited := &turnQueue{free: 1}, time.Hour
			end := one.tryBeginTurn(newIdleWorker(&routerEnv{}), func() time.Duration { return waited })
			time.Sleep(time.Minute) // a long turn, on the fake clock
			waited += waits
			end()
			// A second call must have no effect.
			end()
			ended := time.Now()
			next := newIdleWorker(&routerEnv{woken: make(chan struct{}, 1)})
			if !one.acquireOrEnqueue(next) {
				<-next.woken
			}
			if got := time.Since(ended); got != want {
				t.Errorf("after a CPU wait of %s: the next turn came after %s, want %s", waits, got, want)
			}
		}
	})
}

// TestBulkWorkQueueServesWorkersInRequestOrder checks that a turnQueue serves workers in the order
// of their requests. A repeated request must not change a worker's place, and a worker that leaves
// must pass its turn on.
func TestBulkWorkQueueServesWorkersInRequestOrder(t *testing.T) {
	one := &turnQueue{free: 1}
	var ns []*peerWorker
	for i := range 5 {
		ns = append(ns, newIdleWorker(&routerEnv{woken: make(chan struct{}, 1)}))
		if got := one.acquireOrEnqueue(ns[i]); got != (i == 0) {
			t.Fatalf("acquireOrEnqueue(worker %d) = %t, want %t", i, got, i == 0)
		}
	}
	// Worker 1 asks again and worker 2 leaves. Worker 0 ends its turn, which goes to worker 1, and
	// worker 1 leaves without using it.
	one.acquireOrEnqueue(ns[1])
	one.leave(ns[2])
	one.grantTurnToNextWorker()
	one.leave(ns[1])
	if one.acquireOrEnqueue(ns[4]) || len(ns[3].woken) == 0 || !one.acquireOrEnqueue(ns[3]) {
		t.Error("after workers 1 and 2 left: the turn did not pass to worker 3, want it woken and served before worker 4")
	}
	// Worker 3 ends its turn and worker 4 leaves, so the turn is free again.
	one.grantTurnToNextWorker()
	one.leave(ns[4])
	if one.free != 1 || len(one.waiting)+len(one.granted) > 0 {
		t.Errorf("at the end: %d free turns, %d waiting workers, %d granted; want 1, 0, 0", one.free, len(one.waiting), len(one.granted))
	}
}
