package output

import (
	"strings"
	"testing"

	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// TestVerdictAdvisesNoACLWhileCircuitIsSaturated checks that the advice to use an ACL is printed
// only if no caution replaces it.
func TestVerdictAdvisesNoACLWhileCircuitIsSaturated(t *testing.T) {
	for caution, want := range map[string]bool{"": true, "the transit circuit is full": false} {
		v := &pb.Verdict{Kind: pb.VerdictKind_VERDICT_KIND_REFUSED, Text: "no rule; filter it with an infrastructure ACL", Caution: caution}
		out := renderTable(t, Printer{}, func(p *Printer) error { return p.SignalVerdicts(&pb.ReportResponse{Verdicts: []*pb.Verdict{v}}) })
		if got := strings.Contains(out, "ACL"); got != want {
			t.Errorf("with the caution %q: output %q mentions an ACL = %v, want %v", caution, out, got, want)
		}
	}
}
