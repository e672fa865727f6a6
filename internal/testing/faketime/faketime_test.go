package faketime

import (
	"runtime"
	"sync"
	"testing"
	"time"
)

// TestManySimultaneousTimersDoNotCrash checks that Test supports many goroutines whose timers are
// due at the same time. With synctest.Test instead, it crashes under the race detector.
func TestManySimultaneousTimersDoNotCrash(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(4))
	Test(t, func(t *testing.T) {
		start := time.Now()
		var wg sync.WaitGroup
		for range 8 {
			wg.Go(func() {
				for range 20_000 {
					select {
					case <-time.After(0):
					case <-t.Context().Done():
					}
				}
			})
		}
		wg.Wait()
		if passed := time.Since(start); passed != 0 {
			t.Errorf("%v passed on the fake clock, want 0", passed)
		}
	})
}

// TestLastReleaseRestoresGOMAXPROCS checks that GOMAXPROCS stays at 1 until both of two overlapping
// callers of limitToOneProcessor have called the release function that it returns.
func TestLastReleaseRestoresGOMAXPROCS(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(4))
	first, second := limitToOneProcessor(), limitToOneProcessor()
	first()
	if got := runtime.GOMAXPROCS(0); got != 1 {
		t.Errorf("%d processors while a test still runs, want 1", got)
	}
	second()
	if got := runtime.GOMAXPROCS(0); got != 4 {
		t.Errorf("%d processors after the last test, want 4", got)
	}
}
