package signature

import (
	"math"
	"math/bits"
	"net/netip"
	"slices"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/flow/missingfields"
)

// search narrows a box around the excess of one class until it spares the baseline.
//
// Two steps alternate. Tightening fits the box to the excess, which also spares services that were never sampled. A cut gives up
// values that legitimate traffic uses. Each cut must be statistically significant: otherwise a box could thread between the samples
// of a service that the flood imitates.
type search struct {
	box
	attack, usual []*point // inside the box
	lost          []*point // legitimate traffic that earlier signatures match
	abilities     *abilities
	protected     func(netip.Prefix) bool
	barred        []flowspec.ComponentType // get no further condition
	unknown       missingfields.Fields     // that the excess lacks
	room          int                      // rules left
	selective     bool                     // a cut gave up part of the excess
}

const (
	maxCuts = 10
	// nearlyAll is the share of the excess that must agree for a condition to count as free.
	nearlyAll = 0.99
	// fewUnknown is the share of the excess that may lack a field without barring conditions on it.
	fewUnknown = 0.04
)

// newSearch returns a search for the excess of one class, without conditions.
func (d *derivation) newSearch(c class, excess, usual []*point) search {
	inClass := func(p *point) bool { return p.class() == c }
	s := search{box: box{class: c, slack: d.slack}, attack: filter(excess, inClass), usual: filter(usual, inClass)}
	s.abilities = &d.abilities
	// Nodes would read an IPv4-mapped source as IPv4.
	s.protected = func(p netip.Prefix) bool { return p.Addr().Is4In6() || (d.Protected != nil && d.Protected(p)) }
	for _, f := range []missingfields.Fields{missingfields.TCPFlags, missingfields.Length} {
		if share(s.attack, func(p *point) bool { return p.Unknown.Has(f) }) > fewUnknown {
			s.unknown |= f
		}
	}
	return s
}

// run returns the finished search, and whether its box spares the baseline.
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

func (s search) inside(b box) search {
	s.box = b
	s.attack = filter(s.attack, b.contains)
	s.usual = filter(s.usual, b.contains)
	return s
}

func (s *search) clean() bool {
	_, bearable := loss(slices.Concat(s.lost, s.usual))
	// Picking the values with the fewest baseline samples understates the loss.
	own, _ := loss(s.usual)
	return bearable && (!s.selective || own < maxLoss/4)
}

// usable reports whether the routers can match a component, and the samples show what it is for the excess.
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

// sidestep leaves the ports around thinly sampled services out of a box with random ports. One sample is too little for a cut, but
// sparing its neighbourhood lets next to nothing of the flood pass. Usual is the baseline of the box's class, whatever its lengths.
func (s *search) sidestep(usual []*point) {
	const (
		reach    = 64   // services use blocks of adjacent ports
		mostCost = 0.03 // of the excess, as a few samples show it
	)
	if !s.ports || s.narrow() {
		return
	}
	portsOnly := s.box
	portsOnly.ranges[length] = nil
	exposed := filter(usual, func(p *point) bool { return !p.assumed && portsOnly.contains(p) })
	for f := range length {
		best, share := densest(exposed, f, reach)
		// The ports of clients are everywhere, and so no neighbourhood of theirs has a large share.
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

// densest returns the values of a field within reach of one point that hold most of the points' evidence, and that share.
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

// bins returns a bin for each attack point, then for each usual point. All services cost the same, whatever their size.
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

func (s *search) histogram(f field) histogram {
	bins := s.bins(func(p *point) uint16 { return p.value(f) })
	out := bins[:len(s.attack)]
	for i, p := range s.usual {
		b := bins[len(s.attack)+i]
		if p.service.side == f {
			b.usual *= wellSampled // one sample is proof of a service's own port
		}
		if f != length || !p.Unknown.Has(missingfields.Length) {
			out = append(out, b)
		}
	}
	// A sample whose length is uncertain can be inside the box with a value outside of it.
	allowed := s.allowed(f)
	return newHistogram(slices.DeleteFunc(out, func(b bin) bool { return allowed.index(uint16(b.value)) < 0 }))
}

// tighten adds the conditions that nearly all of the excess meets.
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
	// A flood with random ports and sizes has little else to set it apart from unsampled services on system ports.
	if s.ports && !slices.ContainsFunc(b.ranges[:], func(r spans) bool { return len(r) > 0 && r[0].lo == r[0].hi }) {
		for f := range length {
			if b.ranges[f] == nil && s.usable(s.component(f)) && share(s.attack, func(p *point) bool { return p.value(f) >= firstUserPort }) > 0.97 {
				b.ranges[f] = s.orPresent(f, spans{{firstUserPort, 65535}})
			}
		}
	}
	*s = s.inside(b)
}

// fit returns the values of a field that the excess uses, or the present condition if that is not much wider.
func (s *search) fit(f field) spans {
	domain := 65536.0
	if f == length {
		domain = 1500
	} else if s.icmp {
		domain = 8 // types and codes are names: a range of them means little
	}
	h := s.histogram(f)
	fitted, independent := h.peaks(), s.independent(f)
	if f != length && s.ports && independent < minSamples/2 {
		// The ports of a few flows change with the next flow, unless all share one.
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

// independent returns the number of independent observations of a field in the excess.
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

// lengthsKnown reports whether the records show the range of packet lengths. The means of long flows understate it, unless all are equal.
func (s *search) lengthsKnown() bool {
	singles := filter(s.attack, func(p *point) bool { return p.Count == 1 })
	if len(singles) >= minSamples || 2*len(singles) > len(s.attack) {
		return true
	}
	_, same := mode(s.attack, func(p *point) uint32 { return p.Length })
	return same > 0.9 && len(s.attack) > 2
}

// cut returns the box with the condition that spares most legitimate traffic for the least excess. It tries nearly free ones first.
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

// cutValues returns the box without the values of a field that are typical of legitimate traffic, and what that removes.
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

// cutFlags offers each condition on up to three more TCP flags.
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
