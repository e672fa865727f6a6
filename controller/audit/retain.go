package audit

import (
	"context"

	"github.com/tidegate/tidegate/policy"
)

// maxRetainedStates limits the states that retainStates keeps, in case the disk hangs. They cover
// 15 s.
const maxRetainedStates = 60

// retainStates saves the source's State now and then four times a second, until stop is called,
// which returns the saved states. Verifying a large file takes seconds, during which older records
// may be evicted from the current State.
func retainStates(source Source) (stop func() []*policy.State) {
	ctx, cancel := context.WithCancel(context.Background())
	held := make(chan []*policy.State, 1)
	states := []*policy.State{source.State()}
	go func() {
		for len(states) < maxRetainedStates && !sleep(ctx, nil, minBatchInterval) {
			states = append(states, source.State())
		}
		held <- states
	}()
	return func() []*policy.State {
		cancel()
		return <-held
	}
}
