package policy

import (
	"fmt"
	"iter"
	"time"

	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/table"
)

// DefaultExceptionLifetime is long enough for a weekly event to recur, and for baselines to learn it.
const DefaultExceptionLifetime = 7 * 24 * time.Hour

// Exception is traffic that an operator declared legitimate by withdrawing its mitigation. It holds for every attack ID and
// detector, until it expires.
type Exception struct {
	Withdrawal Withdrawal           `level:"5"`
	Customer   inventory.CustomerID `level:"5"`
	Until      time.Time            `level:"5"` // zero: the exception is removed
	By         Principal            `level:"5"`
	Reason     string               `level:"5"`
}

// PutException adds, replaces or removes an exception.
type PutException struct {
	Exception Exception `level:"5"`
}

func (*PutException) isChange() {}
func (*PutException) isRecord() {}

func (c *PutException) auditObject() string {
	return fmt.Sprintf("Exception/M%d", c.Exception.Withdrawal.Mitigation)
}

// Exceptions yields the exceptions that hold at a time, the oldest first.
func (s *State) Exceptions(at time.Time) iter.Seq[*Exception] {
	return func(yield func(*Exception) bool) {
		for c := range s.exceptions.Values() {
			if c.Exception.Until.After(at) && !yield(&c.Exception) {
				return
			}
		}
	}
}

// HasException reports whether the exception that the withdrawal of a mitigation stored still holds.
func (s *State) HasException(id MitigationID) bool {
	c, ok := s.exceptions.Get(table.NumberKey(uint64(id)))
	return ok && c.Exception.Until.After(s.at)
}

func (s *State) putException(c *PutException) error {
	if c == nil || c.Exception.Withdrawal.Mitigation == 0 {
		return fmt.Errorf("cannot store an exception without its mitigation: %w", ErrBadChange)
	}
	key := table.NumberKey(uint64(c.Exception.Withdrawal.Mitigation))
	if c.Exception.Until.IsZero() {
		s.exceptions.Remove(key)
	} else {
		s.exceptions.Set(key, c)
	}
	return nil
}
