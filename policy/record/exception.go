package record

import (
	"fmt"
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

// Key returns the table key of x. Exceptions that stem from withdrawals sort before those that were
// added directly.
func (x *Exception) Key() []byte {
	if x.Number != 0 {
		return append([]byte{0xff}, table.NumberKey(x.Number)...)
	}
	return table.NumberKey(uint64(x.Withdrawal.Mitigation))
}
