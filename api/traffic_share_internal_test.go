package api

import (
	"testing"
	"time"

	"github.com/tidegate/tidegate/internal/incident"
	"github.com/tidegate/tidegate/internal/testing/wallclock"
)

// TestStepEndsInTimeAfterClockIsSetBack checks that a correction of the wall clock does not delay the
// end of the current step, at which the leader checks the routers.
func TestStepEndsInTimeAfterClockIsSetBack(t *testing.T) {
	now := time.Now()
	due := nextStepBoundary(wallclock.Shift(now, time.Hour))
	if wait := due.Sub(now); wait <= 0 || wait > incident.Step || !due.UTC().Equal(due.Truncate(incident.Step)) {
		t.Errorf("the step ends at %v, in %v; want a multiple of %v, at most that far away", due, wait, incident.Step)
	}
}
