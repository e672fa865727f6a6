package transit

import (
	"cmp"
	"math"
	"net/netip"
	"slices"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/traffic/signature"
	"github.com/tidegate/tidegate/policy/space"
)

const (
	// minTargetSamples is the number of sampled packets that shows that a network is attacked.
	minTargetSamples = 5
	// minHostSamples is the number of sampled packets from which a single address is listed instead
	// of its network, provided that such addresses receive hostsShare of the network's flood.
	minHostSamples, hostsShare = 20, 0.9
	// minCarpetShare is the share of a flood that the networks with few samples must receive
	// together to count as targets. Chance matches of legitimate traffic stay below it.
	minCarpetShare = 0.05
	// attackedGrowth is the factor by which matching traffic must exceed its usual rate at a
	// target.
	attackedGrowth = 2
	// maxExactTargets is the number of targets that get one filter each. More targets get covering
	// prefixes.
	maxExactTargets = 4
	// maxPrecautions limits the filters of a moving flood for address blocks that it has not hit.
	maxPrecautions = 8
	// maxRememberedTargets limits the memory of one flood. An IPv6 flood can hit a new network with
	// every packet.
	maxRememberedTargets = 2000
	// limitedUtilization is the share of the capacity that rate limits leave in use. It is below
	// policy.FullShare, so that the circuit stops counting as full.
	limitedUtilization = 0.85
)

func containsAddress(prefixes []netip.Prefix, a netip.Addr) bool {
	_, found := space.Holding(prefixes, hostPrefix(a))
	return found
}

// findTargets returns the attacked addresses, given the current and the usual samples that a match
// selects. If there is usual traffic, a target must receive clearly more than that.
func findTargets(current, usual []*sample) []netip.Prefix {
	before := groupSamples(usual, (*sample).network)
	var targets, sparse []netip.Prefix
	var sparseBits float64
	for network, samples := range groupSamples(current, (*sample).network) {
		rate := totalRate(samples)
		switch {
		case rate.Packets < attackedGrowth*totalRate(before[network]).Packets:
		case sampledPackets(samples) < minTargetSamples:
			sparse = append(sparse, network)
			sparseBits += rate.Bits
		default:
			targets = append(targets, hostsOrNetwork(network, samples)...)
		}
	}
	if len(usual) == 0 && sparseBits >= minCarpetShare*totalRate(current).Bits {
		targets = append(targets, sparse...)
	}
	return space.Fewest(targets)
}

// hostsOrNetwork returns the few addresses that receive nearly all of the samples, or else the
// whole network.
func hostsOrNetwork(network netip.Prefix, samples []*sample) []netip.Prefix {
	var hosts []netip.Prefix
	var bits float64
	for host, toHost := range groupSamples(samples, func(s *sample) netip.Prefix { return hostPrefix(s.Dst) }) {
		if sampledPackets(toHost) >= minHostSamples {
			hosts = append(hosts, host)
			bits += totalRate(toHost).Bits
		}
	}
	if len(hosts) > maxExactTargets || bits < hostsShare*totalRate(samples).Bits {
		return []netip.Prefix{network}
	}
	return hosts
}

// shrinkToTargets returns, for each block that overlaps the targets, the smallest prefix that contains all
// targets in the block. Both arguments must be minimal lists of CIDRs.
func shrinkToTargets(blocks, targets []netip.Prefix) []netip.Prefix {
	var out []netip.Prefix
	for _, block := range blocks {
		if inside := space.Intersect([]netip.Prefix{block}, targets); len(inside) > 0 {
			first, last := inside[0], inside[len(inside)-1]
			bits := min(first.Bits(), space.CommonBits(first.Addr(), last.Addr()))
			out = append(out, netip.PrefixFrom(first.Addr(), bits).Masked())
		}
	}
	return out
}

// coveringPrefixes returns a few prefixes that contain the targets. They exceed the network's own address
// space only by the targets themselves.
func (own *addressSpace) coveringPrefixes(targets []netip.Prefix) []netip.Prefix {
	return space.Fewest(slices.Concat(shrinkToTargets(own.all, targets), targets))
}

// limitTargets returns the targets, or at most maxRememberedTargets covering prefixes if there are
// more.
func (own *addressSpace) limitTargets(targets []netip.Prefix) []netip.Prefix {
	if len(targets) > maxRememberedTargets {
		targets = own.coveringPrefixes(targets)
	}
	return targets[:min(len(targets), maxRememberedTargets)]
}

// filtersFor returns the filters of one flood, without their rates and limits.
func (a *analyzer) filtersFor(f *trackedFlood) []Filter {
	if f.treatment == noFilter {
		return nil
	}
	wanted := f.targets
	if f.treatment == discardWidely && f.isMoving() {
		// The next target may be any address of the same kind.
		alike := slices.DeleteFunc(slices.Clone(a.own.byKind[f.kind]), func(p netip.Prefix) bool { return space.FamilyOf(p) != f.match.Family })
		wanted = space.Fewest(slices.Concat(wanted, alike))
	}
	covering := wanted
	if f.treatment == discardWidely && (f.isMoving() || len(wanted) > maxExactTargets) {
		covering = a.own.coveringPrefixes(wanted)
	}
	match, excluded := a.exemptServices(f, covering)
	if f.matchedShare(match) == 0 {
		return nil
	}
	destinations := shrinkToTargets(space.Subtract(covering, excluded), wanted)
	slices.SortStableFunc(destinations, func(x, y netip.Prefix) int { return x.Bits() - y.Bits() })
	var out []Filter
	precautions := 0
	for _, destination := range destinations {
		isAttacked := slices.ContainsFunc(f.targets, destination.Overlaps)
		if !isAttacked {
			precautions++
		}
		if isAttacked || precautions <= maxPrecautions {
			out = append(out, Filter{Destination: destination, Match: match})
		}
	}
	return out
}

func (f *Filter) matches(s *sample) bool {
	return f.Destination.Contains(s.Dst) && s.MayMatch(&f.Match)
}

// collectFilters returns the filters of all remembered floods, with their rates, limits and costs.
// It omits a filter if a discard contains it.
func (a *analyzer) collectFilters() []Filter {
	var all []Filter
	for _, f := range a.history.floods {
		filters, covered := a.filters[f]
		if !covered {
			filters = a.filtersFor(f)
		}
		for _, filter := range filters {
			if f.treatment == limitAtTargets {
				circuit := signature.Bottleneck{Capacity: signature.Rate{Bits: limitedUtilization * a.capacity}}
				filter.Limit = circuit.FreeCapacity(a.usual, f.rate)
			}
			all = append(all, filter)
		}
	}
	// Wider filters come first, so that the filters inside them are omitted.
	slices.SortStableFunc(all, func(x, y Filter) int {
		return cmp.Or(cmp.Compare(x.Limit, y.Limit), x.Destination.Bits()-y.Destination.Bits(), flowspec.Compare(x.Rule().Match, y.Rule().Match))
	})
	var discards, limits []Filter
	for _, filter := range all {
		contains := func(d Filter) bool {
			return space.Inside(filter.Destination, d.Destination) && filter.Match.Inside(d.Match)
		}
		switch {
		case slices.ContainsFunc(discards, contains):
		case filter.Limit == 0:
			discards = append(discards, filter)
		default:
			limits = append(limits, filter)
		}
	}
	for i := range limits {
		// The limits share the free capacity, and each also passes the usual traffic that it
		// matches.
		const megabit = 1e6
		limit := limits[i].Limit/float64(len(limits)) + totalRate(selectSamples(a.baseline, limits[i].matches)).Bits
		limits[i].Limit = math.Ceil(limit/megabit) * megabit
	}
	return slices.Concat(a.measureFilters(discards), a.measureFilters(limits))
}

// measureFilters sets the rates and the costs of the filters, and sorts them by descending rate.
func (a *analyzer) measureFilters(filters []Filter) []Filter {
	for i := range filters {
		f := &filters[i]
		matched := selectSamples(a.current, f.matches)
		for _, s := range matched {
			f.Rate += s.excess
		}
		usual := selectSamples(a.baseline, func(s *sample) bool { return f.Destination.Contains(s.Dst) })
		legitimate := signature.NewLegitimate(scaledWindow(usual, a.Baseline.Seconds, 1), f.Destination.Addr())
		offered := scaledWindow(matched, a.Current.Seconds, 1/a.delivered)
		rule := signature.Rule{Match: f.Rule().Match, Owner: 1, Limit: f.Limit}
		f.Cost = signature.Measure(legitimate, offered, signature.Window{}, []signature.Rule{rule}).Lost.WireBits()
	}
	slices.SortStableFunc(filters, func(x, y Filter) int { return cmp.Compare(y.Rate, x.Rate) })
	return filters
}
