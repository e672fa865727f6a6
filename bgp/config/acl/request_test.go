package acl_test

import (
	"net/netip"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/tidegate/tidegate/bgp/config/acl"
	"github.com/tidegate/tidegate/bgp/flowspec"
)

func parseRules(t *testing.T, texts ...string) (rules []flowspec.Rule) {
	t.Helper()
	for _, text := range texts {
		r, err := flowspec.ParseRule(text)
		if err != nil {
			t.Fatal(err)
		}
		rules = append(rules, r)
	}
	return rules
}

// variedPacketsTo is like packetsTo, but also varies the lengths and the TCP flags.
func variedPacketsTo(address netip.Addr) (out []flowspec.Packet) {
	for _, p := range packetsTo(address) {
		for i, length := range []uint32{40, 40, 468, 1199, 1200, 1480} {
			p.Length = length
			if p.Protocol == 6 && p.HasPorts {
				p.TCPFlags = []uint16{flowspec.SYN, flowspec.SYN | flowspec.ACK, flowspec.RST}[i%3]
			}
			out = append(out, p)
		}
	}
	return out
}

// requestPacketsTo is like variedPacketsTo, but adds port 0, and first fragments for IPv4.
func requestPacketsTo(address netip.Addr) (out []flowspec.Packet) {
	for _, p := range variedPacketsTo(address) {
		out = append(out, p)
		if p.DstPort == 443 {
			p.DstPort = 0
			out = append(out, p)
		}
		if p.HasPorts && p.DstPort == 0 && address.Is4() {
			p.Fragment = flowspec.FragmentBits(false, true, 0)
			out = append(out, p)
		}
	}
	return out
}

// TestProviderRequestFilterDiscardsExactlyItsRules loads the request in each vendor's format into a
// routerModel. A format must either discard exactly the packets of the rules, or fail.
func TestProviderRequestFilterDiscardsExactlyItsRules(t *testing.T) {
	// The map lists, for each rule, the formats that cannot express it. Each request also has a
	// wider rule for GRE, which every format must enforce.
	const wide = "dst 198.51.100.0/24 proto 47 => discard"
	for rule, failsIn := range map[string][]acl.Format{
		"dst 198.51.100.2/32 proto udp sport 53 len >=1200 => discard":                                nil,
		"dst 198.51.100.2/32 proto udp sport >=1024 dport 1024-3783|4785-65535 len 40|468 => discard": nil,
		"dst 198.51.100.2/32 proto udp dport 0-3783|3786-65535 => discard":                            nil,
		"dst 198.51.100.2/32 proto icmp icmp-type 0|8 => discard":                                     nil,
		"dst 198.51.100.2/32 proto udp dport 0|53 => discard":                                         acl.Formats(),
		"dst 198.51.100.2/32 proto udp frag is-fragment => discard":                                   nil,
		"dst 198.51.100.2/32 proto tcp tcp-flags rst => discard":                                      nil,
		"dst 198.51.100.2/32 proto tcp dport 443 tcp-flags syn&!any:ack len 40 => discard":            {acl.EOS},
		"dst 2001:db8::2/128 proto udp sport 123 len 468 => discard":                                  {acl.IOSXR, acl.EOS},
		"dst 2001:db8::2/128 proto udp frag is-fragment => discard":                                   {acl.Junos, acl.IOSXR, acl.EOS},
	} {
		rules := parseRules(t, rule, wide)
		target, _ := rules[0].Match.Destination()
		if target.Addr().Is6() {
			rules[1] = parseRules(t, "dst 2001:db8::/48 proto 47 => discard")[0]
		}
		for _, format := range []acl.Format{acl.Junos, acl.IOSXR, acl.EOS, acl.SROS} {
			text, err := acl.PrintRequest(format, rules, nil)
			if want := slices.Contains(failsIn, format); (err != nil) != want || (text == "") != want {
				t.Errorf("%s, %s: error = %v, want failure = %t:\n%s", format, rule, err, want, text)
			}
			if err != nil {
				continue
			}
			r := newRouter(t, format)
			r.configure(text)
			for _, p := range slices.Concat(requestPacketsTo(target.Addr()), variedPacketsTo(target.Addr().Next())) {
				want := slices.ContainsFunc(rules, func(r flowspec.Rule) bool { return r.Match.Matches(&p) })
				if got := r.discards(p); got != want {
					t.Fatalf("%s, %s: discards(%+v) = %t, want %t\n%s", format, rule, p, got, want, text)
				}
			}
		}
	}
}

// TestRequestedLimitAppliesOnce checks that all port ranges of a rate limit share one policer with
// the full rate, which is placed where all of the circuit's traffic passes.
func TestRequestedLimitAppliesOnce(t *testing.T) {
	rules := parseRules(t,
		"dst 198.51.100.2/32 proto tcp sport 0-178|180-65535 dport 443 => rate 2Gbps",
		"dst 198.51.100.0/24 proto udp sport 123 => discard")
	// 2 Gbps are 2,000,000 kbps or 250,000,000 bytes per second. Each text must occur once.
	for format, wanted := range map[acl.Format][]string{
		acl.Junos: {
			"bandwidth-limit", "bandwidth-limit 2000000k", "policer tidegate-limit-1 filter-specific",
			"filter output tidegate_limits-v4", "filter input tidegate_request-v4", "flood then discard",
		},
		acl.SROS: {
			"action rate-limit", `"tidegate_limits-v4" entry 1 action rate-limit pir 2000000`, `match src-port port-list "tidegate-limit-1-src"`,
			"range start 0 end 178", "range start 180 end 65535", `egress filter ip "tidegate_limits-v4"`, `ingress filter ip "tidegate_request-v4"`,
			"action drop",
		},
		acl.NFTables: {"rate over", "rate over 250000000 bytes/second", "only on the router that terminates our circuit"},
	} {
		text, err := acl.PrintRequest(format, rules, nil)
		if err != nil {
			t.Fatalf("%s: %v", format, err)
		}
		for _, want := range wanted {
			if n := strings.Count(text, want); n != 1 {
				t.Errorf("%s: %q occurs %d times, want once:\n%s", format, want, n, text)
			}
		}
		if strings.Index(text, "123") > strings.Index(text, "443") && format == acl.NFTables {
			t.Errorf("%s: want the discard before the limit:\n%s", format, text)
		}
	}
	for _, format := range []acl.Format{acl.IOSXR, acl.EOS} {
		if text, err := acl.PrintRequest(format, rules, nil); err == nil {
			t.Errorf("%s: want an error, because it has no policer; got:\n%s", format, text)
		}
	}
}

// TestNFTablesRequestReadsNoHeaderInLaterFragments checks that each rule with ports, flags or ICMP
// types begins with a condition that excludes non-initial fragments.
func TestNFTablesRequestReadsNoHeaderInLaterFragments(t *testing.T) {
	text, err := acl.PrintRequest(acl.NFTables, parseRules(t,
		"dst 198.51.100.2/32 proto udp sport 501-65535 => discard",
		"dst 198.51.100.2/32 proto tcp tcp-flags rst => discard",
		"dst 2001:db8::2/128 proto 58 icmp-type 128 => discard"), nil)
	if err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{
		"ip frag-off & 0x1fff == 0 udp sport 501-65535", "ip frag-off & 0x1fff == 0 meta l4proto tcp tcp flags",
		"exthdr frag missing icmpv6 type", "frag frag-off 0 icmpv6 type",
	} {
		if !strings.Contains(text, want) || strings.Count(text, "counter drop") != 4 {
			t.Errorf("want four rules, one of them with %q, got:\n%s", want, text)
		}
	}
}

// TestProvidersSROSFiltersHaveDistinctIDs checks that the filters that one provider may have at the
// same time can be committed without md-auto-id.
func TestProvidersSROSFiltersHaveDistinctIDs(t *testing.T) {
	text, err := acl.PrintRequest(acl.SROS, parseRules(t,
		"dst 198.51.100.2/32 proto udp sport 123 => discard", "dst 198.51.100.2/32 proto udp sport 443 => rate 1Gbps"), nil)
	if err != nil {
		t.Fatal(err)
	}
	core := acl.Block{Name: "core", Prefixes: []netip.Prefix{netip.MustParsePrefix("192.0.2.0/24")}, Denying: true}
	text += acl.Print(acl.SROS, acl.Config{Provider: true, Blocks: []acl.Block{core}})
	ids := regexp.MustCompile(`filter-id \d+`).FindAllString(text, -1)
	if slices.Sort(ids); len(slices.Compact(slices.Clone(ids))) != 3 {
		t.Errorf("got %q, want three different IDs", ids)
	}
}

// TestWithoutEssentialsExcludesControlTraffic checks that the narrowed signature selects the same
// packets as the original, except for BGP, BFD, ICMP errors and neighbour discovery.
func TestWithoutEssentialsExcludesControlTraffic(t *testing.T) {
	for _, text := range []string{
		"ipv4 proto tcp", "ipv4 proto tcp dport 179", "ipv4 proto udp sport >=1024 len 468", "ipv4 proto udp frag is-fragment",
		"ipv4 proto icmp", "ipv4 proto icmp icmp-type 3", "ipv6 proto 58", "ipv6 proto 50",
	} {
		target := "198.51.100.2/32"
		if strings.HasPrefix(text, "ipv6") {
			target = "2001:db8::2/128"
		}
		a := attackOn(t, target, text)
		narrowed := acl.WithoutEssentials(a.Signatures[0])
		for _, p := range variedPacketsTo(a.Targets[0].Addr()) {
			want := a.Signatures[0].Matches(&p) && !isEssential(p)
			// TCP packets without ports are exempt, because a condition on ports cannot match them.
			portlessTCP := p.Protocol == 6 && !p.HasPorts
			if got := narrowed.Matches(&p); got != want && !portlessTCP {
				t.Fatalf("WithoutEssentials(%s) = %s, which matches %+v: %t, want %t", text, narrowed, p, got, want)
			}
		}
	}
}

// TestAttackFilterFallsBackToSimplerSignatures checks that only a format which cannot express a
// signature uses the simpler ones.
func TestAttackFilterFallsBackToSimplerSignatures(t *testing.T) {
	a := attackOn(t, "2001:db8::2/128", "ipv6 proto udp sport 123 len 488")
	// IOS XR cannot match the length of IPv6 packets, but Junos can.
	a.Simpler = attackOn(t, "2001:db8::2/128", "ipv6 proto udp sport 123 dport 80").Signatures
	if text := acl.PrintAttack(acl.IOSXR, a); !strings.Contains(text, "deny udp any eq 123 2001:db8::2/128 eq 80\n") {
		t.Errorf("IOS XR: want the simpler signature, got:\n%s", text)
	}
	if text := acl.PrintAttack(acl.Junos, a); strings.Contains(text, "destination-port 80") || !strings.Contains(text, "packet-length 488") {
		t.Errorf("Junos: want only the signature with the length, got:\n%s", text)
	}
}
