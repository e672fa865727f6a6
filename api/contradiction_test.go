package api_test

import (
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/tidegate/tidegate/api/auth"
	"github.com/tidegate/tidegate/internal/incident"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// TestVerdictListsMatchesThatRouterCountersContradict checks that, once router counters contradict
// an attack's estimated effect, the verdict lists the match with a length condition so that the
// detector derives it again.
func TestVerdictListsMatchesThatRouterCountersContradict(t *testing.T) {
	const (
		plain    = "proto udp sport 123"
		doubtful = "proto udp sport 53 len 1400-1500"
	)
	for name, sig := range map[string]*pb.Signal{
		"signatures": {Signatures: []*pb.Signature{{Match: plain}, {Match: doubtful}}},
		"proposal":   {Inseparable: true, Proposal: &pb.Proposal{Matches: []string{plain, doubtful}, DeliveredWith: 0.9}},
	} {
		t.Run(name, func(t *testing.T) {
			l := newLab(t, "n1")
			l.loadSample()
			sig.AttackId = "a"
			sig.Kind = pb.SignalKind_SIGNAL_KIND_START
			sig.Targets = []string{"203.0.113.77"}
			sig.Vector = "dns_amplification"
			client := pb.NewSignalServiceClient(l.dial("n1", auth.Detector, "fnm"))
			// The function expect reports the attack again and checks which matches the verdict
			// lists as contradicted.
			expect := func(want []string) {
				t.Helper()
				sig.Seq++
				r, err := client.Report(t.Context(), &pb.ReportRequest{Signals: []*pb.Signal{sig}})
				if err != nil {
					t.Fatal(err)
				}
				if diff := cmp.Diff(want, r.GetVerdicts()[0].GetContradictedSignatures()); diff != "" {
					t.Errorf("contradicted signatures in %v (-want +got):\n%s", r, diff)
				}
			}
			expect(nil)
			effects := map[incident.Key]*incident.Effect{{Source: "fnm", ID: "a"}: {Contradiction: "routers count nothing"}}
			l.nodes["n1"].attacks.PublishEffects(incident.Effects{Attacks: effects})
			expect([]string{doubtful})
		})
	}
}
