package node

import (
	"context"
	"errors"
	"fmt"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/tidegate/tidegate/controller"
)

// component is a named part of the process that runs until its context is cancelled.
type component struct {
	name string
	run  func(context.Context) error
}

// stalledStopTimeout is how long the components may take to stop after the node's disk has stalled.
// A component that waits for the disk would never stop, but the process must exit.
const stalledStopTimeout = 2 * time.Second

// runComponents runs the components concurrently until ctx is done or one of them returns. It then
// stops them one at a time in reverse order, so that each outlives those that depend on it. It
// returns the first error. After controller.ErrStalled, it abandons the components that do not stop
// within stalledStopTimeout.
func runComponents(ctx context.Context, components []component) error {
	g, first := errgroup.WithContext(ctx)
	type running struct {
		cancel context.CancelFunc
		done   chan struct{}
	}
	all := make([]running, len(components))
	for i, p := range components {
		own, cancel := context.WithCancel(context.WithoutCancel(ctx))
		done := make(chan struct{})
		all[i] = running{cancel: cancel, done: done}
		g.Go(func() error {
			defer close(done)
			err := p.run(own)
			switch {
			case own.Err() != nil && (err == nil || isCancelled(err)):
				return nil
			case err == nil:
				return fmt.Errorf("%s stopped unexpectedly", p.name)
			default:
				return fmt.Errorf("%s: %w", p.name, err)
			}
		})
	}
	g.Go(func() error {
		<-first.Done()
		for i := len(all) - 1; i >= 0; i-- {
			all[i].cancel()
			<-all[i].done
		}
		return nil
	})
	ended := make(chan error, 1)
	go func() { ended <- g.Wait() }()
	select {
	case err := <-ended:
		return err
	case <-first.Done():
	}
	if err := context.Cause(first); errors.Is(err, controller.ErrStalled) {
		t := time.NewTimer(stalledStopTimeout)
		defer t.Stop()
		select {
		case whole := <-ended:
			return whole
		case <-t.C:
			return err
		}
	}
	return <-ended
}
