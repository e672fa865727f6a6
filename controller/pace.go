package controller

import "time"

// The snapshot and the digest of a large State each take a processor for about two seconds, the digest on all nodes at the same moment.
// Decisions would wait for that. So both rest after each pacedRecords records, for restFactor times as long as these took. On a busy machine
// they take longer, and the rests grow with that.
const (
	pacedRecords   = 256
	restFactor     = 8
	leastPacedRest = 10 * time.Millisecond
	mostPacedRest  = 200 * time.Millisecond
)

// pace says when a walk over the records of a State rests, and for how long.
type pace struct {
	records int
	began   time.Time // when the first record since the last rest was done
}

// after is called after each record. It returns how long to rest now; 0: not at all.
func (p *pace) after() time.Duration {
	p.records++
	switch p.records % pacedRecords {
	case 1:
		p.began = time.Now()
	case 0:
		return min(max(restFactor*time.Since(p.began), leastPacedRest), mostPacedRest)
	}
	return 0
}
