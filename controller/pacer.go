package controller

import "time"

// The snapshot and the digest of a large State each occupy a CPU for about two seconds, and all
// nodes compute the digest at the same time. To avoid delaying decisions, both pause after every
// pacedRecords records, for restFactor times as long as those records took. On a busy machine the
// records take longer, so the pauses grow too.
const (
	pacedRecords = 256
	restFactor   = 8
	minPacedRest = 10 * time.Millisecond
	maxPacedRest = 200 * time.Millisecond
)

// pacer determines when a traversal of a State's records pauses, and for how long.
type pacer struct {
	records int
	began   time.Time // time of the first record after a pause
}

// pauseAfterRecord must be called after each record. It returns how long to pause now, which is 0
// for most records.
func (p *pacer) pauseAfterRecord() time.Duration {
	p.records++
	switch p.records % pacedRecords {
	case 1:
		p.began = time.Now()
	case 0:
		return min(max(restFactor*time.Since(p.began), minPacedRest), maxPacedRest)
	}
	return 0
}
