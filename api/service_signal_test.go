package api_test

import (
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/tidegate/tidegate/api/auth"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// TestAmbiguousSignatureGetsNoRuleAndNeedsPerson checks that a signal with an ambiguous signature
// is refused, that its attack is listed as unmitigated all the same, and that the corrected signal
// is accepted under the same number. The leader and the followers must all handle it so.
func TestAmbiguousSignatureGetsNoRuleAndNeedsPerson(t *testing.T) {
	nodes := []string{"n1", "n2", "n3"}
	l := newLab(t, nodes...)
	l.loadSample()
	attacks := pb.NewTrafficServiceClient(l.dial("n1", auth.Operator, "olga"))
	for i, node := range nodes {
		detector := pb.NewSignalServiceClient(l.dial(node, auth.Detector, "fnm"))
		report := func(match string) *pb.Verdict {
			r, err := detector.Report(t.Context(), &pb.ReportRequest{Signals: []*pb.Signal{{
				AttackId: node, Seq: 1, Kind: pb.SignalKind_SIGNAL_KIND_START, Targets: []string{"203.0.113." + strconv.Itoa(77+i)},
				Vector: "dns_amplification", Signatures: []*pb.Signature{{Match: match}},
			}}})
			if err != nil {
				t.Fatal(err)
			}
			return r.GetVerdicts()[0]
		}
		if v := report("proto udp dport !=53|!=443"); v.GetCode() != "malformed" || !strings.Contains(v.GetText(), "dport !=53&!=443") {
			t.Errorf("verdict of %s = %v, want the code malformed and the other spelling", node, v)
		}
		list, err := attacks.ListAttacks(t.Context(), &pb.ListAttacksRequest{})
		if err != nil {
			t.Fatal(err)
		}
		unmitigated := func(a *pb.Attack) bool { return a.GetAttackId() == node && a.GetWhyCode() == "no_safe_rule" }
		if !slices.ContainsFunc(list.GetAttacks(), unmitigated) {
			t.Errorf("attacks after the report to %s = %v, want one without a safe rule", node, list.GetAttacks())
		}
		if v := report("proto udp dport !=53&!=443"); v.GetKind() != pb.VerdictKind_VERDICT_KIND_MITIGATED {
			t.Errorf("verdict of %s on the corrected signal = %v, want MITIGATED", node, v)
		}
	}
}
