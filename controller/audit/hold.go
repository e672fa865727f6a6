package audit

import (
	"context"

	"github.com/tidegate/tidegate/policy"
)

// mostHeld bounds the States that hold keeps, in case the disk hangs. They cover 15 s.
const mostHeld = 60

// hold saves the State now and four times a second, until stop returns them. Verifying a large file takes seconds, in which records may
// leave the State.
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
