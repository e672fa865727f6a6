package output

import (
	"strings"
	"testing"

	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// TestTrialBeginsWithSummaryAndOmitsQuietCustomers checks that customers without incidents are
// listed only on request, and never before the summary.
func TestTrialBeginsWithSummaryAndOmitsQuietCustomers(t *testing.T) {
	r := &pb.GetTrialResponse{Total: 2, Customers: []*pb.CustomerTrial{
		{Detection: &pb.CustomerDetection{Customer: "hit"}, Tally: &pb.TrialTally{Attacks: 1}},
		{Detection: &pb.CustomerDetection{Customer: "spared"}},
	}}
	for _, all := range []bool{false, true} {
		var b strings.Builder
		if err := (&Printer{W: &b, Format: Table}).ObserveModeResults(r, all); err != nil {
			t.Fatal(err)
		}
		_, rest, _ := strings.Cut(b.String(), "observed")
		if !strings.Contains(rest, "hit") || strings.Contains(rest, "spared") != all || strings.Contains(rest, "1 customer without incidents") == all {
			t.Errorf("with all = %t, the output is\n%s\nwant the summary, then hit, then either spared or a count", all, &b)
		}
	}
}
