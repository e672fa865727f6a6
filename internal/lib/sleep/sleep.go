// Package sleep provides waiting and polling that a context can cancel.
package sleep

import (
	"context"
	"fmt"
	"time"
)

// For waits for d and returns nil. If ctx is done first, it returns the context's cause.
func For(ctx context.Context, d time.Duration) error {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-ctx.Done():
		return context.Cause(ctx)
	case <-timer.C:
		return nil
	}
}

// Until calls cond immediately and then at the given interval until it returns nil. If ctx is done
// first, the error wraps the context's cause and the last error that cond returned before then.
func Until(ctx context.Context, every time.Duration, cond func(context.Context) error) error {
	t := time.NewTicker(every)
	defer t.Stop()
	var last error
	for {
		err := cond(ctx)
		if err == nil {
			return nil
		}
		if ctx.Err() == nil || last == nil {
			last = err
		}
		select {
		case <-ctx.Done():
			return fmt.Errorf("%w: %w", context.Cause(ctx), last)
		case <-t.C:
		}
	}
}
