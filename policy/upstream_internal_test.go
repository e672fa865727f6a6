package policy

import (
	"fmt"
	"math"
	"net/netip"
	"strings"
	"testing"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/inventory"
)

func goodUpstream() *inventory.Upstream {
	return &inventory.Upstream{
		Name: "transit-a", ASN: 64510, Capacity: 12.5e9, Tag: "64500:9001", Communities: []string{"65535:666", "64510:1:666"},
		Routers: []inventory.UpstreamRouter{
			{Router: "edge1-upstream", Neighbour: "198.51.100.1", Interface: "xe-0/0/0"}, {Router: "edge1-upstream", Neighbour: "2001:db8::1"}, {Router: "edge2-upstream"},
		},
		Classes: []inventory.UpstreamClass{
			{Name: "ntp", Protocol: 17, SourcePorts: []flowspec.Range{flowspec.One(123)}, Tag: "64500:9002", Communities: []string{"64510:123"}},
			{Name: "icmp", Protocol: 1, Tag: "64500:9003", Communities: []string{"rt:64510:1"}},
		},
		ShortestIPv4: 24, LongestIPv4: 32, ShortestIPv6: 48, LongestIPv6: 64, MaxRoutes: 100, Effect: inventory.EffectPartial, RPKI: inventory.RPKIOrigin, Note: "contract 4711",
	}
}

// edgeRouter returns a router that forwards blackholes to upstream providers.
func edgeRouter(name, address string) *inventory.Router {
	return &inventory.Router{
		Name: name, Group: name, Address: netip.MustParseAddr(address), ASN: 64500, Carries: wanted.Upstream,
		DiscardIPv4: netip.MustParseAddr("192.0.2.1"), DiscardIPv6: netip.MustParseAddr("100::1"), MaxPrefix: 100,
	}
}

func reflector(name, address string) *inventory.Router {
	d := router(name, address, "g")
	d.Clients, d.ClientProfile = 3, "frr"
	return d
}

// upstream returns an upstream with the neighbour 198.51.100.n, the tag 64500:900n, and a class ntp
// with the tag 64500:910n.
func upstream(name string, n int, routers ...string) *inventory.Upstream {
	d := &inventory.Upstream{Name: name, ASN: 64510, Capacity: 12.5e9, Tag: fmt.Sprintf("64500:900%d", n), Communities: []string{"65535:666"}}
	for _, r := range routers {
		d.Routers = append(d.Routers, inventory.UpstreamRouter{Router: r, Neighbour: fmt.Sprintf("198.51.100.%d", n)})
	}
	d.Classes = []inventory.UpstreamClass{{Name: "ntp", Protocol: 17, Tag: fmt.Sprintf("64500:910%d", n), Communities: []string{"64510:123"}}}
	return d
}

func withNeighbour(d *inventory.Upstream, address string) *inventory.Upstream {
	d.Routers[0].Neighbour = address
	return d
}

func withTag(d *inventory.Upstream, tag string) *inventory.Upstream {
	d.Tag = tag
	return d
}

func withCommunities(d *inventory.Upstream, communities ...string) *inventory.Upstream {
	d.Communities = communities
	return d
}

// upstreamStepPolicy returns a policy whose second step requests blackholes from the
// comma-separated upstreams.
func upstreamStepPolicy(names string) *inventory.Policy {
	return &inventory.Policy{Name: "p", Ladder: []inventory.Step{
		{Action: attack.Action{Kind: attack.Discard}}, {Action: attack.AskUpstream(strings.Split(names, ",")...), After: 1e9},
	}}
}

func brokenUpstreams() []brokenDocument {
	with := func(name string, change func(*inventory.Upstream), field, problem, fix string) brokenDocument {
		return broken("upstream: "+name, goodUpstream(), change, field, problem, fix)
	}
	tag := func(name, text, problem, fix string) brokenDocument {
		return with("tag "+name, func(d *inventory.Upstream) { d.Tag = text }, "tag", problem, fix)
	}
	router := func(name string, change func(*inventory.Router), field, problem, fix string) brokenDocument {
		return broken("edge router: "+name, edgeRouter("edge1-upstream", "192.0.2.31"), change, field, problem, fix)
	}
	policy := func(name string, change func(*inventory.Policy), field, problem, fix string) brokenDocument {
		return broken("policy: "+name, upstreamStepPolicy("transit-a"), change, field, problem, fix)
	}
	return []brokenDocument{
		with("no name", func(d *inventory.Upstream) { d.Name = "" }, "name", "missing", "write a name"),
		with("no ASN", func(d *inventory.Upstream) { d.ASN = 0 }, "asn", "0 is a reserved ASN", "provider's ASN"),
		with("no routers", func(d *inventory.Upstream) { d.Routers = nil }, "routers", "no router can send routes to the provider", "list the edge routers"),
		with("many routers", func(d *inventory.Upstream) { d.Routers = make([]inventory.UpstreamRouter, 65) }, "routers", "there are 65 entries, but the maximum is 64", "remove some"),
		with("a router without a name", func(d *inventory.Upstream) { d.Routers[0].Router = "" }, "routers[0].router", "missing", "write a name"),
		with("a neighbour by name", func(d *inventory.Upstream) { d.Routers[0].Neighbour = "transit-a.example" }, "routers[0].neighbour", `"transit-a.example" is not an IP address`, "192.0.2.1"),
		with("a neighbour that is a network", func(d *inventory.Upstream) { d.Routers[0].Neighbour = "198.51.100.0/31" }, "routers[0].neighbour", "is not an IP address", "192.0.2.1"),
		with("a neighbour that is a group", func(d *inventory.Upstream) { d.Routers[0].Neighbour = "224.0.0.5" }, "routers[0].neighbour", "not a unicast address", "192.0.2.1"),
		with("a session twice", func(d *inventory.Upstream) { d.Routers[1] = d.Routers[0] }, "routers[1]", `"edge1-upstream" is listed twice with the same neighbour`, "remove the duplicate"),
		with("an SNMP address by name", func(d *inventory.Upstream) { d.Routers[0].SNMP = "edge1.example" }, "routers[0].snmp", `"edge1.example" is not a valid address`, "192.0.2.1:1161"),
		with("an SNMP address without its port", func(d *inventory.Upstream) { d.Routers[0].SNMP = "192.0.2.1:" }, "routers[0].snmp", "is not a valid address", "192.0.2.1:1161"),
		with("an SNMP address of many", func(d *inventory.Upstream) { d.Routers[0].SNMP = "224.0.0.5" }, "routers[0].snmp", "not a unicast address", "192.0.2.1"),
		with("a long interface", func(d *inventory.Upstream) { d.Routers[0].Interface = strings.Repeat("x", 201) }, "routers[0].interface", "201 bytes", "shorten"),
		with("a capacity without its unit", func(d *inventory.Upstream) { d.Capacity = 100. / 8 }, "capacity", "100bps is not a plausible capacity", "100Gbps"),
		with("a capacity that is no number", func(d *inventory.Upstream) { d.Capacity = flowspec.BytesPerSecond(math.NaN()) }, "capacity", "is not a plausible capacity", "100Gbps"),
		with("a capacity below 0", func(d *inventory.Upstream) { d.Capacity = -1 }, "capacity", "is not a plausible capacity", "100Gbps"),

		tag("missing", "", "missing", "64500:9001"),
		tag("of a foreign form", "no-export", `"no-export" is not a valid BGP community`, "write 64500:666, a large one as 64500:1:666"),
		tag("that is well known", "65535:666", "routers may act by themselves", "your own ASN"),
		tag("by the name of a well-known one", "blackhole", "65535:666 is a well-known or reserved community", "your own ASN"),
		tag("of AS 0", "0:1:2", "is a well-known or reserved community", "your own ASN"),
		tag("that is extended", "rt:64500:9001", "is an extended community", "a large community, such as 64500:1:9001"),
		tag("of tidegate", "64500:29799:1", "64500:29799:1 is on every route that tidegate announces", "that nothing else uses"),
		tag("of the provider", "64510:9001", "is a community of the provider, AS 64510", "your own ASN"),
		with("many classes", func(d *inventory.Upstream) {
			for i := range 4 {
				k := d.Classes[0]
				k.Name, k.Tag = fmt.Sprint("c", i), fmt.Sprint("64500:", 9100+i)
				d.Classes = append(d.Classes, k)
			}
		}, "classes", "there are 6 classes, but the maximum is 5: edge routers keep an entry for each combination", "the upstream's name alone discards everything"),
		with("one tag for two things", func(d *inventory.Upstream) { d.Classes[1].Tag = "64500:9002" }, "classes[1].tag", "is also the tag of transit-a/ntp", "a unique tag"),
		with("a tag that the provider acts on", func(d *inventory.Upstream) { d.Communities[0] = "64500:9001" }, "tag", "64500:9001 is also one of the provider's communities", "that nothing else uses"),

		with("no communities", func(d *inventory.Upstream) { d.Communities = nil }, "communities", "the provider's blackhole communities are missing", "65535:666"),
		with("a community of a foreign form", func(d *inventory.Upstream) { d.Communities[1] = "4200000000:666" }, "communities[1]", "does not fit into a standard community", "64500:1:666"),
		with("a community twice", func(d *inventory.Upstream) { d.Communities[1] = "BLACKHOLE" }, "communities[1]", "65535:666 is listed twice", "remove the duplicate"),
		with("a long community", func(d *inventory.Upstream) { d.Communities[1] = strings.Repeat("1", 5000) }, "communities[1]", "…", "64500:666"),

		with("a class without a name", func(d *inventory.Upstream) { d.Classes[0].Name = "" }, "classes[0].name", "missing", "write a name"),
		with("two classes of one name", func(d *inventory.Upstream) { d.Classes[1].Name = "ntp" }, "classes[1].name", `"ntp" is listed twice`, "a unique name"),
		with("a class without a protocol", func(d *inventory.Upstream) { d.Classes[0].Protocol = 0 }, "classes[0].protocol", "the protocol is missing", "tcp, udp"),
		with("ports of ICMP", func(d *inventory.Upstream) { d.Classes[1].DestinationPorts = []flowspec.Range{flowspec.One(3)} }, "classes[1].destination_ports", "protocol 1 has no ports", "tcp or udp"),
		with("a port beyond the last", func(d *inventory.Upstream) { d.Classes[0].SourcePorts[0].Hi = 65536 }, "classes[0].source_ports[0]", "is not a range of ports", "8000-8100"),
		with("a class without a tag", func(d *inventory.Upstream) { d.Classes[0].Tag = "" }, "classes[0].tag", "missing", "64500:9001"),
		with("a class without communities", func(d *inventory.Upstream) { d.Classes[0].Communities = nil }, "classes[0].communities", "the provider's blackhole communities are missing", "65535:666"),
		with("a class that is everything", func(d *inventory.Upstream) { d.Classes[0].Communities = []string{"64510:1:666", "blackhole"} }, "classes[0].communities", "discards all traffic, not only this class", "for the class"),

		with("no single addresses", func(d *inventory.Upstream) { d.LongestIPv4 = 24 }, "longest_ipv4", "but tidegate announces only single addresses: a /24 would take", "ask the provider to accept a /32"),
		with("/33", func(d *inventory.Upstream) { d.LongestIPv4 = 33 }, "longest_ipv4", "33 is not between 0 and 32", "write a number"),
		with("/129", func(d *inventory.Upstream) { d.LongestIPv6 = 129 }, "longest_ipv6", "129 is not between 0 and 128", "write a number"),
		with("no length at all", func(d *inventory.Upstream) { d.ShortestIPv6 = 65 }, "longest_ipv6", "/64 is shorter than shortest_ipv6, /65", "omit both fields"),
		with("a limit below 0", func(d *inventory.Upstream) { d.MaxRoutes = -1 }, "max_routes", "-1 is not between", "write a number"),
		with("effect", func(d *inventory.Upstream) { d.Effect = "some" }, "effect", `"some" is not a valid effect`, "partial for the route server of an exchange"),
		with("RPKI", func(d *inventory.Upstream) { d.RPKI = "maxlength" }, "rpki", `"maxlength" is not a valid rpki setting`, "exempt, or to origin"),
		with("note", func(d *inventory.Upstream) { d.Note = "a\nb" }, "note", "control characters", "one line"),

		router("a group", func(d *inventory.Router) { d.Group = "edge" }, "group", "cannot be in a group", "omit group"),
		router("clients", func(d *inventory.Router) { d.Clients, d.ClientProfile = 3, "frr" }, "clients", "a route reflector would send the blackhole routes meant for one provider to all its clients", "edge router itself"),
		router("validation", func(d *inventory.Router) { d.Validation = inventory.ValidationDisabled }, "validation", "applies only to FlowSpec rules", "omit validation"),
		router("no next hop", func(d *inventory.Router) { d.DiscardIPv4, d.DiscardIPv6 = netip.Addr{}, netip.Addr{} }, "discard_ipv4", "no next hop", "192.0.2.66"),

		policy("an upstream at once", func(d *inventory.Policy) { d.Action, d.Ladder = d.Ladder[1].Action, nil }, "action.upstream", "requires a full circuit to the provider", "a later escalation step"),
		policy("an upstream as the first step", func(d *inventory.Policy) {
			d.Ladder = []inventory.Step{{Action: attack.AskUpstream("a/ntp")}, d.Ladder[1]}
			d.Ladder[1].Action = attack.AskUpstream("a")
		}, "ladder[0].action.upstream", "requires a full circuit to the provider", "mode: approve"),
		policy("a class beside its upstream", func(d *inventory.Policy) { d.Ladder[1].Action = attack.AskUpstream("a", "a/ntp") }, "ladder[1].action.upstream", "a already discards all traffic, including class a/ntp", "either the upstream or its class"),
		policy("another upstream after an upstream", func(d *inventory.Policy) {
			d.Ladder = append(d.Ladder, inventory.Step{Action: attack.AskUpstream("transit-b"), After: 2e9})
		}, "ladder[2].action", "upstream transit-b is not stronger than upstream transit-a", "a class of an upstream before the whole upstream"),
	}
}

// TestIneffectiveUpstreamConfigGetsWarning checks that Inventory.Cautions warns about upstream
// configuration that is valid but will not work as expected, and suggests a fix.
func TestIneffectiveUpstreamConfigGetsWarning(t *testing.T) {
	t.Parallel()
	only4 := edgeRouter("e1", "192.0.2.31")
	only4.DiscardIPv6 = netip.Addr{}
	foreign := func(d *inventory.Upstream, change func(*inventory.Upstream)) *inventory.Upstream {
		change(d)
		return d
	}
	ref := func(k inventory.DocumentKind, name string) inventory.DocumentRef {
		return inventory.DocumentRef{Kind: k, Name: name}
	}
	a := ref(inventory.KindUpstream, "a")
	for _, row := range []struct {
		name  string
		docs  []inventory.Document
		about inventory.DocumentRef
		want  []string // a substring of each warning
	}{
		{"all is well", []inventory.Document{edgeRouter("e1", "192.0.2.31"), upstream("a", 1, "e1")}, a, nil},
		{
			"validation by RPKI, policy added",
			[]inventory.Document{edgeRouter("e1", "192.0.2.31"), foreign(upstream("a", 1, "e1"), func(d *inventory.Upstream) { d.RPKI = inventory.RPKIOrigin }), upstreamStepPolicy("a/ntp")},
			ref(inventory.KindPolicy, "p"),
			[]string{"RPKI-invalid"},
		},
		{
			"validation by RPKI",
			[]inventory.Document{edgeRouter("e1", "192.0.2.31"), foreign(upstream("a", 1, "e1"), func(d *inventory.Upstream) { d.RPKI = inventory.RPKIOrigin })},
			a,
			[]string{"so no policy uses it: ask the provider to exempt routes"},
		},
		{"no next hop for IPv6", []inventory.Document{only4, upstream("a", 1, "e1")}, a, []string{"against attacks on IPv6: none of its routers accepts such routes; set discard_ipv6"}},
		{"no next hop for IPv6, router added", []inventory.Document{only4, upstream("a", 1, "e1")}, ref(inventory.KindRouter, "e1"), []string{"set discard_ipv6"}},
		{"a second router has one", []inventory.Document{only4, edgeRouter("e2", "192.0.2.32"), upstream("a", 1, "e1", "e2")}, a, nil},
		{
			"no single addresses in IPv6",
			[]inventory.Document{edgeRouter("e1", "192.0.2.31"), foreign(upstream("a", 1, "e1"), func(d *inventory.Upstream) { d.LongestIPv6 = 64 })},
			a,
			[]string{"it accepts no prefix longer than /64"},
		},
		{"a router without an upstream", []inventory.Document{edgeRouter("e1", "192.0.2.31")}, ref(inventory.KindRouter, "e1"), []string{"router e1 has carries: upstream but receives no routes"}},
		{"the router's upstream is deleted", []inventory.Document{edgeRouter("e1", "192.0.2.31")}, a, []string{"router e1 has carries: upstream but receives no routes"}},
		{"something else changes", []inventory.Document{only4, upstream("a", 1, "e1"), edgeRouter("e9", "192.0.2.39")}, ref(inventory.KindCustomer, "c"), nil},
	} {
		t.Run(row.name, func(t *testing.T) {
			t.Parallel()
			s := NewState()
			for _, d := range row.docs {
				s = apply(t, s, 1, put(d))
			}
			got := s.inv.Cautions([]inventory.DocumentRef{row.about})
			if len(got) != len(row.want) {
				t.Fatalf("Cautions returned %d warnings, want %d: %q", len(got), len(row.want), got)
			}
			for i, text := range got {
				if !strings.Contains(text, row.want[i]) {
					t.Errorf("warning = %q, want it to contain %q", text, row.want[i])
				}
			}
		})
	}
}
