package analyzer

import (
	"time"

	"github.com/tidegate/tidegate/internal/lib/skew"
	"github.com/tidegate/tidegate/internal/traffic/impact"
)

// followClockSteps corrects the times that are compared with those of flow samples, which have no
// monotonic reading. After a step back of the wall clock, all samples would otherwise seem to predate
// the attack and its rules.
func (w *watcher) followClockSteps(now time.Time) {
	for _, v := range w.victims {
		v.since = skew.Rebase(v.since, now)
		v.rules = rebasedRules(v.rules, now)
	}
	for _, c := range w.harm.suspects {
		c.since = skew.Rebase(c.since, now)
		c.rules = rebasedRules(c.rules, now)
	}
}

// rebasedRules returns rules, or a corrected copy, because a running query may be reading them.
func rebasedRules(rules *impact.ActiveRules, now time.Time) *impact.ActiveRules {
	if rules == nil || skew.Step(rules.Since, now) == 0 {
		return rules
	}
	corrected := *rules
	corrected.Since = skew.Rebase(rules.Since, now)
	return &corrected
}
