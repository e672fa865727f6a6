package decide

import (
	"fmt"
	"math"
	"net/netip"
	"slices"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/space"
)

// aggregator aggregates targets into covering prefixes that lie within the customer's official
// prefixes and are no shorter than minPrefixLen.
type aggregator struct {
	s            *policy.State
	customer     inventory.CustomerID
	settings     inventory.Aggregate
	minPrefixLen int
}

func (p *draft) newAggregator(s *policy.State) aggregator {
	how, _ := p.selectedPolicy.Aggregates(p.vector)
	return p.newAggregatorWith(s, how)
}

// newAggregatorWith returns an aggregator with the given settings, limited by the widest prefixes
// that the safeguards permit.
func (p *draft) newAggregatorWith(s *policy.State, settings inventory.Aggregate) aggregator {
	f, sg := space.FamilyOf(p.targets[0]), s.Safeguards()
	j := aggregator{s: s, customer: p.customer.ID, settings: settings, minPrefixLen: max(int(settings.WidestIPv4), int(sg.WidestIPv4))}
	if f == flowspec.IPv6 {
		j.minPrefixLen = max(int(settings.WidestIPv6), int(sg.WidestIPv6))
	}
	j.minPrefixLen = max(j.minPrefixLen, sg.Widest.Of(p.action).Bits(f))
	return j
}

// permitsAggregate reports whether p may be used as an aggregate: it is not too short, and the
// customer owns it.
func (j *aggregator) permitsAggregate(p netip.Prefix) bool {
	if p.Bits() < j.minPrefixLen {
		return false
	}
	c, ok := j.s.Customer(j.customer)
	return ok && j.s.Owns(c, p)
}

// aggregateDense replaces each sufficiently dense group of targets with a covering prefix,
// preferring the widest groups. targets must be sorted and non-overlapping.
func (j *aggregator) aggregateDense(targets []netip.Prefix) []netip.Prefix {
	if len(targets) < j.settings.MinTargets {
		return targets
	}
	p := commonPrefix(targets)
	if j.permitsAggregate(p) && shareOfPrefix(targets, p)*100 >= j.settings.MinShare {
		return []netip.Prefix{p}
	}
	_, high := space.Halves(p)
	i, _ := slices.BinarySearchFunc(targets, high.Addr(), func(q netip.Prefix, a netip.Addr) int { return q.Addr().Compare(a) })
	return slices.Concat(j.aggregateDense(targets[:i]), j.aggregateDense(targets[i:]))
}

// aggregateToAtMost aggregates targets, closest neighbours first, until at most n remain or no
// further aggregate is permitted.
func (j *aggregator) aggregateToAtMost(targets []netip.Prefix, n int) []netip.Prefix {
	targets = slices.Clone(targets)
	for len(targets) > n {
		best, at := netip.Prefix{}, -1
		for i := 1; i < len(targets); i++ {
			p := commonPrefix(targets[i-1 : i+1])
			if (at < 0 || p.Bits() > best.Bits()) && j.permitsAggregate(p) {
				best, at = p, i
			}
		}
		if at < 0 {
			return targets
		}
		from, to := at-1, at+1
		for from > 0 && space.Inside(targets[from-1], best) {
			from--
		}
		for to < len(targets) && space.Inside(targets[to], best) {
			to++
		}
		targets = slices.Replace(targets, from, to, best)
	}
	return targets
}

// commonPrefix returns the longest prefix that contains all of ps, which must be sorted.
func commonPrefix(ps []netip.Prefix) netip.Prefix {
	first, last := ps[0], ps[len(ps)-1]
	// The length never exceeds that of the address, so this cannot fail.
	p, _ := first.Addr().Prefix(min(first.Bits(), last.Bits(), space.CommonBits(first.Addr(), last.Addr())))
	return p
}

// shareOfPrefix returns the fraction of p that the targets inside it cover, counted in addresses
// for IPv4 and in /64s for IPv6.
func shareOfPrefix(targets []netip.Prefix, p netip.Prefix) float64 {
	if space.FamilyOf(p) == flowspec.IPv4 {
		return space.SizeOf(targets) / math.Ldexp(1, -p.Bits())
	}
	if p.Bits() >= 64 {
		return 1
	}
	var subnets []netip.Prefix
	for _, t := range targets {
		q, _ := t.Addr().Prefix(min(t.Bits(), 64))
		subnets = append(subnets, q)
	}
	return space.SizeOf(space.Outermost(subnets)) / math.Ldexp(1, -p.Bits())
}

// aggregateAndComputeDestinations aggregates the draft's targets, and computes its destinations
// with CutTarget. It aggregates dense targets if the policy specifies that for the vector, and
// further ones if there would otherwise be too many destinations. The targets of a blackhole or a
// proposal are never aggregated.
func (p *draft) aggregateAndComputeDestinations(s *policy.State) reason.Reason {
	sg, j := s.Safeguards(), p.newAggregator(s)
	reported := p.targets
	// A blackhole is never aggregated, because that would cut off addresses that are not attacked.
	joins := p.action.Kind != attack.RTBH && !p.proposed
	if _, always := p.selectedPolicy.Aggregates(p.vector); always && joins {
		p.targets = space.Outermost(j.aggregateDense(reported))
	}
	var r reason.Reason
	p.cut, r = CutTarget(s, p.customer.ID, p.targets, sg)
	tooMany := r.Code == reason.TooManyPieces || p.cut.Rounded
	if joins && tooMany && len(p.targets) > 1 {
		r = p.aggregateToFit(s, sg.MaxPieces, r)
	}
	if !slices.Equal(p.targets, reported) {
		p.reported = reported
	}
	return r
}

// aggregateToFit aggregates the draft's targets into at most maxTargets prefixes, and further until
// CutTarget accepts them without dropping any destination. If that is impossible, it leaves the
// draft unchanged and returns the argument failure.
func (p *draft) aggregateToFit(s *policy.State, maxTargets int, failure reason.Reason) reason.Reason {
	j := p.newAggregator(s)
	for n := min(maxTargets, len(p.targets)-1); n >= 1; n /= 2 {
		targets := j.aggregateToAtMost(p.targets, n)
		if len(targets) > n {
			break
		}
		if cut, r := CutTarget(s, p.customer.ID, targets, s.Safeguards()); r.Code == "" && !cut.Rounded {
			p.targets, p.cut = targets, cut
			return reason.Reason{}
		}
	}
	return failure
}

// reportedTargets returns the draft's targets as they were reported, before aggregation.
func (p *draft) reportedTargets() []netip.Prefix {
	if p.reported != nil {
		return p.reported
	}
	return p.targets
}

// reportedTargetsOf returns the targets of m as they were reported, before aggregation.
func reportedTargetsOf(m *policy.Mitigation) []netip.Prefix {
	if len(m.Reported) > 0 {
		return m.Reported
	}
	return m.Targets
}

// mergeReported returns the union of two lists of reported targets, truncated to the number that
// one signal may contain. The limit is needed because an IPv6 prefix can hold any number of
// attacked hosts, and the mitigation is logged again for each of them.
func mergeReported(had, more []netip.Prefix) []netip.Prefix {
	if len(had) >= inventory.MaxTargets {
		return had
	}
	all := space.Fewest(slices.Concat(had, more))
	return slices.Clip(all[:min(len(all), inventory.MaxTargets)])
}

// collateralText describes the aggregation of the targets of m, and how many unreported addresses
// it affects.
func collateralText(m *policy.Mitigation) string {
	addresses, share := m.Collateral()
	reported := policy.AddressCount(m.Reported)
	return fmt.Sprintf("aggregated: %.10g reported %s became %s; %.10g official %s that %s not reported %s acted on as well (%.1f %%)",
		reported, reason.Choose(int(reported), "address", "addresses"), space.List(m.Targets), addresses, reason.Choose(int(addresses), "address", "addresses"),
		reason.Choose(int(addresses), "was", "were"), reason.Choose(int(addresses), "is", "are"), share*100)
}

// reportCollateral appends a description of the unreported addresses that aggregation affects, if
// there are any, to the verdict and to the start reason of m. The text is not stored as a note,
// because m may narrow later.
func (p *draft) reportCollateral(d *Decision, m *policy.Mitigation) {
	if n, _ := m.Collateral(); n == 0 {
		return
	}
	text := "; " + collateralText(m)
	m.Reason.Text += text
	d.Verdict.Reason.Text += text
}
