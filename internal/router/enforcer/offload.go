package enforcer

import (
	"fmt"
	"math"
	"slices"

	"github.com/tidegate/tidegate/bgp/flowspec"
)

// Generic receive offload (GRO) merges consecutive packets of a flow before they reach nftables.
// The merged packet has their total length and is counted once. It has the CWR flag of the first
// packet and the PSH and FIN flags of the last. All other flags are equal in the merged packets
// (tcp_gro_receive). nftables cannot detect that a packet was merged.

// offload describes which packets the filtered interfaces merge by receive offload. The zero value
// means that none are merged.
type offload struct {
	disableCommand string // ethtool commands that disable merging
	udp            bool   // UDP is merged too
	// bigTCP is true if merged packets may exceed 64 KiB. Their IP header then has a length of 0.
	bigTCP bool
}

func (o offload) warning() string {
	if o.disableCommand == "" {
		return ""
	}
	return "GRO is on, so some rules with a packet length, a packet rate or the flags PSH, FIN or CWR are inexact or refused; run " + o.disableCommand
}

// These are the tunnel protocols whose packets GRO merges if they carry TCP.
const (
	protoIPIP = 4
	protoIPv6 = 41
	protoGRE  = 47
)

const (
	ipv4HeaderLen = 20
	tcpHeaderLen  = 20
	// smallestMSS is Linux's TCP_MIN_MSS. It is a lower bound for the payload of the first segment
	// in a packet that GRO has merged. That segment has no PSH flag, and TCP stacks send such
	// segments only at full size.
	smallestMSS = 88
	// neverMerged is the set of TCP flags that prevent GRO from merging a segment.
	neverMerged = flowspec.SYN | flowspec.RST | flowspec.URG
)

// offloadEffect describes how receive offload affects the enforcement of a rule.
type offloadEffect struct {
	refused, inexact string // reasons; empty if the rule is exact
	// skipped lists, in ascending order, the protocols to which the rule must not be applied.
	skipped []uint64
}

// effectOn determines how receive offload affects rule r. If a merged packet of some protocol could
// match the rule's length although its original packets do not, the rule is not applied to that
// protocol. The rule is refused if no protocol remains, or if it would match segments with other
// TCP flags.
func (o offload) effectOn(r *flowspec.Rule) offloadEffect {
	var effect offloadEffect
	countsPackets := slices.ContainsFunc(r.Actions, func(a flowspec.Action) bool { return a.Type == flowspec.TrafficRatePackets && !a.Discards() })
	_, hasLength := r.Match.Component(flowspec.PacketLength)
	_, hasFlags := r.Match.Component(flowspec.TCPFlags)
	sensitiveToMerging := countsPackets || hasLength || hasFlags
	if o.disableCommand == "" || !sensitiveToMerging {
		return effect
	}
	explain := func(what string) string {
		return fmt.Sprintf("GRO merges packets, so %s; run %s", what, o.disableCommand)
	}
	otherFlags, missedFlags := mergedFlagErrors(r.Match)
	for _, protocol := range o.mergedProtocols(r.Match) {
		switch {
		case hasLength && o.matchesOtherLengths(r.Match, protocol):
			effect.skipped = append(effect.skipped, protocol)
		case protocol == protoTCP && !matchesTCPPayloadAbove(r.Match, 0):
		case otherFlags && matchesTCPPayloadAbove(r.Match, smallestMSS):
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
	case len(excludeProtocols(protocols, effect.skipped)) == 0:
		return offloadEffect{refused: explain("the rule would act on packets of other lengths")}
	default:
		effect.inexact = explain(fmt.Sprintf("the rule does not act on the IP protocols %v", effect.skipped))
	}
	return effect
}

// mergedProtocols returns the protocols of m whose matching packets GRO may merge. GRO does not
// merge fragments, or segments with SYN, RST or URG.
func (o offload) mergedProtocols(m flowspec.Match) []uint64 {
	isWhole := func(bits uint8) bool { return bits&^flowspec.DontFragment == 0 }
	isPlain := func(flags uint16) bool { return flags&neverMerged == 0 }
	_, flags := m.TakesFlags()
	if !slices.ContainsFunc(m.TakesFragments(), isWhole) || !slices.ContainsFunc(flags, isPlain) {
		return nil
	}
	protocols, _ := protocolsOf(m)
	return slices.DeleteFunc([]uint64{protoIPIP, protoTCP, protoUDP, protoIPv6, protoGRE}, func(p uint64) bool {
		return len(intersectValues(protocols, p)) == 0 || p == protoUDP && !o.udp
	})
}

// matchesOtherLengths reports whether packets that are too short to match m can be merged into a
// packet whose length does match.
func (o offload) matchesOtherLengths(m flowspec.Match, protocol uint64) bool {
	header := ipHeaderLen(m.Family)
	shortestMerged := header
	if protocol != protoUDP {
		header += tcpHeaderLen
		shortestMerged = header + smallestMSS
	}
	return slices.ContainsFunc(m.Takes(flowspec.PacketLength), func(r flowspec.Range) bool {
		if r.Lo <= header {
			return o.bigTCP
		}
		return r.Hi > shortestMerged
	})
}

// mergedFlagErrors reports whether GRO merging makes m match segments with other TCP flags
// (tooMany), and whether it makes m miss segments (tooFew). It considers only segments with ACK,
// because an established connection sends no others (RFC 9293, section 3.1).
func mergedFlagErrors(m flowspec.Match) (tooMany, tooFew bool) {
	const ofLast = flowspec.PSH | flowspec.FIN
	named, values := m.TakesFlags()
	for merged := range named + 1 {
		if merged&neverMerged != 0 {
			continue
		}
		merged |= flowspec.ACK
		matchesWhole := slices.Contains(values, merged&named)
		for _, lacking := range []uint16{ofLast, ofLast | flowspec.CWR, flowspec.CWR} {
			// The first, a middle and the last original segment each lack these flags of the merged
			// packet.
			matchesPart := slices.Contains(values, merged&^lacking&named)
			tooMany = tooMany || matchesWhole && !matchesPart
			tooFew = tooFew || matchesPart && !matchesWhole
		}
	}
	return tooMany, tooFew
}

// matchesTCPPayloadAbove reports whether the packet lengths of m include a TCP segment whose
// payload exceeds the given number of bytes. GRO does not merge segments without payload.
func matchesTCPPayloadAbove(m flowspec.Match, above uint64) bool {
	withData := []flowspec.Range{{Lo: ipHeaderLen(m.Family) + tcpHeaderLen + above + 1, Hi: math.MaxUint16}}
	return len(flowspec.CommonRanges(m.Takes(flowspec.PacketLength), withData)) > 0
}

func ipHeaderLen(f flowspec.Family) uint64 {
	if f == flowspec.IPv6 {
		return ipv6HeaderLen
	}
	return ipv4HeaderLen
}

// excludeProtocols removes the protocol numbers in the argument skipped from the given ranges.
// Protocol 0 must not be among the skipped ones.
func excludeProtocols(protocols []flowspec.Range, skipped []uint64) []flowspec.Range {
	for _, p := range skipped {
		protocols = flowspec.CommonRanges(protocols, []flowspec.Range{{Hi: p - 1}, {Lo: p + 1, Hi: math.MaxUint8}})
	}
	return protocols
}
