package policy

import (
	"fmt"
	"iter"
	"time"

	"github.com/tidegate/tidegate/policy/record"
	"github.com/tidegate/tidegate/policy/table"
)

// PutException adds, replaces or removes an exception.
type PutException struct {
	Exception record.Exception `level:"5"`
}

func (c *PutException) applyTo(s *State, _ Entry) error {
	if c.Exception.Withdrawal.Mitigation == 0 && c.Exception.Number == 0 {
		return fmt.Errorf("cannot store an exception without an ID: %w", ErrBadChange)
	}
	key := c.Exception.Key()
	if c.Exception.Until.IsZero() {
		s.exceptions.Remove(key)
	} else {
		s.exceptions.Set(key, c)
	}
	return nil
}

func (c *PutException) restoreTo(b *restorer) error { return c.applyTo(b.s, Entry{}) }

func (c *PutException) auditObject() string {
	return "Exception/" + c.Exception.ID()
}

// Exceptions yields the exceptions that have not expired at the given time, including those that
// start later.
func (s *State) Exceptions(at time.Time) iter.Seq[*record.Exception] {
	return func(yield func(*record.Exception) bool) {
		for c := range s.exceptions.Values() {
			if c.Exception.Until.After(at) && !yield(&c.Exception) {
				return
			}
		}
	}
}

// HasException reports whether the withdrawal of mitigation id stored an exception that has not
// expired yet.
func (s *State) HasException(id record.MitigationID) bool {
	c, ok := s.exceptions.Get(table.NumberKey(uint64(id)))
	return ok && c.Exception.Until.After(s.at)
}
