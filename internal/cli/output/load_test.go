package output

import (
	"testing"

	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// TestUtilizationIsUpperBoundWithoutDeliveredLoad checks that the offered load, capped at the
// capacity, is shown as an upper bound if the node reports no delivered load.
func TestUtilizationIsUpperBoundWithoutDeliveredLoad(t *testing.T) {
	for offered, want := range map[float64]string{4e8: "up to 40 %", 3e9: "up to 100 %"} {
		if got := formatUtilization(&pb.LineLoad{BitsPerSecond: offered, CapacityBitsPerSecond: 1e9}); got != want {
			t.Errorf("formatUtilization(%v bit/s of 1e9) = %q, want %q", offered, got, want)
		}
	}
}
