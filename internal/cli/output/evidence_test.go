package output_test

import (
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidegate/tidegate/internal/cli/output"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// TestRouterEvidenceOmitsUnknownRouters checks that the rule list and a mitigation's details show
// the state that each router reports for a rule, and omit a router whose state is unknown.
func TestRouterEvidenceOmitsUnknownRouters(t *testing.T) {
	now := time.Date(2026, 3, 1, 3, 0, 0, 0, time.UTC)
	says := []*pb.RouterEvidence{
		{Router: "edge1", State: pb.EvidenceState_EVIDENCE_STATE_HITTING, Packets: 7, Bytes: 700, DiscardedPackets: 7, LastHit: timestamppb.New(now.Add(-2 * time.Second))},
		{Router: "edge2", State: pb.EvidenceState_EVIDENCE_STATE_REFUSED, Detail: "no VRFs"},
		{Router: "edge3", State: pb.EvidenceState_EVIDENCE_STATE_UNKNOWN},
	}
	var b strings.Builder
	p := &output.Printer{Wide: true, W: &b, Now: now, Width: 120}
	if err := p.Rules(&pb.ListRulesResponse{Rules: []*pb.Rule{{Rule: "dst 203.0.113.7/32 => discard", Match: "dst 203.0.113.7/32", Actions: []string{"discard"}, Kind: "flowspec", Mitigations: []string{"M1"}, Customer: "uni-a", Evidence: says, RouterEvidence: "edge1 hitting"}}}); err != nil {
		t.Fatal(err)
	}
	// The mitigation has two rules. All three routers report on the first, and only edge1 on the
	// second, so the counters of edge1 are summed over both.
	if err := p.Mitigation(&pb.GetResponse{Mitigation: &pb.Mitigation{Id: "M1"}, Evidence: []*pb.RuleOnRouters{{Routers: says}, {Routers: says[:1]}}}); err != nil {
		t.Fatal(err)
	}
	var got []string
	for line := range strings.Lines(b.String()) {
		if strings.Contains(line, "edge") || strings.Contains(line, "unknown") {
			got = append(got, strings.Join(strings.Fields(line), " "))
		}
	}
	want := []string{
		// The first two lines come from the rule list, and the others from the details.
		"edge1 reports: hitting, 7 packets (700 bytes) in total, 7 discarded, last hit 2s ago",
		"edge2 reports: refused (no VRFs)",
		"router edge2 enforces 0 of 1 rule; refused: no VRFs",
		"router edge1 enforces 2 of 2 rules: 14 packets (1400 bytes) in total, 14 discarded, last hit 2s ago",
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("lines about routers (-want +got):\n%s", diff)
	}
}
