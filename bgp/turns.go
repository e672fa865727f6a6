package bgp

import (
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
	// turnRest is for how many times as long a turn stays taken as its work has waited for a processor, up to longestRest. So a speaker on a
	// busy machine leaves time to its controller, without which no new rule would come.
	turnRest    = 8
	longestRest = 400 * time.Millisecond
)

// newTurns leaves half of the processors to the rest.
func newTurns() turns { return make(turns, max(1, runtime.GOMAXPROCS(0)/2)) }

// take takes a turn to work on so many routes; a few need none. If none is free it waits, or else returns nil. The turn must end before
// the caller waits long for a router, and then without a rest; end may be called again.
func (t turns) take(routes int, wait bool) (end func(rest bool)) {
	if t == nil || routes <= batchSize {
		return func(bool) {}
	}
	select {
	case t <- struct{}{}:
	default:
		if !wait {
			return nil
		}
		t <- struct{}{}
	}
	began, used := time.Now(), processorTime()
	var once sync.Once
	return func(rest bool) {
		once.Do(func() {
			var pause time.Duration
			if rest {
				pause = min(turnRest*(time.Since(began)-(processorTime()-used)), longestRest)
			}
			time.AfterFunc(pause, func() { <-t })
		})
	}
}
