package analyzer

import (
	"context"
	"log/slog"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tidegate/tidegate/internal/testing/faketime"
	"github.com/tidegate/tidegate/internal/traffic/impact"
)

// TestRunQueryBoundsCallsToHungStore checks that RunQuery returns at the caller's deadline if the
// store never responds, and that at most maxConcurrentQueries calls hang in the store.
func TestRunQueryBoundsCallsToHungStore(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		a := NewLimiter(time.Now, slog.New(slog.DiscardHandler))
		release, calls := make(chan struct{}), atomic.Int64{}
		for range 3 * maxConcurrentQueries {
			start := time.Now()
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			_, unknown := RunQuery(ctx, a, func() (*impact.Traffic, error) {
				calls.Add(1)
				<-release
				return nil, context.Canceled
			})
			cancel()
			if took := time.Since(start); unknown != NoAnswer || took != time.Second {
				t.Errorf("RunQuery() gave %q after %s, want %q after 1s", unknown, took, NoAnswer)
			}
			time.Sleep(failureBackoff) // Wait until the store may be queried again.
		}
		if n := calls.Load(); n != maxConcurrentQueries {
			t.Errorf("%d calls hang in the store, want %d", n, maxConcurrentQueries)
		}
		close(release)
		synctest.Wait()
		if _, unknown := RunQuery(t.Context(), a, func() (*impact.Traffic, error) { return &impact.Traffic{}, nil }); unknown != "" {
			t.Errorf("RunQuery() after the store has recovered gave %q, want no failure", unknown)
		}
	})
}
