package daemon

import (
	"context"
	"log/slog"
	"runtime/debug"
	"runtime/metrics"
	"time"

	"golang.org/x/time/rate"

	"github.com/tidegate/tidegate/internal/lib/sleep"
)

// These are the values of "tidegate serve --memory", in MiB.
const (
	defaultNodeMemory = 768
	minNodeMemory     = 256
	maxNodeMemory     = 1 << 20
)

const (
	// nonHeapBytes is the part of the limit that is left for the program's code, its mapped files and
	// the Go runtime's own data.
	nonHeapBytes = 128 << 20
	// smallHeapsPerLimit gives the size, as a fraction of the limit, up to which a heap is small. A small
	// heap may double, because collecting more often would slow down decisions and save little.
	smallHeapsPerLimit = 12

	// The garbage that may accumulate between two collections, as a percentage of the live heap.
	smallHeapGarbagePercent = 100
	largeHeapGarbagePercent = 50
	// minGarbagePercent takes precedence over the limit. Unlike a collector, a node has no data that
	// it could drop, and continuous garbage collection would delay its rules. For the same reason,
	// the limit is not passed to debug.SetMemoryLimit.
	minGarbagePercent = 25

	// memoryCheckInterval is short enough to follow a mass attack, in which the live heap grows by
	// about 100 MiB a second.
	memoryCheckInterval = 200 * time.Millisecond
)

// garbagePercent returns the setting of the garbage collector that keeps the process within limit
// bytes, and whether the live heap is small enough for that.
func garbagePercent(live, limit int64) (percent int, fits bool) {
	small := limit / smallHeapsPerLimit
	if live <= small {
		return smallHeapGarbagePercent, true
	}
	wanted := max(largeHeapGarbagePercent, smallHeapGarbagePercent*small/live)
	available := 100 * (limit - nonHeapBytes - live) / live
	return int(max(min(wanted, available), minGarbagePercent)), available >= minGarbagePercent
}

// limitMemory adjusts the garbage collector to the live heap and to a limit in MiB, until ctx is done.
func limitMemory(ctx context.Context, limitMiB int64, log *slog.Logger) {
	current := smallHeapGarbagePercent
	defer debug.SetGCPercent(debug.SetGCPercent(current))
	warning := rate.Sometimes{Interval: time.Hour}
	sample := []metrics.Sample{{Name: "/gc/heap/live:bytes"}}
	for sleep.For(ctx, memoryCheckInterval) == nil {
		metrics.Read(sample)
		live := int64(sample[0].Value.Uint64())
		percent, fits := garbagePercent(live, limitMiB<<20)
		if percent != current { // Each change briefly stops all goroutines.
			debug.SetGCPercent(percent)
			current = percent
		}
		if !fits {
			warning.Do(func() {
				log.WarnContext(ctx, "the node needs more memory than its limit, and exceeds it; raise --memory to save CPU time",
					"limit_mib", limitMiB, "data_mib", live>>20)
			})
		}
	}
}
