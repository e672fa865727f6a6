package api_test

import (
	"strconv"
	"strings"
	"testing"

	"github.com/tidegate/tidegate/api/auth"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// TestVerdictWarnsOfAlwaysTrueSignature checks that a signature with a condition that is always
// true gets exactly one warning, whether the leader or a follower receives the signal.
func TestVerdictWarnsOfAlwaysTrueSignature(t *testing.T) {
	nodes := []string{"n1", "n2", "n3"}
	l := newLab(t, nodes...)
	l.loadSample()
	tests := []struct {
		match        string
		wantWarnings int
	}{
		{"proto udp dport !=53|!=443", 1},
		{"proto udp dport !=53&!=443", 0},
	}
	for _, node := range nodes {
		client := pb.NewSignalServiceClient(l.dial(node, auth.Detector, "fnm"))
		for i, tt := range tests {
			signal := &pb.Signal{
				AttackId:   node + "-" + strconv.Itoa(i),
				Seq:        1,
				Kind:       pb.SignalKind_SIGNAL_KIND_START,
				Targets:    []string{"203.0.113.77"},
				Vector:     "dns_amplification",
				Signatures: []*pb.Signature{{Match: "proto udp sport 53"}, {Match: tt.match}},
			}
			resp, err := client.Report(t.Context(), &pb.ReportRequest{Signals: []*pb.Signal{signal}})
			if err != nil {
				t.Fatal(err)
			}
			verdict := resp.GetVerdicts()[0]
			if got := strings.Count(verdict.GetCaution(), "is always true"); got != tt.wantWarnings {
				t.Errorf("node %s, signature %q: got %d warnings, want %d; verdict: %v", node, tt.match, got, tt.wantWarnings, verdict)
			}
		}
	}
}
