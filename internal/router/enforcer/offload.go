package enforcer

import (
	"fmt"
	"math"
	"slices"

	"github.com/tidegate/tidegate/bgp/flowspec"
)

// Generic receive offload (GRO) merges consecutive packets of a flow before nftables sees them. The merged packet has their total
// length, counts once, and has the CWR flag of the first and the PSH and FIN flags of the last one. All other flags are equal
// (tcp_gro_receive). nftables cannot tell that it was merged.

// offload says which packets the filtered interfaces merge. The zero value merges none.
type offload struct {
	fix string // the commands that turn it off
	udp bool   // UDP is merged too
	big bool   // merged packets may exceed 64 KiB, and then have a length of 0 in their header (BIG TCP)
}

func (o offload) caution() string {
	if o.fix == "" {
		return ""
	}
	return "GRO is on, which makes some rules with a length, a packet rate or the flags PSH, FIN or CWR inexact or refused; run " + o.fix
}

// The tunnels whose packets GRO merges if they carry TCP.
const (
	protoIPIP = 4
	protoIPv6 = 41
	protoGRE  = 47
)

const (
	ipv4Header = 20
	tcpHeader  = 20
	// smallestMSS is TCP_MIN_MSS of Linux. A merge begins with a segment without PSH, which TCP stacks send only at full size.
	smallestMSS = 88
	// neverMerged are the flags that keep a segment on its own.
	neverMerged = flowspec.SYN | flowspec.RST | flowspec.URG
)

// offloadEffect is what merging does to a rule.
type offloadEffect struct {
	refused, inexact string   // why; both are empty if the rule is exact
	skipped          []uint64 // protocols that the rule must not act on, in ascending order
}

// effectOn judges a rule. Where merged packets could match it although their parts do not, it acts on the other protocols only.
func (o offload) effectOn(r *flowspec.Rule) offloadEffect {
	var effect offloadEffect
	countsPackets := slices.ContainsFunc(r.Actions, func(a flowspec.Action) bool { return a.Type == flowspec.TrafficRatePackets && !a.Discards() })
	_, hasLength := r.Match.Component(flowspec.PacketLength)
	_, hasFlags := r.Match.Component(flowspec.TCPFlags)
	sensitiveToMerging := countsPackets || hasLength || hasFlags
	if o.fix == "" || !sensitiveToMerging {
		return effect
	}
	explain := func(what string) string { return fmt.Sprintf("GRO merges packets, so %s; run %s", what, o.fix) }
	otherFlags, missedFlags := flagErrors(r.Match)
	for _, protocol := range o.mergedProtocols(r.Match) {
		switch {
		case hasLength && o.matchesOtherLengths(r.Match, protocol):
			effect.skipped = append(effect.skipped, protocol)
		case protocol == protoTCP && !matchesTCPData(r.Match, 0):
		case otherFlags && matchesTCPData(r.Match, smallestMSS):
			return offloadEffect{refused: explain("the rule would act on neighbouring segments with other flags")}
		case hasLength:
			effect.inexact = explain("some packets of this length are missed")
		case countsPackets:
			effect.inexact = explain("more packets pass than the limit allows")
		case missedFlags:
			effect.inexact = explain("some segments with these flags are missed")
		}
	}
	switch protocols, _ := protocolsOf(r.Match); {
	case len(effect.skipped) == 0:
	case len(except(protocols, effect.skipped)) == 0:
		return offloadEffect{refused: explain("the rule would act on packets of other lengths")}
	default:
		effect.inexact = explain(fmt.Sprintf("the rule does not act on the IP protocols %v", effect.skipped))
	}
	return effect
}

// mergedProtocols returns the protocols of a match whose packets may be merged. Fragments and segments with SYN, RST or URG never are.
func (o offload) mergedProtocols(m flowspec.Match) []uint64 {
	isWhole := func(bits uint8) bool { return bits&^flowspec.DontFragment == 0 }
	isPlain := func(flags uint16) bool { return flags&neverMerged == 0 }
	_, flags := m.TakesFlags()
	if !slices.ContainsFunc(m.TakesFragments(), isWhole) || !slices.ContainsFunc(flags, isPlain) {
		return nil
	}
	protocols, _ := protocolsOf(m)
	return slices.DeleteFunc([]uint64{protoIPIP, protoTCP, protoUDP, protoIPv6, protoGRE}, func(p uint64) bool {
		return len(meet(protocols, p)) == 0 || p == protoUDP && !o.udp
	})
}

// matchesOtherLengths reports whether packets that are too short for a match can add up to a length that it has.
func (o offload) matchesOtherLengths(m flowspec.Match, protocol uint64) bool {
	header := ipHeader(m.Family)
	shortestMerged := header
	if protocol != protoUDP {
		header += tcpHeader
		shortestMerged = header + smallestMSS
	}
	return slices.ContainsFunc(m.Takes(flowspec.PacketLength), func(r flowspec.Range) bool {
		if r.Lo <= header {
			return o.big
		}
		return r.Hi > shortestMerged
	})
}

// flagErrors reports whether merging makes a match take segments with other flags, and whether it makes it miss some. Only segments
// with ACK count, because an established connection sends no others (RFC 9293, section 3.1).
func flagErrors(m flowspec.Match) (tooMany, tooFew bool) {
	const ofLast = flowspec.PSH | flowspec.FIN
	named, values := m.TakesFlags()
	for merged := range named + 1 {
		if merged&neverMerged != 0 {
			continue
		}
		merged |= flowspec.ACK
		matchesWhole := slices.Contains(values, merged&named)
		for _, lacking := range []uint16{ofLast, ofLast | flowspec.CWR, flowspec.CWR} { // the first, a middle and the last segment
			matchesPart := slices.Contains(values, merged&^lacking&named)
			tooMany = tooMany || matchesWhole && !matchesPart
			tooFew = tooFew || matchesPart && !matchesWhole
		}
	}
	return tooMany, tooFew
}

// matchesTCPData reports whether a match has the length of a segment with more than so many bytes of data. Empty ones are never merged.
func matchesTCPData(m flowspec.Match, above uint64) bool {
	withData := []flowspec.Range{{Lo: ipHeader(m.Family) + tcpHeader + above + 1, Hi: math.MaxUint16}}
	return len(flowspec.CommonRanges(m.Takes(flowspec.PacketLength), withData)) > 0
}

func ipHeader(f flowspec.Family) uint64 {
	if f == flowspec.IPv6 {
		return ipv6Header
	}
	return ipv4Header
}

// except removes some protocols, none of which is 0.
func except(protocols []flowspec.Range, skipped []uint64) []flowspec.Range {
	for _, p := range skipped {
		protocols = flowspec.CommonRanges(protocols, []flowspec.Range{{Hi: p - 1}, {Lo: p + 1, Hi: math.MaxUint8}})
	}
	return protocols
}
