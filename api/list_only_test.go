package api_test

import (
	"testing"

	"github.com/tidegate/tidegate/api/auth"
	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/inventory"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// TestListOnlySignalStartsNoMitigation checks that a signal with list_only is listed as an attack
// but starts no mitigation, although a policy mitigates the same signal without that flag.
func TestListOnlySignalStartsNoMitigation(t *testing.T) {
	for _, listOnly := range []bool{false, true} {
		l := newLab(t, "n1")
		l.loadSample()
		// This policy diverts doubtful attacks, so it applies to the signal below.
		redirect := attack.Action{Kind: attack.Redirect, Target: flowspec.RouteTargetAS(64500, 666)}
		if err := l.fake.Put(&policy.PutDocument{Document: &inventory.Policy{Name: "divert", When: "signal.doubtful", Action: redirect}}); err != nil {
			t.Fatal(err)
		}
		s := signal("a", 1, pb.SignalKind_SIGNAL_KIND_START)
		s.Doubtful = true
		s.Inseparable = true
		s.ListOnly = listOnly
		s.RenewOnly = listOnly
		got, err := pb.NewSignalServiceClient(l.dial("n1", auth.Detector, "fnm")).Report(t.Context(), &pb.ReportRequest{Signals: []*pb.Signal{s}})
		if err != nil {
			t.Fatal(err)
		}
		rows := l.nodes["n1"].attacks.MergedAttacks(l.fake.State(), "", labStart)
		if len(rows) != 1 || (rows[0].Mitigation == 0) != listOnly {
			t.Errorf("list_only = %v: got %d attacks and response %v, want 1 attack that has a mitigation only without list_only", listOnly, len(rows), got)
		}
	}
}
