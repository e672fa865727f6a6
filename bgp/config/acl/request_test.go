package acl_test

import (
	"net/netip"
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

// TestProviderRequestFilterDiscardsExactlyItsRules loads the request in each vendor's format into a
// routerModel. A format must either discard exactly the packets of a rule, or omit the rule with a
// warning.
func TestProviderRequestFilterDiscardsExactlyItsRules(t *testing.T) {
	// The map lists, for each rule, the formats that cannot express it. Each request also has a
	// wider rule for GRE, which every format must enforce.
	const wide = "dst 198.51.100.0/24 proto 47 => discard"
	for rule, omittedIn := range map[string][]acl.Format{
		"dst 198.51.100.2/32 proto udp sport 53 len >=1200 => discard":                                nil,
		"dst 198.51.100.2/32 proto udp sport >=1024 dport 1024-3783|4785-65535 len 40|468 => discard": nil,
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
			text := acl.PrintRequest(format, rules, nil)
			enforced := rules
			if slices.Contains(omittedIn, format) {
				enforced = rules[1:]
			}
			if warned := strings.Contains(text, `WARNING: "dst`); warned != (len(enforced) == 1) {
				t.Errorf("%s, %s: warning = %t, want the opposite:\n%s", format, rule, warned, text)
			}
			r := newRouter(t, format)
			r.configure(text)
			for _, p := range slices.Concat(variedPacketsTo(target.Addr()), variedPacketsTo(target.Addr().Next())) {
				want := slices.ContainsFunc(enforced, func(r flowspec.Rule) bool { return r.Match.Matches(&p) })
				if got := r.discards(p); got != want {
					t.Fatalf("%s, %s: discards(%+v) = %t, want %t\n%s", format, rule, p, got, want, text)
				}
			}
		}
	}
}

// TestRequestNeverDiscardsInsteadOfLimiting checks that a rate limit becomes a policer, or is
// omitted with a warning if the format has none.
func TestRequestNeverDiscardsInsteadOfLimiting(t *testing.T) {
	rules := parseRules(t, "dst 198.51.100.2/32 proto udp sport 443 => rate 2Gbps")
	// 2 Gbps are 2,000,000 kbps or 250,000,000 bytes per second.
	for format, want := range map[acl.Format]string{
		acl.Junos:    "bandwidth-limit 2000000k",
		acl.SROS:     "action rate-limit pir 2000000",
		acl.NFTables: "udp sport 443 limit rate over 250000000 bytes/second counter drop",
		acl.IOSXR:    "! WARNING",
		acl.EOS:      "! WARNING",
	} {
		text := acl.PrintRequest(format, rules, nil)
		discards := strings.Contains(text, "deny") || strings.Contains(text, "action drop") || strings.Contains(text, "term tidegate-request-1-flood then discard")
		if !strings.Contains(text, want) || discards {
			t.Errorf("%s: want %q and no discard, got:\n%s", format, want, text)
		}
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
