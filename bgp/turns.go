package bgp

import (
	"runtime"
	"sync"
)

// turns let few routers at a time work through a whole table, as they do when a session begins or ends. Go gives each goroutine 10 ms in
// turn: with 50 at work a new rule for another router would wait for half a second at each of its steps. Nil lets nobody wait.
type turns chan struct{}

// newTurns leaves half of the processors to the rest.
func newTurns() turns { return make(turns, max(1, runtime.GOMAXPROCS(0)/2)) }

// take waits for a turn to work on so many routes, unless they are few. It must end before the caller waits for a router; end may be
// called again.
func (t turns) take(routes int) (end func()) {
	if t == nil || routes <= batchSize {
		return func() {}
	}
	t <- struct{}{}
	return sync.OnceFunc(func() { <-t })
}
