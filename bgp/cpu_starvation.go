package bgp

import (
	"context"
	"fmt"
	"log/slog"
	"runtime/metrics"
	"sync"
	"time"
)

// starvationMonitor detects CPU starvation by tracking how long the goroutines of this process wait
// for a processor. Long waits occur when other work uses the CPUs or when the machine was paused.
type starvationMonitor struct {
	log *slog.Logger

	mu            sync.Mutex    // guards the fields below
	longestWait   time.Duration // 0 if the process is not CPU-starved
	lastStarvedAt time.Time     // time of the last long wait
}

const (
	// starvationThreshold is the scheduling delay above which the process counts as CPU-starved.
	starvationThreshold = time.Second
	// starvationHoldTime is how long the process counts as CPU-starved after the last long delay.
	starvationHoldTime = time.Minute
)

// run samples the Go scheduler's latency histogram once a second until ctx is done.
func (l *starvationMonitor) run(ctx context.Context) {
	every := time.NewTicker(time.Second)
	defer every.Stop()
	waits := []metrics.Sample{{Name: "/sched/latencies:seconds"}}
	var before []uint64
	for {
		metrics.Read(waits)
		h := waits[0].Value.Float64Histogram()
		if before != nil {
			l.recordWait(longestNewWait(before, h), time.Now())
		}
		before = append(before[:0], h.Counts...)
		select {
		case <-ctx.Done():
			return
		case <-every.C:
		}
	}
}

// longestNewWait returns the longest scheduling delay since the previous sample: the lower bound of
// the highest bucket of h whose count has grown. The argument before holds the bucket counts of the
// previous sample.
func longestNewWait(before []uint64, h *metrics.Float64Histogram) time.Duration {
	for i := len(h.Counts) - 1; i > 0; i-- {
		if h.Counts[i] > before[i] {
			return time.Duration(h.Buckets[i] * float64(time.Second))
		}
	}
	return 0
}

// recordWait records the longest scheduling delay of the sample taken at now. It logs when CPU
// starvation begins and when it ends.
func (l *starvationMonitor) recordWait(wait time.Duration, now time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	switch {
	case wait > starvationThreshold:
		if l.longestWait == 0 {
			l.log.Warn("speaker is CPU-starved; route changes reach routers late", "late_by", wait.Round(time.Millisecond))
		}
		l.longestWait, l.lastStarvedAt = max(l.longestWait, wait), now
	case l.longestWait > 0 && now.Sub(l.lastStarvedAt) > starvationHoldTime:
		l.log.Info("no longer CPU-starved", "late_by_at_most", l.longestWait.Round(time.Millisecond))
		l.longestWait = 0
	}
}

// recentLongestWait returns the longest scheduling delay since the process became CPU-starved, or 0
// if the process is not CPU-starved.
func (l *starvationMonitor) recentLongestWait() time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.longestWait
}

// statusText returns a warning about CPU starvation for the status report, or "" if the process is
// not CPU-starved.
func (l *starvationMonitor) statusText() string {
	by := l.recentLongestWait()
	if by == 0 {
		return ""
	}
	return fmt.Sprintf("the speaker is CPU-starved: it waited up to %s for a CPU, so route changes reach routers late",
		by.Round(100*time.Millisecond))
}
