package bgp_test

import (
	"net/netip"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"

	"github.com/tidegate/tidegate/bgp"
	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/receiver"
	"github.com/tidegate/tidegate/bgp/wanted"
)

// TestSessionUsesConfiguredHoldTimeAndSource checks that a session uses the hold time configured
// for its router, and that FlowSpec, RTBH and upstream sessions each use their own source address.
func TestSessionUsesConfiguredHoldTimeAndSource(t *testing.T) {
	b := startParallelSpeaker(t, func(c *bgp.Config, _ *bgp.Deps) {
		c.RTBHAddress, c.UpstreamAddress = netip.MustParseAddr("127.0.0.2"), netip.MustParseAddr("127.0.0.3")
	})
	rules, holes := startRouter(t), startRouter(t, func(c *receiver.Config) { c.Unicast = []flowspec.Family{flowspec.IPv4} })
	asks, toAsks := startEdgeRouter(t, "edge1")
	b.set(baseSet(1, toAsks, routerConfig("rules", rules, func(r *wanted.Router) { r.HoldTime = 9 * time.Second }), routerConfig("holes", holes, func(r *wanted.Router) {
		r.Carries, r.DiscardIPv4 = wanted.RTBH, netip.MustParseAddr("192.0.2.1")
	})))
	type seen struct {
		From     netip.Addr
		HoldTime time.Duration
	}
	// The defaults are a hold time of 30 s and the test speaker's LocalAddress, 127.0.0.1.
	for _, row := range []struct {
		name   string
		router *receiver.Router
		want   seen
	}{
		{"rules", rules, seen{netip.MustParseAddr("127.0.0.1"), 9 * time.Second}},
		{"blackholes", holes, seen{netip.MustParseAddr("127.0.0.2"), 30 * time.Second}},
		{"blackholes for providers", asks, seen{netip.MustParseAddr("127.0.0.3"), 30 * time.Second}},
	} {
		s, err := row.router.WaitSession(timeoutContext(t, time.Minute), netip.MustParseAddr("192.0.2.101"))
		if err != nil {
			t.Fatalf("%s: waiting for the session: %v", row.name, err)
		}
		if d := cmp.Diff(row.want, seen{s.Remote.Addr(), s.HoldTime}, cmpopts.EquateComparable(netip.Addr{})); d != "" {
			t.Errorf("%s: source address and hold time of the session (-want +got):\n%s", row.name, d)
		}
	}
}

// TestSourceAddressDependsOnFamilyAndSessionKind checks that Source selects the local address by
// the router's address family and kind of session, and falls back from the upstream address to the
// RTBH address and then to the FlowSpec address.
func TestSourceAddressDependsOnFamilyAndSessionKind(t *testing.T) {
	address := netip.MustParseAddr
	four, six, holes, holes6, asks, asks6 := address("192.0.2.1"), address("2001:db8::1"), address("192.0.2.2"), address("2001:db8::2"), address("192.0.2.3"), address("2001:db8::3")
	all := bgp.Config{LocalAddress: four, LocalIPv6: six, RTBHAddress: holes, RTBHIPv6: holes6, UpstreamAddress: asks, UpstreamIPv6: asks6}
	older := all
	older.UpstreamAddress, older.UpstreamIPv6 = netip.Addr{}, netip.Addr{}
	to4, to6 := address("198.51.100.1"), address("2001:db8:1::1")
	for _, tt := range []struct {
		name    string
		config  bgp.Config
		to      netip.Addr
		carries wanted.Kind
		want    netip.Addr
	}{
		{"IPv4", all, to4, wanted.FlowSpec, four},
		{"IPv6", all, to6, wanted.FlowSpec, six},
		{"IPv6 alone", bgp.Config{LocalAddress: six}, to6, wanted.FlowSpec, six},
		{"the kernel chooses", bgp.Config{LocalAddress: four}, to6, wanted.FlowSpec, netip.Addr{}},
		{"blackholes", all, to4, wanted.RTBH, holes},
		{"blackholes over IPv6", all, to6, wanted.RTBH, holes6},
		{"blackholes fall back to the FlowSpec address", bgp.Config{LocalIPv6: six, RTBHAddress: holes}, to6, wanted.RTBH, six},
		{"upstreams", all, to4, wanted.Upstream, asks},
		{"upstreams over IPv6", all, to6, wanted.Upstream, asks6},
		{"upstreams over IPv6 alone", bgp.Config{RTBHAddress: holes6, UpstreamAddress: asks6}, to6, wanted.Upstream, asks6},
		{"upstreams fall back to the RTBH address", older, to4, wanted.Upstream, holes},
		{"upstreams fall back to the RTBH address over IPv6", older, to6, wanted.Upstream, holes6},
		{"upstreams fall back to the FlowSpec address", bgp.Config{LocalAddress: four, UpstreamIPv6: asks6}, to4, wanted.Upstream, four},
	} {
		t.Run(tt.name, func(t *testing.T) {
			if got := tt.config.Source(&wanted.Router{Address: tt.to, Carries: tt.carries}); got != tt.want {
				t.Errorf("Source(router %s) = %s, want %s", tt.to, got, tt.want)
			}
		})
	}
}
