//go:build slow

package integration_test

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tidegate/tidegate/bgp"
	"github.com/tidegate/tidegate/bgp/community"
	"github.com/tidegate/tidegate/bgp/config/setup"
	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/integration/routers"
	"github.com/tidegate/tidegate/policy/space"
)

// ipv6Twin maps an IPv4 prefix into 2001:db8::/96, so that a test can repeat an IPv4 case for IPv6.
func ipv6Twin(prefix string) string {
	p := netip.MustParsePrefix(prefix)
	octets := netip.MustParseAddr("2001:db8::").As16()
	copy(octets[12:], p.Addr().AsSlice())
	return netip.PrefixFrom(netip.AddrFrom16(octets), 96+p.Bits()).String()
}

// upstreamEdge returns the input of `tidegate router setup` for an edge router in AS 65010 with two
// providers.
func upstreamEdge(t *testing.T) setup.Config {
	t.Helper()
	c := func(text string) community.Community {
		x, err := community.Parse(text)
		if err != nil {
			t.Fatal(err)
		}
		return x
	}
	transitA := []setup.Service{{Name: "transit-a", Tag: c("65010:9001"), Communities: []community.Community{community.Blackhole(), c("64510:1:666"), c("rt:64510:666")}}}
	for i, port := range []int{123, 161, 389, 1900, 11211} {
		// Five is the maximum number of packet classes in an Upstream document.
		transitA = append(transitA, setup.Service{
			Name: fmt.Sprintf("transit-a/%d", port), Tag: c(fmt.Sprintf("65010:%d", 9011+i)), Communities: []community.Community{c(fmt.Sprintf("64510:%d", port))}, Class: true,
		})
	}
	address := netip.MustParseAddr
	return setup.Config{
		Router: wanted.Router{
			Name: "edge", Address: address("127.0.0.11"), Port: routers.Port, ASN: 65010, Carries: wanted.Upstream, IPv4: true, IPv6: true,
			DiscardIPv4: address("192.0.2.66"), DiscardIPv6: address("100::1"),
		},
		MaxPrefix: 100, NodeASN: 65010, Nodes: []setup.Node{{Name: "n1", Address: address("127.0.0.1")}},
		Official:  []netip.Prefix{netip.MustParsePrefix("203.0.113.0/24"), netip.MustParsePrefix(ipv6Twin("203.0.113.0/24"))},
		Protected: []netip.Prefix{netip.MustParsePrefix("203.0.113.0/30"), netip.MustParsePrefix(ipv6Twin("203.0.113.0/30"))},
		Upstreams: []setup.Upstream{
			{Name: "transit-a", ASN: 64510, Services: transitA},
			{Name: "transit-b", ASN: 64520, Services: []setup.Service{{Name: "transit-b", Tag: c("65010:1:9003"), Communities: []community.Community{c("64520:666")}}}},
		},
	}
}

// announcer is a gobgpd that stands in for a node. Unlike a node, it can also announce invalid
// routes.
type announcer struct {
	t   *testing.T
	lab *routers.Lab
}

const announcerConfig = `[global.config]
  as = 65010
  router-id = "127.0.0.1"
  port = -1
[[neighbors]]
  [neighbors.config]
    neighbor-address = %q
    peer-as = 65010
  [neighbors.transport.config]
    local-address = "127.0.0.1"
    remote-port = %d
  [neighbors.timers.config]
    connect-retry = 1
  [[neighbors.afi-safis]]
    [neighbors.afi-safis.config]
      afi-safi-name = "ipv4-unicast"
  [[neighbors.afi-safis]]
    [neighbors.afi-safis.config]
      afi-safi-name = "ipv6-unicast"
`

func startAnnouncer(ctx context.Context, t *testing.T, l *routers.Lab, edge string) announcer {
	t.Helper()
	if _, err := l.StartGoBGPWith(ctx, fmt.Sprintf(announcerConfig, edge, routers.Port), 65010, netip.MustParseAddr("127.0.0.1")); err != nil {
		t.Fatal(err)
	}
	return announcer{t, l}
}

// route adds or removes a route, depending on whether the argument do is "add" or "del". The
// argument communities is a comma-separated list.
func (a announcer) route(do, prefix, communities string) {
	a.t.Helper()
	family, hop := "ipv4", "192.0.2.66"
	if strings.Contains(prefix, ":") {
		family, hop = "ipv6", "100::1"
	}
	args := []string{"gobgp", "-u", "127.0.0.1", "-p", "50051", "global", "rib", "-a", family, do, prefix}
	if do == "add" {
		large, standard := []string{"65010:0:1"}, []string{}
		for c := range strings.SplitSeq(communities, ",") {
			if strings.Count(c, ":") == 2 {
				large = append(large, c)
			} else {
				standard = append(standard, c)
			}
		}
		args = append(args, "nexthop", hop, "med", "4000000000", "large-community", strings.Join(large, ","), "community", strings.Join(standard, ","))
	}
	r, err := a.lab.Run(a.t.Context(), nil, args...)
	if err != nil || r.Code != 0 {
		a.t.Fatalf("command %v = %+v, %v; want exit code 0", args, r, err)
	}
}

// frrOperator is the edge router's existing FRR configuration: sessions with two providers and a
// peer, to which it exports everything. It leaves IPv6 next hops unchanged, because bgpd has no
// IPv6 address of its own without zebra.
const frrOperator = `
route-map to-transit-a permit 10
exit
route-map to-transit-b permit 10
exit
route-map to-peer permit 10
exit
router bgp 65010
 neighbor 127.0.0.21 remote-as 64510
 neighbor 127.0.0.22 remote-as 64520
 neighbor 127.0.0.23 remote-as 64530
 neighbor 127.0.0.21 passive
 neighbor 127.0.0.22 passive
 neighbor 127.0.0.23 passive
 neighbor 127.0.0.21 disable-connected-check
 neighbor 127.0.0.22 disable-connected-check
 neighbor 127.0.0.23 disable-connected-check
 address-family ipv4 unicast
  neighbor 127.0.0.21 route-map to-transit-a out
  neighbor 127.0.0.22 route-map to-transit-b out
  neighbor 127.0.0.23 route-map to-peer out
 exit-address-family
 address-family ipv6 unicast
  neighbor 127.0.0.21 activate
  neighbor 127.0.0.22 activate
  neighbor 127.0.0.23 activate
  neighbor 127.0.0.21 attribute-unchanged next-hop
  neighbor 127.0.0.22 attribute-unchanged next-hop
  neighbor 127.0.0.23 attribute-unchanged next-hop
  neighbor 127.0.0.21 route-map to-transit-a out
  neighbor 127.0.0.22 route-map to-transit-b out
  neighbor 127.0.0.23 route-map to-peer out
 exit-address-family
exit
`

// bareFRR configures a session with the node without the printed policy.
const bareFRR = `
router bgp 65010
 neighbor 127.0.0.1 remote-as 65010
 neighbor 127.0.0.1 passive
exit
`

// birdOperator is the equivalent of frrOperator for BIRD. Its format arguments are the first
// statements of the filters, which the operator must add by hand.
const birdOperator = `
protocol kernel { ipv4 { import none; export filter { %[1]s accept; }; }; }
protocol kernel { ipv6 { import none; export filter { %[1]s accept; }; }; }
filter to_transit_a { %[2]s accept; }
filter to_transit_b { %[3]s accept; }
filter to_peer { %[4]s accept; }
template bgp neighbour { multihop; strict bind on; connect delay time 1; error wait time 1, 5; }
protocol bgp transit_a from neighbour { local 127.0.0.12 port 1790 as 65010; neighbor 127.0.0.21 port 1790 as 64510; ipv4 { import none; export filter to_transit_a; }; ipv6 { import none; export filter to_transit_a; next hop address 2001:db8:ffff::12; }; }
protocol bgp transit_b from neighbour { local 127.0.0.13 port 1790 as 65010; neighbor 127.0.0.22 port 1790 as 64520; ipv4 { import none; export filter to_transit_b; }; ipv6 { import none; export filter to_transit_b; next hop address 2001:db8:ffff::12; }; }
protocol bgp peer from neighbour { local 127.0.0.14 port 1790 as 65010; neighbor 127.0.0.23 port 1790 as 64530; ipv4 { import none; export filter to_peer; }; ipv6 { import none; export filter to_peer; next hop address 2001:db8:ffff::12; }; }
`

const bareBIRD = `
protocol bgp n1 { local 127.0.0.11 port 1790 as 65010; neighbor 127.0.0.1 as 65010; strict bind on; passive on; error wait time 1, 5; ipv4 { import all; export none; }; }
`

// checkNoLeak checks that an edge router without the printed policy exports an ordinary route to
// all neighbours, but not a blackhole request, which carries NO_EXPORT.
func checkNoLeak(t *testing.T, node announcer, heard neighbourTables) {
	t.Helper()
	node.route("add", "203.0.113.20/32", "65010:9001,no-export")
	node.route("add", "203.0.113.128/25", "65010:1") // an ordinary route
	other := []string{"203.0.113.128/25 forwards 65010:1 65010:0:1 med "}
	eventually(t, "all neighbours have only the ordinary route", func(ctx context.Context) error {
		got, err := heard(ctx)
		if err != nil {
			return err
		}
		for _, name := range []string{"transit-a", "transit-b", "peer"} {
			if len(got[name]) != 1 || !strings.HasPrefix(got[name][0], other[0]) {
				return fmt.Errorf("%s has %q, want one route that begins with %q", name, got[name], other[0])
			}
		}
		return nil
	})
}

// checkExportPolicy announces valid and invalid blackhole requests to an edge router with the
// policy that `tidegate router setup` prints. Each provider must receive only its valid requests,
// with its own communities, and the peer must receive nothing. If the argument both is true, it
// tests IPv6 as well as IPv4.
func checkExportPolicy(t *testing.T, node announcer, heard neighbourTables, both bool) {
	t.Helper()
	route := func(do, prefix, communities string) {
		node.route(do, prefix, communities)
		if both {
			node.route(do, ipv6Twin(prefix), communities)
		}
	}
	hears := func(routes ...string) []string {
		for _, r := range routes {
			if prefix, rest, _ := strings.Cut(r, " "); both {
				routes = append(routes, ipv6Twin(prefix)+" "+rest)
			}
		}
		slices.Sort(routes)
		return routes
	}
	for _, never := range []struct{ prefix, communities string }{
		{"203.0.113.1/32", "65010:9001,no-export"},  // protected
		{"203.0.113.0/24", "65010:9001,no-export"},  // not a host route
		{"198.51.100.9/32", "65010:9001,no-export"}, // not official
		{"203.0.113.9/32", "no-export"},             // no tag
		{"203.0.113.10/32", "65535:666,no-export"},  // a blackhole for the local network only
	} {
		route("add", never.prefix, never.communities)
	}
	// In upstreamEdge, the tag 65010:9001 selects transit-a and 65010:1:9003 transit-b. The tags
	// 65010:9011, 9013 and 9015 select transit-a's packet classes 123, 389 and 11211.
	route("add", "203.0.113.20/32", "65010:9001,no-export")
	route("add", "203.0.113.21/32", "65010:9001,65010:1:9003,no-export")
	route("add", "203.0.113.22/32", "65010:9011,no-export")
	route("add", "203.0.113.23/32", "65010:9011,65010:9013,65010:9015,no-export")
	a := " discards 65535:666 rt:64510:666 64510:1:666 med 0"
	one, three := "203.0.113.22/32 forwards 64510:123 med 0", "203.0.113.23/32 forwards 64510:123 64510:389 64510:11211 med 0"
	b := hears("203.0.113.21/32 discards 64520:666 med 0")
	heard.waitRoutes(t, "each provider has its routes with its own communities, and the peer has none", map[string][]string{
		"transit-a": hears("203.0.113.20/32"+a, "203.0.113.21/32"+a, one, three), "transit-b": b,
	})
	route("del", "203.0.113.20/32", "")
	heard.waitRoutes(t, "the withdrawal reaches the provider", map[string][]string{"transit-a": hears("203.0.113.21/32"+a, one, three), "transit-b": b})
}

// fillExportMaps performs the manual step of replacing the placeholders with the route-map names of
// frrOperator.
func fillExportMaps(text string) string {
	return strings.NewReplacer("<EXPORT-TO-TRANSIT-A>", "to-transit-a", "<EXPORT-TO-TRANSIT-B>", "to-transit-b", "<EXPORT-TO-OTHERS>", "to-peer").Replace(text)
}

// enableClasses performs the manual step that enables packet classes: it uncomments the route-map
// lines at the end of the printed configuration.
func enableClasses(t *testing.T, text string) string {
	t.Helper()
	const first = "route-map"
	before, lines, ok := strings.Cut(text, "\n! "+first)
	lines, after, end := strings.Cut(lines, "\n!\n! TO DO BY HAND")
	if !ok || !end {
		t.Fatalf("found no commented-out lines that begin with %q in:\n%s", first, text)
	}
	return before + "\n" + first + strings.ReplaceAll(lines, "\n! ", "\n") + "\n! " + after
}

// removeShutdown performs the last manual step: it removes the statement that keeps the session
// with the nodes down. The argument shut is that statement.
func removeShutdown(t *testing.T, text, shut string) string {
	t.Helper()
	before, after, ok := strings.Cut(text, shut)
	if !ok {
		t.Fatalf("cannot remove %q: it does not occur in:\n%s", shut, text)
	}
	return before + after
}

// TestUpstreamExportPolicyOnFRR runs FRR as the edge router, and BIRD as two providers and a peer.
// No blackhole request may be exported without the configuration from `tidegate router setup`, or
// before its manual steps are done. After them, each provider must receive its requests. Loading a
// newer configuration must replace the old one and withdraw only routes that are no longer
// official.
func TestUpstreamExportPolicyOnFRR(t *testing.T) {
	routers.Require(t)
	l := newLab(t, func() (*routers.Lab, error) { return routers.New(routers.Config{}) })
	ctx, cancel := context.WithTimeout(t.Context(), 2*waitTimeout)
	defer cancel()
	address := netip.MustParseAddr
	if _, err := l.StartFRRWith(ctx, frrOperator+bareFRR, 65010, address("127.0.0.11"), address("127.0.0.12"), address("127.0.0.13")); err != nil {
		t.Fatal(err)
	}
	if _, err := l.StartBIRDWith(ctx, birdNeighbours, 64510, address("127.0.0.21")); err != nil {
		t.Fatal(err)
	}
	node, heard := startAnnouncer(ctx, t, l, "127.0.0.11"), birdTables(l)
	checkNoLeak(t, node, heard)

	vtysh := func(ctx context.Context, args ...string) string {
		r, err := l.Run(ctx, nil, append([]string{"vtysh", "--vty_socket", filepath.Join(l.Dir(), "frr")}, args...)...)
		if err != nil || r.Code != 0 {
			t.Fatalf("FRR rejected %q: %+v, %v", args, r, err)
		}
		return r.Stdout
	}
	// First load a configuration with swapped tags, of which no route-map line may remain later.
	older := upstreamEdge(t)
	a, b := &older.Upstreams[0].Services[0], &older.Upstreams[1].Services[0]
	a.Tag, b.Tag = b.Tag, a.Tag
	text, _ := setup.Print(setup.FRR, older)
	vtysh(ctx, "-f", writeFile(t, l, "printed.conf", "router bgp 65010\n no neighbor 127.0.0.1\nexit\n"+fillExportMaps(text)))
	eventually(t, "the session is shut down", func(ctx context.Context) error {
		if out := vtysh(ctx, "-d", "bgpd", "-c", "show bgp summary"); !strings.Contains(out, "Idle (Admin)") {
			return errors.New(out)
		}
		return nil
	})
	heard.waitRoutes(t, "no neighbour has a route from the node", map[string][]string{})

	// Load the right configuration, with all manual steps done.
	text, _ = setup.Print(setup.FRR, upstreamEdge(t))
	text = fillExportMaps(enableClasses(t, text)) + "router bgp 65010\n no neighbor tidegate-edge shutdown\nexit\n"
	vtysh(ctx, "-f", writeFile(t, l, "upstream.conf", text))
	checkExportPolicy(t, node, heard, true)

	// checkExportPolicy leaves 203.0.113.21 to .23 and their IPv6 twins announced. With only
	// 203.0.113.20/31 official, transit-a must lose .22 and .23 in both families: four routes.
	before := withdrawnFromBIRD(ctx, t, l)
	smaller := upstreamEdge(t) // its prefix lists are shorter, and no old entry may remain
	smaller.Official, smaller.Protected = []netip.Prefix{netip.MustParsePrefix("203.0.113.20/31"), netip.MustParsePrefix(ipv6Twin("203.0.113.20/31"))}, nil
	text, _ = setup.Print(setup.FRR, smaller)
	text = removeShutdown(t, fillExportMaps(enableClasses(t, text)), " neighbor tidegate-edge shutdown\n")
	vtysh(ctx, "-f", writeFile(t, l, "again.conf", text))
	const toA, toB = " discards 65535:666 rt:64510:666 64510:1:666 med 0", " discards 64520:666 med 0"
	one, six := "203.0.113.21/32", ipv6Twin("203.0.113.21/32")
	heard.waitRoutes(t, "routes that are no longer official are withdrawn", map[string][]string{"transit-a": {six + toA, one + toA}, "transit-b": {six + toB, one + toB}})
	node.route("add", "203.0.113.20/32", "65010:9001,no-export")
	heard.waitRoutes(t, "the next route arrives", map[string][]string{"transit-a": {six + toA, "203.0.113.20/32" + toA, one + toA}, "transit-b": {six + toB, one + toB}})
	after := withdrawnFromBIRD(ctx, t, l)
	if a, b := after["transit_a"]-before["transit_a"], after["transit_b"]-before["transit_b"]; a != 4 || b != 0 {
		t.Errorf("transit-a received %d withdrawals and transit-b %d, want 4 (the routes that are no longer official) and 0", a, b)
	}
}

// TestUpstreamExportPolicyOnBIRD is like TestUpstreamExportPolicyOnFRR, with BIRD as the edge
// router and FRR as its neighbours. Instead of loading a newer configuration, it checks the
// blackhole routes that BIRD installs in the kernel.
func TestUpstreamExportPolicyOnBIRD(t *testing.T) {
	routers.Require(t)
	l := newLab(t, func() (*routers.Lab, error) { return routers.New(routers.Config{}) })
	ctx, cancel := context.WithTimeout(t.Context(), 2*waitTimeout)
	defer cancel()
	address := netip.MustParseAddr
	if _, err := l.StartFRRWith(ctx, frrNeighbours, 64510, address("127.0.0.21"), address("127.0.0.22"), address("127.0.0.23")); err != nil {
		t.Fatal(err)
	}
	if _, err := l.StartBIRDWith(ctx, fmt.Sprintf(birdOperator, "", "", "", "")+bareBIRD, 65010, address("127.0.0.11")); err != nil {
		t.Fatal(err)
	}
	node, heard := startAnnouncer(ctx, t, l, "127.0.0.11"), frrTables(l)
	checkNoLeak(t, node, heard)

	birdc := func(ctx context.Context, command string) string {
		r, err := l.Run(ctx, nil, "birdc", "-s", filepath.Join(l.Dir(), "bird.ctl"), command)
		if err != nil || r.Code != 0 {
			t.Fatalf("birdc %s failed: %+v, %v", command, r, err)
		}
		return r.Stdout
	}
	configure := func(text string) {
		writeFile(t, l, "bird.conf", "router id 127.0.0.11;\nprotocol device {}\n"+text)
		if out := birdc(ctx, "configure"); !strings.Contains(out, "Reconfigur") {
			t.Fatalf("BIRD rejected the configuration: %s\n%s", out, text)
		}
	}
	// As printed, before the manual steps, the configuration keeps the session with the node down.
	text, _ := setup.Print(setup.BIRD, upstreamEdge(t))
	configure(text + fmt.Sprintf(birdOperator, "", "", "", ""))
	eventually(t, "the session is shut down", func(ctx context.Context) error {
		if out := birdc(ctx, "show protocols tidegate_edge_n1"); !strings.Contains(out, " down ") {
			return errors.New(out)
		}
		return nil
	})
	heard.waitRoutes(t, "no neighbour has a route from the node", map[string][]string{})

	text = removeShutdown(t, text, "disabled yes;")
	// Enable the packet classes, which the kernel filter below excludes.
	text = strings.ReplaceAll(text, "\n#   if", "\n  if")
	text += fmt.Sprintf(birdOperator, "if tidegate_edge_not_installed() then reject;", "tidegate_edge_to_transit_a();", "tidegate_edge_to_transit_b();", "tidegate_edge_reject();")
	configure(text)
	checkExportPolicy(t, node, heard, true)
	// checkExportPolicy leaves a blackhole for 203.0.113.21, and packet classes for .22 and .23.
	eventually(t, "the edge router discards the blackholed addresses, but not those with a packet class", func(ctx context.Context) error {
		for family, want := range map[string]string{"-4": "203.0.113.21", "-6": strings.TrimSuffix(ipv6Twin("203.0.113.21/32"), "/128")} {
			r, err := l.Run(ctx, nil, "ip", family, "route", "show", "type", "blackhole")
			if err != nil {
				return err
			}
			if !strings.HasPrefix(r.Stdout, "blackhole "+want+" ") || strings.Count(r.Stdout, "\n") != 1 {
				return fmt.Errorf("the kernel's blackhole routes are %q, want only %s", r.Stdout, want)
			}
		}
		return nil
	})
}

// gobgpOperator configures gobgpd's session with one provider or peer.
const gobgpOperator = `
[[neighbors]]
  [neighbors.config]
    neighbor-address = "127.0.0.2%d"
    peer-as = 645%d0
  [neighbors.transport.config]
    passive-mode = true
`

// TestUpstreamExportPolicyOnGoBGP checks that gobgpd as the edge router exports only valid
// blackhole requests with the printed configuration, which needs no manual steps.
func TestUpstreamExportPolicyOnGoBGP(t *testing.T) {
	routers.Require(t)
	l := newLab(t, func() (*routers.Lab, error) { return routers.New(routers.Config{}) })
	ctx, cancel := context.WithTimeout(t.Context(), 2*waitTimeout)
	defer cancel()
	c := upstreamEdge(t)
	for i := range c.Upstreams {
		c.Upstreams[i].Neighbours = []netip.Addr{netip.AddrFrom4([4]byte{127, 0, 0, byte(21 + i)})}
	}
	text, _ := setup.Print(setup.GoBGP, c)
	// Listen on the three addresses that birdNeighbours connects to, and add its three sessions.
	text = strings.Replace(text, `["127.0.0.11"]`, `["127.0.0.11", "127.0.0.12", "127.0.0.13"]`, 1)
	for i := 1; i <= 3; i++ {
		text += fmt.Sprintf(gobgpOperator, i, i)
	}
	if _, err := l.StartGoBGPWith(ctx, text, 65010, netip.MustParseAddr("127.0.0.11")); err != nil {
		t.Fatal(err)
	}
	if _, err := l.StartBIRDWith(ctx, birdNeighbours, 64510, netip.MustParseAddr("127.0.0.21")); err != nil {
		t.Fatal(err)
	}
	checkExportPolicy(t, startAnnouncer(ctx, t, l, "127.0.0.11"), birdTables(l), false)
}

// startSpeaker starts tidegate's own speaker, which connects to the edge router from the address in
// the argument node. It returns a function that replaces the announced routes, and the speaker's
// clock.
func startSpeaker(ctx context.Context, t *testing.T, l *routers.Lab, edge setup.Config, node netip.Addr) (announce func(...*wanted.Route), now func() wanted.Instant) {
	t.Helper()
	relay, err := l.Relay(node, netip.AddrPortFrom(edge.Router.Address, edge.Router.Port))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := relay.Close(); err != nil {
			t.Error(err)
		}
	})

	began := time.Now()
	now = func() wanted.Instant { return wanted.Instant(time.Since(began)) + 1 }
	speaker, err := bgp.New(bgp.Config{ASN: 65010, RouterID: node}, bgp.Deps{Elapsed: now})
	if err != nil {
		t.Fatal(err)
	}
	runCtx, stop := context.WithCancel(ctx)
	done := make(chan error, 1)
	go func() { done <- speaker.Run(runCtx) }()
	t.Cleanup(func() {
		stop()
		if err := <-done; err != nil {
			t.Errorf("the speaker failed: %v", err)
		}
	})
	router := edge.Router
	router.Address, router.Port, router.Group, router.MaxRoutes = relay.Addr().Addr(), relay.Addr().Port(), router.Name, 80
	set := wanted.Set{LeaseUntil: 1 << 62, Official: edge.Official, Protected: edge.Protected, Routers: []wanted.Router{router}}
	for _, u := range edge.Upstreams {
		for _, s := range u.Services {
			set.Upstreams = append(set.Upstreams, wanted.Service{Name: s.Name, Tag: s.Tag, Routers: []string{router.Name}})
		}
	}
	return func(routes ...*wanted.Route) {
		t.Helper()
		set.Revision++
		set.Routes = routes
		if err := speaker.Set(ctx, set); err != nil {
			t.Fatal(err)
		}
	}, now
}

// upstreamRoute returns a route that asks upstreams to discard traffic to prefix, for the router of
// upstreamEdge.
func upstreamRoute(t *testing.T, prefix string, notAfter wanted.Instant, upstreams ...string) *wanted.Route {
	t.Helper()
	p := netip.MustParsePrefix(prefix)
	m, err := flowspec.NewMatch(space.FamilyOf(p), flowspec.Destination(p))
	if err != nil {
		t.Fatal(err)
	}
	return &wanted.Route{
		Kind: wanted.Upstream, Key: wanted.UpstreamKey(p), Rule: flowspec.Rule{Match: m}, MED: 4_000_000_000, NotAfter: notAfter,
		Groups: []string{"edge"}, Upstreams: upstreams,
	}
}

// TestUpstreamRoutesOfSpeakerReachProviders checks that blackhole requests from tidegate's own
// speaker pass through an FRR edge router to the right providers, and that they disappear when they
// expire or are withdrawn.
func TestUpstreamRoutesOfSpeakerReachProviders(t *testing.T) {
	routers.Require(t)
	ctx, cancel := context.WithTimeout(t.Context(), 2*waitTimeout)
	defer cancel()
	address := netip.MustParseAddr
	node := address("127.0.0.1")
	l := newLab(t, func() (*routers.Lab, error) { return routers.New(routers.Config{}) })
	edge := upstreamEdge(t)
	text, _ := setup.Print(setup.FRR, edge)
	text = fillExportMaps(enableClasses(t, removeShutdown(t, text, " neighbor tidegate-edge shutdown\n")))
	if _, err := l.StartFRRWith(ctx, frrOperator+text, 65010, address("127.0.0.11"), address("127.0.0.12"), address("127.0.0.13")); err != nil {
		t.Fatal(err)
	}
	if _, err := l.StartBIRDWith(ctx, birdNeighbours, 64510, address("127.0.0.21")); err != nil {
		t.Fatal(err)
	}
	announce, now := startSpeaker(ctx, t, l, edge, node)
	route := func(prefix string, notAfter wanted.Instant, upstreams ...string) *wanted.Route {
		return upstreamRoute(t, prefix, notAfter, upstreams...)
	}
	heard := birdTables(l)
	// These are the attributes that transit-a and transit-b must see, as upstreamEdge configures
	// them. A route with the deadline 1<<62 does not expire.
	const a, b = " discards 65535:666 rt:64510:666 64510:1:666 med 0", " discards 64520:666 med 0"
	one := route("203.0.113.20/32", 1<<62, "transit-a")
	six := ipv6Twin("203.0.113.20/32")
	announce(one, route(six, 1<<62, "transit-a"), route("203.0.113.21/32", 1<<62, "transit-a", "transit-b"), route("203.0.113.22/32", 1<<62, "transit-a/123"))
	heard.waitRoutes(t, "each provider has its routes", map[string][]string{
		"transit-a": {six + a, "203.0.113.20/32" + a, "203.0.113.21/32" + a, "203.0.113.22/32 forwards 64510:123 med 0"}, "transit-b": {"203.0.113.21/32" + b},
	})
	// The request to transit-a ends now, and the one to transit-b in 2 s.
	announce(one, route("203.0.113.21/32", now()+wanted.Instant(2*time.Second), "transit-b"))
	heard.waitRoutes(t, "only the unexpired route remains", map[string][]string{"transit-a": {"203.0.113.20/32" + a}})
	announce()
	heard.waitRoutes(t, "all routes are withdrawn", map[string][]string{})
}
