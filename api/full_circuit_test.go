package api_test

import (
	"net/netip"
	"strings"
	"testing"

	"github.com/tidegate/tidegate/api/auth"
	"github.com/tidegate/tidegate/internal/incident"
	"github.com/tidegate/tidegate/internal/lib/format"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/record"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// TestLinkFloodVerdictWarnsOfSaturatedCircuit checks that the verdict on a flooded link keeps its
// text, but refers to the provider while the flood fills a circuit.
func TestLinkFloodVerdictWarnsOfSaturatedCircuit(t *testing.T) {
	l := newLab(t, "n1")
	l.loadSample()
	u := &inventory.Upstream{Name: "transit-a", Capacity: 10e9 / 8}
	school := &inventory.Customer{
		ID: "linked", Official: []netip.Prefix{netip.MustParsePrefix("198.19.9.0/24")}, Links: []inventory.Link{{Prefix: netip.MustParsePrefix("198.19.8.0/30")}},
	}
	if err := l.fake.Put(&policy.PutDocument{Document: u}, &policy.PutDocument{Document: school}); err != nil {
		t.Fatal(err)
	}
	client := pb.NewSignalServiceClient(l.dial("n1", auth.Detector, "fnm"))
	report := func(id string) *pb.Verdict {
		flood := signal(id, 1, pb.SignalKind_SIGNAL_KIND_START)
		flood.Targets = []string{"198.19.8.2"}
		got, err := client.Report(t.Context(), &pb.ReportRequest{Signals: []*pb.Signal{flood}})
		if err != nil {
			t.Fatal(err)
		}
		return got.GetVerdicts()[0]
	}
	// The target is a link address, for which the verdict advises an ACL instead of a rule.
	usual := report("before")
	if usual.GetCaution() != "" || !strings.Contains(usual.GetText(), "ACL") || strings.Contains(format.WithoutACLAdvice(usual.GetText()), "ACL") {
		t.Fatalf("verdict without a full circuit = %v, want no caution, and an ACL that WithoutACLAdvice removes", usual)
	}
	// The circuit to transit-a is now full, and the flood accounts for 8 of its 10 Gbit/s.
	node := l.nodes["n1"]
	node.attacks.ObserveCircuits(node.ctrl.State(), []incident.CircuitReading{{
		Upstream: u, Load: record.LinkLoad{Upstream: u.Name, Rate: u.Capacity, At: labStart},
		Floods: []*pb.CircuitFlood{{Owner: "link", Targets: []string{"198.19.8.2/32"}, BitsPerSecond: 8e9}},
	}}, labStart)
	if got := report("during"); got.GetText() != usual.GetText() || !strings.HasSuffix(got.GetCaution(), "tidegate upstream request transit-a") {
		t.Errorf("verdict with a full circuit = %v, want the same text, and a caution that advises the request", got)
	}
}
