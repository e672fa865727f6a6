package replay

import (
	"log/slog"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/wrapperspb"

	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// TestReplayAndObserveModeEstimateSameCollateral checks that a replay and observe mode estimate the
// same share of matched legitimate traffic. The shares of two signatures are added, because both
// may hit the same service.
func TestReplayAndObserveModeEstimateSameCollateral(t *testing.T) {
	p, err := NewPipeline(Config{Documents: []*pb.Document{{
		Document: &pb.Document_Customer{Customer: &pb.Customer{Id: "uni-a", Official: []string{"203.0.113.0/24"}}},
	}}}, time.Unix(1e9, 0), slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	signal := &pb.Signal{
		AttackId: "a", Kind: pb.SignalKind_SIGNAL_KIND_START, Vector: "udp_flood", Targets: []string{"203.0.113.9"}, Drill: true, ObserveMode: true,
	}
	for _, match := range []string{"proto udp sport 19", "proto udp sport 389"} {
		signal.Signatures = append(signal.Signatures, &pb.Signature{Match: match, AttackShare: 0.5, LegitimateShare: wrapperspb.Double(0.04)})
	}
	var list attackList
	list.recordVerdict(signal, p.Cluster.Judge("d", signal, nil))
	list.update(p)
	s := p.Cluster.State()
	listed := p.Incidents.MergedAttacks(s, "", p.Cluster.Now())[0].Proto(s).GetSignatureEffect().GetLegitimateShare()
	if replayed := *list.attacks[0].Estimate.LegitimateMatched; replayed != 0.08 || listed != 0.08 {
		t.Errorf("legitimate share = %g in the replay and %g in the incident list, want 0.08 in both", replayed, listed)
	}
}
