package controller

import (
	"testing"
	"time"

	"github.com/tidegate/tidegate/internal/testing/faketime"
)

// TestPacerPauseScalesWithWork checks that the pause after pacedRecords records grows with the time
// that they took, within bounds. The previous pause does not count as work.
func TestPacerPauseScalesWithWork(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		var p pacer
		// The pause is 8 times (restFactor) the duration of the work.
		for _, c := range []struct{ work, want time.Duration }{
			{0, minPacedRest},
			{5 * time.Millisecond, 40 * time.Millisecond},
			{time.Minute, maxPacedRest},
			{2 * time.Millisecond, 16 * time.Millisecond},
		} {
			for i := range pacedRecords - 1 {
				if rest := p.pauseAfterRecord(); rest != 0 {
					t.Fatalf("pauseAfterRecord() = %v after %d records, want 0", rest, i+1)
				}
			}
			time.Sleep(c.work) // advances the fake clock
			rest := p.pauseAfterRecord()
			if rest != c.want {
				t.Errorf("after %v of work: pauseAfterRecord() = %v, want %v", c.work, rest, c.want)
			}
			time.Sleep(rest) // advances the fake clock
		}
	})
}
