package node

import "context"

// restoring is called before the controller reads its state from disk, and done after that.
func (w *wiring) restoring() (done func()) {
	tell := func() {}
	if w.n.deps.Restoring != nil {
		tell = w.n.deps.Restoring()
	}
	return func() {
		tell()
		close(w.restored)
	}
}

// afterRestore delays a part until the state is restored, so that it takes no processor from that. If the node stops before, the part
// still runs, to do what it does at a stop.
func (w *wiring) afterRestore(run func(context.Context) error) func(context.Context) error {
	return func(ctx context.Context) error {
		select {
		case <-w.restored:
		case <-ctx.Done():
		}
		return run(ctx)
	}
}
