package bgp

import (
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"sync"
	"time"
)

// turns let few routers at a time work through a whole table, as they do when their sessions begin or break. Go gives each goroutine 10 ms in
// turn: with 50 at work a new rule for another router would wait for half a second at each of its steps. With nil nobody waits.
type turns chan struct{}

const (
	// turnEvery is how often a router that is about to get its table looks whether it is its turn.
	turnEvery = 20 * time.Millisecond
	// turnWait is when it goes ahead without one: others that flap all the time must not keep it waiting.
	turnWait = 30 * time.Second
	// turnRest multiplies the time that the process waited for a processor during a turn. The next turn is delayed by that, up to longestRest,
	// so that a speaker on a busy machine leaves time to its controller.
	turnRest    = 4
	longestRest = 400 * time.Millisecond
)

// newTurns leaves half of the processors to the rest.
func newTurns() turns { return make(turns, max(1, runtime.GOMAXPROCS(0)/2)) }

// take waits for a turn to work briefly on so many routes; a few need none.
func (t turns) take(routes int) (end func()) {
	if t == nil || routes <= batchSize {
		return func() {}
	}
	t <- struct{}{}
	return func() { <-t }
}

// try takes a turn to send so many routes, or returns nil if none is free. waited is processorWait. The turn must end before the caller
// waits long for a router; end may be called again.
func (t turns) try(routes int, waited func() time.Duration) (end func()) {
	if t == nil || routes <= batchSize {
		return func() {}
	}
	select {
	case t <- struct{}{}:
	default:
		return nil
	}
	before := waited()
	return sync.OnceFunc(func() { time.AfterFunc(min(turnRest*(waited()-before), longestRest), func() { <-t }) })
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
