package node

import "context"

// afterRestore returns a function that calls run once the controller's state is restored. It delays
// the audit writer, which first verifies its newest file and would slow the restore by seconds. If
// the node stops earlier, run is still called, so that the writer saves its last records.
func (w *wiring) afterRestore(run func(context.Context) error) func(context.Context) error {
	return func(ctx context.Context) error {
		select {
		case <-w.restored:
		case <-ctx.Done():
		}
		return run(ctx)
	}
}
