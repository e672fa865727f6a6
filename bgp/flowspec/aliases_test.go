package flowspec

import "testing"

// TestParseMatchAcceptsForeignSyntax checks that ParseMatch accepts the keywords and operators of
// other FlowSpec implementations, and rejects malformed or ambiguous uses of them.
func TestParseMatchAcceptsForeignSyntax(t *testing.T) {
	// Each key must parse to the same match as its value, which is in tidegate's own syntax.
	for text, want := range map[string]string{
		"ipv4 protocol udp source-port =123 packet-length >=400":   "ipv4 proto udp sport 123 len >=400",
		"source 192.0.2.1 destination-port [ 80 =443 >8080&<8088]": "src 192.0.2.1/32 dport 80|443|>8080&<8088",
		"ipv4 length > 100 && < 200 || = 500 dport 1..5":           "ipv4 dport 1-5 len >100&<200|500",
		"ipv4 fragment !is_fragment tcp flags push":                "ipv4 tcp-flags psh frag !is-fragment",
		"ipv4 icmp type echo-request icmp code 0":                  "ipv4 icmp-type 8 icmp-code 0",
		"ipv6 next header 58 icmp6-type echo-request flow-label 5": "ipv6 proto icmpv6 icmp-type 128 label 5",
		"ipv4 icmp-type unreachable icmp-code port-unreachable":    "ipv4 icmp-type 3 icmp-code 3",
		"ipv6 icmp6-type 4 icmp6-code unrecognized-option":         "ipv6 icmp-type 4 icmp-code 2",
		"ipv6 icmp6-type neighbor-solicit":                         "ipv6 icmp-type 135",
		"ipv6 icmp-type unreachable icmp-code port-unreachable":    "ipv6 icmp-type 1 icmp-code 4",
		"ipv4 tcp-flags [ =fin+push ] fragment not-a-fragment":     "ipv4 tcp-flags fin+psh frag !any:is-fragment+first-fragment",
		"ipv4 fragment !not-a-fragment":                            "ipv4 frag any:is-fragment+first-fragment",
		"ipv4 tcp flags 0x2/0x16 || 0x0/0x3":                       "ipv4 tcp-flags syn&!any:rst+ack|!any:fin+syn",
		"ipv4 tcp flags !0x12/0x12 && !0x0/0x3":                    "ipv4 tcp-flags !syn+ack&any:fin+syn",
	} {
		if got, err := ParseMatch(text); err != nil || got.String() != want {
			t.Errorf("ParseMatch(%q) = %q, %v; want %q", text, got, err, want)
		}
	}
	for _, text := range []string{
		"ipv4 dport [ 80", "ipv4 dport [ ]", "ipv4 dport 80]", "ipv4 dport [ 80 proto udp", "ipv4 dport >", "ipv4 icmp6-type 128",
		"icmp-type echo-request src 2001:db8::1", "ipv4 tcp flags !0x2/0x12", "ipv4 tcp flags 0x3/0x12", "ipv4 tcp flags 0x0/0x0",
		"ipv4 icmp-code network-unreachable", "ipv4 icmp-type 8 icmp-code network-unreachable",
	} {
		if got, err := ParseMatch(text); err == nil {
			t.Errorf("ParseMatch(%q) = %s, want an error", text, got)
		}
	}
}
