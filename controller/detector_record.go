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
	// conductWindow is how long what a detector does is held against it; QuarantineThresholds speak of it.
	conductWindow = 10 * time.Minute
	// maxWatched bounds the detectors that are watched at a time. Their names come from certificates, so there are few.
	maxWatched = 1024
)

// detectorRecord is how a detector has behaved lately, in this term. It is counted in two halves of a window, so that what is
// older than a window is forgotten.
type detectorRecord struct {
	began       time.Time // of the current half
	now, before tally
	fastMinute  int64 // the last minute in which it was too fast, counted from 1970
	fastRow     int   // such minutes in a row
}

// tally counts what a detector reported for the first time.
type tally struct{ attacks, wrong, conflicts int }

func (t tally) plus(o tally) tally {
	return tally{t.attacks + o.attacks, t.wrong + o.wrong, t.conflicts + o.conflicts}
}

// turn begins the half of the window that now is in.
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

// note counts an answer.
func (c *detectorRecord) note(code reason.Code, now time.Time) {
	c.turn(now)
	switch code {
	case reason.SeqConflict:
		c.now.conflicts++
		return
	case reason.TargetNotOfficial, reason.TargetBuiltIn, reason.TargetEverything: // links and infrastructure are really attacked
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

// beyond says which threshold the detector crossed; nothing if none.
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

// idle reports whether there is nothing to hold against the detector.
func (c *detectorRecord) idle(now time.Time) bool {
	return c.now.plus(c.before) == tally{} && c.fastMinute < now.Unix()/60-1
}

// detectorRecords are those of all detectors, in this term: what survives an election is the quarantine itself.
type detectorRecords map[string]*detectorRecord

// incident is one answer that counts for or against a detector.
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

// due returns the detectors that crossed a threshold, and forgets how they behaved: in quarantine they begin anew.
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
