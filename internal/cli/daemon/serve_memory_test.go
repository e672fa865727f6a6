package daemon

import (
	"bytes"
	"context"
	"log/slog"
	"runtime"
	"runtime/metrics"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tidegate/tidegate/internal/testing/faketime"
)

func TestGarbagePercentKeepsHeapWithinLimit(t *testing.T) {
	for _, tt := range []struct {
		name        string
		live, limit int64 // MiB
		percent     int
		fits        bool
	}{
		{"before the first collection", 0, 768, 100, true},
		{"small heap", 64, 768, 100, true},
		{"medium heap", 80, 768, 80, true},
		{"large heap", 300, 768, 50, true},
		{"near the limit", 500, 768, 28, true},
		{"raised limit", 500, 2048, 50, true},
		{"ample limit", 500, 8192, 100, true},
		{"no room for the least garbage", 600, 768, 25, false},
		{"above the limit", 2000, 768, 25, false},
	} {
		if percent, fits := garbagePercent(tt.live<<20, tt.limit<<20); percent != tt.percent || fits != tt.fits {
			t.Errorf("%s: garbagePercent(%d MiB, %d MiB) = %d, %t; want %d, %t", tt.name, tt.live, tt.limit, percent, fits, tt.percent, tt.fits)
		}
	}
}

// TestLimitMemoryFollowsLiveHeap checks the setting of the running garbage collector while the heap
// exceeds the limit and afterwards, and that the excess is logged once.
func TestLimitMemoryFollowsLiveHeap(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		settledPercent := func() uint64 {
			runtime.GC()
			time.Sleep(time.Second)
			synctest.Wait()
			sample := []metrics.Sample{{Name: "/gc/gogc:percent"}}
			metrics.Read(sample)
			return sample[0].Value.Uint64()
		}
		var log bytes.Buffer
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		go limitMemory(ctx, minNodeMemory, slog.New(slog.NewTextHandler(&log, nil)))

		data := make([]byte, minNodeMemory<<20)
		if got := settledPercent(); got != minGarbagePercent {
			t.Errorf("GOGC above the limit = %d, want %d", got, minGarbagePercent)
		}
		runtime.KeepAlive(data)
		if got := settledPercent(); got <= minGarbagePercent {
			t.Errorf("GOGC after the data was freed = %d, want more than %d", got, minGarbagePercent)
		}
		if got := strings.Count(log.String(), "raise --memory"); got != 1 {
			t.Errorf("got %d warnings, want 1:\n%s", got, &log)
		}
	})
}
