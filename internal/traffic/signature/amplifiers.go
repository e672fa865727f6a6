package signature

import (
	"maps"
	"slices"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/policy/attack"
)

// isUnsolicitedAmplification reports whether the packet comes from the port of an amplifier whose
// protocol is not used across the Internet at all. This excludes DNS, NTP and RDP.
func (s *Sample) isUnsolicitedAmplification() bool {
	return s.isAmplified() && amplifiers()[s.SrcPort] != attack.VectorNTPAmplification
}

// addAmplifierSignatures extends a list of signatures to match the source ports of the unsolicited
// amplification traffic among the excess samples. It matches on protocol and port alone, because
// these are sufficient and attacks vary the other fields. Several ports share one signature, so
// that a multi-vector attack leaves room for other signatures.
func (d *derivation) addAmplifierSignatures(signatures []flowspec.Match, excess []*annotatedSample) []flowspec.Match {
	sampled := map[uint16]float64{}
	for _, p := range excess {
		if p.unwanted && p.isUnsolicitedAmplification() && !matchesAny(signatures, p) {
			sampled[p.SrcPort] += float64(p.Count)
		}
	}
	for _, port := range slices.Sorted(maps.Keys(sampled)) {
		if sampled[port] < minAmplifierPortSamples {
			continue
		}
		others := signatures
		ports := valueRanges{{int32(port), int32(port)}}
		for i, m := range signatures {
			if listed := amplifierPorts(m); listed != nil && len(listed) < flowspec.MaxSafeValues {
				others = slices.Delete(slices.Clone(signatures), i, i+1)
				ports = mergeRanges(append(ports, listed...))
				break
			}
		}
		b := candidateMatch{packetClass: packetClass{protocol: protoUDP, ports: true, ipv6: excess[0].Dst.Is6()}}
		b.ranges[sourcePort] = ports
		if found := b.flowSpecMatches(); len(found) == 1 && d.canAddMatch(others, found[0]) {
			signatures = slices.Concat(others, found)
		}
	}
	return signatures
}

// amplifierPorts returns the source ports of m if it has the form that addAmplifierSignatures
// creates: UDP from single amplifier ports. Otherwise it returns nil.
func amplifierPorts(m flowspec.Match) (ports valueRanges) {
	udp := slices.Equal(m.Takes(flowspec.IPProtocol), []flowspec.Range{flowspec.One(protoUDP)})
	if _, bySource := m.Component(flowspec.SourcePort); !udp || !bySource || len(m.Components) != 2 {
		return nil
	}
	for _, r := range m.Takes(flowspec.SourcePort) {
		if r.Lo != r.Hi || amplifiers()[uint16(r.Lo)] == "" {
			return nil
		}
		ports = append(ports, valueRange{int32(r.Lo), int32(r.Lo)})
	}
	return ports
}
