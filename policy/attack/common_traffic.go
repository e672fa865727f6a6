package attack

import (
	"slices"

	"github.com/tidegate/tidegate/bgp/flowspec"
)

// commonService models the inbound packets of a widely used service, such as HTTPS or DNS. The
// model stands in for the legitimate traffic if a detector has not measured a baseline. Ports and
// header sizes come from the protocol specifications, whereas the shares of the packet lengths are
// assumptions.
type commonService struct {
	protocols []flowspec.Range
	// flags lists the TCP flag combinations. It is nil for other protocols.
	flags          []uint16
	ports          []flowspec.Range // server ports; nil for any
	serverIsSource bool             // true if the server sends the packets
	// symmetric is true if clients may also use the server's port.
	symmetric bool
	// mayUseSingleLength is true if the application is unknown, so that all its packets may have
	// the same length.
	mayUseSingleLength bool
	lengths            []lengthBand
	// weight is below 1 for traffic that few hosts depend on.
	weight float64
}

// lengthBand holds the share of a service's packets whose IPv4 length is between lo and hi.
type lengthBand struct {
	lo, hi uint64
	share  float64
}

const (
	// minFullSizeLength is the length from which a packet probably fills a path MTU. All such
	// packets of a host may have the same length.
	minFullSizeLength = 1228
	// AuxiliaryShare is the weight of traffic whose loss does not interrupt a service, such as
	// ping, NTP and TCP resets.
	AuxiliaryShare = 0.15
	// maxTargetedPorts is the largest number of destination ports of a flood that counts as aimed
	// at one application.
	maxTargetedPorts = 128
)

func singleValueRanges(list ...uint64) []flowspec.Range {
	var out []flowspec.Range
	for _, v := range list {
		out = append(out, flowspec.One(v))
	}
	return out
}

func commonServices() []commonService {
	var (
		tcp, udp    = singleValueRanges(ProtoTCP), singleValueRanges(ProtoUDP)
		established = []uint16{flowspec.ACK, flowspec.ACK | flowspec.PSH, flowspec.ACK | flowspec.FIN}
		tcpServers  = append(singleValueRanges(3389, 8080, 8443), flowspec.Range{Lo: 1, Hi: 1023})
		// These are the ports of IKE, OpenVPN, L2TP, RDP, STUN and TURN, IPsec NAT traversal,
		// VXLAN, SIP and WireGuard.
		sessions = singleValueRanges(500, 1194, 1701, 3389, 3478, 3479, 3480, 3481, 4500, 4789, 5060, 51820)
		otherUDP = []flowspec.Range{{Lo: 1, Hi: 52}, {Lo: 54, Hi: 442}, {Lo: 444, Hi: 65535}}
		// The length of a SYN depends on the client's operating system. The shares add up to more
		// than 1, because any one system may dominate.
		handshake = []lengthBand{{44, 48, 0.02}, {52, 52, 0.7}, {60, 60, 0.9}, {64, 64, 0.7}}
		segments  = []lengthBand{{40, 40, 0.3}, {52, 52, 0.7}, {53, 1399, 0.3}, {1400, 9000, 0.7}}
		mixed     = []lengthBand{{56, 300, 0.4}, {301, 1399, 0.3}, {1400, 1500, 0.3}}
	)
	return []commonService{
		{protocols: tcp, flags: []uint16{flowspec.SYN}, lengths: handshake, weight: 1},
		{protocols: tcp, flags: []uint16{flowspec.SYN | flowspec.ACK}, ports: tcpServers, serverIsSource: true, lengths: handshake, weight: 1},
		{protocols: tcp, flags: established, lengths: segments, weight: 1},
		{protocols: tcp, flags: established, ports: tcpServers, serverIsSource: true, lengths: segments, weight: 1},
		{protocols: tcp, flags: []uint16{flowspec.RST, flowspec.RST | flowspec.ACK}, lengths: []lengthBand{{40, 40, 1}}, weight: AuxiliaryShare},
		{protocols: udp, ports: singleValueRanges(53), mayUseSingleLength: true, lengths: []lengthBand{{50, 160, 1}}, weight: 1},
		{protocols: udp, ports: singleValueRanges(53), serverIsSource: true, lengths: []lengthBand{{56, 540, 0.85}, {541, 1260, 0.14}, {1261, 1500, 0.01}}, weight: 1},
		{protocols: udp, ports: singleValueRanges(123), serverIsSource: true, symmetric: true, lengths: []lengthBand{{76, 76, 1}}, weight: AuxiliaryShare},
		// No QUIC connection starts without a padded Initial packet (RFC 9000 section 14.1).
		{protocols: udp, ports: singleValueRanges(443), lengths: []lengthBand{{50, 120, 0.6}, {121, 1227, 0.15}, {minFullSizeLength, 1380, 0.7}}, weight: 1},
		{protocols: udp, ports: singleValueRanges(443), serverIsSource: true, lengths: []lengthBand{{50, 1227, 0.2}, {minFullSizeLength, 1500, 0.8}}, weight: 1},
		{protocols: udp, ports: sessions, serverIsSource: true, symmetric: true, lengths: mixed, weight: 1},
		{protocols: udp, ports: otherUDP, mayUseSingleLength: true, lengths: mixed, weight: 1},
		{protocols: singleValueRanges(protoICMP, protoICMPv6), mayUseSingleLength: true, lengths: []lengthBand{{28, 128, 1}}, weight: AuxiliaryShare},
		{protocols: singleValueRanges(protoESP), lengths: mixed, weight: 1},
		// These protocols are IP in IP, GRE, AH, L2TP and SCTP.
		{protocols: singleValueRanges(4, 41, protoGRE, 51, 115, 132), lengths: mixed, weight: 0.3},
	}
}

// CommonShare estimates how much legitimate traffic the matches would hit. It returns the matched
// fraction, from 0 to 1, of the most affected common service, multiplied by that service's weight.
// Matches that are restricted to fragments or to narrow source prefixes count as hitting nothing.
func CommonShare(matches []flowspec.Match) float64 {
	worst := 0.0
	for _, service := range commonServices() {
		sum := 0.0
		for _, m := range matches {
			sum += service.matchedShare(m)
		}
		worst = max(worst, service.weight*min(sum, 1))
	}
	return worst
}

// matchedShare estimates the fraction of the service's packets that m matches.
func (c *commonService) matchedShare(m flowspec.Match) float64 {
	if src, ok := m.Source(); ok && src.Bits() >= min(src.Addr().BitLen()/2, 32) {
		return 0
	}
	if countCommonValues(m.Takes(flowspec.IPProtocol), c.protocols...) == 0 ||
		!slices.ContainsFunc(m.TakesFragments(), func(bits uint8) bool { return bits&^flowspec.DontFragment == 0 }) {
		return 0
	}
	named, taken := m.TakesFlags()
	if named != 0 && !slices.ContainsFunc(c.flags, func(f uint16) bool { return slices.Contains(taken, f&named) }) {
		return 0
	}
	server, client := m.Takes(flowspec.DestinationPort), m.Takes(flowspec.SourcePort)
	if c.serverIsSource {
		server, client = client, server
	}
	if c.ports != nil && countCommonValues(server, c.ports...) == 0 {
		return 0
	}
	// Clients use the ephemeral port range of NAT devices, of Linux or of RFC 6335. Use the range
	// of which m matches the largest part.
	clients := max(coveredFraction(client, 1024, 65535), coveredFraction(client, 32768, 60999), coveredFraction(client, 49152, 65535))
	if c.symmetric && countCommonValues(flowspec.CommonRanges(client, server), c.ports...) > 0 {
		clients = 1
	}
	targeted := c.ports == nil || countCommonValues(server, flowspec.Range{Hi: 65535}) <= maxTargetedPorts
	return clients * c.lengthShare(m, c.mayUseSingleLength && targeted)
}

// lengthShare returns the fraction of the service's packets whose length m matches. A length band
// normally counts in proportion to its matched lengths. If the argument whole is true, or the band
// holds full-size packets, it counts completely as soon as m matches any length in it.
func (c *commonService) lengthShare(m flowspec.Match, whole bool) float64 {
	lengths, sum := m.Takes(flowspec.PacketLength), 0.0
	for _, b := range c.lengths {
		var header uint64
		if m.Family == flowspec.IPv6 {
			header = 20
		}
		part := coveredFraction(lengths, b.lo+header, b.hi+header)
		if part > 0 && (whole || b.lo >= minFullSizeLength) {
			part = 1
		}
		sum += part * b.share
	}
	return min(sum, 1)
}

// countCommonValues returns the number of values that are in both lists of ranges.
func countCommonValues(a []flowspec.Range, b ...flowspec.Range) (n uint64) {
	for _, x := range a {
		for _, y := range b {
			if lo, hi := max(x.Lo, y.Lo), min(x.Hi, y.Hi); lo <= hi {
				n += hi - lo + 1
			}
		}
	}
	return n
}

// coveredFraction returns the fraction of the values from lo to hi that lie in the given ranges.
func coveredFraction(a []flowspec.Range, lo, hi uint64) float64 {
	return float64(countCommonValues(a, flowspec.Range{Lo: lo, Hi: hi})) / float64(hi-lo+1)
}
