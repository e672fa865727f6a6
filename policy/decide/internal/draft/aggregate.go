package draft

import (
	"fmt"
	"math"
	"net/netip"
	"slices"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/decide/internal/decision"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
	"github.com/tidegate/tidegate/policy/space"
)

// Aggregator aggregates targets into covering prefixes that lie within the customer's official
// prefixes and are no shorter than minPrefixLen.
type Aggregator struct {
	s            *policy.State
	customer     inventory.CustomerID
	settings     inventory.Aggregate
	minPrefixLen int
}

// NewAggregator returns the aggregator that the selected policy prescribes for the draft's vector.
func (p *Draft) NewAggregator(s *policy.State) Aggregator {
	how, _ := p.SelectedPolicy.Aggregates(p.Vector)
	return p.newAggregatorWith(s, how)
}

// newAggregatorWith returns an aggregator with the given settings, limited by the widest prefixes
// that the safeguards permit.
func (p *Draft) newAggregatorWith(s *policy.State, settings inventory.Aggregate) Aggregator {
	f, sg := space.FamilyOf(p.Targets[0]), s.Safeguards()
	j := Aggregator{s: s, customer: p.Customer.ID, settings: settings, minPrefixLen: max(int(settings.WidestIPv4), int(sg.WidestIPv4))}
	if f == flowspec.IPv6 {
		j.minPrefixLen = max(int(settings.WidestIPv6), int(sg.WidestIPv6))
	}
	j.minPrefixLen = max(j.minPrefixLen, sg.Widest.Of(p.Action).Bits(f))
	return j
}

// permitsAggregate reports whether p may be used as an aggregate: it is not too short, and the
// customer owns it.
func (j *Aggregator) permitsAggregate(p netip.Prefix) bool {
	if p.Bits() < j.minPrefixLen {
		return false
	}
	c, ok := j.s.Customer(j.customer)
	return ok && j.s.Owns(c, p)
}

// AggregateDense replaces each sufficiently dense group of targets with a covering prefix,
// preferring the widest groups. targets must be sorted and non-overlapping.
func (j *Aggregator) AggregateDense(targets []netip.Prefix) []netip.Prefix {
	if len(targets) < j.settings.MinTargets {
		return targets
	}
	p := CommonPrefix(targets)
	if j.permitsAggregate(p) && shareOfPrefix(targets, p)*100 >= j.settings.MinShare {
		return []netip.Prefix{p}
	}
	_, high := space.Halves(p)
	i, _ := slices.BinarySearchFunc(targets, high.Addr(), func(q netip.Prefix, a netip.Addr) int { return q.Addr().Compare(a) })
	return slices.Concat(j.AggregateDense(targets[:i]), j.AggregateDense(targets[i:]))
}

// aggregateToAtMost aggregates targets, closest neighbours first, until at most n remain or no
// further aggregate is permitted.
func (j *Aggregator) aggregateToAtMost(targets []netip.Prefix, n int) []netip.Prefix {
	targets = slices.Clone(targets)
	for len(targets) > n {
		best, at := netip.Prefix{}, -1
		for i := 1; i < len(targets); i++ {
			p := CommonPrefix(targets[i-1 : i+1])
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

// CommonPrefix returns the longest prefix that contains all of ps, which must be sorted.
func CommonPrefix(ps []netip.Prefix) netip.Prefix {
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
func (p *Draft) aggregateAndComputeDestinations(s *policy.State) reason.Reason {
	sg, j := s.Safeguards(), p.NewAggregator(s)
	reported := p.Targets
	// A blackhole is never aggregated, because that would cut off addresses that are not attacked.
	joins := p.Action.Kind != attack.RTBH && !p.Proposed
	if _, always := p.SelectedPolicy.Aggregates(p.Vector); always && joins {
		p.Targets = space.Outermost(j.AggregateDense(reported))
	}
	var r reason.Reason
	p.Cut, r = CutTarget(s, p.Customer.ID, p.Targets, sg)
	tooMany := r.Code == reason.TooManyPieces || p.Cut.Rounded
	if joins && tooMany && len(p.Targets) > 1 {
		r = p.aggregateToFit(s, sg.MaxPieces, r)
	}
	if !slices.Equal(p.Targets, reported) {
		p.Reported = reported
	}
	return r
}

// aggregateToFit aggregates the draft's targets into at most maxTargets prefixes, and further until
// CutTarget accepts them without dropping any destination. If that is impossible, it leaves the
// draft unchanged and returns the argument failure.
func (p *Draft) aggregateToFit(s *policy.State, maxTargets int, failure reason.Reason) reason.Reason {
	j := p.NewAggregator(s)
	for n := min(maxTargets, len(p.Targets)-1); n >= 1; n /= 2 {
		targets := j.aggregateToAtMost(p.Targets, n)
		if len(targets) > n {
			break
		}
		if cut, r := CutTarget(s, p.Customer.ID, targets, s.Safeguards()); r.Code == "" && !cut.Rounded {
			p.Targets, p.Cut = targets, cut
			return reason.Reason{}
		}
	}
	return failure
}

// ReportedTargets returns the draft's targets as they were reported, before aggregation.
func (p *Draft) ReportedTargets() []netip.Prefix {
	if p.Reported != nil {
		return p.Reported
	}
	return p.Targets
}

// ReportedTargetsOf returns the targets of m as they were reported, before aggregation.
func ReportedTargetsOf(m *record.Mitigation) []netip.Prefix {
	if len(m.Reported) > 0 {
		return m.Reported
	}
	return m.Targets
}

// MergeReported returns the union of two lists of reported targets, truncated to the number that
// one signal may contain. The limit is needed because an IPv6 prefix can hold any number of
// attacked hosts, and the mitigation is logged again for each of them.
func MergeReported(had, more []netip.Prefix) []netip.Prefix {
	if len(had) >= inventory.MaxTargets {
		return had
	}
	all := space.Fewest(slices.Concat(had, more))
	return slices.Clip(all[:min(len(all), inventory.MaxTargets)])
}

// CollateralText describes the aggregation of the targets of m, and how many unreported addresses
// it affects.
func CollateralText(m *record.Mitigation) string {
	addresses, share := m.Collateral()
	reported := record.AddressCount(m.Reported)
	return fmt.Sprintf("aggregated: %.10g reported %s became %s; %.10g official %s that %s not reported %s acted on as well (%.1f %%)",
		reported, reason.Choose(int(reported), "address", "addresses"), space.List(m.Targets), addresses, reason.Choose(int(addresses), "address", "addresses"),
		reason.Choose(int(addresses), "was", "were"), reason.Choose(int(addresses), "is", "are"), share*100)
}

// ReportCollateral appends a description of the unreported addresses that aggregation affects, if
// there are any, to the verdict and to the start reason of m. The text is not stored as a note,
// because m may narrow later.
func (p *Draft) ReportCollateral(d *decision.Decision, m *record.Mitigation) {
	if n, _ := m.Collateral(); n == 0 {
		return
	}
	text := "; " + CollateralText(m)
	m.Reason.Text += text
	d.Verdict.Reason.Text += text
}
