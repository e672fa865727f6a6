package inventory

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"

	"github.com/tidegate/tidegate/bgp/wanted"
)

// TestProviderContactIsValidated also checks that no violation repeats a URL, which may be a secret.
func TestProviderContactIsValidated(t *testing.T) {
	const url = "https://user@hooks.example/hunter2"
	for name, row := range map[string]struct {
		document Upstream
		field    string
	}{
		"complete":           {Upstream{CircuitID: "IC-4711/ä", ReplyTo: "noc@example.net, +49 30 1234", RequestTo: []string{"a@b.example"}, RequestWebhook: "hook"}, ""},
		"a URL as webhook":   {Upstream{RequestWebhook: url}, "request_webhook"},
		"a URL as address":   {Upstream{RequestTo: []string{url}}, "request_to[0]"},
		"a telephone number": {Upstream{RequestTo: []string{"+49 30 1234"}}, "request_to[0]"},
		"an address twice":   {Upstream{RequestTo: []string{"a@b.example", "a@b.example"}}, "request_to[1]"},
		"two lines":          {Upstream{CircuitID: "1\nBcc: x"}, "circuit_id"},
		"an origin alone":    {Upstream{OriginASN: 64520}, "origin_asn"},
	} {
		row.document.Name = "a"
		row.document.Capacity = 1e9
		violations := row.document.Validate()
		var fields []string
		for _, v := range violations {
			fields = append(fields, v.Field)
		}
		if strings.Join(fields, " ") != row.field || strings.Contains(fmt.Sprint(violations), "hunter2") {
			t.Errorf("%s: violations = %+v, want one for the field %q, and no secret", name, violations, row.field)
		}
	}
}

// TestUpstreamMustSuitItsRouters checks that a foreign tag is refused, and that a plan names each
// diverted family that no session could carry.
func TestUpstreamMustSuitItsRouters(t *testing.T) {
	const ipv4, ipv6 = "198.51.100.17", "2001:db8::17"
	for name, row := range map[string]struct {
		tag        string
		routerIPv6 bool
		neighbours []string
		want       string // the violated field, or the missing family
	}{
		"both families":         {"64500:1", true, []string{ipv4, ipv6}, ""},
		"an unstated neighbour": {"64500:1", true, []string{""}, ""},
		"no IPv6 neighbour":     {"64500:1", true, []string{ipv4}, "IPv6"},
		"no IPv4 neighbour":     {"64500:1", true, []string{ipv6}, "IPv4"},
		"a router without IPv6": {"64500:1", false, []string{ipv4, ipv6}, "IPv6"},
		"a private tag":         {"64999:1", true, []string{""}, ""},
		"a foreign tag":         {"3320:1", true, []string{""}, "tag"},
	} {
		router := &Router{Name: "edge", ASN: 64500, Carries: wanted.Upstream, DiscardIPv4: netip.MustParseAddr("192.0.2.66")}
		if row.routerIPv6 {
			router.DiscardIPv6 = netip.MustParseAddr("100::1")
		}
		diverts := []netip.Prefix{netip.MustParsePrefix("203.0.113.0/24"), netip.MustParsePrefix("2001:db8:a::/48")}
		centre := &Upstream{Name: "centre", ASN: 64520, Tag: row.tag, Diverts: diverts}
		for _, neighbour := range row.neighbours {
			centre.Routers = append(centre.Routers, UpstreamRouter{Router: "edge", Neighbour: neighbour})
		}
		inv := New()
		for _, d := range []Document{router, centre, &Customer{ID: "c", Official: diverts}} {
			if err := inv.Put(d); err != nil {
				t.Fatal(err)
			}
		}
		var fields []string
		for _, v := range inv.Check([]DocumentRef{centre.Ref()}) {
			fields = append(fields, v.Field)
		}
		for _, caution := range inv.Cautions([]DocumentRef{centre.Ref()}) {
			if _, rest, found := strings.Cut(caution, "no session with it carries "); found {
				fields = append(fields, rest[:len("IPv4")])
			}
		}
		if strings.Join(fields, " ") != row.want {
			t.Errorf("%s: got problems with %q, want %q", name, fields, row.want)
		}
	}
}
