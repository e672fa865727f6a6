//go:build slow

package controller

import (
	"maps"
	"runtime/debug"
	"slices"
	"testing"
	"time"
)

// TestPropertyWorld checks all invariants in simulations of many seeds, with 10,000 hours of
// attacks in total. A violation is printed with the command that reproduces it.
func TestPropertyWorld(t *testing.T) {
	if seed := flagValue[uint64](flagSeed); seed != 0 {
		w, err := runWorld(seed, flagValue[int](flagSteps), faults{})
		t.Logf("seed %d, %d steps\n%s", seed, w.steps, w.story(4000))
		if err != nil {
			t.Fatal(err)
		}
		return
	}
	// The live heap is small, so frequent collections only waste time.
	defer debug.SetGCPercent(debug.SetGCPercent(400))
	need := time.Duration(flagValue[int](flagHours)) * time.Hour
	total := map[string]int{}
	var hours time.Duration
	first := flagValue[uint64](flagFirst)
	seed := first
	for ; hours < need; seed++ {
		w, err := runWorld(seed, 0, faults{})
		if err != nil {
			t.Fatalf("seed %d, step %d, %s after the start: %v\n\n%s\n\nTo reproduce:\n\n    %s\n", seed, w.steps, w.now, err, w.story(30), replayCommand(seed, w.steps))
		}
		hours += w.hours
		for k, n := range w.count {
			total[k] += n
		}
		total["steps"] += w.steps
		total["mitigations"] += len(w.oracle.records)
	}
	t.Logf("seeds %d to %d: %.0f attack-hours, %d steps, %d decisions, %d entries, %d mitigations", first, seed-1, hours.Hours(), total["steps"], total["decisions"], total["entries"], total["mitigations"])
	for _, k := range slices.Sorted(maps.Keys(total)) {
		t.Logf("%8d %s", total[k], k)
	}
	if hours < need {
		t.Errorf("%.0f attack-hours, want %.0f", hours.Hours(), need.Hours())
	}
	if hours >= 5000*time.Hour {
		for _, k := range requiredEvents() {
			if total[k] < 4 {
				t.Errorf("event %q occurred %d times in %.0f attack-hours, want at least 4 for meaningful coverage", k, total[k], hours.Hours())
			}
		}
	}
}

// requiredEvents returns the reason codes and counted events that a long run must produce to have
// meaningful coverage.
func requiredEvents() []string {
	return []string{
		"mitigated", "merged", "narrowed", "revived", "repetition", "attack_over", "started", "already_active", "extended", "withdrawn", "applied", "steps up", "steps down",
		"end attack-over", "end expired", "end nothing-left", "end superseded", "end withdrawn", "removals_need_number", "drill", "stale", "seq_conflict", "malformed",
		"target_protected", "target_not_official", "targets_span_customers", "too_wide", "too_many_pieces", "rule for an overlap", "router_budget", "customer_quota",
		"policy_limit", "mitigation_limit", "low_confidence", "no_policy", "policy_observes", "stays_withdrawn", "router_profile", "rtbh_too_wide", "source_protected",
		"awaits_approval", "approved", "rejected", "second_person", "break_glass", "quorum", "quorate", "start_rate", "source_share", "put aside", "gathered", "aggregated", "narrowed back",
		"changed",
	}
}
