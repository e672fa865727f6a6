package incident

import (
	"net/netip"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidegate/tidegate/internal/flow"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// TestLegitimateSenderIsWithheldDespiteEarlierAttack has two hosts send the same attack traffic.
// One of them then also responds to a DNS survey, whose mitigation is withdrawn as a false alarm.
// Only that host must be withheld.
func TestLegitimateSenderIsWithheldDespiteEarlierAttack(t *testing.T) {
	at := time.Date(2027, 1, 2, 3, 0, 0, 0, time.UTC)
	surveyor := netip.MustParseAddr("203.0.113.10")
	answer := flow.Record{Time: at, Source: netip.MustParseAddr("192.0.2.1"), Destination: surveyor, Protocol: 17, SourcePort: 53}
	for name, change := range map[string]func(*flow.Record){
		"another target":   func(r *flow.Record) { r.Destination = surveyor.Next() },
		"another port":     func(r *flow.Record) { r.SourcePort = 123 },
		"another protocol": func(r *flow.Record) { r.Protocol = 1 },
	} {
		first := answer
		change(&first)
		attacker := first
		attacker.Source = first.Source.Next()
		all := sourceSetFromProto(nil)
		all.addFlows([]flow.Record{first, attacker})
		all.addFlows([]flow.Record{answer})
		survey := &pb.Attack{Vector: "dns_amplification", Targets: []string{"203.0.113.10/32"}, FirstReported: timestamppb.New(at), Mitigations: []string{"M1"}}
		in := &pb.Incident{Targets: []string{"203.0.113.10/31"}, FalseAlarms: []string{"M1"}, Attacks: []*pb.AttackSummary{{Attack: survey}}, Sources: all.proto()}
		RemoveLegitimateSources(in, in)
		if got := in.GetSources().GetSources(); len(got) != 1 || got[0].GetAddress() != attacker.Source.String() {
			t.Errorf("%s: sources = %v, want only %s", name, got, attacker.Source)
		}
	}
}
