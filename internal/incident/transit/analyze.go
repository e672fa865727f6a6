package transit

import (
	"cmp"
	"maps"
	"net/netip"
	"slices"

	"github.com/tidegate/tidegate/bgp/config/acl"
	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/traffic/signature"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/record"
	"github.com/tidegate/tidegate/policy/space"
)

const (
	// minFloodShare is the share of the circuit's capacity that a flood must offer to be listed.
	// Scans and backscatter stay far below it.
	minFloodShare = 0.01
	// minFloodSamples is the number of sampled packets that a flood must have. Fewer may be chance
	// matches of legitimate traffic.
	minFloodSamples = 10
	// minOwnerShare is the share of the capacity that the unfiltered excess toward one owner must
	// offer to get a derivation of its own. Package signature blames no less for a full circuit.
	minOwnerShare = 0.1
	// maxOwnerDerivations limits the time that an analysis spends on single owners.
	maxOwnerDerivations = 6
	// If less than impairedShare of the usual traffic arrives, the loss exceeds the sampling error
	// and the normal variation. Below collapsedShare, about twice the capacity is offered, which
	// senders with congestion control do not cause.
	impairedShare, collapsedShare = 0.8, 0.55
	// assumedBaselineSeconds is the length of the empty baseline that replaces an unknown one.
	// Package signature then assumes common services.
	assumedBaselineSeconds = 600
)

// analyzer holds the state of one call to History.Analyze.
type analyzer struct {
	*Input
	history           *History
	own               *addressSpace
	current, baseline []*sample
	usual             signature.Rate
	// capacity is the circuit's capacity, or the received rate if no capacity is stated.
	capacity float64
	full     bool
	// delivered is the share of the offered traffic that passes the circuit.
	delivered float64
	// filters holds the filters of each flood that has been covered so far.
	filters map[*trackedFlood][]Filter
	// unchecked holds the owners whose baseline was needed, but is unavailable.
	unchecked map[owner]bool
}

// Analyze finds the floods in the samples, adds them to the history, and returns them with filters
// for all remembered floods.
func (h *History) Analyze(in *Input) *Analysis {
	h.Expire(in.To)
	if version := in.State.DocumentsVersion(); version != h.documents {
		h.documents = version
		clear(h.harmed) // An owner may have gained a link or a prefix.
	}
	a := &analyzer{
		Input: in, history: h, own: newAddressSpace(in.State), delivered: 1,
		filters: map[*trackedFlood][]Filter{}, unchecked: map[owner]bool{},
	}
	a.current = a.own.annotateSamples(in.Current)
	a.baseline = a.own.annotateSamples(in.Baseline)
	a.usual = totalRate(a.baseline)
	received := totalRate(a.current).WireBits()
	a.capacity = cmp.Or(8*float64(in.Upstream.Capacity), received)
	// The samples show a full circuit sooner than polled counters do.
	a.full = in.Full || (in.Upstream.Capacity > 0 && received >= record.FullShare*a.capacity)
	if a.full {
		a.delivered = deliveredShare(a.current, a.baseline)
	}
	for _, family := range []flowspec.Family{flowspec.IPv4, flowspec.IPv6} {
		a.findSeparableFloods(family)
	}
	a.followTargetedFloods()
	for _, family := range []flowspec.Family{flowspec.IPv4, flowspec.IPv6} {
		a.findFloodsByOwner(family)
		a.findInseparableFloods(family)
	}
	out := &Analysis{
		Upstream: in.Upstream.Name, From: in.From, To: in.To, Since: h.since,
		Received: received, Capacity: 8 * float64(in.Upstream.Capacity), Usual: a.usual.WireBits(), HasBaseline: in.Baseline.Seconds > 0,
	}
	out.Filters = a.collectFilters()
	out.Floods = a.describeFloods()
	out.Unchecked = len(a.unchecked)
	out.Vectors = h.filteredVectors()
	out.Unexplained = received - a.delivered*out.Usual
	for _, f := range out.Floods {
		out.Unexplained -= f.Rate
	}
	out.Unexplained = max(out.Unexplained, 0)
	return out
}

// unfilteredSamples returns the current samples of a family that no filter matches so far.
func (a *analyzer) unfilteredSamples(family flowspec.Family) []*sample {
	return selectSamples(a.current, func(s *sample) bool { return !s.filtered && s.family() == family })
}

// circuitBaseline returns the circuit's usual traffic of one family.
func (a *analyzer) circuitBaseline(family flowspec.Family) signature.Window {
	return scaledWindow(selectSamples(a.baseline, func(s *sample) bool { return s.family() == family }), a.Baseline.Seconds, 1)
}

// derive searches the samples for signatures. A full circuit thins floods and usual traffic alike,
// so their rates are scaled up to those that the provider is offered.
func (a *analyzer) derive(current []*sample, baseline signature.Window, previous []flowspec.Match) signature.Result {
	others := a.usual.Plus(totalRate(a.own.annotateSamples(baseline)).Times(-1))
	others = signature.Rate{Bits: max(others.Bits, 0), Packets: max(others.Packets, 0)}
	in := signature.Input{
		Baseline: baseline, Current: scaledWindow(current, a.Current.Seconds, 1/a.delivered),
		Line: signature.Bottleneck{
			Transit: a.Upstream.Name, Full: a.full, Capacity: signature.Rate{Bits: a.capacity},
			Usual: a.usual, Neighbours: others, Elsewhere: others,
		},
		Health: signature.Healthy, Previous: previous, Without: acl.Lacking(),
	}
	switch {
	case baseline.Seconds == 0:
		in.Baseline.Seconds = assumedBaselineSeconds
		in.Learning = true
	case a.delivered < collapsedShare:
		in.Health = signature.Collapsed
	case a.delivered < impairedShare:
		in.Health = signature.Impaired
	}
	return signature.Derive(in)
}

// findSeparableFloods finds the floods whose matches spare the usual traffic of the whole circuit.
// It keeps the matches of earlier analyses where it can, so that the request does not change.
func (a *analyzer) findSeparableFloods(family flowspec.Family) {
	current := a.unfilteredSamples(family)
	var previous []flowspec.Match
	for _, f := range a.history.floods {
		if f.treatment == discardWidely && sampledPackets(unfilteredSamplesMatching(current, f.match)) >= minFloodSamples {
			previous = append(previous, f.match)
		}
	}
	result := a.derive(current, a.circuitBaseline(family), previous)
	a.addFloods(result.Matches(), current, discardWidely)
}

// followTargetedFloods looks for the remembered floods whose matches are valid only at their
// targets.
func (a *analyzer) followTargetedFloods() {
	for _, f := range slices.Clone(a.history.floods) {
		if f.treatment == discardAtTargets || f.treatment == limitAtTargets {
			atTargets := selectSamples(a.unfilteredSamples(f.match.Family), func(s *sample) bool { return containsAddress(f.targets, s.Dst) })
			a.addFloods([]flowspec.Match{f.match}, atTargets, f.treatment)
		}
	}
}

// findFloodsByOwner derives matches for the owners that still receive a large excess, from their
// own baselines. A flood may resemble the traffic of other customers, but not that of its victim.
func (a *analyzer) findFloodsByOwner(family flowspec.Family) {
	ownerOf := func(s *sample) owner { return s.owner }
	current := groupSamples(a.unfilteredSamples(family), ownerOf)
	usual := groupSamples(selectSamples(a.baseline, func(s *sample) bool { return s.family() == family }), ownerOf)
	excess := func(o owner) float64 {
		return totalRate(current[o]).WireBits()/a.delivered - totalRate(usual[o]).WireBits()
	}
	victims := slices.DeleteFunc(slices.Collect(maps.Keys(current)), func(o owner) bool { return excess(o) < minOwnerShare*a.capacity })
	slices.SortFunc(victims, func(x, y owner) int { return cmp.Compare(excess(y), excess(x)) })
	for _, o := range victims[:min(len(victims), maxOwnerDerivations)] {
		result := a.derive(current[o], a.baselineOf(o, family), nil)
		a.addFloods(result.Matches(), current[o], discardAtTargets)
	}
}

// findInseparableFloods examines the traffic that no discard matches, if it still fills the
// circuit. A rate limit that hits legitimate traffic is requested only against clearly hostile
// senders, and only if the usual traffic has collapsed. A peak of legitimate traffic meets neither
// condition.
func (a *analyzer) findInseparableFloods(family flowspec.Family) {
	remaining := totalRate(selectSamples(a.current, func(s *sample) bool { return !s.filtered }))
	if !a.full || remaining.WireBits()/a.delivered < record.FullShare*a.capacity {
		return
	}
	current := a.unfilteredSamples(family)
	result := a.derive(current, a.circuitBaseline(family), nil)
	// These signatures spare the circuit's usual traffic, but not that of each of their targets.
	a.addFloods(result.Matches(), current, limitAtTargets)
	rest := cmp.Or(result.Rest, &result)
	if rest.Verdict != signature.Inseparable {
		return
	}
	var limit signature.Proposal
	if n := len(rest.Proposals); n > 0 {
		limit = rest.Proposals[n-1] // A rate limit comes after a discard.
	}
	switch {
	case limit.Separable, len(limit.Matches) > 0 && rest.Hostile && a.delivered < collapsedShare:
		a.addFloods(limit.Matches, current, limitAtTargets)
	case rest.Hostile && a.delivered < impairedShare:
		protocol := flowspec.Match{Family: family, Components: []flowspec.Component{flowspec.Proto(rest.Protocol)}}
		a.addFloods([]flowspec.Match{protocol}, current, noFilter)
	}
}

// unfilteredSamplesMatching returns the samples that m may match, and that no filter matches so far.
func unfilteredSamplesMatching(samples []*sample, m flowspec.Match) []*sample {
	return selectSamples(samples, func(s *sample) bool { return !s.filtered && s.MayMatch(&m) })
}

// addFloods records one flood for each match and each kind of owner that it hits in the samples,
// and computes the floods' filters.
func (a *analyzer) addFloods(matches []flowspec.Match, samples []*sample, t treatment) {
	var found []*trackedFlood
	for _, m := range matches {
		var usual []*sample
		if t == limitAtTargets || t == noFilter {
			usual = unfilteredSamplesMatching(a.baseline, m)
		}
		hit := unfilteredSamplesMatching(samples, m)
		byKind := groupSamples(hit, func(s *sample) OwnerKind { return s.kind })
		for _, kind := range slices.Sorted(maps.Keys(byKind)) {
			targets := findTargets(byKind[kind], usual)
			flood := selectSamples(byKind[kind], func(s *sample) bool { return containsAddress(targets, s.Dst) })
			offered := totalRate(flood).WireBits() / a.delivered
			if sampledPackets(flood) >= minFloodSamples && offered >= minFloodShare*a.capacity {
				f := a.history.track(m, kind, t)
				a.updateFlood(f, flood, usual, targets)
				found = append(found, f)
			}
		}
	}
	for _, f := range found {
		a.filters[f] = a.filtersFor(f)
		for _, s := range unfilteredSamplesMatching(a.current, f.match) {
			s.filtered = slices.ContainsFunc(a.filters[f], func(one Filter) bool { return one.matches(s) })
		}
	}
}

// updateFlood assigns the samples to the flood, and records its current targets. The argument usual
// holds the baseline samples that the flood's match selects.
func (a *analyzer) updateFlood(f *trackedFlood, samples, usual []*sample, targets []netip.Prefix) {
	// A new target must receive this share of the flood to count as a move. The fringe of a carpet
	// bombing is sampled only now and then.
	const minMovedShare = 0.1
	f.rate = totalRate(samples)
	usualRate := totalRate(selectSamples(usual, func(s *sample) bool { return containsAddress(targets, s.Dst) }))
	for _, s := range samples {
		s.flood = f
		s.excess = s.rate.WireBits() * max(1-a.delivered*usualRate.Bits/f.rate.Bits, 0)
	}
	for network, toNetwork := range groupSamples(samples, (*sample).network) {
		isNew := len(f.targets) > 0 && !slices.ContainsFunc(f.targets, network.Overlaps)
		if isNew && totalRate(toNetwork).Bits >= minMovedShare*f.rate.Bits {
			f.moves++
			break
		}
	}
	f.lastSeen = a.To
	f.vectors = withVectorsOf(f.vectors, samples)
	f.examples = nil
	for i := 0; i < len(samples); i += 1 + len(samples)/maxExamples {
		f.examples = append(f.examples, samples[i].Sample)
	}
	f.currentTargets = targets
	f.targets = a.own.limitTargets(space.Fewest(slices.Concat(f.targets, targets)))
}

// describeFloods returns the floods that have current samples, the largest first.
func (a *analyzer) describeFloods() []Flood {
	byFlood := groupSamples(a.current, func(s *sample) *trackedFlood { return s.flood })
	var out []Flood
	for _, f := range a.history.floods {
		samples := byFlood[f]
		if len(samples) == 0 {
			continue
		}
		i := slices.IndexFunc(out, func(other Flood) bool { return other.Owner == f.kind && other.Match.Equal(f.match) })
		if i < 0 {
			i = len(out)
			out = append(out, Flood{Owner: f.kind, Match: f.match, Vector: dominantVector(samples)})
		}
		flood := &out[i]
		flood.Moving = flood.Moving || f.isMoving()
		flood.Targets = space.Fewest(slices.Concat(flood.Targets, f.currentTargets))
		for _, s := range samples {
			flood.Rate += s.excess
			if !s.filtered {
				flood.Unfiltered += s.excess
			}
			if s.owner.customer != "" {
				flood.Customers = append(flood.Customers, s.owner.customer)
			}
		}
		flood.Customers = slices.Clone(space.SortedSet(flood.Customers, cmp.Compare))
	}
	slices.SortStableFunc(out, func(x, y Flood) int { return cmp.Compare(y.Rate, x.Rate) })
	return out
}

// dominantVector returns the attack vector that most of the samples have.
func dominantVector(samples []*sample) attack.Vector {
	byVector := groupSamples(samples, func(s *sample) attack.Vector { return s.Vector() })
	return slices.MaxFunc(slices.Sorted(maps.Keys(byVector)), func(x, y attack.Vector) int { return len(byVector[x]) - len(byVector[y]) })
}

// IsOverloaded reports whether the samples of a short part of the analysed period show that floods
// fill a circuit with the given capacity. The rate alone is too uncertain in so few samples, so usual
// traffic must be missing too. That is how the provider's discards appear on our side.
func (a *Analysis) IsOverloaded(w signature.Window, capacity float64) bool {
	var total, usual float64
	for i := range w.Samples {
		s := &w.Samples[i]
		bits := rateOf(s, w.Seconds).WireBits()
		total += bits
		if !slices.ContainsFunc(a.Floods, func(f Flood) bool { return s.MayMatch(&f.Match) && containsAddress(f.Targets, s.Dst) }) {
			usual += bits
		}
	}
	return len(a.Floods) > 0 && capacity > 0 && total >= record.FullShare*capacity && usual < impairedShare*a.Usual
}
