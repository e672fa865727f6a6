package policy

import (
	"fmt"
	"iter"
	"time"

	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/table"
)

// DefaultExceptionLifetime is long enough for a weekly event to recur, and for baselines to learn
// it.
const DefaultExceptionLifetime = 7 * 24 * time.Hour

// Exception describes traffic that an operator declared legitimate, either in advance or by
// withdrawing its mitigation. Within its bounds, it applies to every attack ID and detector until
// it expires.
type Exception struct {
	Withdrawal Withdrawal           `level:"5"`
	Customer   inventory.CustomerID `level:"5"`
	Until      time.Time            `level:"5"` // zero removes the exception
	By         Principal            `level:"5"`
	Reason     string               `level:"5"`

	// Number identifies an exception that was added without a mitigation. Withdrawal.Mitigation is
	// then 0.
	Number uint64          `level:"6"`
	From   time.Time       `level:"6"` // start time; zero means immediately
	Bounds ExceptionBounds `level:"6"`
}

// ExceptionBounds limits an exception to the traffic that the operator saw or expects. A zero field
// sets no limit.
type ExceptionBounds struct {
	BitsPerSecond    float64 `level:"6"`
	PacketsPerSecond float64 `level:"6"`
	// Sources is the maximum number of source addresses that together account for 90 % of the
	// packets. Only collectors can check it.
	Sources uint32 `level:"6"`
}

// ID returns the name by which operators and collectors know the exception, such as M17 or E204.
func (x *Exception) ID() string {
	if x.Number != 0 {
		return fmt.Sprintf("E%d", x.Number)
	}
	return fmt.Sprintf("M%d", x.Withdrawal.Mitigation)
}

// key returns the table key of x. Exceptions that stem from withdrawals sort before those that were
// added directly.
func (x *Exception) key() []byte {
	if x.Number != 0 {
		return append([]byte{0xff}, table.NumberKey(x.Number)...)
	}
	return table.NumberKey(uint64(x.Withdrawal.Mitigation))
}

// PutException adds, replaces or removes an exception.
type PutException struct {
	Exception Exception `level:"5"`
}

func (*PutException) isChange() {}
func (*PutException) isRecord() {}

func (c *PutException) auditObject() string {
	return "Exception/" + c.Exception.ID()
}

// Exceptions yields the exceptions that have not expired at the given time, including those that
// start later.
func (s *State) Exceptions(at time.Time) iter.Seq[*Exception] {
	return func(yield func(*Exception) bool) {
		for c := range s.exceptions.Values() {
			if c.Exception.Until.After(at) && !yield(&c.Exception) {
				return
			}
		}
	}
}

// HasException reports whether the withdrawal of mitigation id stored an exception that has not
// expired yet.
func (s *State) HasException(id MitigationID) bool {
	c, ok := s.exceptions.Get(table.NumberKey(uint64(id)))
	return ok && c.Exception.Until.After(s.at)
}

func (s *State) putException(c *PutException) error {
	if c == nil || (c.Exception.Withdrawal.Mitigation == 0 && c.Exception.Number == 0) {
		return fmt.Errorf("cannot store an exception without an ID: %w", ErrBadChange)
	}
	key := c.Exception.key()
	if c.Exception.Until.IsZero() {
		s.exceptions.Remove(key)
	} else {
		s.exceptions.Set(key, c)
	}
	return nil
}
