package policy

import (
	"fmt"
	"iter"
	"time"
)

// Quarantine marks a detector as untrusted, so that its signals neither start nor escalate
// mitigations. Its existing mitigations stay active while their attacks are reported, and for their
// lifetime after that. Its signals that report the end of an attack are still honoured.
type Quarantine struct {
	Source    string // the detector's name
	By        Principal
	Reason    string
	Since     time.Time
	Until     time.Time // zero if there is no time limit
	Automatic bool      // imposed by the leader itself
}

// PutQuarantine quarantines a detector, or replaces its current quarantine. State.Apply sets Since.
type PutQuarantine struct{ Quarantine Quarantine }

// EndQuarantine releases a detector from quarantine. It has no effect if the detector is not
// quarantined.
type EndQuarantine struct{ Source string }

func (*PutQuarantine) isChange() {}
func (*EndQuarantine) isChange() {}
func (*PutQuarantine) isRecord() {}

func (s *State) putQuarantine(q Quarantine) error {
	if q.Source == "" {
		return fmt.Errorf("cannot store a quarantine without a detector name: %w", ErrBadChange)
	}
	s.quarantines.Set([]byte(q.Source), &q)
	return nil
}

// Quarantines yields the detector quarantines, ordered by detector name.
func (s *State) Quarantines() iter.Seq[Quarantine] {
	return func(yield func(Quarantine) bool) {
		for q := range s.quarantines.Values() {
			if !yield(*q) {
				return
			}
		}
	}
}

// QuarantineCount returns how many detectors are in quarantine.
func (s *State) QuarantineCount() int { return s.quarantines.N }

// Quarantine returns the stored quarantine of a detector, even if it has expired and no entry has
// ended it yet.
func (s *State) Quarantine(source string) (*Quarantine, bool) {
	return s.quarantines.Get([]byte(source))
}

// Quarantined returns the quarantine of a detector if it is still in effect at t.
func (s *State) Quarantined(source string, t time.Time) (Quarantine, bool) {
	q, ok := s.quarantines.Get([]byte(source))
	if !ok || !q.Until.IsZero() && !t.Before(q.Until) {
		return Quarantine{}, false
	}
	return *q, true
}

// Sources yields the names of the quarantined detectors and of the sources that started active
// mitigations. The order is deterministic but otherwise unspecified.
func (s *State) Sources() iter.Seq[string] {
	return func(yield func(string) bool) {
		seen := map[string]bool{}
		for q := range s.quarantines.Values() {
			seen[q.Source] = true
			if !yield(q.Source) {
				return
			}
		}
		prefix := sourceMitigationsKey("")
		for k := range s.usage.counts.Under([]byte(prefix)) {
			if name := string(k[len(prefix):]); !seen[name] && !yield(name) {
				return
			}
		}
	}
}

// nextFreezeOrQuarantineEnd returns the earliest expiry time of the freeze and the detector
// quarantines, or false if none has a time limit.
func (s *State) nextFreezeOrQuarantineEnd() (due time.Time, ok bool) {
	if f := s.freeze; f != nil && !f.Until.IsZero() {
		due, ok = f.Until, true
	}
	if s.quarantines.N == 0 {
		return due, ok
	}
	for q := range s.quarantines.Values() {
		if !q.Until.IsZero() && (!ok || q.Until.Before(due)) {
			due, ok = q.Until, true
		}
	}
	return due, ok
}
