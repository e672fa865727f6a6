package schedule

import (
	"time"

	"github.com/tidegate/tidegate/policy/reason"
)

const (
	// detectorWindow is the period over which a detector's errors are counted against its
	// QuarantineThresholds.
	detectorWindow = 10 * time.Minute
	// MaxTrackedDetectors limits the number of detectors that are tracked at a time. Their names
	// come from certificates, so there are normally few.
	MaxTrackedDetectors = 1024
)

// DetectorRecord tracks the recent behaviour of one detector in this term. It counts in two
// half-windows, so that old events drop out of the counts.
type DetectorRecord struct {
	Began             time.Time // start of the current half-window
	Current, Previous DetectorCounts
	// LastTooFastMinute is the last minute, counted from the Unix epoch, in which the detector
	// exceeded its limit on mitigation starts per minute.
	LastTooFastMinute int64
	TooFastStreak     int // consecutive minutes over that limit
}

// DetectorCounts counts a detector's newly reported attacks, those among them with invalid targets,
// and its sequence number conflicts.
type DetectorCounts struct{ Attacks, WrongTargets, Conflicts int }

// RotateWindow starts a new half-window if the current one has ended, and discards the counts that
// are too old.
func (c *DetectorRecord) RotateWindow(now time.Time) {
	switch age := now.Sub(c.Began); {
	case age >= detectorWindow:
		c.Previous = DetectorCounts{}
		c.Current = DetectorCounts{}
		c.Began = now
	case age >= detectorWindow/2:
		c.Previous = c.Current
		c.Current = DetectorCounts{}
		c.Began = now
	}
}

// RecordVerdict counts a verdict with the given reason code.
func (c *DetectorRecord) RecordVerdict(code reason.Code, now time.Time) {
	c.RotateWindow(now)
	switch code {
	case reason.SeqConflict:
		c.Current.Conflicts++
		return
	case reason.TargetNotOfficial, reason.TargetBuiltIn, reason.TargetEverything:
		// Attacks on link and infrastructure addresses do happen, so the codes for those targets
		// are not listed here.
		c.Current.WrongTargets++
	case reason.StartRate:
		switch minute := now.Unix() / 60; minute {
		case c.LastTooFastMinute:
		case c.LastTooFastMinute + 1:
			c.LastTooFastMinute, c.TooFastStreak = minute, c.TooFastStreak+1
		default:
			c.LastTooFastMinute, c.TooFastStreak = minute, 1
		}
	default:
	}
	c.Current.Attacks++
}

// DetectorRecords maps detector names to their records for this term. The records are lost in an
// election; only a resulting quarantine is replicated.
type DetectorRecords map[string]*DetectorRecord

// DetectorEvent records the reason code of one verdict and the detector that received it. The
// events determine whether that detector is quarantined automatically.
type DetectorEvent struct {
	Source string
	Code   reason.Code
}

// RecordEvents counts the verdicts in list for their detectors.
func (w DetectorRecords) RecordEvents(list []DetectorEvent, now time.Time) {
	for _, in := range list {
		c := w[in.Source]
		if c == nil {
			if len(w) >= MaxTrackedDetectors {
				continue
			}
			c = &DetectorRecord{Began: now}
			w[in.Source] = c
		}
		c.RecordVerdict(in.Code, now)
	}
}
