package api

import (
	"context"
	"log/slog"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tidegate/tidegate/integration/faketime"
	"github.com/tidegate/tidegate/internal/impact"
)

// TestStoreThatHangs: a store that never returns holds nobody up for longer than the time for it, and no more calls than the turns.
func TestStoreThatHangs(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		s, a := &Server{deps: Deps{Now: time.Now}, log: slog.New(slog.DiscardHandler)}, newQueryLimiter()
		release, calls := make(chan struct{}), atomic.Int64{}
		for range 3 * maxImpacts {
			start := time.Now()
			ctx, cancel := context.WithTimeout(t.Context(), impactTimeout)
			_, unknown := askFlows(ctx, s, a, func() (*impact.Traffic, error) {
				calls.Add(1)
				<-release
				return nil, context.Canceled
			})
			cancel()
			if took := time.Since(start); unknown != silentStore || took != impactTimeout {
				t.Errorf("%q after %s", unknown, took)
			}
			time.Sleep(impactRest) // it is asked again
		}
		if n := calls.Load(); n != maxImpacts {
			t.Errorf("%d calls hang", n)
		}
		close(release)
		synctest.Wait()
		if _, unknown := askFlows(t.Context(), s, a, func() (*impact.Traffic, error) { return &impact.Traffic{}, nil }); unknown != "" {
			t.Errorf("after it has returned: %s", unknown)
		}
	})
}
