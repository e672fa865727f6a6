package lifecycle

import (
	"fmt"
	"reflect"
	"testing"
	"time"

	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/record"
)

func start() time.Time { return time.Date(2026, 3, 1, 12, 0, 0, 0, time.UTC) }

func customerID(i int) inventory.CustomerID {
	return inventory.CustomerID(fmt.Sprintf("customer%d", i))
}

// applyAt returns the State after log entry i with the changes cs, which is dated i seconds after
// start.
func applyAt(t *testing.T, s *policy.State, i record.Index, cs ...policy.Change) *policy.State {
	t.Helper()
	next, err := s.Apply(policy.Entry{Index: i, At: start().Add(time.Duration(i) * time.Second)}, cs)
	if err != nil {
		t.Fatal(err)
	}
	return next
}

func expectEqual(t *testing.T, what string, got, want any) {
	t.Helper()
	if !reflect.DeepEqual(got, want) {
		t.Fatalf("%s = %+v, want %+v", what, got, want)
	}
}
