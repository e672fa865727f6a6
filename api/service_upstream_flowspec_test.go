package api_test

import (
	"net/netip"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/encoding/prototext"

	"github.com/tidegate/tidegate/api/auth"
	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/record"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// TestCustomersSeeOnlyTheirPartOfMergedRule checks that a customer that a merged rule covers sees
// the match and its own prefix, and that neither it nor the victim learns anything about the other.
func TestCustomersSeeOnlyTheirPartOfMergedRule(t *testing.T) {
	l := newLab(t, "n1")
	match, err := flowspec.ParseMatch("ipv4 proto udp sport 389")
	if err != nil {
		t.Fatal(err)
	}
	victim := &inventory.Customer{ID: "victim", Official: []netip.Prefix{netip.MustParsePrefix("10.0.0.0/24")}}
	bystander := &inventory.Customer{ID: "neighbour", Official: []netip.Prefix{netip.MustParsePrefix("10.0.1.0/24")}}
	// The rule at the provider covers a /23, which consists of the /24 of each customer.
	rule := record.MergedRule{
		Upstream: "transit-a", Match: match, Destinations: []netip.Prefix{netip.MustParsePrefix("10.0.0.0/23")},
		Customers: []record.Coverage{{Customer: victim.ID, Prefixes: victim.Official, Attacked: true}, {Customer: bystander.ID, Prefixes: bystander.Official}},
	}
	holder := &record.Mitigation{
		ID: 1, Origin: record.FromPolicy, Phase: record.Active, Customer: victim.ID, Targets: victim.Official, Action: attack.Action{Kind: attack.Discard},
		Created: labStart, Expires: labStart.Add(time.Hour), Merged: []record.MergedRule{rule},
		Offloads: []record.Offload{{Upstream: "transit-a", Hold: record.Hold{Until: labStart.Add(30 * time.Minute)}}},
		History:  []record.Event{{At: labStart, What: record.EventOffloaded, Text: rule.String()}},
	}
	err = l.fake.Put(&policy.PutDocument{Document: victim}, &policy.PutDocument{Document: bystander},
		&policy.PutDocument{Document: &inventory.Router{Name: "peer", Group: "edge", Provider: true, Profile: "bird", MaxPrefix: 25}},
		&policy.PutDocument{Document: &inventory.Upstream{Name: "transit-a", FlowSpec: []string{"peer"}, MergeRules: true}},
		&policy.PutMitigation{Mitigation: holder})
	if err != nil {
		t.Fatal(err)
	}
	for user, row := range map[string]struct{ shown, hidden []string }{
		"neighbour/bob": {[]string{"sport 389", "10.0.1.0/24", "does not attack"}, []string{"victim", "10.0.0.0", "M1", "transit-a"}},
		"victim/eve":    {[]string{"sport 389", "10.0.0.0/24"}, []string{"neighbour", "10.0.1.0", "/23"}},
	} {
		list, err := pb.NewMitigationServiceClient(l.dial("n1", auth.Customer, user)).List(t.Context(), &pb.ListRequest{})
		if err != nil || len(list.GetMerged()) != 1 {
			t.Fatalf("List() as %s = %v, %v; want one merged rule", user, list, err)
		}
		text := prototext.Format(list)
		for _, part := range row.shown {
			if !strings.Contains(text, part) {
				t.Errorf("List() as %s lacks %q:\n%s", user, part, text)
			}
		}
		for _, part := range row.hidden {
			if strings.Contains(text, part) {
				t.Errorf("List() as %s reveals %q:\n%s", user, part, text)
			}
		}
	}
}
