package node

import (
	"context"
	"slices"
	"testing"
	"testing/synctest"

	"github.com/tidegate/tidegate/internal/testing/faketime"
)

// TestAfterRestoreBlocksUntilStateIsRestoredOrNodeStops checks that the function wrapped by
// afterRestore runs only once the state is restored or the node stops.
func TestAfterRestoreBlocksUntilStateIsRestoredOrNodeStops(t *testing.T) {
	for name, stops := range map[string]bool{"the state is restored": false, "the node stops": true} {
		t.Run(name, func(t *testing.T) {
			faketime.Test(t, func(t *testing.T) {
				var steps []string
				w := &wiring{restored: make(chan struct{})}
				ctx, stop := context.WithCancel(t.Context())
				defer stop()
				done := func() { steps = append(steps, "done"); close(w.restored) }
				ended := make(chan error)
				go func() {
					ended <- w.afterRestore(func(context.Context) error { steps = append(steps, "part"); return nil })(ctx)
				}()
				synctest.Wait()
				steps = append(steps, "waited")
				want := []string{"waited", "done", "part"}
				if stops {
					done, want = stop, []string{"waited", "part"}
				}
				done()
				if err := <-ended; err != nil || !slices.Equal(steps, want) {
					t.Errorf("order of events = %q with error %v, want %q and no error", steps, err, want)
				}
			})
		})
	}
}
