package flow

import (
	"maps"
	"math"
	"slices"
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
	// storageDelay is how late an external store may show an exporter's flows, because it writes
	// them in batches.
	storageDelay = 10 * time.Second
)

// ExportTiming tells the gaps in an exporter's datagrams from its normal pauses, which it learns.
type ExportTiming struct {
	LastSeen time.Time
	// longestPause is the longest recent interval between two datagrams, or 0 if none is known.
	longestPause time.Duration
	// gapStart and gapEnd delimit the latest gap that has ended.
	gapStart, gapEnd time.Time
}

// allowedPause returns the longest interval between two datagrams that is not a gap.
func (t *ExportTiming) allowedPause() time.Duration {
	if t.longestPause == 0 {
		return maxExportPause
	}
	return min(max(gapToPauseRatio*t.longestPause, minExportGap), maxExportPause)
}

// RecordArrival records that a datagram arrived at the given time.
func (t *ExportTiming) RecordArrival(at time.Time) {
	if pause := at.Sub(t.LastSeen); pause > 0 && !t.LastSeen.IsZero() {
		allowed := t.allowedPause()
		if pause > allowed {
			t.gapStart = t.LastSeen
			t.gapEnd = at
		}
		remembered := time.Duration(float64(t.longestPause) * math.Exp2(-pause.Seconds()/pauseHalfLife.Seconds()))
		// A gap raises the allowed pause only by one step, so that the next gap is noticed too.
		t.longestPause = max(remembered, min(pause, allowed))
	}
	t.LastSeen = at
}

// GapDuring returns the start of a gap that lasts at the end of the given period, or that covers
// more than the given share of that period. It returns false if there is no such gap.
func (t *ExportTiming) GapDuring(from, to time.Time, share float64) (start time.Time, found bool) {
	if to.Sub(t.LastSeen) > t.allowedPause() {
		return t.LastSeen, true
	}
	overlap := min(t.gapEnd.Sub(from), to.Sub(from)) - max(t.gapStart.Sub(from), 0)
	return t.gapStart, overlap.Seconds() > share*to.Sub(from).Seconds()
}

// Gap is a period in which an exporter sent no flows to any destination.
type Gap struct {
	Exporter string
	From, To time.Time
}

// Affects reports whether the gap covers more than the share MaxLost of the period of s.
func (g Gap) Affects(s *Samples) bool {
	period := s.To.Sub(s.From)
	overlap := min(g.To.Sub(s.From), period) - max(g.From.Sub(s.From), 0)
	return overlap.Seconds() > MaxLost*period.Seconds()
}

// ExportLog finds the gaps in stored flows. It maps each exporter and Unix second with flows to
// whether any of them went to the queried targets.
type ExportLog map[string]map[int64]bool

// Add records that a flow was received from the exporter at the given time.
func (l ExportLog) Add(exporter string, at time.Time, toTargets bool) {
	seconds := l[exporter]
	if seconds == nil {
		seconds = map[int64]bool{}
		l[exporter] = seconds
	}
	seconds[at.Unix()] = seconds[at.Unix()] || toTargets
}

// SetGaps sets s.Gaps and s.Overdue. The argument due is the time up to which a working store
// would have flows.
func (l ExportLog) SetGaps(s *Samples, due time.Time) {
	s.Overdue = len(l) > 0
	for _, exporter := range slices.Sorted(maps.Keys(l)) {
		var timing ExportTiming
		carriedTargets := false
		for _, second := range slices.Sorted(maps.Keys(l[exporter])) {
			at := time.Unix(second, 0)
			timing.RecordArrival(at)
			if carriedTargets && timing.gapEnd.Equal(at) {
				s.Gaps = append(s.Gaps, Gap{exporter, timing.gapStart, at})
			}
			carriedTargets = carriedTargets || l[exporter][second]
		}
		deadline := timing.LastSeen.Add(timing.allowedPause() + storageDelay)
		if carriedTargets && s.To.After(deadline) {
			s.Gaps = append(s.Gaps, Gap{exporter, timing.LastSeen, s.To})
		}
		s.Overdue = s.Overdue && due.After(deadline)
	}
}
