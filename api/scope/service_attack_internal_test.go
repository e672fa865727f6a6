package scope

import (
	"net/netip"
	"testing"
	"time"

	"github.com/tidegate/tidegate/controller"
	"github.com/tidegate/tidegate/internal/testing/apitest"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/inventory"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// TestCustomerSeesOnlyItsOwnTraffic checks the customer's view of an attack summary. Routers,
// interfaces and detectors are hidden, another customer sees nothing, and the traffic data is
// omitted if the attack also targets a foreign address.
func TestCustomerSeesOnlyItsOwnTraffic(t *testing.T) {
	cluster := apitest.NewCluster(time.Now(), controller.Member{ID: "n1"})
	customer := &inventory.Customer{ID: "uni-a", Official: []netip.Prefix{netip.MustParsePrefix("203.0.113.0/24")}}
	apply := controller.Command{By: "operator/ann", Reason: "test", Request: &decide.ApplyRequest{Documents: []inventory.Document{customer}}}
	if _, err := cluster.Node("n1").Write(t.Context(), apply); err != nil {
		t.Fatal(err)
	}
	in := &pb.AttackSummary{
		Attack:      &pb.Attack{Customer: "uni-a", Targets: []string{"203.0.113.10/32"}, Explanation: "seen at edge1", Detectors: []string{"d"}},
		Traffic:     &pb.GetTrafficResponse{},
		Composition: []*pb.Breakdown{{Dimension: "router"}, {Dimension: "source"}, {Dimension: "interface"}},
	}
	own := New(cluster.State(), "uni-a")
	got := own.FilterSummary(in)
	if len(got.GetComposition()) != 1 || got.GetComposition()[0].GetDimension() != "source" {
		t.Errorf("composition = %v, want only the dimension source", got.GetComposition())
	}
	if a := got.GetAttack(); a.GetExplanation() != "" || len(a.GetDetectors()) > 0 {
		t.Errorf("attack = %v, want no explanation and no detectors", a)
	}
	if got := New(cluster.State(), "lab-b").FilterSummary(in); got != nil {
		t.Errorf("FilterSummary() for another customer = %v, want nil", got)
	}
	in.Attack.Targets = append(in.Attack.Targets, "198.51.100.9/32")
	if got := own.FilterSummary(in); got.GetTraffic() != nil || len(got.GetComposition()) > 0 {
		t.Errorf("FilterSummary() with a foreign target = %v, want no traffic and no composition", got)
	}
}

// TestMigratedSummaryHidesNestedCustomer checks attack summaries that an older version recorded,
// which have no attack IDs. A customer must not see their traffic composition if the targets may
// include another customer's nested prefix.
func TestMigratedSummaryHidesNestedCustomer(t *testing.T) {
	cluster := apitest.NewCluster(time.Now(), controller.Member{ID: "n1"})
	apply := &decide.ApplyRequest{Documents: []inventory.Document{
		&inventory.Customer{ID: "uni-a", Official: []netip.Prefix{netip.MustParsePrefix("203.0.113.0/24")}},
		&inventory.Customer{ID: "lab-b", Official: []netip.Prefix{netip.MustParsePrefix("203.0.113.128/26")}, Within: "uni-a"},
	}}
	if _, err := cluster.Node("n1").Write(t.Context(), controller.Command{By: "operator/ann", Reason: "test", Request: apply}); err != nil {
		t.Fatal(err)
	}
	own := New(cluster.State(), "uni-a")
	// The field shown states whether the composition is visible. A TargetCount above the number of
	// targets means that the list is incomplete.
	for name, row := range map[string]struct {
		attack *pb.Attack
		shown  bool
	}{
		"around the nested customer": {&pb.Attack{Targets: []string{"203.0.113.0/24"}}, false},
		"beside it":                  {&pb.Attack{Targets: []string{"203.0.113.0/25"}}, true},
		"with unlisted targets":      {&pb.Attack{Targets: []string{"203.0.113.9/32"}, TargetCount: 99}, false},
		"not migrated":               {&pb.Attack{Targets: []string{"203.0.113.0/24"}, AttackIds: []string{"a"}}, true},
	} {
		row.attack.Customer = "uni-a"
		got := own.FilterSummary(&pb.AttackSummary{Attack: row.attack, Composition: []*pb.Breakdown{{Dimension: "source"}}})
		if got == nil || (len(got.GetComposition()) > 0) != row.shown {
			t.Errorf("%s: FilterSummary() = %v, want a summary with composition shown = %v", name, got, row.shown)
		}
	}
}
