package node

import (
	"context"

	"github.com/tidegate/tidegate/controller"
	"github.com/tidegate/tidegate/policy"
)

// auditSource withholds a restored state from the audit writer while the leader may replace it.
type auditSource struct{ *controller.Controller }

func (s auditSource) State() *policy.State { return s.ConfirmedState() }

// afterRestore wraps the function run so that it starts only once the controller's state is
// restored. It is used for the audit writer, which first verifies its newest file and would slow
// the restore by seconds. If the node stops before the restore is complete, run is still called, so
// that the writer saves its last records.
func (w *wiring) afterRestore(run func(context.Context) error) func(context.Context) error {
	return func(ctx context.Context) error {
		select {
		case <-w.restored:
		case <-ctx.Done():
		}
		return run(ctx)
	}
}
