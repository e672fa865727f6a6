package bgp_test

import (
	"encoding/hex"
	"net/netip"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/receiver"
	"github.com/tidegate/tidegate/bgp/wanted"
)

// actionCase holds the actions of a rule and their expected encoding, in hexadecimal with spaces
// between the fields.
type actionCase struct {
	name         string
	ipv6         bool
	actions      []flowspec.Action
	extended     []string // attribute 16
	extendedIPv6 []string // attribute 25
}

func actionCases() []actionCase {
	do := func(a ...flowspec.Action) []flowspec.Action { return a }
	target := func(text string) flowspec.Action {
		return flowspec.Redirect(flowspec.RouteTargetAddress(netip.MustParseAddr(text), 666))
	}
	to := func(text string, mirror bool) flowspec.Action {
		return flowspec.RedirectIP(netip.MustParseAddr(text), mirror)
	}
	const six = "20010db8000000000000000000000001"
	return []actionCase{
		{"discard", false, do(flowspec.Discard()), []string{"8006 0000 00000000"}, nil},
		{"rate", true, do(flowspec.RateLimit(125_000)), []string{"8006 0000 47f42400"}, nil},
		{"packets", false, do(flowspec.RatePackets(1000)), []string{"800c 0000 447a0000"}, nil},
		{"no packet", true, do(flowspec.RatePackets(0)), []string{"800c 0000 00000000"}, nil},
		{"sample", false, do(flowspec.Sample()), []string{"8007 000000000002"}, nil},
		{"sample and continue", true, do(flowspec.SampleAndContinue()), []string{"8007 000000000003"}, nil},
		{"redirect by AS", false, do(flowspec.Redirect(flowspec.RouteTargetAS(65001, 100_000))), []string{"8008 fde9 000186a0"}, nil},
		{"redirect by AS of four octets", false, do(flowspec.Redirect(flowspec.RouteTargetAS(4_200_000_001, 666))), []string{"8208 fa56ea01 029a"}, nil},
		{"redirect by IPv4 address", true, do(target("192.0.2.1")), []string{"8108 c0000201 029a"}, nil},
		{"redirect by IPv6 address", true, do(target("2001:db8::1")), nil, []string{"000d " + six + " 029a"}},
		{"mark", true, do(flowspec.Mark(46)), []string{"8009 00000000002e"}, nil},
		{"redirect to IPv4", false, do(to("192.0.2.9", false)), []string{"010c c0000209 0000"}, nil},
		{"copy to IPv4", false, do(to("192.0.2.9", true)), []string{"010c c0000209 0001"}, nil},
		{"redirect to IPv6", true, do(to("2001:db8::1", false)), nil, []string{"000c " + six + " 0000"}},
		{"copy to IPv6", true, do(to("2001:db8::1", true)), nil, []string{"000c " + six + " 0001"}},
		{
			"all compatible actions", true,
			do(flowspec.RateLimit(125_000), flowspec.SampleAndContinue(), target("2001:db8::1"), flowspec.Mark(46)),
			[]string{"8006 0000 47f42400", "8007 000000000003", "8009 00000000002e"},
			[]string{"000d " + six + " 029a"},
		},
	}
}

// TestActionsAreEncodedAsTheirRFCsSpecify checks that every action is encoded as its RFC specifies
// and in the correct path attribute, and that the router decodes it to the same action. It covers
// eBGP and iBGP, and single and combined actions.
func TestActionsAreEncodedAsTheirRFCsSpecify(t *testing.T) {
	rows := actionCases()
	ebgp, ibgp := startRouter(t), startRouter(t, func(c *receiver.Config) { c.ASN = ourASN })
	w := baseSet(1, routerConfig("ebgp", ebgp), routerConfig("ibgp", ibgp, func(w *wanted.Router) { w.ASN = ourASN }))
	for i, c := range rows {
		p := netip.PrefixFrom(netip.AddrFrom4([4]byte{203, 0, 113, byte(i)}), 32)
		if c.ipv6 {
			p = netip.PrefixFrom(netip.AddrFrom16([16]byte{0x20, 0x01, 0x0d, 0xb8, 15: byte(i)}), 128)
		}
		r := route(p, flowspec.Discard())
		r.Rule.Actions = c.actions
		w.Routes = append(w.Routes, r)
	}
	b := startParallelSpeaker(t)
	b.set(w)
	for _, r := range []*receiver.Router{ebgp, ibgp} {
		waitRoutes(t, r, "every rule", has(keysOf(w.Routes...)...))
		for i, c := range rows {
			got, _ := r.Table().Best(w.Routes[i].Key)
			if !got.Rule.Equal(w.Routes[i].Rule) {
				t.Errorf("%s: router received %q, want %q", c.name, got.Rule, w.Routes[i].Rule)
			}
			if diff := cmp.Diff(decodeCommunities[[8]byte](t, c.extended, 8), got.Extended); diff != "" {
				t.Errorf("%s: attribute 16 (-want +got):\n%s", c.name, diff)
			}
			if diff := cmp.Diff(decodeCommunities[[20]byte](t, c.extendedIPv6, 20), got.Extended6); diff != "" {
				t.Errorf("%s: attribute 25 (-want +got):\n%s", c.name, diff)
			}
		}
	}

	// New actions replace the old ones without a withdrawal, even if they use the other attribute.
	// Row 9 is the redirect by IPv6 address (attribute 25), and row 10 is the mark (attribute 16).
	target := *w.Routes[9]
	target.Rule.Actions = rows[10].actions
	next := baseSet(2, w.Routers...)
	next.Routes = append(next.Routes, &target)
	b.set(next)
	waitRoutes(t, ebgp, "the mark in place of the redirect", func(t receiver.Table) bool {
		best, ok := t.Best(target.Key)
		return ok && best.Rule.Equal(target.Rule) && len(best.Extended6) == 0
	})
	if gaps := ebgp.AbsentIntervals(target.Key); len(gaps) > 0 {
		t.Errorf("rule was absent from the router during %v, want no gap", gaps)
	}
}

// decodeCommunities decodes each string, hexadecimal digits with optional spaces, into a community
// of n octets.
func decodeCommunities[T [8]byte | [20]byte](t *testing.T, text []string, n int) []T {
	t.Helper()
	var out []T
	for _, s := range text {
		b, err := hex.DecodeString(strings.ReplaceAll(s, " ", ""))
		if err != nil || len(b) != n {
			t.Fatalf("decoding %q: got %d octets, error %v; want %d octets", s, len(b), err, n)
		}
		out = append(out, T(b))
	}
	return out
}
