//go:build slow

package integration_test

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/tidegate/tidegate/bgp/config/setup"
	"github.com/tidegate/tidegate/integration/routers"
)

// useLinkAddresses replaces the loopback addresses in a configuration with addresses on the link
// between the edge router and its neighbours.
func useLinkAddresses(text string) string { return strings.ReplaceAll(text, "127.0.0.", "198.51.100.") }

// TestUpstreamBlackholeIsInstalledInKernel checks that an FRR edge router with zebra installs a
// kernel blackhole for each address that it asks a provider to discard, but not for a request that
// covers only a class of packets. Without the static discard routes, FRR must keep forwarding, and
// must pass requests on to the provider only with resolve-via-default.
func TestUpstreamBlackholeIsInstalledInKernel(t *testing.T) {
	routers.Require(t)
	ctx, cancel := context.WithTimeout(t.Context(), 2*waitTimeout)
	defer cancel()
	others := newLab(t, func() (*routers.Lab, error) { return routers.New(routers.Config{}) })
	l := newLab(t, func() (*routers.Lab, error) { return routers.New(routers.Config{}) })
	if err := errors.Join(
		l.Namespace().Batch("link add uplink type veth peer name edge netns "+others.Namespace().Name(),
			"address add 198.51.100.11/24 dev uplink", "address add 198.51.100.12/24 dev uplink", "address add 198.51.100.13/24 dev uplink",
			"address add 2001:db8:ffff::11/64 dev uplink nodad", "link set uplink up"),
		others.Namespace().Batch("address add 198.51.100.1/24 dev edge", "address add 198.51.100.21/24 dev edge", "address add 198.51.100.22/24 dev edge",
			"address add 198.51.100.23/24 dev edge", "address add 2001:db8:ffff::1/64 dev edge nodad", "link set edge up"),
		l.Namespace().Batch("route add default via 198.51.100.1", "route add default via 2001:db8:ffff::1"),
	); err != nil {
		t.Fatal(err)
	}

	address := netip.MustParseAddr
	edge := upstreamEdge(t)
	edge.Router.Address, edge.Nodes[0].Address = address("198.51.100.11"), address("198.51.100.1")
	text, _ := setup.Print(setup.FRR, edge)
	text = fillExportMaps(enableClasses(t, removeShutdown(t, text, " neighbor tidegate-edge shutdown\n")))
	if _, err := l.StartForwardingFRR(ctx, useLinkAddresses(frrOperator)+text, 65010, edge.Router.Address, address("198.51.100.12"), address("198.51.100.13")); err != nil {
		t.Fatal(err)
	}
	if _, err := others.StartBIRDWith(ctx, useLinkAddresses(birdNeighbours), 64510, address("198.51.100.21")); err != nil {
		t.Fatal(err)
	}
	announce, _ := startSpeaker(ctx, t, others, edge, edge.Nodes[0].Address)
	configure := func(lines ...string) {
		t.Helper()
		file := writeFile(t, l, "change.conf", strings.Join(lines, "\n")+"\n")
		if r, err := l.Run(ctx, nil, "vtysh", "--vty_socket", filepath.Join(l.Dir(), "frr"), "-f", file); err != nil || r.Code != 0 {
			t.Fatalf("FRR rejected %q: %+v, %v", lines, r, err)
		}
	}

	// The prefix "all" gets a request to discard all traffic, "class" a request for only the packet
	// class transit-a/123, and "other" no request.
	const all, class, other = "203.0.113.20/32", "203.0.113.22/32", "203.0.113.24/32"
	heard := birdTables(others)
	provider := map[string][]string{"transit-a": {
		ipv6Twin(all) + " discards 65535:666 rt:64510:666 64510:1:666 med 0", ipv6Twin(class) + " forwards 64510:123 med 0",
		all + " discards 65535:666 rt:64510:666 64510:1:666 med 0", class + " forwards 64510:123 med 0",
	}}
	// discards waits until the kernel discards "all" and its IPv6 twin if want is true, or forwards
	// them if it is false. The kernel must always forward the other prefixes.
	discards := func(what string, want bool) {
		t.Helper()
		eventually(t, what, func(ctx context.Context) error {
			got, wanted := map[string]bool{}, map[string]bool{}
			for _, p := range []string{all, class, other, ipv6Twin(all), ipv6Twin(class), ipv6Twin(other)} {
				r, err := l.Run(ctx, nil, "ip", "route", "get", netip.MustParsePrefix(p).Addr().String())
				if err != nil {
					return err
				}
				// "Invalid argument" is the kernel's response for a blackhole route.
				got[p] = strings.Contains(r.Stderr, "Invalid argument")
				if !got[p] && !strings.Contains(r.Stdout, " via ") {
					return fmt.Errorf("ip route get %s = %+v, want a blackhole or a next hop", p, r)
				}
				wanted[p] = want && (p == all || p == ipv6Twin(all))
			}
			if d := cmp.Diff(wanted, got); d != "" {
				return fmt.Errorf("whether the kernel discards each prefix (-want +got):\n%s", d)
			}
			return nil
		})
	}
	discards("the edge router initially forwards everything", false)
	ask := func() {
		announce(upstreamRoute(t, all, 1<<62, "transit-a"), upstreamRoute(t, ipv6Twin(all), 1<<62, "transit-a"),
			upstreamRoute(t, class, 1<<62, "transit-a/123"), upstreamRoute(t, ipv6Twin(class), 1<<62, "transit-a/123"))
	}
	ask()
	heard.waitRoutes(t, "the provider has the routes", provider)
	discards("the edge router discards the blackholed addresses, but not those with a packet class", true)

	announce()
	heard.waitRoutes(t, "the provider's routes are withdrawn", map[string][]string{})
	configure("no ip route 192.0.2.66/32 blackhole", "no ipv6 route 100::1/128 blackhole")
	ask()
	eventually(t, "FRR marks the next hop as inaccessible without the discard routes", func(ctx context.Context) error {
		for family, p := range map[string]string{"ipv4": all, "ipv6": ipv6Twin(all)} {
			r, err := l.Run(ctx, nil, "vtysh", "--vty_socket", filepath.Join(l.Dir(), "frr"), "-d", "bgpd", "-c", "show bgp "+family+" unicast "+p)
			if err != nil || !strings.Contains(r.Stdout, "inaccessible") {
				return fmt.Errorf("%s: %+v, %w", p, r, err)
			}
		}
		return nil
	})
	discards("the edge router forwards without the discard routes", false)
	heard.waitRoutes(t, "the provider has no route without the discard routes", map[string][]string{})
	configure("ip nht resolve-via-default", "ipv6 nht resolve-via-default")
	heard.waitRoutes(t, "the provider has the routes with resolve-via-default", provider)
	discards("the edge router forwards with resolve-via-default", false)
	configure("ip route 192.0.2.66/32 blackhole", "ipv6 route 100::1/128 blackhole")
	discards("the edge router discards again with the discard routes restored", true)

	announce()
	heard.waitRoutes(t, "all routes are withdrawn", map[string][]string{})
	discards("the edge router forwards everything again", false)
}
