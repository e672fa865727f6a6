package decision

import (
	"fmt"
	"time"

	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
)

// NewFreeze returns a freeze that starts with the entry e and lasts for d, or until it is lifted if
// d is zero.
func NewFreeze(d time.Duration, e policy.Entry) record.Freeze {
	f := record.Freeze{By: e.By, Reason: e.Reason, Since: e.At}
	if d > 0 {
		f.Until = e.At.Add(d)
	}
	return f
}

// FreezeUntilText says when f ends, as a phrase that begins with "until".
func FreezeUntilText(f record.Freeze) string {
	if f.Until.IsZero() {
		return "until it is unfrozen"
	}
	return "until " + f.Until.UTC().Format(time.RFC3339)
}

// CheckOptionalDuration adds a violation unless d is zero or between inventory.ShortestLife and
// inventory.LongestLifetime.
func (vs *Violations) CheckOptionalDuration(field string, d time.Duration) {
	switch {
	case d < 0:
		vs.Add(field, "send a positive duration, or omit it for no time limit", "the duration %s is negative", d)
	case d != 0 && d < inventory.ShortestLife:
		vs.Add(field, fmt.Sprintf("send at least %s, or omit the duration for no time limit", inventory.ShortestLife), "the duration %s is shorter than %s", d, inventory.ShortestLife)
	case d > inventory.LongestLifetime:
		vs.Add(field, "omit the duration for no time limit", "the duration %s is longer than %s", d, inventory.LongestLifetime)
	}
}

// CheckFreeze returns a refusal if the cluster is frozen at e.At, and the zero Reason otherwise.
func CheckFreeze(s *policy.State, e policy.Entry) reason.Reason {
	f, ok := s.Frozen()
	if !ok || !f.HoldsAt(e.At) {
		return reason.Reason{}
	}
	why := ""
	if f.Reason != "" {
		why = fmt.Sprintf(" (%s)", f.Reason)
	}
	return reason.Frozen.Textf("the cluster is frozen by %s since %s, %s%s: nothing starts by itself; start it manually, or unfreeze the cluster",
		f.By, f.Since.UTC().Format(time.RFC3339), FreezeUntilText(f), why)
}
