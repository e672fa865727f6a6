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
		target       string
		match        string
		wantWarnings int
	}{
		{"203.0.113.77", "proto udp dport !=53|!=443", 1},
		{"203.0.113.77", "proto udp dport !=53&!=443", 0},
		{"100.64.0.1", "proto udp dport !=53|!=443", 0}, // Refused, because no customer has the address.
	}
	for _, node := range nodes {
		detector := pb.NewSignalServiceClient(l.dial(node, auth.Detector, "fnm"))
		operator := pb.NewSignalServiceClient(l.dial(node, auth.Operator, "olga"))
		for i, tt := range tests {
			signal := &pb.Signal{
				AttackId:   node + "-" + strconv.Itoa(i),
				Seq:        1,
				Kind:       pb.SignalKind_SIGNAL_KIND_START,
				Targets:    []string{tt.target},
				Vector:     "dns_amplification",
				Signatures: []*pb.Signature{{Match: "proto udp sport 53"}, {Match: tt.match}},
			}
			preview, err := operator.Preview(t.Context(), &pb.SignalServicePreviewRequest{Source: "fnm", Signal: signal})
			if err != nil {
				t.Fatal(err)
			}
			report, err := detector.Report(t.Context(), &pb.ReportRequest{Signals: []*pb.Signal{signal}})
			if err != nil {
				t.Fatal(err)
			}
			for method, verdict := range map[string]*pb.Verdict{"Preview": preview.GetVerdict(), "Report": report.GetVerdicts()[0]} {
				if got := strings.Count(verdict.GetCaution(), "is always true"); got != tt.wantWarnings {
					t.Errorf("%s on %s, signature %q: got %d warnings, want %d; verdict: %v", method, node, tt.match, got, tt.wantWarnings, verdict)
				}
			}
		}
	}
}
