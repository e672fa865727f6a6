package signature

import (
	"slices"

	"github.com/tidegate/tidegate/bgp/flowspec"
)

// Some exporters, such as pmacct, track fragments and report the later ones with the ports of their
// datagram, but without fragment bits. A router sees no ports in these packets, so a rule that matches
// all their samples stops only the first fragments.

// mayBeHiddenFragment reports whether the sample is a UDP packet that fills the path's MTU, and whose
// record does not show if it is a fragment.
func (s *Sample) mayBeHiddenFragment() bool {
	return s.NoFragmentInfo && s.Protocol == protoUDP && s.hasPortHeader() && s.minLength() > maxDNSLength
}

// hiddenFragments returns copies of the samples of fragmented amplification that the signatures
// match, as a router sees the later fragments. It returns nil unless the exporter hides these
// fragments: the flood has full packets and shorter remainders, but hardly any samples without ports.
func hiddenFragments(excess []*annotatedSample, signatures []flowspec.Match) (later []*annotatedSample) {
	ports := map[uint16]bool{}
	full := filterSamples(excess, func(p *annotatedSample) bool {
		return p.unwanted && p.mayBeHiddenFragment() && matchesAny(signatures, p)
	})
	for _, p := range full {
		ports[p.SrcPort] = true
	}
	if len(ports) == 0 {
		return nil
	}
	flood := filterSamples(excess, func(p *annotatedSample) bool { return p.unwanted && p.hasPortHeader() && ports[p.SrcPort] })
	visible := filterSamples(excess, func(p *annotatedSample) bool { return p.Protocol == protoUDP && p.isLaterFragment() })
	// Each first fragment has at least one later fragment, and the last of them is shorter.
	hidden := 2*sumSamples(visible).excess.Packets < sumSamples(full).excess.Packets
	if !hidden || len(full) < minPartSamples || !hasShorterRemainders(flood) {
		return nil
	}
	for _, p := range flood {
		c := *p
		c.Fragment = flowspec.IsFragment
		c.HasPorts = false
		c.SrcPort = 0
		c.DstPort = 0
		later = append(later, &c)
	}
	return later
}

// hasShorterRemainders reports whether the samples look like the fragments of datagrams, which are
// all as long as the MTU except the last. The longest datagram has 45 fragments.
func hasShorterRemainders(flood []*annotatedSample) bool {
	const mostFragments = 45
	return excessShare(flood, (*annotatedSample).mayBeHiddenFragment) <= 1-1.0/mostFragments
}

// addHiddenFragmentSignatures adds signatures for the later fragments of an amplification attack
// whose exporter hides them. That exporter also hides the fragments of legitimate services, so every
// service must tolerate the loss of all packets that may be such fragments.
func (d *derivation) addHiddenFragmentSignatures(c *excessPartition) {
	excess := computeExcess(d.current, d.baseline.samples)
	later := filterSamples(hiddenFragments(excess, c.signatures), func(p *annotatedSample) bool { return !matchesAny(c.signatures, p) })
	if !d.isLargeEnoughForRule(later) {
		return
	}
	exposed := filterSamples(d.baseline.samples, func(p *annotatedSample) bool { return p.mayBeHiddenFragment() || matchesAny(c.signatures, p) })
	if _, bearable := worstServiceLoss(exposed); !bearable {
		return
	}
	usual := filterSamples(d.baseline.samples, func(p *annotatedSample) bool { return !matchesAny(c.signatures, p) })
	_, found := d.searchClass(later[0].packetClass(), later, usual, c.signatures)
	if len(c.signatures)+len(found) <= MaxSignatures {
		c.signatures = slices.Concat(c.signatures, found)
	}
}
