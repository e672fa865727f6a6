//go:build slow

package bgp_test

import (
	"runtime"
	"testing"
)

// TestPropertyMemoryAtFullSize checks that 20,000 rules at 50 routers use at most 1 GiB. The prefix
// TestProperty excludes it from runs with the race detector, which multiplies memory use.
func TestPropertyMemoryAtFullSize(t *testing.T) {
	live := newManyRouters(t, 50, 20_000).heap(50)
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	taken := float64(m.Sys - m.HeapReleased)
	t.Logf("%.0f MB live, %.0f MB taken from the system", live/1e6, taken/1e6)
	if taken > 1<<30 {
		t.Errorf("20,000 rules at 50 routers use %.0f MB, want at most 1 GiB", taken/1e6)
	}
}
