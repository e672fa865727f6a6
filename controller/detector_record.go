package controller

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/schedule"
)

func plus(t schedule.DetectorCounts, o schedule.DetectorCounts) schedule.DetectorCounts {
	return schedule.DetectorCounts{Attacks: t.Attacks + o.Attacks, WrongTargets: t.WrongTargets + o.WrongTargets, Conflicts: t.Conflicts + o.Conflicts}
}

// describeReachedThreshold describes the quarantine threshold that the detector has reached, or
// returns "" if there is none.
func describeReachedThreshold(c *schedule.DetectorRecord, q *inventory.QuarantineThresholds, now time.Time) string {
	c.RotateWindow(now)
	sum := plus(c.Current, c.Previous)
	switch {
	case q.WrongTargets > 0 && sum.WrongTargets >= q.WrongTargets && 2*sum.WrongTargets > sum.Attacks:
		return fmt.Sprintf("%d of %d attacks that the detector reported within ten minutes target addresses that cannot be mitigated (threshold %d)",
			sum.WrongTargets, sum.Attacks, q.WrongTargets)
	case q.SeqConflicts > 0 && sum.Conflicts >= q.SeqConflicts:
		return fmt.Sprintf("%d signals within ten minutes had the sequence number of another one (threshold %d)", sum.Conflicts, q.SeqConflicts)
	case q.TooFastMinutes > 0 && c.TooFastStreak >= q.TooFastMinutes && c.LastTooFastMinute >= now.Unix()/60-1:
		return fmt.Sprintf("the detector exceeded its limit on new mitigations for %d minutes in a row (threshold %d)", c.TooFastStreak, q.TooFastMinutes)
	}
	return ""
}

// isIdle reports whether the record holds no recent events and can be dropped.
func isIdle(c *schedule.DetectorRecord, now time.Time) bool {
	return plus(c.Current, c.Previous) == schedule.DetectorCounts{} && c.LastTooFastMinute < now.Unix()/60-1
}

// quarantineCommands returns a quarantine command for each detector that has reached a threshold.
// It deletes the records of those detectors, so that their counts restart, and the records of idle
// detectors.
func quarantineCommands(w schedule.DetectorRecords, s *policy.State, now time.Time) []Command {
	sg := s.Safeguards()
	var out []Command
	for _, source := range slices.Sorted(maps.Keys(w)) {
		c := w[source]
		why := describeReachedThreshold(c, &sg.Quarantine, now)
		if why == "" {
			if isIdle(c, now) {
				delete(w, source)
			}
			continue
		}
		delete(w, source)
		out = append(out, Command{
			Reason: why, Request: &decide.QuarantineRequest{Source: source, Duration: sg.QuarantineFor(), Automatic: true},
		})
	}
	return out
}
