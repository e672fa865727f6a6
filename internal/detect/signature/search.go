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
type search struct {
	box
	// attack and usual are the excess samples and the baseline samples that the candidate contains.
	attack, usual []*point
	// lost holds the baseline samples that earlier signatures match.
	lost      []*point
	abilities *abilities
	protected func(netip.Prefix) bool
	// barred lists the component types on which the search must add no condition.
	barred []flowspec.ComponentType
	// unknownFields is the set of fields that too many excess samples lack.
	unknown missingfields.Fields
	room    int // number of rules that may still be added
	// selective is true if a cut has excluded more than a tenth of the excess.
	selective bool
}

const (
	maxCuts = 10
	// nearlyAll is the share of the excess that must meet a condition for the condition to be added
	// at no cost.
	nearlyAll = 0.99
	// maxUnknownShare is the largest share of the excess that may lack a field if conditions on
	// that field are to be used.
	fewUnknown = 0.04
)

// newSearch returns a search for the excess of packet class c. Its candidate has no conditions yet.
func (d *derivation) newSearch(c class, excess, usual []*point) search {
	inClass := func(p *point) bool { return p.class() == c }
	s := search{box: box{class: c, slack: d.slack}, attack: filter(excess, inClass), usual: filter(usual, inClass)}
	s.abilities = &d.abilities
	// Nodes would read an IPv4-mapped source prefix as IPv4, so such prefixes count as protected.
	s.protected = func(p netip.Prefix) bool { return p.Addr().Is4In6() || (d.Protected != nil && d.Protected(p)) }
	for _, f := range []missingfields.Fields{missingfields.TCPFlags, missingfields.Length} {
		if share(s.attack, func(p *point) bool { return p.Unknown.Has(f) }) > fewUnknown {
			s.unknown |= f
		}
	}
	return s
}

// run performs the search and returns its final state. It also reports whether the resulting
// candidate spares the baseline.
func (s search) run() (search, bool) {
	start := s
	s.tighten()
	for range maxCuts {
		if worst, _ := loss(s.usual); worst < maxLoss/5 && s.clean() {
			break
		}
		next, ok := s.cut()
		if !ok {
			break
		}
		before := sum(s.attack).gain
		s = s.inside(next)
		s.selective = s.selective || sum(s.attack).gain < 0.9*before
		s.tighten()
	}
	if len(s.attack) == 0 || !s.clean() {
		return s, false
	}
	start.selective = s.selective
	// A later cut may have made an earlier one unnecessary.
	for f := range noField {
		b := s.box
		b.ranges[f] = nil
		if wider := start.inside(b); sum(wider.attack).gain > 1.01*sum(s.attack).gain {
			if wider.tighten(); wider.clean() && sum(wider.attack).gain > sum(s.attack).gain {
				s = wider
			}
		}
	}
	s.sidestep(start.usual)
	return s, true
}

// restrictedTo returns a copy of the search that has candidate b and only the samples that b
// contains.
func (s search) inside(b box) search {
	s.box = b
	s.attack = filter(s.attack, b.contains)
	s.usual = filter(s.usual, b.contains)
	return s
}

// sparesBaseline reports whether every service can tolerate the loss from the candidate and the
// earlier signatures together.
func (s *search) clean() bool {
	_, bearable := loss(slices.Concat(s.lost, s.usual))
	// Choosing the values with the fewest baseline samples understates the true loss, so a
	// selective search must meet a stricter bound.
	own, _ := loss(s.usual)
	return bearable && (!s.selective || own < maxLoss/4)
}

// canUseComponent reports whether the search may add a condition of type t. The type must not be
// barred, all routers must support it, and the excess samples must show its value.
func (s *search) usable(t flowspec.ComponentType) bool {
	if slices.Contains(s.barred, t) {
		return false
	}
	switch t {
	case flowspec.TCPFlags:
		hasTCPHeader := s.ports && s.protocol == protoTCP
		return s.abilities.has(t) && hasTCPHeader && !s.unknown.Has(missingfields.TCPFlags)
	case flowspec.PacketLength:
		return s.abilities.has(t) && !s.unknown.Has(missingfields.Length)
	default:
		return s.abilities.has(t)
	}
}

// excludeSparseServicePorts removes the ports around a sparsely sampled service from a candidate
// with random ports. One sample is too little evidence for a cut, but sparing the nearby ports lets
// almost none of the flood pass. The usual argument holds the baseline samples of the candidate's
// class, of any length.
func (s *search) sidestep(usual []*point) {
	const (
		// reach is the number of ports to spare on each side, because services use blocks of
		// adjacent ports.
		reach = 64
		// mostCost is the largest share of the sampled excess that may be given up.
		mostCost = 0.03
	)
	if !s.ports || s.narrow() {
		return
	}
	portsOnly := s.box
	portsOnly.ranges[length] = nil
	exposed := filter(usual, func(p *point) bool { return !p.assumed && portsOnly.contains(p) })
	for f := range length {
		best, share := densest(exposed, f, reach)
		// Client ports are spread over the whole range, so no block of them has a large share.
		if share < causeShare || !s.usable(s.component(f)) {
			continue
		}
		b := s.box
		b.ranges[f] = s.orPresent(f, s.allowed(f).minus(best))
		narrower := s.inside(b)
		_, operators := b.ranges[f].size()
		if len(b.ranges[f]) > 0 && operators <= flowspec.MaxSafeValues && sum(narrower.attack).gain >= (1-mostCost)*sum(s.attack).gain {
			*s = narrower
		}
	}
}

// densestRange finds the interval of width reach in field f that holds the most evidence. It
// returns that interval, extended by reach on both sides, and its share of the samples' evidence.
func densest(points []*point, f field, reach int32) (best span, share float64) {
	sorted := slices.SortedFunc(slices.Values(points), func(a, b *point) int { return int(a.value(f)) - int(b.value(f)) })
	var all, inside, most float64
	first := 0
	for _, p := range sorted {
		all += p.evidence
		inside += p.evidence
		for int32(p.value(f))-int32(sorted[first].value(f)) > reach {
			inside -= sorted[first].evidence
			first++
		}
		if inside > most {
			most = inside
			best = span{max(int32(sorted[first].value(f))-reach, 0), min(int32(p.value(f))+reach, math.MaxUint16)}
		}
	}
	if all == 0 {
		return best, 0
	}
	return best, most / all
}

// bins returns one bin for each attack sample, followed by one for each baseline sample. Costs are
// normalized so that all services weigh the same, regardless of their rates.
func (s *search) bins(value func(*point) uint16) []bin {
	out := make([]bin, 0, len(s.attack)+len(s.usual))
	gain := sum(s.attack).gain
	cost := 0.0
	for _, p := range s.attack {
		out = append(out, bin{value: int32(value(p)), gain: p.gain / gain, attack: float64(min(p.Count, minSamples))})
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
func (s *search) histogram(f field) histogram {
	bins := s.bins(func(p *point) uint16 { return p.value(f) })
	out := bins[:len(s.attack)]
	for i, p := range s.usual {
		b := bins[len(s.attack)+i]
		if p.service.side == f {
			b.usual *= wellSampled // One sample is enough to prove a service's own port.
		}
		if f != length || !p.Unknown.Has(missingfields.Length) {
			out = append(out, b)
		}
	}
	// A sample with an uncertain length can be contained in the candidate although its exported
	// length is outside the allowed values.
	allowed := s.allowed(f)
	return newHistogram(slices.DeleteFunc(out, func(b bin) bool { return allowed.index(uint16(b.value)) < 0 }))
}

// tighten adds to the candidate the conditions that nearly all of the excess meets.
func (s *search) tighten() {
	if len(s.attack) == 0 {
		return
	}
	b := s.box
	for f := range noField {
		if s.usable(s.component(f)) && (f != length || s.lengthsKnown()) {
			b.ranges[f] = s.orPresent(f, s.fit(f))
		}
	}
	for flag := flowspec.FIN; flag <= flowspec.URG && s.usable(flowspec.TCPFlags); flag <<= 1 {
		set := share(s.attack, func(p *point) bool { return p.TCPFlags&flag != 0 })
		switch {
		case s.abilities.flags&flag == 0:
		case set >= nearlyAll:
			b.set |= flag
		case set <= 1-nearlyAll && s.abilities.negation:
			b.unset |= flag
		}
	}
	// Restrict a flood with random ports and sizes to the user ports. Little else separates it from
	// unsampled services on system ports.
	if s.ports && !slices.ContainsFunc(b.ranges[:], func(r spans) bool { return len(r) > 0 && r[0].lo == r[0].hi }) {
		for f := range length {
			if b.ranges[f] == nil && s.usable(s.component(f)) && share(s.attack, func(p *point) bool { return p.value(f) >= firstUserPort }) > 0.97 {
				b.ranges[f] = s.orPresent(f, spans{{firstUserPort, 65535}})
			}
		}
	}
	*s = s.inside(b)
}

// fitValues returns the values of field f that the excess uses. It returns the current condition
// instead if those values miss too much of the excess, or do not halve the allowed range.
func (s *search) fit(f field) spans {
	domain := 65536.0
	if f == length {
		domain = 1500
	} else if s.icmp {
		domain = 8 // ICMP types and codes are identifiers, so a range of them has little meaning.
	}
	h := s.histogram(f)
	fitted, independent := h.peaks(), s.independent(f)
	if f != length && s.ports && independent < minSamples/2 {
		// With only a few flows, the next flow will use other ports, unless all flows share one
		// port.
		if len(fitted) != 1 || independent < serviceFlows && fitted[0].hi >= firstUserPort {
			return s.ranges[f]
		}
	} else if fitted == nil {
		fitted = h.pad(h.best(s.allowed(f), prices{value: 0.05 / domain, span: min(0.004+3/independent, 0.2)}), s.allowed(f), independent)
	}
	values, _ := fitted.size()
	before, _ := s.allowed(f).size()
	if h.within(fitted...).gain < 0.95 || values > before/2 {
		return s.ranges[f]
	}
	return fitted
}

// independentObservations returns the number of independent observations of field f in the excess,
// at least 1. Samples of the same flow count only once for ports.
func (s *search) independent(f field) float64 {
	if f == length && !s.lengthsKnown() {
		return 1
	}
	n := 0.0
	for _, p := range s.attack {
		if f == length || !p.repeat {
			n++
		}
	}
	return max(n, 1)
}

// lengthsKnown reports whether the excess samples show the range of packet lengths. The mean
// lengths of multi-packet records understate that range, unless nearly all of them are equal.
func (s *search) lengthsKnown() bool {
	singles := filter(s.attack, func(p *point) bool { return p.Count == 1 })
	if len(singles) >= minSamples || 2*len(singles) > len(s.attack) {
		return true
	}
	_, same := mode(s.attack, func(p *point) uint32 { return p.Length })
	return same > 0.9 && len(s.attack) > 2
}

// bestCut returns the candidate with the additional condition that spares the most legitimate
// traffic for the least excess. It first tries conditions that give up almost no excess. It returns
// false if no condition is worthwhile.
func (s *search) cut() (box, bool) {
	var histograms [noField]histogram
	for f := range noField {
		if s.usable(s.component(f)) {
			histograms[f] = s.histogram(f)
		}
	}
	clean := s.clean()
	for _, price := range []float64{0.04, 0.25, 1} {
		best, most := s.box, 0.0
		offer := func(b box, removed bin) {
			if score := price*removed.cost - removed.gain - 0.002*float64(len(b.sources)-len(s.sources)); score > most {
				best, most = b, score
			}
		}
		for f, h := range histograms {
			offer(s.cutValues(field(f), h, price))
		}
		if s.usable(flowspec.TCPFlags) {
			s.cutFlags(offer)
		}
		mayAddSources := s.room > 0 && s.sources == nil && s.usable(flowspec.SourcePrefix)
		if !clean && mayAddSources {
			s.cutSources(offer)
		}
		if most > 0 || clean {
			return best, most > 0
		}
	}
	return s.box, false
}

// cutValues returns the candidate without the values of field f that are typical of legitimate
// traffic, and the totals of the traffic that this excludes.
func (s *search) cutValues(f field, h histogram, price float64) (box, bin) {
	selected := h.pad(h.best(s.allowed(f), prices{cost: price, span: price/50 + 1/sum(s.attack).sampled}), s.allowed(f), s.independent(f))
	kept := h.within(selected...)
	var removed bin
	for _, gap := range s.allowed(f).without(selected) {
		in := h.within(gap)
		restored := union(append(slices.Clone(selected), gap))
		_, operators := restored.size()
		switch {
		case significant(kept, in):
			removed.add(in)
		case operators <= flowspec.MaxSafeValues:
			selected = restored
		case in.usual > 0:
			return s.box, bin{}
		default:
			removed.add(in)
		}
	}
	if !s.expressible(f, selected) {
		return s.box, bin{}
	}
	b := s.box
	b.ranges[f] = selected
	return b, removed
}

// offerFlagCuts calls offer for each statistically significant condition on up to three further TCP
// flags.
func (s *search) cutFlags(offer func(box, bin)) {
	h := newHistogram(s.bins(func(p *point) uint16 { return p.TCPFlags & tcpFlags }))
	for mask := uint16(1); mask <= tcpFlags; mask++ {
		if mask&(s.set|s.unset) != 0 || mask&^s.abilities.flags != 0 || bits.OnesCount16(mask) > 3 {
			continue
		}
		for set := range mask + 1 {
			if set&^mask != 0 || (set != mask && !s.abilities.negation) {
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
			if significant(kept, removed) {
				b := s.box
				b.set, b.unset = b.set|set, b.unset|mask&^set
				offer(b, removed)
			}
		}
	}
}
