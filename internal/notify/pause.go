package notify

import (
	"context"
	"sync"
	"time"

	"github.com/tidegate/tidegate/internal/lib/sleep"
)

const (
	// minPause is the shortest standstill of this process that counts as a pause. No alert fires
	// after a silence that short.
	minPause = 10 * time.Second
	// maxPauseWaits limits the consecutive waits after pauses, so that a machine that stalls again and
	// again still sends alerts.
	maxPauseWaits = 3
)

// pauseWatch notices that this process has stood still, for example in a paused virtual machine.
type pauseWatch struct {
	now func() time.Time

	mu     sync.Mutex // guards the fields below
	ranAt  time.Time  // when the process was last seen running
	paused bool       // true after a pause that takePause has not reported yet
}

// run looks for pauses until ctx is done.
func (w *pauseWatch) run(ctx context.Context) {
	for sleep.For(ctx, time.Second) == nil {
		w.mu.Lock()
		w.observe()
		w.mu.Unlock()
	}
}

// observe records that the process is running. The caller must hold w.mu.
func (w *pauseWatch) observe() {
	now := w.now()
	w.paused = w.paused || now.Sub(w.ranAt) >= minPause
	w.ranAt = now
}

// takePause reports whether the process has paused since the previous call.
func (w *pauseWatch) takePause() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.observe()
	paused := w.paused
	w.paused = false
	return paused
}

// waitAfterPause gives a process that has just resumed the time to learn of a new leader and to
// receive reports. Until then, it would take its own silence for that of the others.
func (n *Notifier) waitAfterPause(ctx context.Context, w *pauseWatch) {
	for range maxPauseWaits {
		if !w.takePause() {
			return
		}
		n.deps.Logger.Warn("this process has stood still; alerts wait until it has caught up", "wait", nodeGracePeriod)
		n.leaderSeenAt = n.deps.Now()
		n.readyAt = n.leaderSeenAt
		if sleep.For(ctx, nodeGracePeriod) != nil {
			return
		}
	}
}
