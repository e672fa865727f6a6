package analyzer

import (
	"testing"
	"time"

	"github.com/tidegate/tidegate/internal/testing/wallclock"
	"github.com/tidegate/tidegate/internal/traffic/impact"
)

// TestSamplesFollowRulesAfterClockIsSetBack checks that samples that are taken after a correction of
// the clock count as later than the attack and the rules that began before it.
func TestSamplesFollowRulesAfterClockIsSetBack(t *testing.T) {
	now := time.Now()
	began := wallclock.Shift(now.Add(-time.Minute), time.Hour)
	v := &victim{since: began, rules: &impact.ActiveRules{Since: began}}
	w := &watcher{victims: map[string]*victim{"a": v}, harm: &harmCheck{}}
	w.followClockSteps(now)
	if sampled := now.UTC(); sampled.Sub(v.since) != time.Minute || sampled.Sub(v.rules.Since) != time.Minute {
		t.Errorf("the attack began at %v and its rules at %v, want both a minute before %v", v.since, v.rules.Since, sampled)
	}
}
