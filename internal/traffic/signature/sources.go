package signature

import (
	"cmp"
	"maps"
	"net/netip"
	"slices"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/policy/space"
)

// prefixLengths holds the prefix length of a source network for IPv4 and for IPv6.
type prefixLengths struct{ ipv4, ipv6 int }

// heaviestSources returns the source networks of at most the given size that send the most excess,
// the heaviest first, up to the given limit. It omits protected sources and sources that appear in
// the baseline, because an attacker can spoof them.
func (s *matchSearch) heaviestSources(size prefixLengths, limit int) []netip.Prefix {
	type group struct {
		prefix netip.Prefix
		gain   float64
	}
	members := map[netip.Prefix][]*annotatedSample{}
	for _, p := range s.attack {
		network := p.sourceNetwork(size.ipv4, size.ipv6)
		members[network] = append(members[network], p)
	}
	total := sumSamples(s.attack).gain
	var groups []group
	for network, samples := range members {
		t := sumSamples(samples)
		if t.gain >= minHeavySourceShare*total && t.sampled >= minHeavySourceSamples {
			groups = append(groups, group{shrinkToSources(network, samples), t.gain})
		}
	}
	slices.SortFunc(groups, func(a, b group) int {
		return cmp.Or(cmp.Compare(b.gain, a.gain), a.prefix.Addr().Compare(b.prefix.Addr()))
	})
	var out []netip.Prefix
	for _, g := range groups {
		if len(out) < limit && !s.isKnownSource(g.prefix) && !s.protected(g.prefix) {
			out = append(out, g.prefix)
		}
	}
	return out
}

// sharesClientNetworks reports whether the flood comes from the same networks as a service's
// clients. Rules for some of these networks could then spare the few sampled clients by chance, and
// still block the others.
func (s *matchSearch) sharesClientNetworks(size prefixLengths, clients []*annotatedSample) bool {
	heavy := space.Fewest(s.heaviestSources(size, len(s.attack)))
	var inside, all float64
	for _, p := range filterSamples(clients, func(p *annotatedSample) bool { return !p.assumed }) {
		all += p.evidence
		if slices.ContainsFunc(heavy, func(network netip.Prefix) bool { return network.Contains(p.Src) }) {
			inside += p.evidence
		}
	}
	return inside > maxSharedClientShare*all
}

func hasSourcePrefix(m flowspec.Match) bool {
	_, named := m.Source()
	return named
}

// sourcePrefixLengths returns the prefix lengths that source rules may use, from an operator's
// allocation down to a single host.
func sourcePrefixLengths() []prefixLengths {
	return []prefixLengths{{16, 32}, {20, 48}, {24, 64}, {32, 128}}
}

// offerSourceConditions proposes restricting the candidate to the heaviest source networks. It calls the
// function offer for each prefix length at which these networks send most of the excess and the
// restriction is statistically significant.
func (s *matchSearch) offerSourceConditions(offer func(candidateMatch, bin)) {
	if s.shareOfHeaviestNetworks(sourcePrefixLengths()[0], s.rulesLeft) < minSourceCutShare {
		// Smaller networks would cover even less of the excess.
		return
	}
	for _, size := range sourcePrefixLengths() {
		b := s.candidateMatch
		b.sources = s.heaviestSources(size, s.rulesLeft)
		if len(b.sources) == 0 {
			continue
		}
		const (
			inside  = 0 // bin of the samples that b contains
			outside = 1
		)
		var sides [2]bin
		bins := s.sampleBins(func(p *annotatedSample) uint16 {
			if b.contains(p) {
				return inside
			}
			return outside
		})
		for _, one := range bins {
			sides[one.value].add(one)
		}
		if sides[inside].gain >= minSourceCutShare && isSignificantSplit(sides[inside], sides[outside]) {
			offer(b, sides[outside])
		}
	}
}

// shareOfHeaviestNetworks returns the share of the excess that comes from the n heaviest source
// networks of the given size.
func (s *matchSearch) shareOfHeaviestNetworks(size prefixLengths, n int) (share float64) {
	gains := map[netip.Prefix]float64{}
	for _, p := range s.attack {
		gains[p.sourceNetwork(size.ipv4, size.ipv6)] += p.gain
	}
	sorted := slices.Sorted(maps.Values(gains))
	for _, gain := range sorted[max(len(sorted)-n, 0):] {
		share += gain
	}
	return share / sumSamples(s.attack).gain
}

// isKnownSource reports whether baseline traffic within the candidate comes from the prefix. One
// sample is enough for a single host, whereas a network needs minKnownSourceSamples.
func (s *matchSearch) isKnownSource(sources netip.Prefix) bool {
	seen := 0.0
	for _, p := range s.usual {
		if sources.Contains(p.Src) {
			seen += p.evidence
		}
	}
	return seen > minKnownSourceSamples-evidenceRounding || (seen > 0 && sources.IsSingleIP())
}

// shrinkToSources returns the longest prefix within n that contains nearly all of the samples'
// sources. It returns n if there are only a few samples from several sources, because those could
// fall into one half by chance. It may reorder the samples.
func shrinkToSources(n netip.Prefix, samples []*annotatedSample) netip.Prefix {
	if sumSamples(samples).sampled < minShrinkSamples && countSources(samples) > 1 {
		return n
	}
	slices.SortStableFunc(samples, func(a, b *annotatedSample) int { return a.Src.Compare(b.Src) })
	median := samples[len(samples)/2].Src
	for n.Bits() < median.BitLen() {
		half := netip.PrefixFrom(median, n.Bits()+1).Masked()
		if excessShare(samples, func(p *annotatedSample) bool { return half.Contains(p.Src) }) < minShrunkShare {
			break
		}
		n = half
	}
	return n
}

// knownNetworks returns the networks of the given size from which the baseline samples repeatedly
// come. It returns nil if these networks account for too little of the traffic, as when clients are
// spread over the whole Internet.
func knownNetworks(usual []*annotatedSample, size prefixLengths) (known []netip.Prefix) {
	evidence := map[netip.Prefix]float64{}
	var all, recurring float64
	for _, p := range usual {
		if !p.assumed {
			evidence[p.sourceNetwork(size.ipv4, size.ipv6)] += p.evidence
			all += p.evidence
		}
	}
	for network, seen := range evidence {
		if seen > minKnownNetworkSamples-evidenceRounding && seen >= minKnownNetworkShare*all {
			known = append(known, network)
			// The first sample from a network is no evidence that the network recurs.
			recurring += seen - 1
		}
	}
	if recurring <= minRecurringNetworkShare*all {
		return nil
	}
	return known
}

// unknownSourcePrefixes returns prefixes that contain sources of the excess, and overlap neither
// the known networks nor protected addresses. It returns the largest first, up to the given limit.
// No prefix is longer than the argument size specifies.
func (s *matchSearch) unknownSourcePrefixes(known []netip.Prefix, size prefixLengths, limit int) []netip.Prefix {
	if len(known) == 0 {
		return nil
	}
	var out []netip.Prefix
	var visit func(p netip.Prefix, samples []*annotatedSample)
	visit = func(p netip.Prefix, samples []*annotatedSample) {
		if len(samples) == 0 {
			return
		}
		if !slices.ContainsFunc(known, p.Overlaps) && !s.protected(p) {
			out = append(out, p)
			return
		}
		if p.Bits() >= samples[0].sourceNetwork(size.ipv4, size.ipv6).Bits() {
			return
		}
		low, high := space.Halves(p)
		for _, half := range []netip.Prefix{low, high} {
			visit(half, filterSamples(samples, func(p *annotatedSample) bool { return half.Contains(p.Src) }))
		}
	}
	visit(s.attack[0].sourceNetwork(0, 0), s.attack)
	slices.SortStableFunc(out, func(a, b netip.Prefix) int { return a.Bits() - b.Bits() })
	return out[:min(len(out), limit)]
}
