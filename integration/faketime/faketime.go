// Package faketime runs tests on the fake clock of testing/synctest, safely under the race detector.
package faketime

import (
	"runtime"
	"sync"
	"testing"
	"testing/synctest"
)

// Test is synctest.Test. Under the race detector the process has one processor until f ends; parallel tests share it.
//
// Go gives all timers of a bubble one context of the race detector. When two goroutines receive from timers that are already due,
// two threads use that context at once, and the process crashes: https://go.dev/issue/78156.
// On one processor the detector still finds races, though it sees fewer interleavings. Delete this package when go.mod asks for a Go
// without that bug.
func Test(t *testing.T, f func(*testing.T)) {
	t.Helper()
	if raceDetector {
		release := oneProcessor()
		defer release()
	}
	synctest.Test(t, f) //nolint:forbidigo // all other tests come through here
}

// limit counts the tests that need one processor; parallel tests overlap.
var limit struct { //nolint:gochecknoglobals // GOMAXPROCS belongs to the process
	sync.Mutex
	tests  int
	before int // GOMAXPROCS before the first of them
}

// oneProcessor sets GOMAXPROCS to 1 until every caller has called release.
func oneProcessor() (release func()) {
	limit.Lock()
	defer limit.Unlock()
	if limit.tests++; limit.tests == 1 {
		limit.before = runtime.GOMAXPROCS(1)
	}
	return func() {
		limit.Lock()
		defer limit.Unlock()
		if limit.tests--; limit.tests == 0 {
			runtime.GOMAXPROCS(limit.before)
		}
	}
}
