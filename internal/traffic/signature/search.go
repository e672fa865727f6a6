package signature

import (
	"math"
	"math/bits"
	"net/netip"
	"slices"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/flow/missingfields"
)

// matchSearch narrows a candidate match around the excess of one packet class until the candidate
// spares the baseline.
//
// Two steps alternate. Tightening fits the candidate to the excess, which also spares services that
// were never sampled. A cut excludes values that legitimate traffic uses. Each cut must be
// statistically significant; otherwise the candidate could match just the gaps between the samples
// of a service that the flood imitates.
type matchSearch struct {
	candidateMatch
	// attack and usual are the excess samples and the baseline samples that the candidate contains.
	attack, usual []*annotatedSample
	// lost holds the baseline samples that earlier signatures match.
	lost         []*annotatedSample
	capabilities *routerCapabilities
	protected    func(netip.Prefix) bool
	// barred lists the component types on which the search must add no condition.
	barred []flowspec.ComponentType
	// unknownFields is the set of fields that too many excess samples lack.
	unknownFields missingfields.Fields
	rulesLeft     int // number of rules that may still be added
	// selective is true if some cut has excluded a notable part of the excess, keeping less than
	// selectiveCutShare of it.
	selective bool
}

// newSearch returns a search for the excess of packet class c. Its candidate has no conditions yet.
func (d *derivation) newSearch(c packetClass, excess, usual []*annotatedSample) matchSearch {
	inClass := func(p *annotatedSample) bool { return p.packetClass() == c }
	s := matchSearch{candidateMatch: candidateMatch{packetClass: c, lengthSlack: d.lengthSlack}, attack: filterSamples(excess, inClass), usual: filterSamples(usual, inClass)}
	s.capabilities = &d.capabilities
	// Nodes would read an IPv4-mapped source prefix as IPv4, so such prefixes count as protected.
	s.protected = func(p netip.Prefix) bool { return p.Addr().Is4In6() || (d.Protected != nil && d.Protected(p)) }
	for _, f := range []missingfields.Fields{missingfields.TCPFlags, missingfields.Length} {
		if excessShare(s.attack, func(p *annotatedSample) bool { return p.Unknown.Has(f) }) > maxUnknownShare {
			s.unknownFields |= f
		}
	}
	return s
}

// run performs the search and returns its final state. It also reports whether the resulting
// candidate spares the baseline.
func (s matchSearch) run() (matchSearch, bool) {
	start := s
	s.tightenToExcess()
	for range maxCuts {
		if worst, _ := worstServiceLoss(s.usual); worst < targetServiceLoss && s.sparesBaseline() {
			break
		}
		next, ok := s.bestNarrowedCandidate()
		if !ok {
			break
		}
		before := sumSamples(s.attack).gain
		s = s.restrictedTo(next)
		s.selective = s.selective || sumSamples(s.attack).gain < selectiveCutShare*before
		s.tightenToExcess()
	}
	if len(s.attack) == 0 || !s.sparesBaseline() {
		return s, false
	}
	start.selective = s.selective
	// A later cut may have made an earlier one unnecessary.
	for f := range noField {
		b := s.candidateMatch
		b.ranges[f] = nil
		if wider := start.restrictedTo(b); sumSamples(wider.attack).gain > minWideningGain*sumSamples(s.attack).gain {
			wider.tightenToExcess()
			if wider.sparesBaseline() && sumSamples(wider.attack).gain > sumSamples(s.attack).gain {
				s = wider
			}
		}
	}
	s.excludeSparseServicePorts(start.usual)
	return s, true
}

// restrictedTo returns a copy of the search that has candidate b and only the samples that b
// contains.
func (s matchSearch) restrictedTo(b candidateMatch) matchSearch {
	s.candidateMatch = b
	s.attack = filterSamples(s.attack, b.contains)
	s.usual = filterSamples(s.usual, b.contains)
	return s
}

// sparesBaseline reports whether every service can tolerate the loss from the candidate and the
// earlier signatures together.
func (s *matchSearch) sparesBaseline() bool {
	_, bearable := worstServiceLoss(slices.Concat(s.lost, s.usual))
	// Choosing the values with the fewest baseline samples understates the true loss, so a
	// selective search must meet a stricter bound.
	own, _ := worstServiceLoss(s.usual)
	return bearable && (!s.selective || own < maxSelectiveServiceLoss)
}

// canUseComponent reports whether the search may add a condition of type t. The type must not be
// barred, all routers must support it, and the excess samples must show its value.
func (s *matchSearch) canUseComponent(t flowspec.ComponentType) bool {
	if slices.Contains(s.barred, t) {
		return false
	}
	switch t {
	case flowspec.TCPFlags:
		hasTCPHeader := s.ports && s.protocol == protoTCP
		return s.capabilities.supports(t) && hasTCPHeader && !s.unknownFields.Has(missingfields.TCPFlags)
	case flowspec.PacketLength:
		return s.capabilities.supports(t) && !s.unknownFields.Has(missingfields.Length)
	default:
		return s.capabilities.supports(t)
	}
}

// excludeSparseServicePorts removes the ports around a sparsely sampled service from a candidate
// with random ports. One sample is not statistically significant, but sparing the nearby ports lets
// almost none of the flood pass. The argument usual holds the baseline samples of the candidate's
// class, of any length.
func (s *matchSearch) excludeSparseServicePorts(usual []*annotatedSample) {
	if !s.ports || s.isNarrow() {
		return
	}
	portsOnly := s.candidateMatch
	portsOnly.ranges[length] = nil
	exposed := filterSamples(usual, func(p *annotatedSample) bool { return !p.assumed && portsOnly.contains(p) })
	for f := range length {
		best, share := densestRange(exposed, f, sparePortReach)
		// Client ports are spread over the whole range, so no block of them has a large share.
		if share < minPortBlockShare || !s.canUseComponent(s.componentFor(f)) {
			continue
		}
		b := s.candidateMatch
		b.ranges[f] = s.expressibleOrCurrent(f, s.allowedValues(f).withoutRange(best))
		narrower := s.restrictedTo(b)
		_, operators := b.ranges[f].size()
		if len(b.ranges[f]) > 0 && operators <= flowspec.MaxSafeValues && sumSamples(narrower.attack).gain >= (1-maxSparePortCost)*sumSamples(s.attack).gain {
			*s = narrower
		}
	}
}

// densestRange finds the interval of values of field f that holds the most samples, among the
// intervals whose width is the argument reach. It returns that interval, extended by the same width
// on both sides, and its share of the samples.
func densestRange(samples []*annotatedSample, f headerField, reach int32) (best valueRange, share float64) {
	sorted := slices.SortedFunc(slices.Values(samples), func(a, b *annotatedSample) int { return int(a.fieldValue(f)) - int(b.fieldValue(f)) })
	var all, inside, most float64
	first := 0
	for _, p := range sorted {
		all += p.evidence
		inside += p.evidence
		for int32(p.fieldValue(f))-int32(sorted[first].fieldValue(f)) > reach {
			inside -= sorted[first].evidence
			first++
		}
		if inside > most {
			most = inside
			best = valueRange{max(int32(sorted[first].fieldValue(f))-reach, 0), min(int32(p.fieldValue(f))+reach, math.MaxUint16)}
		}
	}
	if all == 0 {
		return best, 0
	}
	return best, most / all
}

// sampleBins returns one histogram bin for each attack sample, followed by one for each baseline
// sample. Costs are normalized so that all services weigh the same, regardless of their rates.
func (s *matchSearch) sampleBins(value func(*annotatedSample) uint16) []bin {
	out := make([]bin, 0, len(s.attack)+len(s.usual))
	gain := sumSamples(s.attack).gain
	cost := 0.0
	for _, p := range s.attack {
		out = append(out, bin{value: int32(value(p)), gain: p.gain / gain, attack: float64(min(p.Count, maxRecordObservations))})
	}
	for _, p := range s.usual {
		cost += p.rate.shareOf(p.service.rate)
	}
	for _, p := range s.usual {
		out = append(out, bin{value: int32(value(p)), cost: p.rate.shareOf(p.service.rate) / cost, usual: p.evidence})
	}
	return out
}

// histogram returns the distribution of the attack and baseline samples over the values of field f
// that the candidate allows.
func (s *matchSearch) histogram(f headerField) histogram {
	bins := s.sampleBins(func(p *annotatedSample) uint16 { return p.fieldValue(f) })
	out := bins[:len(s.attack)]
	for i, p := range s.usual {
		b := bins[len(s.attack)+i]
		if p.service.side == f {
			b.usual *= servicePortWeight // One sample is enough to prove a service's own port.
		}
		if f != length || !p.Unknown.Has(missingfields.Length) {
			out = append(out, b)
		}
	}
	// A sample with an uncertain length can be contained in the candidate although its exported
	// length is outside the allowed values.
	allowed := s.allowedValues(f)
	return newHistogram(slices.DeleteFunc(out, func(b bin) bool { return allowed.index(uint16(b.value)) < 0 }))
}

// tightenToExcess adds to the candidate the conditions that nearly all of the excess meets.
func (s *matchSearch) tightenToExcess() {
	if len(s.attack) == 0 {
		return
	}
	b := s.candidateMatch
	for f := range noField {
		if s.canUseComponent(s.componentFor(f)) && (f != length || s.lengthsKnown()) {
			b.ranges[f] = s.expressibleOrCurrent(f, s.fitValues(f))
		}
	}
	for flag := flowspec.FIN; flag <= flowspec.URG && s.canUseComponent(flowspec.TCPFlags); flag <<= 1 {
		set := excessShare(s.attack, func(p *annotatedSample) bool { return p.TCPFlags&flag != 0 })
		switch {
		case s.capabilities.flags&flag == 0:
		case set >= nearlyAll:
			b.flagsSet |= flag
		case set <= 1-nearlyAll && s.capabilities.negation:
			b.flagsClear |= flag
		}
	}
	// Restrict a flood with random ports and sizes to the user ports. Little else separates it from
	// unsampled services on system ports.
	if s.ports && !slices.ContainsFunc(b.ranges[:], func(r valueRanges) bool { return len(r) > 0 && r[0].lo == r[0].hi }) {
		for f := range length {
			if b.ranges[f] == nil && s.canUseComponent(s.componentFor(f)) && excessShare(s.attack, func(p *annotatedSample) bool { return p.fieldValue(f) >= firstUserPort }) > minUserPortShare {
				b.ranges[f] = s.expressibleOrCurrent(f, valueRanges{{firstUserPort, 65535}})
			}
		}
	}
	*s = s.restrictedTo(b)
}

// fitValues returns the values of field f that the excess uses. It returns the current condition
// instead if those values miss too much of the excess, or narrow the range too little.
func (s *matchSearch) fitValues(f headerField) valueRanges {
	domain := 65536.0
	if f == length {
		domain = lengthDomain
	} else if s.icmp {
		domain = icmpDomain
	}
	h := s.histogram(f)
	fitted, independent := h.peaks(), s.independentObservations(f)
	if f != length && s.ports && independent < minPortRangeFlows {
		// With only a few flows, the next flow will use other ports, unless all flows share one
		// port.
		if len(fitted) != 1 || independent < minServiceFlows && fitted[0].hi >= firstUserPort {
			return s.ranges[f]
		}
	} else if fitted == nil {
		fitted = h.padRanges(h.selectBestRanges(s.allowedValues(f), selectionPenalties{value: fitWidthPenalty / domain, span: min(fitRangePenalty+fitRangeObservations/independent, maxFitRangePenalty)}), s.allowedValues(f), independent)
	}
	values, _ := fitted.size()
	before, _ := s.allowedValues(f).size()
	if h.sumWithin(fitted...).gain < minFittedShare || values > before/minNarrowingFactor {
		return s.ranges[f]
	}
	return fitted
}

// independentObservations returns the number of independent observations of field f in the excess,
// at least 1. Samples of the same flow count only once for ports.
func (s *matchSearch) independentObservations(f headerField) float64 {
	if f == length && !s.lengthsKnown() {
		return 1
	}
	n := 0.0
	for _, p := range s.attack {
		if f == length || !p.repeatsFlow {
			n++
		}
	}
	return max(n, 1)
}

// lengthsKnown reports whether the excess samples show the range of packet lengths. The mean
// lengths of multi-packet records understate that range, unless nearly all of them are equal.
func (s *matchSearch) lengthsKnown() bool {
	singles := filterSamples(s.attack, func(p *annotatedSample) bool { return p.Count == 1 })
	if len(singles) >= minLengthSamples || 2*len(singles) > len(s.attack) {
		return true
	}
	_, same := dominantKey(s.attack, func(p *annotatedSample) uint32 { return p.Length })
	return same > uniformLengthShare && len(s.attack) >= minUniformLengthSamples
}

// bestNarrowedCandidate returns the candidate with the additional condition that spares the most legitimate
// traffic for the least excess. It first tries conditions that give up almost no excess. It returns
// false if no condition is worthwhile.
func (s *matchSearch) bestNarrowedCandidate() (candidateMatch, bool) {
	var histograms [noField]histogram
	for f := range noField {
		if s.canUseComponent(s.componentFor(f)) {
			histograms[f] = s.histogram(f)
		}
	}
	clean := s.sparesBaseline()
	for _, price := range []float64{lowCutPrice, mediumCutPrice, highCutPrice} {
		best, most := s.candidateMatch, 0.0
		offer := func(b candidateMatch, removed bin) {
			if score := price*removed.cost - removed.gain - sourceRulePenalty*float64(len(b.sources)-len(s.sources)); score > most {
				best, most = b, score
			}
		}
		for f, h := range histograms {
			offer(s.excludeLegitimateValues(headerField(f), h, price))
		}
		if s.canUseComponent(flowspec.TCPFlags) {
			s.offerFlagConditions(offer)
		}
		mayAddSources := s.rulesLeft > 0 && s.sources == nil && s.canUseComponent(flowspec.SourcePrefix)
		if !clean && mayAddSources {
			s.offerSourceConditions(offer)
		}
		if most > 0 || clean {
			return best, most > 0
		}
	}
	return s.candidateMatch, false
}

// excludeLegitimateValues returns the candidate without the values of field f that are typical of legitimate
// traffic, and the totals of the traffic that this excludes.
func (s *matchSearch) excludeLegitimateValues(f headerField, h histogram, price float64) (candidateMatch, bin) {
	selected := h.padRanges(h.selectBestRanges(s.allowedValues(f), selectionPenalties{cost: price, span: price/cutRangeDivisor + 1/sumSamples(s.attack).sampled}), s.allowedValues(f), s.independentObservations(f))
	kept := h.sumWithin(selected...)
	var removed bin
	for _, gap := range s.allowedValues(f).withoutSubset(selected) {
		in := h.sumWithin(gap)
		restored := mergeRanges(append(slices.Clone(selected), gap))
		_, operators := restored.size()
		switch {
		case isSignificantSplit(kept, in):
			removed.add(in)
		case operators <= flowspec.MaxSafeValues:
			selected = restored
		case in.usual > 0:
			return s.candidateMatch, bin{}
		default:
			removed.add(in)
		}
	}
	if !s.canExpress(f, selected) {
		return s.candidateMatch, bin{}
	}
	b := s.candidateMatch
	b.ranges[f] = selected
	return b, removed
}

// offerFlagConditions calls the function offer for each statistically significant condition on up to
// maxCutFlags further TCP flags.
func (s *matchSearch) offerFlagConditions(offer func(candidateMatch, bin)) {
	h := newHistogram(s.sampleBins(func(p *annotatedSample) uint16 { return p.TCPFlags & signatureTCPFlags }))
	for mask := uint16(1); mask <= signatureTCPFlags; mask++ {
		if mask&(s.flagsSet|s.flagsClear) != 0 || mask&^s.capabilities.flags != 0 || bits.OnesCount16(mask) > maxCutFlags {
			continue
		}
		for set := range mask + 1 {
			if set&^mask != 0 || (set != mask && !s.capabilities.negation) {
				continue
			}
			var kept, removed bin
			for _, b := range h {
				if uint16(b.value)&mask == set {
					kept.add(b)
				} else {
					removed.add(b)
				}
			}
			if isSignificantSplit(kept, removed) {
				b := s.candidateMatch
				b.flagsSet, b.flagsClear = b.flagsSet|set, b.flagsClear|mask&^set
				offer(b, removed)
			}
		}
	}
}
