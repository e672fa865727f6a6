package audit

import (
	"context"

	"github.com/tidegate/tidegate/policy"
)

// maxRetainedStates limits the states that retainStates keeps, in case the disk hangs. They cover
// 15 s.
const mostHeld = 60

// retainStates saves the source's State now and then four times a second, until stop is called,
// which returns the saved states. Verifying a large file takes seconds, during which older records
// may be evicted from the current State.
func hold(from Source) (stop func() []*policy.State) {
	ctx, cancel := context.WithCancel(context.Background())
	held := make(chan []*policy.State, 1)
	states := []*policy.State{from.State()}
	go func() {
		for len(states) < mostHeld && !sleep(ctx, nil, pause) {
			states = append(states, from.State())
		}
		held <- states
	}()
	return func() []*policy.State {
		cancel()
		return <-held
	}
}
