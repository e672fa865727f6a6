package incident_test

import (
	"fmt"
	"net/netip"
	"testing"

	"github.com/tidegate/tidegate/internal/incident"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/record"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// TestObservedIncidentIsAssignedToOwnerOfTarget checks the customer, link and infrastructure flag
// of an incident in observe mode, for targets in nested customers, a link and an infrastructure
// block. Only attacks on a link or on infrastructure must need an operator.
func TestObservedIncidentIsAssignedToOwnerOfTarget(t *testing.T) {
	t.Parallel()
	prefixes := func(text string) []netip.Prefix { return []netip.Prefix{netip.MustParsePrefix(text)} }
	// The fixture gives 203.0.113.0/24 to uni-a and 198.51.100.0/24 to uni-b. The customer "clinic"
	// below has a prefix inside the first and a link inside the second.
	for target, want := range map[string]string{
		"203.0.113.0/24":  "customer=uni-a link= infrastructure=false person=false",
		"203.0.113.0/28":  "customer=clinic link= infrastructure=false person=false",
		"198.51.100.0/24": "customer=uni-b link= infrastructure=false person=false",
		"198.51.100.1/32": "customer=clinic link=198.51.100.0/31 infrastructure=false person=true",
		"192.0.2.129/32":  "customer= link= infrastructure=true person=true",
	} {
		w := newTestLeader(t)
		err := w.Put(
			&policy.PutDocument{Document: &inventory.ProtectedBlock{Name: "core", Kind: inventory.BlockInfrastructure, Prefixes: prefixes("192.0.2.128/25")}},
			&policy.PutDocument{Document: &inventory.Customer{
				ID: "clinic", Within: "uni-a", Official: prefixes("203.0.113.0/26"),
				Links: []inventory.Link{{Prefix: netip.MustParsePrefix("198.51.100.0/31"), State: inventory.LinkInUse}},
			}},
		)
		if err != nil {
			t.Fatal(err)
		}
		signal := &attack.Signal{Source: "d", AttackID: "a", Drill: true, Targets: prefixes(target)}
		w.store.Add(w.State(), signal, record.Verdict{Kind: record.Observed}, w.now, incident.Facts{ObserveMode: true})
		w.runFor(incident.Step)
		in := onlyIncident(t, w.store)
		needed := in.GetNeed() != pb.IncidentNeed_INCIDENT_NEED_UNSPECIFIED
		got := fmt.Sprintf("customer=%s link=%s infrastructure=%t person=%t", in.GetCustomer(), in.GetLink(), in.GetInfrastructure(), needed)
		if got != want {
			t.Errorf("incident for target %s: got %q, want %q", target, got, want)
		}
	}
}
