// Package faketime runs tests on the fake clock of testing/synctest, and works around a crash of
// synctest under the race detector. Tests throughout the module call Test instead of synctest.Test.
package faketime

import (
	"runtime"
	"sync"
	"testing"
	"testing/synctest"
)

// Test calls synctest.Test. Under the race detector, it sets GOMAXPROCS to 1 until f returns, which
// also affects parallel tests.
//
// Go uses one race detector context for all timers of a bubble. When two goroutines receive from
// timers that are already due, two threads use that context at once, and the process crashes:
// https://go.dev/issue/78156. On one processor the detector still finds races, although it sees
// fewer interleavings. Delete this package once go.mod requires a Go version without that bug.
func Test(t *testing.T, f func(*testing.T)) {
	t.Helper()
	if raceDetector {
		release := limitToOneProcessor()
		defer release()
	}
	synctest.Test(t, f) //nolint:forbidigo // all other tests come through here
}

// singleProcessor counts the running tests that need GOMAXPROCS to be 1. Parallel tests can
// overlap.
var singleProcessor struct { //nolint:gochecknoglobals // GOMAXPROCS belongs to the process
	sync.Mutex
	tests  int
	before int // GOMAXPROCS before the first test
}

// limitToOneProcessor sets GOMAXPROCS to 1 until every caller has called release.
func limitToOneProcessor() (release func()) {
	singleProcessor.Lock()
	defer singleProcessor.Unlock()
	singleProcessor.tests++
	if singleProcessor.tests == 1 {
		singleProcessor.before = runtime.GOMAXPROCS(1)
	}
	return func() {
		singleProcessor.Lock()
		defer singleProcessor.Unlock()
		singleProcessor.tests--
		if singleProcessor.tests == 0 {
			runtime.GOMAXPROCS(singleProcessor.before)
		}
	}
}
