package controller

import (
	"log/slog"
	"testing"

	"github.com/tidegate/tidegate/policy"
)

// TestLogFreezeAndQuarantinesDoesNotAllocate checks that logFreezeAndQuarantines allocates nothing
// if there is no freeze or quarantine. The reconciler calls it for every new State, so it delays
// route updates.
func TestLogFreezeAndQuarantinesDoesNotAllocate(t *testing.T) {
	r := &reconciler{log: slog.New(slog.DiscardHandler)}
	s := policy.NewState()
	r.logFreezeAndQuarantines(s)
	if n := testing.AllocsPerRun(100, func() { r.logFreezeAndQuarantines(s) }); n != 0 {
		t.Errorf("logFreezeAndQuarantines made %v allocations, want 0", n)
	}
}
