package flowspec

import (
	"strings"

	"github.com/tidegate/tidegate/internal/config/spelling"
)

// ComponentNamed returns the component type for a keyword of the rule text format, or of the
// configuration of BIRD, ExaBGP or Junos. It returns 0 for any other word. BIRD's two-word keywords
// must be written with a hyphen.
func ComponentNamed(word string) ComponentType {
	for t, w := range words() {
		if t > 0 && strings.EqualFold(w, word) {
			return ComponentType(t)
		}
	}
	return map[string]ComponentType{
		"destination":      DestinationPrefix,
		"destination-ipv4": DestinationPrefix,
		"destination-ipv6": DestinationPrefix,
		"source":           SourcePrefix,
		"source-ipv4":      SourcePrefix,
		"source-ipv6":      SourcePrefix,
		"protocol":         IPProtocol,
		"next-header":      IPProtocol,
		"destination-port": DestinationPort,
		"source-port":      SourcePort,
		"icmp6-type":       ICMPType,
		"icmp6-code":       ICMPCode,
		"length":           PacketLength,
		"packet-length":    PacketLength,
		"traffic-class":    DSCP,
		"fragment":         Fragment,
		"flow-label":       FlowLabel,
	}[strings.ToLower(word)]
}

// canonicalBitName translates the name of a TCP flag or fragment bit from the syntax of BIRD,
// ExaBGP or Junos into the name that this package uses.
func canonicalBitName(word string) string {
	switch strings.ToLower(word) {
	case "push":
		return "psh"
	case "urgent":
		return "urg"
	}
	return strings.ReplaceAll(word, "_", "-")
}

// icmpTypes returns the names of ICMP types (RFC 792, RFC 4443, RFC 2710, RFC 4861). The two
// families number them differently.
func icmpTypes(f Family) []spelling.Name {
	switch f {
	case IPv4:
		return []spelling.Name{
			{Text: "echo-reply", Value: 0},
			{Text: "unreachable", Value: 3},
			{Text: "source-quench", Value: 4},
			{Text: "redirect", Value: 5},
			{Text: "echo-request", Value: 8},
			{Text: "router-advertisement", Value: 9},
			{Text: "router-solicit", Value: 10},
			{Text: "time-exceeded", Value: 11},
			{Text: "parameter-problem", Value: 12},
			{Text: "timestamp", Value: 13},
			{Text: "timestamp-reply", Value: 14},
			{Text: "info-request", Value: 15},
			{Text: "info-reply", Value: 16},
			{Text: "mask-request", Value: 17},
			{Text: "mask-reply", Value: 18},
		}
	case IPv6:
		return []spelling.Name{
			{Text: "unreachable", Value: 1},
			{Text: "destination-unreachable", Value: 1},
			{Text: "packet-too-big", Value: 2},
			{Text: "time-exceeded", Value: 3},
			{Text: "parameter-problem", Value: 4},
			{Text: "echo-request", Value: 128},
			{Text: "echo-reply", Value: 129},
			{Text: "membership-query", Value: 130},
			{Text: "membership-report", Value: 131},
			{Text: "membership-termination", Value: 132},
			{Text: "router-solicit", Value: 133},
			{Text: "router-advertisement", Value: 134},
			{Text: "neighbor-solicit", Value: 135},
			{Text: "neighbor-advertisement", Value: 136},
			{Text: "redirect", Value: 137},
		}
	}
	return nil
}

// icmpCodes returns the names of the codes of one ICMP type. The names are specific to the type,
// because the same numbers mean other messages for other types. The codes of the IPv4 parameter
// problem have no names, because ExaBGP defines ip-header-bad as 2, whereas RFC 792 uses 0.
func icmpCodes(f Family, icmpType uint64) (codes []spelling.Name) {
	const timeExceeded = "ttl-eq-zero-during-transit ttl-eq-zero-during-reassembly"
	fromZero := map[Family]map[uint64]string{
		IPv4: {
			3: `network-unreachable host-unreachable protocol-unreachable port-unreachable fragmentation-needed source-route-failed
				destination-network-unknown destination-host-unknown source-host-isolated destination-network-prohibited
				destination-host-prohibited network-unreachable-for-tos host-unreachable-for-tos communication-prohibited-by-filtering
				host-precedence-violation precedence-cutoff-in-effect`,
			5:  "redirect-for-network redirect-for-host redirect-for-tos-and-net redirect-for-tos-and-host",
			11: timeExceeded,
		},
		IPv6: {
			1: "no-route-to-destination administratively-prohibited beyond-scope address-unreachable port-unreachable",
			3: timeExceeded,
			4: "ip6-header-bad unrecognized-next-header unrecognized-option",
		},
	}
	for name := range strings.FieldsSeq(fromZero[f][icmpType]) {
		codes = append(codes, spelling.Name{Text: name, Value: uint64(len(codes))})
	}
	return codes
}
