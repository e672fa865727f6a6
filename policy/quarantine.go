package policy

import (
	"fmt"
	"iter"
	"time"

	"github.com/tidegate/tidegate/policy/record"
)

// PutQuarantine quarantines a detector, or replaces its current quarantine. State.Apply sets Since.
type PutQuarantine struct{ Quarantine record.Quarantine }

// EndQuarantine releases a detector from quarantine. It has no effect if the detector is not
// quarantined.
type EndQuarantine struct{ Source string }

func (c *PutQuarantine) applyTo(s *State, _ Entry) error {
	q := c.Quarantine
	q.Since = s.at
	return s.putQuarantine(q)
}

func (c *EndQuarantine) applyTo(s *State, _ Entry) error {
	s.quarantines.Remove([]byte(c.Source))
	return nil
}

func (c *PutQuarantine) restoreTo(b *restorer) error {
	return b.s.putQuarantine(c.Quarantine)
}

func (s *State) putQuarantine(q record.Quarantine) error {
	if q.Source == "" {
		return fmt.Errorf("cannot store a quarantine without a detector name: %w", ErrBadChange)
	}
	s.quarantines.Set([]byte(q.Source), &q)
	return nil
}

// Quarantines yields the detector quarantines, ordered by detector name.
func (s *State) Quarantines() iter.Seq[record.Quarantine] {
	return func(yield func(record.Quarantine) bool) {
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
func (s *State) Quarantine(source string) (*record.Quarantine, bool) {
	return s.quarantines.Get([]byte(source))
}

// Quarantined returns the quarantine of a detector if it is still in effect at t.
func (s *State) Quarantined(source string, t time.Time) (record.Quarantine, bool) {
	q, ok := s.quarantines.Get([]byte(source))
	if !ok || !q.Until.IsZero() && !t.Before(q.Until) {
		return record.Quarantine{}, false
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

// PutFreeze freezes the cluster, or replaces the current freeze. State.Apply sets Since.
type PutFreeze struct{ Freeze record.Freeze }

// EndFreeze ends the freeze. It has no effect if the cluster is not frozen.
type EndFreeze struct{}

func (c *PutFreeze) applyTo(s *State, _ Entry) error {
	f := c.Freeze
	f.Since = s.at
	s.freeze = &f
	return nil
}

func (*EndFreeze) applyTo(s *State, _ Entry) error {
	s.freeze = nil
	return nil
}

func (c *PutFreeze) restoreTo(b *restorer) error {
	f := c.Freeze
	b.s.freeze = &f
	return nil
}

// Frozen returns the current freeze, if there is one. An expired freeze is still returned until the
// leader commits an entry that ends it.
func (s *State) Frozen() (record.Freeze, bool) {
	if s.freeze == nil {
		return record.Freeze{}, false
	}
	return *s.freeze, true
}
