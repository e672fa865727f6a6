package signature

import (
	"cmp"
	"maps"
	"net/netip"
	"slices"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/policy/space"
)

const (
	// minHeavySourceSamples is the number of sampled packets that distinguish a source network from
	// randomly spoofed addresses.
	heavySamples = 4
	// minHeavySourceShare is the share of a flood that a source must send to be worth its own rule.
	heavyShare = 0.003
	// minKnownNetworkSamples and minKnownNetworkShare are the number of baseline samples and the
	// share of the baseline from which a source network counts as known. The share excludes
	// networks in which widely scattered clients coincide by chance.
	knownSamples = 2
	knownShare   = 0.02
)

// prefixLengths holds the prefix length of a source network for IPv4 and for IPv6.
type prefixLengths struct{ ipv4, ipv6 int }

// heaviestSources returns up to limit source networks of at most the given size that send the most
// excess, the heaviest first. It omits protected sources and sources that the baseline knows,
// because an attacker can spoof them.
func (s *search) heaviestSources(size prefixLengths, limit int) []netip.Prefix {
	type group struct {
		prefix netip.Prefix
		gain   float64
	}
	members := map[netip.Prefix][]*point{}
	for _, p := range s.attack {
		network := p.network(size.ipv4, size.ipv6)
		members[network] = append(members[network], p)
	}
	total := sum(s.attack).gain
	var groups []group
	for network, points := range members {
		t := sum(points)
		if t.gain >= heavyShare*total && t.sampled >= heavySamples {
			groups = append(groups, group{shrink(network, points), t.gain})
		}
	}
	slices.SortFunc(groups, func(a, b group) int {
		return cmp.Or(cmp.Compare(b.gain, a.gain), a.prefix.Addr().Compare(b.prefix.Addr()))
	})
	var out []netip.Prefix
	for _, g := range groups {
		if len(out) < limit && !s.knows(g.prefix) && !s.protected(g.prefix) {
			out = append(out, g.prefix)
		}
	}
	return out
}

// sharesClientNetworks reports whether the flood comes from the same networks as a service's
// clients. Rules for some of these networks could then spare the few sampled clients by chance, and
// still block the others.
func (s *search) amongClients(size prefixLengths, clients []*point) bool {
	heavy := space.Fewest(s.heaviestSources(size, len(s.attack)))
	var inside, all float64
	for _, p := range filter(clients, func(p *point) bool { return !p.assumed }) {
		all += p.evidence
		if slices.ContainsFunc(heavy, func(network netip.Prefix) bool { return network.Contains(p.Src) }) {
			inside += p.evidence
		}
	}
	return inside > fringeShare*all
}

func namesSource(m flowspec.Match) bool {
	_, named := m.Source()
	return named
}

// sourcePrefixLengths returns the prefix lengths that source rules may use, from an operator's
// allocation down to a single host.
func sourceSizes() []prefixLengths { return []prefixLengths{{16, 32}, {20, 48}, {24, 64}, {32, 128}} }

// offerSourceCuts calls offer with the heaviest source networks of each prefix length, if they send
// most of the excess and the cut is statistically significant.
func (s *search) cutSources(offer func(box, bin)) {
	if s.shareOfLargest(sourceSizes()[0], s.room) < mostly {
		// Smaller networks would cover even less of the excess.
		return
	}
	for _, size := range sourceSizes() {
		b := s.box
		b.sources = s.heaviestSources(size, s.room)
		if len(b.sources) == 0 {
			continue
		}
		const (
			inside  = 0 // bin of the samples that b contains
			outside = 1
		)
		var sides [2]bin
		bins := s.bins(func(p *point) uint16 {
			if b.contains(p) {
				return inside
			}
			return outside
		})
		for _, one := range bins {
			sides[one.value].add(one)
		}
		if sides[inside].gain >= mostly && significant(sides[inside], sides[outside]) {
			offer(b, sides[outside])
		}
	}
}

// shareOfHeaviestNetworks returns the share of the excess that comes from the n heaviest source
// networks of the given size.
func (s *search) shareOfLargest(size prefixLengths, n int) (share float64) {
	gains := map[netip.Prefix]float64{}
	for _, p := range s.attack {
		gains[p.network(size.ipv4, size.ipv6)] += p.gain
	}
	sorted := slices.Sorted(maps.Values(gains))
	for _, gain := range sorted[max(len(sorted)-n, 0):] {
		share += gain
	}
	return share / sum(s.attack).gain
}

// isKnownSource reports whether baseline traffic within the candidate comes from the prefix. One
// sample is enough for a single host, whereas a network needs about minServiceFlows samples.
func (s *search) knows(sources netip.Prefix) bool {
	seen := 0.0
	for _, p := range s.usual {
		if sources.Contains(p.Src) {
			seen += p.evidence
		}
	}
	return seen > serviceFlows-0.5 || (seen > 0 && sources.IsSingleIP())
}

// shrinkToSources returns the longest prefix within n that contains nearly all of the samples'
// sources. It returns n if there are only a few samples from several sources, because those could
// fall into one half by chance. It may reorder the samples.
func shrink(n netip.Prefix, points []*point) netip.Prefix {
	const enoughSamples = 8
	if sum(points).sampled < enoughSamples && countSources(points) > 1 {
		return n
	}
	slices.SortStableFunc(points, func(a, b *point) int { return a.Src.Compare(b.Src) })
	median := points[len(points)/2].Src
	for n.Bits() < median.BitLen() {
		half := netip.PrefixFrom(median, n.Bits()+1).Masked()
		if share(points, func(p *point) bool { return half.Contains(p.Src) }) < 0.97 {
			break
		}
		n = half
	}
	return n
}

// knownNetworks returns the networks of the given size from which the baseline samples repeatedly
// come. It returns nil if these networks account for too little of the traffic, as when clients are
// spread over the whole Internet.
func knownNetworks(usual []*point, size prefixLengths) (known []netip.Prefix) {
	evidence := map[netip.Prefix]float64{}
	var all, recurring float64
	for _, p := range usual {
		if !p.assumed {
			evidence[p.network(size.ipv4, size.ipv6)] += p.evidence
			all += p.evidence
		}
	}
	for network, seen := range evidence {
		if seen > knownSamples-0.5 && seen >= knownShare*all {
			known = append(known, network)
			// The first sample from a network is no evidence that the network recurs.
			recurring += seen - 1
		}
	}
	if recurring <= causeShare*all {
		return nil
	}
	return known
}

// unknownSourcePrefixes returns up to limit prefixes, the largest first, that contain sources of
// the excess and overlap neither the known networks nor protected addresses. No prefix is longer
// than size.
func (s *search) strangers(known []netip.Prefix, size prefixLengths, limit int) []netip.Prefix {
	if len(known) == 0 {
		return nil
	}
	var out []netip.Prefix
	var visit func(p netip.Prefix, points []*point)
	visit = func(p netip.Prefix, points []*point) {
		if len(points) == 0 {
			return
		}
		if !slices.ContainsFunc(known, p.Overlaps) && !s.protected(p) {
			out = append(out, p)
			return
		}
		if p.Bits() >= points[0].network(size.ipv4, size.ipv6).Bits() {
			return
		}
		low, high := space.Halves(p)
		for _, half := range []netip.Prefix{low, high} {
			visit(half, filter(points, func(p *point) bool { return half.Contains(p.Src) }))
		}
	}
	visit(s.attack[0].network(0, 0), s.attack)
	slices.SortStableFunc(out, func(a, b netip.Prefix) int { return a.Bits() - b.Bits() })
	return out[:min(len(out), limit)]
}
