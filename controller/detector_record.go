package controller

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
)

const (
	// detectorWindow is the period over which a detector's errors are counted against its
	// QuarantineThresholds.
	conductWindow = 10 * time.Minute
	// maxTrackedDetectors limits the number of detectors that are tracked at a time. Their names
	// come from certificates, so there are normally few.
	maxWatched = 1024
)

// detectorRecord tracks the recent behaviour of one detector in this term. It counts in two
// half-windows, so that old events drop out of the counts.
type detectorRecord struct {
	began       time.Time // start of the current half-window
	now, before tally
	// lastTooFastMinute is the last minute, counted from the Unix epoch, in which the detector
	// exceeded its start rate.
	fastMinute int64
	fastRow    int // consecutive minutes over the start rate
}

// detectorCounts counts a detector's newly reported attacks, those among them with invalid targets,
// and its sequence number conflicts.
type tally struct{ attacks, wrong, conflicts int }

func (t tally) plus(o tally) tally {
	return tally{t.attacks + o.attacks, t.wrong + o.wrong, t.conflicts + o.conflicts}
}

// rotateWindow starts a new half-window if the current one has ended, and discards the counts that
// are too old.
func (c *detectorRecord) turn(now time.Time) {
	switch age := now.Sub(c.began); {
	case age >= conductWindow:
		c.before = tally{}
		c.now = tally{}
		c.began = now
	case age >= conductWindow/2:
		c.before = c.now
		c.now = tally{}
		c.began = now
	}
}

// recordVerdict counts a verdict with the given reason code.
func (c *detectorRecord) note(code reason.Code, now time.Time) {
	c.turn(now)
	switch code {
	case reason.SeqConflict:
		c.now.conflicts++
		return
	case reason.TargetNotOfficial, reason.TargetBuiltIn, reason.TargetEverything:
		// Links and infrastructure are really attacked, so they do not count as wrong targets.
		c.now.wrong++
	case reason.StartRate:
		switch minute := now.Unix() / 60; minute {
		case c.fastMinute:
		case c.fastMinute + 1:
			c.fastMinute, c.fastRow = minute, c.fastRow+1
		default:
			c.fastMinute, c.fastRow = minute, 1
		}
	default:
	}
	c.now.attacks++
}

// exceededThreshold describes the quarantine threshold that the detector has reached, or returns ""
// if there is none.
func (c *detectorRecord) beyond(q *inventory.QuarantineThresholds, now time.Time) string {
	c.turn(now)
	sum := c.now.plus(c.before)
	switch {
	case q.WrongTargets > 0 && sum.wrong >= q.WrongTargets && 2*sum.wrong > sum.attacks:
		return fmt.Sprintf("%d of %d attacks that it reported within ten minutes are on addresses that nobody may act on (threshold %d)",
			sum.wrong, sum.attacks, q.WrongTargets)
	case q.SeqConflicts > 0 && sum.conflicts >= q.SeqConflicts:
		return fmt.Sprintf("%d signals within ten minutes had the sequence number of another one (threshold %d)", sum.conflicts, q.SeqConflicts)
	case q.TooFastMinutes > 0 && c.fastRow >= q.TooFastMinutes && c.fastMinute >= now.Unix()/60-1:
		return fmt.Sprintf("it started more than it may for %d minutes in a row (threshold %d)", c.fastRow, q.TooFastMinutes)
	}
	return ""
}

// isIdle reports whether the record holds no recent events and can be dropped.
func (c *detectorRecord) idle(now time.Time) bool {
	return c.now.plus(c.before) == tally{} && c.fastMinute < now.Unix()/60-1
}

// detectorRecords maps detector names to their records for this term. The records are lost in an
// election; only a resulting quarantine is replicated.
type detectorRecords map[string]*detectorRecord

// detectorEvent is the reason code of one verdict, which counts for or against the detector that
// received it.
type incident struct {
	source string
	code   reason.Code
}

func (w detectorRecords) note(list []incident, now time.Time) {
	for _, in := range list {
		c := w[in.source]
		if c == nil {
			if len(w) >= maxWatched {
				continue
			}
			c = &detectorRecord{began: now}
			w[in.source] = c
		}
		c.note(in.code, now)
	}
}

// quarantineCommands returns a quarantine command for each detector that has reached a threshold.
// It deletes the records of those detectors, so that their counts restart, and the records of idle
// detectors.
func (w detectorRecords) due(s *policy.State, now time.Time) []Command {
	sg := s.Safeguards()
	var out []Command
	for _, source := range slices.Sorted(maps.Keys(w)) {
		c := w[source]
		why := c.beyond(&sg.Quarantine, now)
		if why == "" {
			if c.idle(now) {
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
