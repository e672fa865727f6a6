package attack

import (
	"fmt"
	"slices"
	"strings"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/config/spelling"
	"github.com/tidegate/tidegate/policy/reason"
)

// The known vectors. docs/reference/policies.md cites a source for each.
const (
	VectorDNSAmplification          Vector = "dns_amplification"
	VectorNTPAmplification          Vector = "ntp_amplification"
	VectorMemcachedAmplification    Vector = "memcached_amplification"
	VectorSSDPAmplification         Vector = "ssdp_amplification"
	VectorCLDAPAmplification        Vector = "cldap_amplification"
	VectorCharGenAmplification      Vector = "chargen_amplification"
	VectorSNMPAmplification         Vector = "snmp_amplification"
	VectorQOTDAmplification         Vector = "qotd_amplification"
	VectorTFTPAmplification         Vector = "tftp_amplification"
	VectorPortmapAmplification      Vector = "portmap_amplification"
	VectorNetBIOSAmplification      Vector = "netbios_amplification"
	VectorSLPAmplification          Vector = "slp_amplification"
	VectorRIPv1Amplification        Vector = "ripv1_amplification"
	VectorMSSQLAmplification        Vector = "mssql_amplification"
	VectorARMSAmplification         Vector = "arms_amplification"
	VectorRDPAmplification          Vector = "rdp_amplification"
	VectorWSDiscoveryAmplification  Vector = "ws_discovery_amplification"
	VectorMDNSAmplification         Vector = "mdns_amplification"
	VectorCoAPAmplification         Vector = "coap_amplification"
	VectorUbiquitiAmplification     Vector = "ubiquiti_amplification"
	VectorPlexAmplification         Vector = "plex_amplification"
	VectorDHCPDiscoverAmplification Vector = "dhcpdiscover_amplification"
	VectorTCPAmplification          Vector = "tcp_amplification"
	VectorUDPFlood                  Vector = "udp_flood"
	VectorSYNFlood                  Vector = "syn_flood"
	VectorACKFlood                  Vector = "ack_flood"
	VectorRSTFlood                  Vector = "rst_flood"
	VectorTCPFlood                  Vector = "tcp_flood"
	VectorICMPFlood                 Vector = "icmp_flood"
	VectorFragmentFlood             Vector = "fragment_flood"
	VectorGREFlood                  Vector = "gre_flood"
	VectorESPFlood                  Vector = "esp_flood"
	VectorCarpetBombing             Vector = "carpet_bombing"
	VectorUnknown                   Vector = "unknown"
)

// VectorInfo describes a vector and the packets that a mitigation for it matches, apart from their
// destination. A signal's hints can narrow the matches further.
type VectorInfo struct {
	Name        Vector
	Description string
	Families    []flowspec.Family
	// Protocols holds the vector's IP protocols. If it is empty, the signal's protocols apply, or
	// else all protocols. For IPv6, ICMP means ICMPv6.
	Protocols []uint8
	// SourcePorts holds the vector's source ports. If it is empty, the signal's source ports apply,
	// or else all ports.
	SourcePorts []flowspec.Range
	// FlagsSet and FlagsUnset are the TCP flags that must all be set and must all be clear. If both
	// are zero, any flags match.
	FlagsSet, FlagsUnset uint16
	// Fragments is true if a separate match covers non-initial fragments, which have no ports.
	Fragments bool
	// OnlyFragments is true if only fragments match, including first fragments.
	OnlyFragments bool
	// NeedsProtocol is true if a signal without a protocol is rejected as too vague.
	NeedsProtocol bool
	// Hits describes, for operators, the legitimate packets that look like the attack and are
	// matched too. It is empty if there are hardly any.
	Hits string
	// Leaks describes the attack packets that are not matched. It is empty if none are known.
	Leaks string
}

// Vectors returns the known vectors, in a fixed order.
func Vectors() []VectorInfo {
	names := slices.Collect(func(yield func(Vector) bool) {
		for _, a := range amplifiers {
			if !yield(a.name) {
				return
			}
		}
	})
	names = append(names, VectorTCPAmplification, VectorUDPFlood, VectorSYNFlood, VectorACKFlood, VectorRSTFlood, VectorTCPFlood,
		VectorICMPFlood, VectorFragmentFlood, VectorGREFlood, VectorESPFlood, VectorCarpetBombing, VectorUnknown)
	out := make([]VectorInfo, 0, len(names))
	for _, name := range names {
		info, _ := InfoOf(name)
		if info.Description == "" {
			info.Description = fmt.Sprintf("UDP from source port %s, and non-initial UDP fragments",
				reason.List(info.SourcePorts, RangeText))
		}
		out = append(out, info)
	}
	return out
}

// amplifier is a UDP service that sends responses larger than the requests to a spoofed address,
// with the source ports of those responses. secondPort is 0 if there is only one.
type amplifier struct {
	name             Vector
	port, secondPort uint64
}

// amplifiers lists the services whose abuse is well documented. From the eighth entry on, they are
// sorted by port. Services that respond from arbitrary ports, such as BitTorrent and Kad, are
// omitted, because no rule could identify them.
//
//nolint:gochecknoglobals // The table is read-only.
var amplifiers = [...]amplifier{
	{VectorDNSAmplification, 53, 0},
	{VectorNTPAmplification, 123, 0},
	{VectorMemcachedAmplification, 11211, 0},
	{VectorSSDPAmplification, 1900, 0},
	{VectorCLDAPAmplification, 389, 0},
	{VectorCharGenAmplification, 19, 0},
	{VectorSNMPAmplification, 161, 0},
	{VectorQOTDAmplification, 17, 0},
	{VectorTFTPAmplification, 69, 0},
	{VectorPortmapAmplification, 111, 0},
	{VectorNetBIOSAmplification, 137, 0},
	{VectorSLPAmplification, 427, 0},
	{VectorRIPv1Amplification, 520, 0},
	{VectorMSSQLAmplification, 1434, 0},
	{VectorARMSAmplification, 3283, 0},
	{VectorRDPAmplification, 3389, 0},
	{VectorWSDiscoveryAmplification, 3702, 0},
	{VectorMDNSAmplification, 5353, 0},
	{VectorCoAPAmplification, 5683, 0},
	{VectorUbiquitiAmplification, 10001, 0},
	{VectorPlexAmplification, 32410, 32414},
	{VectorDHCPDiscoverAmplification, 37810, 0},
}

// Known reports whether v is a vector that InfoOf knows. It is called for every signal, so it does
// not allocate.
func (v Vector) Known() bool {
	switch v {
	case VectorTCPAmplification, VectorUDPFlood, VectorSYNFlood, VectorACKFlood, VectorRSTFlood, VectorTCPFlood, VectorICMPFlood, VectorFragmentFlood,
		VectorGREFlood, VectorESPFlood, VectorCarpetBombing, VectorUnknown:
		return true
	default:
	}
	for i := range amplifiers {
		if amplifiers[i].name == v {
			return true
		}
	}
	return false
}

// InfoOf returns the definition of v, or false if v is unknown. It leaves Description empty for UDP
// amplification vectors; Vectors fills it in.
func InfoOf(v Vector) (VectorInfo, bool) {
	info := VectorInfo{Name: v, Families: []flowspec.Family{flowspec.IPv4, flowspec.IPv6}}
	for _, a := range amplifiers {
		if a.name == v {
			return info.withAmplifierDetails(a), true
		}
	}
	switch v {
	case VectorTCPAmplification, VectorSYNFlood, VectorACKFlood, VectorRSTFlood, VectorTCPFlood:
		return info.withTCPDetails(), true
	case VectorUDPFlood:
		info.Protocols = []uint8{ProtoUDP}
		info.Description = "UDP, with the ports of the signal if it names any"
	case VectorICMPFlood:
		info.Protocols = []uint8{protoICMP}
		info.Description = "ICMP, except ICMPv4 type 3, ICMPv6 types 1-4 (path MTU discovery) and 133-137 (neighbour discovery)"
	case VectorFragmentFlood:
		info.OnlyFragments = true
		info.Description = "all fragments, including initial ones, of the protocols of the signal if it names any"
		info.Hits = "whatever is fragmented on its way looks the same: large answers of DNS, tunnels over a smaller MTU"
	case VectorGREFlood:
		info.Protocols = []uint8{protoGRE}
		info.Description = "GRE, protocol 47"
		info.Hits = "the customer's own GRE tunnels to the targets look the same: limit the rate, or declare their ends as protected"
	case VectorESPFlood:
		info.Protocols = []uint8{protoESP}
		info.Description = "IPsec ESP, protocol 50"
		info.Hits = "the customer's own IPsec tunnels to the targets look the same: limit the rate, or declare their ends as protected"
	case VectorCarpetBombing:
		info.Description = "many addresses at once: the protocols and ports of the signal, or every packet to the targets"
	case VectorUnknown:
		info.NeedsProtocol = true
		info.Description = "the protocols and ports of the signal, which must name at least a protocol"
	default:
		return VectorInfo{}, false
	}
	return info, true
}

// withTCPDetails returns v with the protocol, flags and texts of the TCP vector v.Name.
func (v VectorInfo) withTCPDetails() VectorInfo {
	v.Protocols = []uint8{ProtoTCP}
	switch v.Name {
	case VectorSYNFlood:
		v.FlagsSet, v.FlagsUnset = flowspec.SYN, flowspec.ACK
		v.Description = "TCP packets that open connections: SYN without ACK"
	case VectorACKFlood:
		v.FlagsSet, v.FlagsUnset = flowspec.ACK, flowspec.SYN|flowspec.RST
		v.Description = "TCP packets of real or forged established connections: ACK without SYN and RST"
		v.Hits = "every packet of an open connection looks the same: limit the rate, a discard cuts all connections to the targets"
	case VectorRSTFlood:
		v.FlagsSet = flowspec.RST
		v.Description = "TCP packets that reset a connection: RST, with or without ACK"
		v.Hits = "real resets look the same: without them the customer learns late that a connection is gone"
	case VectorTCPAmplification:
		v.FlagsSet = flowspec.SYN | flowspec.ACK
		v.Description = "TCP handshake replies that servers send to a spoofed address: SYN with ACK, with the source ports of the signal if it names any"
		v.Hits = "the answers to connections that the customer opens look the same: limit the rate, a discard keeps it from opening any"
	default:
		v.Description = "TCP, with the ports of the signal if it names any"
	}
	return v
}

// withAmplifierDetails returns v with the protocol and source ports of the amplifier's reflected
// responses, and with non-initial fragments included.
func (v VectorInfo) withAmplifierDetails(a amplifier) VectorInfo {
	v.Protocols = []uint8{ProtoUDP}
	v.SourcePorts = []flowspec.Range{flowspec.One(a.port)}
	v.Fragments = true
	if a.secondPort != 0 {
		v.SourcePorts = append(v.SourcePorts, flowspec.One(a.secondPort))
	}
	if v.Name == VectorTFTPAmplification {
		v.Leaks = "a TFTP server may answer from any port (RFC 1350 section 4): replies from ports other than 69 pass unfiltered"
	}
	return v
}

// maxTypoLength is the length of the longest unknown name for which VectorFix suggests a similar
// vector.
const maxTypoLength = 64

// VectorFix returns advice for an unknown vector name, as a clause that begins with the given verb,
// such as "write". It suggests the most similar known vector, or lists all vectors if none is
// similar.
func VectorFix(verb string, wrong Vector) string {
	best, bestDistance := Vector(""), len(wrong)/3+1
	if len(wrong) > maxTypoLength {
		bestDistance = 0
	}
	var names []string
	for _, v := range AllVectors() {
		names = append(names, string(v))
		if bestDistance == 0 {
			continue
		}
		if d := spelling.Distance(strings.ToLower(string(wrong)), string(v)); d < bestDistance {
			best, bestDistance = v, d
		}
	}
	if best != "" {
		return fmt.Sprintf("%s %s; tidegate signal vectors lists all", verb, best)
	}
	return fmt.Sprintf("%s one of %s", verb, strings.Join(names, ", "))
}
