package upstream_test

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/controller"
	"github.com/tidegate/tidegate/internal/monitor/upstream"
	"github.com/tidegate/tidegate/internal/testing/apitest"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/record"
)

// transit returns an upstream of 100 Gbps that is connected to the interface iface of edge1.
func transit(name, iface string) *inventory.Upstream {
	return &inventory.Upstream{
		Name: name, ASN: 64510, Capacity: 100e9 / 8, Tag: "65001:9001", Communities: []string{"65535:666"},
		Routers: []inventory.UpstreamRouter{{Router: "edge1-transit", Interface: iface}},
	}
}

// newCluster returns a cluster of two nodes, led by n1, that stores the given documents.
func newCluster(t *testing.T, now time.Time, docs ...inventory.Document) *apitest.Cluster {
	t.Helper()
	c := apitest.NewCluster(now, controller.Member{ID: "n1"}, controller.Member{ID: "n2"})
	for _, d := range docs {
		if err := c.Put(&policy.PutDocument{Document: d}); err != nil {
			t.Fatal(err)
		}
	}
	return c
}

// upstreamMitigation returns a mitigation that asks the upstreams to discard the traffic to an
// address.
func upstreamMitigation(id record.MitigationID, address string, ends time.Time, upstreams ...string) *policy.PutMitigation {
	p := netip.MustParsePrefix(address)
	family := flowspec.IPv4
	if p.Addr().Is6() {
		family = flowspec.IPv6
	}
	return &policy.PutMitigation{Mitigation: &record.Mitigation{
		ID: id, Origin: record.FromOperator, Phase: record.Active, Customer: "uni-a", Targets: []netip.Prefix{p}, Cut: record.Cut{Pieces: []netip.Prefix{p}},
		Rules:  []flowspec.Rule{{Match: flowspec.Match{Family: family, Components: []flowspec.Component{flowspec.Destination(p)}}}},
		Action: attack.AskUpstream(upstreams...), Lifetime: time.Hour, Expires: ends,
	}}
}

// TestLoadOfPrefersFreshThenHighestReport checks that LoadOf ignores expired reports and those for
// other upstreams, prefers a fresh report to an older one, and picks the highest among equally
// fresh ones.
func TestLoadOfPrefersFreshThenHighestReport(t *testing.T) {
	t.Parallel()
	now := time.Date(2026, 12, 1, 3, 0, 0, 0, time.UTC)
	load := func(name, source string, gigabits float64, ago time.Duration) record.LinkLoad {
		return record.LinkLoad{Upstream: name, Source: source, Rate: flowspec.BytesPerSecond(gigabits * 1e9 / 8), At: now.Add(-ago)}
	}
	for _, row := range []struct {
		name  string
		loads []record.LinkLoad
		want  string
	}{
		{"no reports", nil, ""},
		{"a report for another upstream", []record.LinkLoad{load("transit-b", "a", 97, 0)}, ""},
		{"too old", []record.LinkLoad{load("transit-a", "a", 97, 3*time.Minute)}, ""},
		{"the greatest of several", []record.LinkLoad{load("transit-a", "a", 40, 0), load("transit-a", "b", 97, 20*time.Second), load("transit-a", "c", 60, 0)}, "b"},
		{"a new one before an old one", []record.LinkLoad{load("transit-a", "a", 97, time.Minute), load("transit-a", "b", 20, 0)}, "b"},
		{"an old one if there is no other", []record.LinkLoad{load("transit-a", "a", 97, time.Minute)}, "a"},
	} {
		t.Run(row.name, func(t *testing.T) {
			t.Parallel()
			if got, known := upstream.LoadOf(transit("transit-a", ""), row.loads, now); got.Source != row.want || known != (row.want != "") {
				t.Errorf("LoadOf() = %+v, %v; want the load from source %q (none if empty)", got, known, row.want)
			}
		})
	}
}

// TestRequestedRoutesMergeMitigationsPerAddress checks that an address that several mitigations
// blackhole is listed once for each upstream, with its packet classes, its mitigations and the time
// at which the last of them ends.
func TestRequestedRoutesMergeMitigationsPerAddress(t *testing.T) {
	t.Parallel()
	now := time.Date(2026, 12, 1, 3, 0, 0, 0, time.UTC)
	c := newCluster(t, now, transit("transit-a", ""), transit("transit-b", ""))
	held := upstreamMitigation(5, "203.0.113.5/32", now.Add(2*time.Hour), "transit-a")
	// The route is withdrawn when the hold ends.
	held.Mitigation.Hold = record.Hold{For: 30 * time.Minute, Until: now.Add(30 * time.Minute)}
	if err := c.Put(
		upstreamMitigation(1, "203.0.113.9/32", now.Add(time.Hour), "transit-a"),
		upstreamMitigation(2, "203.0.113.9/32", now.Add(2*time.Hour), "transit-a", "transit-b/ntp"),
		upstreamMitigation(3, "203.0.113.7/32", now.Add(time.Hour), "transit-b/ntp", "transit-b/dns"),
		upstreamMitigation(4, "2001:db8::7/128", now.Add(time.Hour), "transit-b"),
		held,
	); err != nil {
		t.Fatal(err)
	}
	var got []string
	for name, routes := range upstream.RequestedRoutes(c.State()) {
		for _, r := range routes {
			var ids []string
			for _, m := range r.For {
				ids = append(ids, fmt.Sprintf("M%d", m.ID))
			}
			slices.Sort(ids)
			got = append(got, fmt.Sprintf("%s %s [%s] for %s until %s", name, r.Prefix, strings.Join(r.Classes, " "), strings.Join(ids, " "), r.EndTime().Format("15:04")))
		}
	}
	slices.Sort(got)
	if diff := cmp.Diff([]string{
		"transit-a 203.0.113.5/32 [] for M5 until 03:30",
		"transit-a 203.0.113.9/32 [] for M1 M2 until 05:00",
		"transit-b 2001:db8::7/128 [] for M4 until 04:00",
		"transit-b 203.0.113.7/32 [dns ntp] for M3 until 04:00",
		"transit-b 203.0.113.9/32 [ntp] for M2 until 05:00",
	}, got); diff != "" {
		t.Errorf("RequestedRoutes() (-want +got):\n%s", diff)
	}
}
