package incident

import (
	"testing"

	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

func TestFullCircuitIsNotShownAsChecking(t *testing.T) {
	for _, row := range []struct {
		status string
		full   bool
		want   string
	}{{Checking, true, Full}, {Checking, false, Checking}, {NeedsYou, true, NeedsYou}} {
		if got := ShownStatus(&pb.Incident{Status: row.status, Circuit: &pb.CongestedCircuit{Full: row.full}}); got != row.want {
			t.Errorf("ShownStatus(%s, full %t) = %s, want %s", row.status, row.full, got, row.want)
		}
	}
}
