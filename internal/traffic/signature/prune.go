package signature

import (
	"math"
	"slices"

	"github.com/tidegate/tidegate/bgp/flowspec"
)

// pruner removes the conditions of a candidate that spare no legitimate traffic. Such a condition
// would only use table entries, miss variations of the attack, or depend on how a router implements
// it.
type pruner struct {
	candidateMatch
	// known holds the baseline samples of the candidate's class, which widening should not hit.
	known []*annotatedSample
	// typical holds synthetic samples of traffic that sampling may have missed.
	typical []*annotatedSample
}

// pruneConditions returns the simplest candidate that spares the same traffic as b. If the routers
// are short of table entries, it also drops conditions that spare only hypothetical traffic,
// starting with those that spare the least. The argument others holds the matches that the attack
// already has.
func (d *derivation) pruneConditions(b candidateMatch, others []flowspec.Match) candidateMatch {
	inClass := func(p *annotatedSample) bool { return p.packetClass() == b.packetClass }
	r := pruner{candidateMatch: b, known: filterSamples(d.baseline.samples, inClass), typical: typicalTraffic(&b, d.current[0])}
	for simplified := true; simplified; {
		simplified = false
		for _, wider := range r.variantsWithoutOneCondition() {
			if r.sparesSameTraffic(&wider) {
				r.candidateMatch = wider
				simplified = true
				break
			}
		}
	}
	if d.Evaded && r.sources == nil {
		r.dropEvadedCondition(d.activeMatches())
	}
	return r.widenToFit(d.fitsEntryBudget, others)
}

// activeMatches returns the matches of the attack's active signatures and proposals.
func (d *derivation) activeMatches() []flowspec.Match {
	matches := slices.Clone(d.Previous)
	for _, p := range d.Proposed {
		matches = append(matches, p.Matches...)
	}
	return matches
}

// dropEvadedCondition removes a condition whose value the attacker keeps changing, provided that
// the condition spares no known traffic. It recognizes that condition as the only one in which the
// candidate differs from an earlier rule.
func (r *pruner) dropEvadedCondition(earlier []flowspec.Match) {
	narrow := r.flowSpecMatches()
	if len(narrow) != 1 {
		return
	}
	sameType := func(a, b flowspec.Component) bool { return a.Type == b.Type }
	earlier = slices.DeleteFunc(earlier, func(old flowspec.Match) bool {
		return !slices.EqualFunc(old.Components, narrow[0].Components, sameType)
	})
	if slices.ContainsFunc(earlier, narrow[0].Inside) {
		return
	}
	for _, f := range []headerField{length, destinationPort, sourcePort} {
		wider := r.candidateMatch
		wider.ranges[f] = nil
		wide := wider.flowSpecMatches()
		if r.ranges[f] == nil || len(wide) != 1 || !r.sparesKnownTraffic(&wider) {
			continue
		}
		evaded := func(old flowspec.Match) bool { return r.hasFieldMoved(f, old) && nestedOnCommonFields(old, wide[0]) }
		if slices.ContainsFunc(earlier, evaded) {
			r.candidateMatch = wider
			return
		}
	}
}

// hasFieldMoved reports whether at least half of the candidate's values for field f lie outside an
// earlier match.
func (r *pruner) hasFieldMoved(f headerField, old flowspec.Match) bool {
	outside := r.ranges[f]
	for _, taken := range old.Takes(r.componentFor(f)) {
		outside = outside.withoutRange(valueRange{int32(taken.Lo), int32(taken.Hi)})
	}
	all, _ := r.ranges[f].size()
	moved, _ := outside.size()
	return 2*moved >= all
}

// nestedOnCommonFields reports whether one of two matches contains the other, ignoring the
// component types that the second match lacks. It does not require equality, because the ends of
// port ranges vary with the samples.
func nestedOnCommonFields(old, wide flowspec.Match) bool {
	old.Components = slices.DeleteFunc(slices.Clone(old.Components), func(c flowspec.Component) bool {
		return !slices.ContainsFunc(wide.Components, func(kept flowspec.Component) bool { return kept.Type == c.Type })
	})
	return old.Inside(wide) || wide.Inside(old)
}

// pruneLimitConditions is like pruneConditions, but for a rate limit. If the routers have no room
// for the candidate, it also drops conditions that spare only assumed services. Those services then
// share the limit with the flood, just as they would share the full line without a rule.
func (d *derivation) pruneLimitConditions(b candidateMatch, others []flowspec.Match) candidateMatch {
	r := pruner{candidateMatch: d.pruneConditions(b, others)}
	r.known = filterSamples(d.baseline.samples, func(p *annotatedSample) bool { return p.packetClass() == b.packetClass && !p.assumed })
	r.typical = filterSamples(d.baseline.samples, func(p *annotatedSample) bool { return p.packetClass() == b.packetClass && p.assumed })
	return r.widenToFit(d.fitsRouters, others)
}

// widenToFit widens the candidate until the function fits accepts it together with the other
// matches. It stops earlier if every candidate with fewer table entries would hit more known
// traffic.
func (r *pruner) widenToFit(fits func([]flowspec.Match) bool, others []flowspec.Match) candidateMatch {
	for !fits(slices.Concat(others, r.flowSpecMatches())) {
		options := slices.DeleteFunc(slices.Concat(r.alignedRangeVariants(), r.variantsWithoutOneCondition()), func(wider candidateMatch) bool {
			return wider.ternaryEntries() >= r.ternaryEntries() || !r.sparesKnownTraffic(&wider)
		})
		if len(options) == 0 {
			break
		}
		r.candidateMatch = slices.MinFunc(options, func(a, b candidateMatch) int { return countContained(r.typical, &a) - countContained(r.typical, &b) })
	}
	return r.candidateMatch
}

// sparesSameTraffic reports whether the wider candidate hits no more legitimate traffic than the
// current one. If it drops a condition on a cleared TCP flag, a negligible increase is tolerated.
func (r *pruner) sparesSameTraffic(wider *candidateMatch) bool {
	moreTypical := countContained(r.typical, wider) - countContained(r.typical, &r.candidateMatch)
	if wider.flagsClear == r.flagsClear {
		return moreTypical == 0 && r.sparesKnownTraffic(wider)
	}
	worst, bearable := worstServiceLoss(filterSamples(r.known, func(p *annotatedSample) bool { return wider.contains(p) && !r.contains(p) }))
	return bearable && worst <= negligibleServiceLoss && float64(moreTypical) <= negligibleServiceLoss*float64(len(r.typical))
}

func (r *pruner) sparesKnownTraffic(wider *candidateMatch) bool {
	return countContained(r.known, wider) == countContained(r.known, &r.candidateMatch)
}

func countContained(samples []*annotatedSample, b *candidateMatch) (n int) {
	for _, p := range samples {
		if b.contains(p) {
			n++
		}
	}
	return n
}

// variantsWithoutOneCondition returns copies of the candidate that each lack one condition, with
// the least valuable conditions first. Cleared TCP flags come first, because not every router is
// known to match them. Value ranges follow, in descending order of table entries; on a tie, lengths
// precede ports, because exporters often report them wrongly. Set TCP flags come last.
func (b *candidateMatch) variantsWithoutOneCondition() []candidateMatch {
	var out []candidateMatch
	for flag := flowspec.URG; flag >= flowspec.FIN; flag >>= 1 {
		if b.flagsClear&flag != 0 {
			wider := *b
			wider.flagsClear &^= flag
			out = append(out, wider)
		}
	}
	fields := []headerField{length, destinationPort, sourcePort}
	slices.SortStableFunc(fields, func(f, g headerField) int { return b.ranges[g].ternaryEntries() - b.ranges[f].ternaryEntries() })
	for _, f := range fields {
		if b.ranges[f] != nil {
			wider := *b
			wider.ranges[f] = nil
			out = append(out, wider)
		}
	}
	for flag := flowspec.URG; flag >= flowspec.FIN; flag >>= 1 {
		if b.flagsSet&flag != 0 {
			wider := *b
			wider.flagsSet &^= flag
			out = append(out, wider)
		}
	}
	return out
}

// alignedRangeVariants returns copies of the candidate in which the ranges of one field are widened
// to aligned boundaries, so that they need fewer ternary (TCAM) entries. For example, 512-767 needs
// one entry, whereas 540-750 needs nine.
func (b *candidateMatch) alignedRangeVariants() []candidateMatch {
	var out []candidateMatch
	for f := range noField {
		for step := int32(minRoundingStep); step <= maxRoundingStep && b.ranges[f] != nil; step *= 2 {
			var rounded []valueRange
			for _, s := range b.ranges[f] {
				if s.lo < s.hi {
					s = valueRange{s.lo &^ (step - 1), min(s.hi|(step-1), math.MaxUint16)}
				}
				rounded = append(rounded, s)
			}
			wider := *b
			wider.ranges[f] = mergeRanges(rounded)
			if wider.ternaryEntries() < b.ternaryEntries() {
				out = append(out, wider)
				break
			}
		}
	}
	return out
}

// ternaryEntries returns the number of ternary (TCAM) entries that the candidate's ranges need,
// which is the product over its fields.
func (b *candidateMatch) ternaryEntries() int {
	n := 1
	for _, r := range b.ranges {
		n *= max(r.ternaryEntries(), 1)
	}
	return n
}

// ternaryEntries returns the number of aligned power-of-two blocks that make up the ranges. Each
// block needs one ternary (TCAM) entry.
func (s valueRanges) ternaryEntries() (n int) {
	for _, r := range s {
		for lo := r.lo; lo <= r.hi; n++ {
			size := int32(1)
			for lo%(2*size) == 0 && lo+2*size-1 <= r.hi {
				size *= 2
			}
			lo += size
		}
	}
	return n
}

// typicalTraffic returns synthetic packets of the candidate's class that any host may receive
// without being sampled. They cover the common services, calls and tunnels between user ports, and
// a service on each single port that the attack targets.
func typicalTraffic(b *candidateMatch, like *annotatedSample) []*annotatedSample {
	if b.fragment {
		return nil // The lengths of fragments do not distinguish one service from another.
	}
	model := &baseline{}
	blank := Sample{Packet: flowspec.Packet{Dst: like.Dst, HasPorts: true}, Count: 1}
	model.assumeCommonServices(blank)
	model.assumeHandshakes(blank)
	samples := filterSamples(model.samples, func(p *annotatedSample) bool { return p.packetClass() == b.packetClass })

	if b.ports && b.protocol == protoTCP {
		// A few small TCP stacks send no option other than the maximum segment size.
		for _, flags := range []uint16{flowspec.SYN, flowspec.SYN | flowspec.ACK} {
			p := &annotatedSample{Sample: blank}
			p.Protocol = protoTCP
			p.TCPFlags = flags
			p.Length = blank.ipHeaderLength() + bareHandshakeLength
			p.SrcPort = math.MaxUint16
			p.DstPort = math.MaxUint16
			samples = append(samples, p)
		}
	}

	flags := []uint16{
		flowspec.ACK, flowspec.ACK | flowspec.PSH, flowspec.ACK, flowspec.ACK | flowspec.FIN, flowspec.ACK | flowspec.PSH,
		flowspec.RST, flowspec.ACK | flowspec.RST,
	}
	ports := []uint16{0} // 0 means any user port
	for _, s := range b.ranges[destinationPort] {
		if s.lo == s.hi && b.ports {
			ports = append(ports, uint16(s.lo))
		}
	}
	for _, port := range ports {
		for i := range typicalPacketsPerPort {
			p := &annotatedSample{Sample: blank}
			p.Protocol = b.protocol
			p.Length = spreadOverRange(i, blank.ipHeaderLength()+20, 1500)
			p.SrcPort = uint16(spreadOverRange(i*i+1, firstUserPort, math.MaxUint16))
			p.DstPort = uint16(spreadOverRange(i*i*i+2, firstUserPort, math.MaxUint16))
			if port != 0 {
				p.DstPort = port
			}
			if b.protocol == protoTCP {
				p.TCPFlags = flags[i%len(flags)]
			}
			if b.icmp {
				p.ICMPType = typicalICMP(like.Dst.Is6(), i)
				p.Length = spreadOverRange(i, blank.ipHeaderLength()+8, maxTypicalICMPLength)
			}
			samples = append(samples, p)
		}
	}
	// Place the packets in an attacking network, so that legitimate clients in that network keep
	// access to the services that are not attacked.
	for _, p := range samples {
		if len(b.sources) > 0 {
			p.Src = b.sources[0].Addr()
		}
	}
	return samples
}

// typicalICMP returns the i-th of the ICMP types echo request, echo reply, time exceeded and
// destination unreachable, cyclically.
func typicalICMP(ipv6 bool, i int) uint8 {
	if ipv6 {
		return [...]uint8{128, 129, 3, 1}[i%4]
	}
	return [...]uint8{8, 0, 11, 3}[i%4]
}
