package audit

import (
	"context"

	"github.com/tidegate/tidegate/policy"
)

// maxRetainedStates limits the number of States that retainStates keeps, in case the disk hangs. At
// four per second, the limit is reached after 15 s.
const maxRetainedStates = 60

// retainStates saves the source's State immediately and then four times a second. Calling the
// returned function stop ends this and returns the saved States. They are needed because verifying
// a large file takes seconds, during which unwritten records may be evicted from the current State.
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
