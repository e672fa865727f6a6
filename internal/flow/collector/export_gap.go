package collector

import (
	"math"
	"time"
)

const (
	// minExportGap is the shortest pause that counts as a gap in an export. It allows for the
	// jitter of an exporter that sends once a second.
	minExportGap = 3 * time.Second
	// maxExportPause is the longest pause of a working exporter. It exceeds the usual active
	// timeout of one minute.
	maxExportPause = 70 * time.Second
	// gapToPauseRatio is the factor by which a gap exceeds the exporter's longest recent pause.
	// Randomly timed datagrams rarely pause that long.
	gapToPauseRatio = 3
	// pauseHalfLife is how fast a long pause is forgotten. An exporter that sends in batches
	// repeats its pause within this time.
	pauseHalfLife = time.Minute
)

// exportTiming tells the gaps in an exporter's datagrams from its normal pauses, which it learns.
type exportTiming struct {
	lastSeen time.Time
	// longestPause is the longest recent interval between two datagrams, or 0 if none is known.
	longestPause time.Duration
	// gapStart and gapEnd delimit the latest gap that has ended.
	gapStart, gapEnd time.Time
}

// allowedPause returns the longest interval between two datagrams that is not a gap.
func (t *exportTiming) allowedPause() time.Duration {
	if t.longestPause == 0 {
		return maxExportPause
	}
	return min(max(gapToPauseRatio*t.longestPause, minExportGap), maxExportPause)
}

// recordArrival records that a datagram arrived at the given time.
func (t *exportTiming) recordArrival(at time.Time) {
	if pause := at.Sub(t.lastSeen); pause > 0 && !t.lastSeen.IsZero() {
		allowed := t.allowedPause()
		if pause > allowed {
			t.gapStart = t.lastSeen
			t.gapEnd = at
		}
		remembered := time.Duration(float64(t.longestPause) * math.Exp2(-pause.Seconds()/pauseHalfLife.Seconds()))
		// A gap raises the allowed pause only by one step, so that the next gap is noticed too.
		t.longestPause = max(remembered, min(pause, allowed))
	}
	t.lastSeen = at
}

// gapDuring returns the start of a gap that lasts at the end of the given period, or that covers
// more than the given share of that period. It returns false if there is no such gap.
func (t *exportTiming) gapDuring(from, to time.Time, share float64) (start time.Time, found bool) {
	if to.Sub(t.lastSeen) > t.allowedPause() {
		return t.lastSeen, true
	}
	overlap := min(t.gapEnd.Sub(from), to.Sub(from)) - max(t.gapStart.Sub(from), 0)
	return t.gapStart, overlap.Seconds() > share*to.Sub(from).Seconds()
}
