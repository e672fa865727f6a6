package api

import (
	"net/netip"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/record"
)

func TestAdviceNamesStoredDocumentsThatWouldBeRefused(t *testing.T) {
	now := time.Date(2026, 5, 4, 12, 0, 0, 0, time.UTC)
	router := func(name, address string, asn flowspec.ASN) policy.Change {
		return &policy.PutDocument{Document: &inventory.Router{
			Name: name, Address: netip.MustParseAddr(address), ASN: asn, Group: "edge", Validation: inventory.ValidationIBGP9117, MaxPrefix: 100,
		}}
	}
	exception := func(number uint64, text string) *policy.PutException {
		m, err := flowspec.ParseMatch(text)
		if err != nil {
			t.Fatal(err)
		}
		return &policy.PutException{Exception: record.Exception{
			Number: number, Until: now.Add(time.Hour), Withdrawal: record.Withdrawal{Matches: []flowspec.Match{m}},
		}}
	}
	wide := exception(1, "ipv4 proto udp sport !=53|!=443")
	st, err := policy.NewState().Apply(policy.Entry{Index: 1, At: now}, []policy.Change{
		&policy.PutLevel{Level: policy.LevelMax},
		&policy.PutDocument{Document: &inventory.Scrubber{Name: "dc1", HealthCheck: inventory.HealthCheck{URL: "http://192.0.2.50/?token=x"}}},
		router("inside", "192.0.2.1", 65001), router("outside", "192.0.2.2", 65010), wide, exception(2, "ipv4 proto udp sport !=53&!=443"),
	})
	if err != nil {
		t.Fatal(err)
	}
	got := map[string][]string{}
	for _, advice := range refusableDocumentAdvice(st, 65001) {
		got[advice.GetKind()] = advice.GetNames()
	}
	want := map[string][]string{"router_needs_ibgp": {"outside"}, "health_check_in_clear": {"dc1"}, "ambiguous_exception": {wide.Exception.ID()}}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("advice (-want +got):\n%s", diff)
	}
}
