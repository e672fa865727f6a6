package api_test

import (
	"net/netip"
	"slices"
	"testing"
	"time"

	"github.com/tidegate/tidegate/api/auth"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/record"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// TestWithdrawNamesOtherMitigationsOfAttack checks that the response names a mitigation that ended
// too and a wider one that remains, and that withdrawing the ended one as well succeeds.
func TestWithdrawNamesOtherMitigationsOfAttack(t *testing.T) {
	l := newLab(t, "n1")
	l.loadSample()
	// All three mitigations have the same attack as their cause. M1 and M2 have the same target,
	// and M3 covers the surrounding /28.
	for i, target := range []string{"203.0.113.7/32", "203.0.113.7/32", "203.0.113.0/28"} {
		targets := []netip.Prefix{netip.MustParsePrefix(target)}
		m := &record.Mitigation{
			ID: record.MitigationID(i + 1), Origin: record.FromPolicy, Phase: record.Active, Customer: "uni-a", Vector: attack.VectorUDPFlood,
			Targets: targets, Cut: record.Cut{Pieces: targets}, Action: attack.Action{Kind: attack.Discard},
			Causes:  []record.Cause{{Source: "flows", AttackID: "flows-a"}},
			Created: labStart, Expires: labStart.Add(time.Hour), Lifetime: time.Hour,
		}
		if err := l.fake.Put(&policy.PutMitigation{Mitigation: m}); err != nil {
			t.Fatal(err)
		}
	}
	client := pb.NewMitigationServiceClient(l.dial("n1", auth.Operator, "alice"))
	r, err := client.Withdraw(t.Context(), &pb.WithdrawRequest{RequestId: "w1", Reason: "over", Id: "M1"})
	if !slices.Equal(r.GetAlsoEnded(), []string{"M2"}) || !slices.Equal(r.GetStillActive(), []string{"M3"}) {
		t.Errorf("Withdraw(M1) = %v, %v; want M2 also ended and M3 still active", r, err)
	}
	r, err = client.Withdraw(t.Context(), &pb.WithdrawRequest{RequestId: "w2", Reason: "over", Id: "M2"})
	if r.GetMitigation().GetId() != "M2" || r.GetMitigation().GetPhase() != "over" {
		t.Errorf("Withdraw(M2) = %v, %v; want the ended M2", r, err)
	}
}
