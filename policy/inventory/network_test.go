package inventory

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"

	"github.com/tidegate/tidegate/policy/reason"
)

func prefixList(text string) []netip.Prefix {
	var list []netip.Prefix
	for field := range strings.FieldsSeq(text) {
		list = append(list, netip.MustParsePrefix(field))
	}
	return list
}

func violatedFields(violations []reason.Violation) string {
	var fields []string
	for _, v := range violations {
		fields = append(fields, v.Field)
	}
	return strings.Join(fields, " ")
}

func inventoryOf(t *testing.T, docs ...Document) *Inventory {
	t.Helper()
	inv := New()
	for _, doc := range docs {
		if err := inv.Put(doc); err != nil {
			t.Fatal(err)
		}
	}
	inv.Commit()
	return &inv
}

// TestInvalidNetworkAndUpstreamFieldsAreReported checks which fields of a Network document, and of
// an Upstream document without blackhole and FlowSpec settings, are rejected.
func TestInvalidNetworkAndUpstreamFieldsAreReported(t *testing.T) {
	network := func(aggregates string) *Network { return &Network{Name: "own", Aggregates: prefixList(aggregates)} }
	interfaces := []UpstreamRouter{{Router: "edge1", Interface: "xe-0/0/0"}}
	for name, row := range map[string]struct {
		doc  Document
		want string // the fields with violations
	}{
		"both families":         {network("10.0.0.0/16 2001:db8::/32"), ""},
		"no aggregates":         {network(""), "aggregates"},
		"host bits":             {network("10.0.0.1/16"), "aggregates[0]"},
		"too wide":              {network("8.0.0.0/7"), "aggregates[0]"},
		"nested":                {network("10.0.0.0/16 10.0.4.0/22"), "aggregates[1]"},
		"duplicate":             {network("10.0.0.0/16 10.0.0.0/16"), "aggregates[1]"},
		"multicast":             {network("232.0.0.0/8"), "aggregates[0]"},
		"a monitored circuit":   {&Upstream{Name: "peering", Capacity: 1e9, Routers: interfaces}, ""},
		"nothing to monitor":    {&Upstream{Name: "peering", Routers: interfaces}, "capacity"},
		"a tag alone":           {&Upstream{Name: "a", ASN: 64510, Capacity: 1e9, Routers: interfaces, Tag: "64500:1"}, "communities"},
		"diverts has host bits": {&Upstream{Name: "a", ASN: 64520, Tag: "64500:1", Routers: []UpstreamRouter{{Router: "r"}}, Diverts: prefixList("10.0.0.1/24")}, "diverts[0]"},
	} {
		if got := violatedFields(row.doc.Validate()); got != row.want {
			t.Errorf("%s: violations in %q, want %q", name, got, row.want)
		}
	}
}

// TestOverlappingNetworksAreRejected checks that two Network documents cannot share addresses.
func TestOverlappingNetworksAreRejected(t *testing.T) {
	added := &Network{Name: "a", Aggregates: prefixList("10.0.4.0/22")}
	inv := inventoryOf(t, added, &Network{Name: "b", Aggregates: prefixList("10.0.0.0/16")})
	got := inv.Check([]DocumentRef{added.Ref()})
	if len(got) != 1 || got[0].Document != "Network/a" {
		t.Errorf("Check(Network/a) = %v, want one violation in Network/a", got)
	}
}

// TestUnassignedExcludesOfficialAndProtectedSpace checks that the unassigned addresses are the
// aggregates without official prefixes, links and protected blocks.
func TestUnassignedExcludesOfficialAndProtectedSpace(t *testing.T) {
	inv := inventoryOf(t,
		&Network{Name: "own", Aggregates: prefixList("10.0.0.0/22")},
		&Customer{ID: "a", Official: prefixList("10.0.0.0/24 10.9.0.0/24"), Links: []Link{{Prefix: netip.MustParsePrefix("10.0.1.0/25")}}},
		&ProtectedBlock{Name: "backbone", Prefixes: prefixList("10.0.2.0/24")},
	)
	const all = "[10.0.1.128/25 10.0.3.0/24]"
	if got := fmt.Sprint(inv.Unassigned()); got != all {
		t.Errorf("Unassigned() = %s, want %s", got, all)
	}
	for prefix, want := range map[string]string{
		"10.0.0.0/8":  all,
		"10.0.1.0/24": "[10.0.1.128/25]",
		"10.0.3.7/32": "[10.0.3.7/32]",
		"10.0.0.7/32": "[]",
		"10.0.2.7/32": "[]",
		"10.0.4.7/32": "[]",
	} {
		if got := fmt.Sprint(inv.UnassignedIn(netip.MustParsePrefix(prefix))); got != want {
			t.Errorf("UnassignedIn(%s) = %s, want %s", prefix, got, want)
		}
	}
	for address, want := range map[string]bool{"10.0.3.7": true, "::ffff:10.0.3.7": true, "10.9.0.1": false} {
		if _, _, got := inv.NetworkOf(netip.MustParseAddr(address)); got != want {
			t.Errorf("NetworkOf(%s) reports %t, want %t", address, got, want)
		}
	}
}
