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
	detectorWindow = 10 * time.Minute
	// maxTrackedDetectors limits the number of detectors that are tracked at a time. Their names
	// come from certificates, so there are normally few.
	maxTrackedDetectors = 1024
)

// detectorRecord tracks the recent behaviour of one detector in this term. It counts in two
// half-windows, so that old events drop out of the counts.
type detectorRecord struct {
	began             time.Time // start of the current half-window
	current, previous detectorCounts
	// lastTooFastMinute is the last minute, counted from the Unix epoch, in which the detector
	// exceeded its limit on mitigation starts per minute.
	lastTooFastMinute int64
	tooFastStreak     int // consecutive minutes over that limit
}

// detectorCounts counts a detector's newly reported attacks, those among them with invalid targets,
// and its sequence number conflicts.
type detectorCounts struct{ attacks, wrongTargets, conflicts int }

func (t detectorCounts) plus(o detectorCounts) detectorCounts {
	return detectorCounts{t.attacks + o.attacks, t.wrongTargets + o.wrongTargets, t.conflicts + o.conflicts}
}

// rotateWindow starts a new half-window if the current one has ended, and discards the counts that
// are too old.
func (c *detectorRecord) rotateWindow(now time.Time) {
	switch age := now.Sub(c.began); {
	case age >= detectorWindow:
		c.previous = detectorCounts{}
		c.current = detectorCounts{}
		c.began = now
	case age >= detectorWindow/2:
		c.previous = c.current
		c.current = detectorCounts{}
		c.began = now
	}
}

// recordVerdict counts a verdict with the given reason code.
func (c *detectorRecord) recordVerdict(code reason.Code, now time.Time) {
	c.rotateWindow(now)
	switch code {
	case reason.SeqConflict:
		c.current.conflicts++
		return
	case reason.TargetNotOfficial, reason.TargetBuiltIn, reason.TargetEverything:
		// Attacks on link and infrastructure addresses do happen, so the codes for those targets
		// are not listed here.
		c.current.wrongTargets++
	case reason.StartRate:
		switch minute := now.Unix() / 60; minute {
		case c.lastTooFastMinute:
		case c.lastTooFastMinute + 1:
			c.lastTooFastMinute, c.tooFastStreak = minute, c.tooFastStreak+1
		default:
			c.lastTooFastMinute, c.tooFastStreak = minute, 1
		}
	default:
	}
	c.current.attacks++
}

// describeReachedThreshold describes the quarantine threshold that the detector has reached, or
// returns "" if there is none.
func (c *detectorRecord) describeReachedThreshold(q *inventory.QuarantineThresholds, now time.Time) string {
	c.rotateWindow(now)
	sum := c.current.plus(c.previous)
	switch {
	case q.WrongTargets > 0 && sum.wrongTargets >= q.WrongTargets && 2*sum.wrongTargets > sum.attacks:
		return fmt.Sprintf("%d of %d attacks that the detector reported within ten minutes target addresses that cannot be mitigated (threshold %d)",
			sum.wrongTargets, sum.attacks, q.WrongTargets)
	case q.SeqConflicts > 0 && sum.conflicts >= q.SeqConflicts:
		return fmt.Sprintf("%d signals within ten minutes had the sequence number of another one (threshold %d)", sum.conflicts, q.SeqConflicts)
	case q.TooFastMinutes > 0 && c.tooFastStreak >= q.TooFastMinutes && c.lastTooFastMinute >= now.Unix()/60-1:
		return fmt.Sprintf("the detector exceeded its limit on new mitigations for %d minutes in a row (threshold %d)", c.tooFastStreak, q.TooFastMinutes)
	}
	return ""
}

// isIdle reports whether the record holds no recent events and can be dropped.
func (c *detectorRecord) isIdle(now time.Time) bool {
	return c.current.plus(c.previous) == detectorCounts{} && c.lastTooFastMinute < now.Unix()/60-1
}

// detectorRecords maps detector names to their records for this term. The records are lost in an
// election; only a resulting quarantine is replicated.
type detectorRecords map[string]*detectorRecord

// detectorEvent records the reason code of one verdict and the detector that received it. The
// events determine whether that detector is quarantined automatically.
type detectorEvent struct {
	source string
	code   reason.Code
}

func (w detectorRecords) recordEvents(list []detectorEvent, now time.Time) {
	for _, in := range list {
		c := w[in.source]
		if c == nil {
			if len(w) >= maxTrackedDetectors {
				continue
			}
			c = &detectorRecord{began: now}
			w[in.source] = c
		}
		c.recordVerdict(in.code, now)
	}
}

// quarantineCommands returns a quarantine command for each detector that has reached a threshold.
// It deletes the records of those detectors, so that their counts restart, and the records of idle
// detectors.
func (w detectorRecords) quarantineCommands(s *policy.State, now time.Time) []Command {
	sg := s.Safeguards()
	var out []Command
	for _, source := range slices.Sorted(maps.Keys(w)) {
		c := w[source]
		why := c.describeReachedThreshold(&sg.Quarantine, now)
		if why == "" {
			if c.isIdle(now) {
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
