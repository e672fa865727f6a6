package controller

import (
	"slices"
	"testing"

	"github.com/tidegate/tidegate/controller/internal/codec"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/record"
)

// withoutChanges returns a fault that removes from each entry the changes that match the given
// predicate.
func withoutChanges(gone func(policy.Change) bool) func(*codec.Envelope) bool {
	return func(e *codec.Envelope) (changed bool) {
		for i := range e.Items {
			before := len(e.Items[i].Changes)
			e.Items[i].Changes = slices.DeleteFunc(e.Items[i].Changes, gone)
			changed = changed || len(e.Items[i].Changes) < before
		}
		return changed
	}
}

// isEnd returns a function that reports whether a change ends a mitigation with the given cause.
func isEnd(cause record.EndCause) func(policy.Change) bool {
	return func(c policy.Change) bool {
		end, ok := c.(*policy.EndMitigation)
		return ok && end.Cause == cause
	}
}

// expectViolation runs simulations with the fault, and fails the test unless one of them violates
// the named invariant.
func expectViolation(t *testing.T, invariant string, fault faults) {
	t.Helper()
	const worlds = 80 // most faults show in one of the first three
	fault.only = invariant
	for seed := uint64(1); seed <= worlds; seed++ {
		w, err := runWorld(seed, 0, fault)
		if breaks(err, invariant) {
			t.Logf("seed %d, step %d: %v", seed, w.steps, err)
			return
		}
		if err != nil {
			t.Logf("seed %d, step %d: the simulation stopped with another error: %v", seed, w.steps, err)
		}
	}
	t.Errorf("the fault went undetected in %d simulations, want a violation of %q", worlds, invariant)
}
