package policy

import (
	"fmt"
	"iter"
	"time"
)

// Quarantine says that a detector is not believed: its signals start nothing and escalate nothing. What they started
// before stays while it is reported, and for its lifetime after that; the ends that the detector reports count.
type Quarantine struct {
	Source    string // the detector's name
	By        Principal
	Reason    string
	Since     time.Time
	Until     time.Time // zero: until it is released
	Automatic bool      // the leader did it by itself
}

// PutQuarantine puts a detector into quarantine, or replaces the quarantine that it is in. State.Apply sets Since.
type PutQuarantine struct{ Quarantine Quarantine }

// EndQuarantine releases a detector; one that is in no quarantine is no error.
type EndQuarantine struct{ Source string }

func (*PutQuarantine) isChange() {}
func (*EndQuarantine) isChange() {}
func (*PutQuarantine) isRecord() {}

func (s *State) putQuarantine(q Quarantine) error {
	if q.Source == "" {
		return fmt.Errorf("cannot put quarantine without a source: %w", ErrBadChange)
	}
	s.quarantines.Set([]byte(q.Source), &q)
	return nil
}

// Quarantines yields the quarantines, by the name of the detector.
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

// Quarantine returns the quarantine of a detector, also one whose time is over and that no entry has ended yet.
func (s *State) Quarantine(source string) (*Quarantine, bool) {
	return s.quarantines.Get([]byte(source))
}

// Quarantined returns the quarantine that a detector is in at t.
func (s *State) Quarantined(source string, t time.Time) (Quarantine, bool) {
	q, ok := s.quarantines.Get([]byte(source))
	if !ok || !q.Until.IsZero() && !t.Before(q.Until) {
		return Quarantine{}, false
	}
	return *q, true
}

// Sources yields the names of the detectors that started active mitigations, or are in quarantine, in no useful order but
// always the same.
func (s *State) Sources() iter.Seq[string] {
	return func(yield func(string) bool) {
		seen := map[string]bool{}
		for q := range s.quarantines.Values() {
			if seen[q.Source] = true; !yield(q.Source) {
				return
			}
		}
		prefix := usageOfSource("")
		for k := range s.usage.counts.Under([]byte(prefix)) {
			if name := string(k[len(prefix):]); !seen[name] && !yield(name) {
				return
			}
		}
	}
}

// limitDue is when the first freeze or quarantine that is limited in time is over; false if there is none.
func (s *State) limitDue() (due time.Time, ok bool) {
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
