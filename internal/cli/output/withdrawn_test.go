package output

import (
	"strings"
	"testing"

	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// TestWithdrawalOutputNamesRelatedMitigations checks that the output of a withdrawal names the
// other mitigations that ended, and those that remain.
func TestWithdrawalOutputNamesRelatedMitigations(t *testing.T) {
	var out strings.Builder
	r := &pb.WithdrawResponse{Mitigation: &pb.Mitigation{Id: "M5"}, AlsoEnded: []string{"M6", "M7"}, StillActive: []string{"M8"}}
	err := (&Printer{W: &out}).Withdrawn(r)
	if got := out.String(); err != nil || !strings.Contains(got, "also ended M6, M7") || !strings.Contains(got, "M8") {
		t.Errorf("Withdrawn(%v) = %v, and printed %q; want M6 and M7 as ended, and M8", r, err, got)
	}
}

// TestClusterLevelIsPrintedInValueColumn checks that the cluster level begins in the column of the
// other values.
func TestClusterLevelIsPrintedInValueColumn(t *testing.T) {
	var out strings.Builder
	(&Printer{W: &out, Wide: true}).printClusterLevel(&pb.StatusResponse{Level: 8})
	if got := strings.Index(out.String(), "8"); got != labelWidth {
		t.Errorf("the level in %q begins in column %d, want %d", out.String(), got, labelWidth)
	}
}
