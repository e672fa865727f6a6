package draft

import (
	"fmt"
	"math"
	"net/netip"
	"slices"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
	"github.com/tidegate/tidegate/policy/space"
)

// A rate limit applies to a whole mitigation. Each rule is a separate policer on every router, so
// the rate is divided among the rules: by traffic if the detector reports the shares, and otherwise
// by the size of their destinations.

// rateSplit describes how a mitigation's rate limit is divided among its rules, by giving each
// destination a weight.
type rateSplit struct {
	// minWeight is the smallest weight that a destination gets for its size. totalWeight is the sum
	// of the weights of all destinations.
	minWeight, totalWeight float64
	shares                 []attack.LimitShare
	// scale converts a reported share into a weight. It is 0 if the split is by size.
	scale float64
}

// idleShare sets the minimum weight of a destination when a limit is divided by reported traffic,
// as a fraction of the weight that its size would give it. Even a destination without reported
// traffic needs some rate, because sampling misses small flows.
const idleShare = 0.1

// smallestShare is the minimum weight of a destination relative to the largest one, because a
// single address next to a /48 also needs a usable rate.
const smallestShare = 1.0 / 128

// newRateSplit divides the rate limit of a among the destinations by the reported traffic shares,
// or by size if the shares are unusable.
func newRateSplit(parts []attack.Part, a attack.Action, shares []attack.LimitShare) rateSplit {
	bySize := rateSplitBySize(parts, a)
	stated := 0.0
	for i := range parts {
		for _, p := range parts[i].Pieces {
			stated += reportedTrafficShare(shares, p)
		}
	}
	if stated < smallestShare { // No shares were reported, or they concern other addresses.
		return bySize
	}
	byTraffic := rateSplit{minWeight: bySize.minWeight, shares: shares, scale: bySize.totalWeight / stated}
	if byTraffic.sumWeights(parts) > a.Limit() { // Some rule would get less than one byte per second.
		return bySize
	}
	return byTraffic
}

// reportedTrafficShare returns the reported share of the traffic for destination p. The share of a
// wider prefix is assumed to be spread evenly over its addresses.
func reportedTrafficShare(shares []attack.LimitShare, p netip.Prefix) (sum float64) {
	for _, s := range shares {
		if s.Prefix.Overlaps(p) {
			sum += math.Ldexp(s.Share, min(s.Prefix.Bits()-p.Bits(), 0))
		}
	}
	return sum
}

// LimitSharesOf reconstructs the traffic shares from which the rules of m were built, so that they
// survive a recomputation after an approval or a new link. It returns nil if the limit is divided
// by size.
func LimitSharesOf(m *record.Mitigation) []attack.LimitShare {
	policyRateLimit := m.Origin == record.FromPolicy && m.Action.Kind == attack.RateLimit
	if !policyRateLimit || len(m.Cut.Pieces) < 2 || len(m.Rules) == 0 {
		return nil
	}
	const roundingError = 1e-6 // Rates are float32 on the wire.
	bySize := rateSplitBySize(PartsOf(m), m.Action)
	rates := RatesByDestination(m.Rules)
	var shares []attack.LimitShare
	differs := false
	for _, p := range m.Cut.Pieces {
		share := rates[p] / m.Action.Limit()
		shares = append(shares, attack.LimitShare{Prefix: p, Share: share})
		differs = differs || math.Abs(share-1/bySize.divisor(p, 1)) > roundingError
	}
	if !differs {
		return nil
	}
	return shares
}

// RatesByDestination returns the total rate that the rules let through to each destination.
func RatesByDestination(rules []flowspec.Rule) map[netip.Prefix]float64 {
	rates := map[netip.Prefix]float64{}
	for i := range rules {
		dst, _ := rules[i].Match.Destination()
		rates[dst] += record.RateOf(&rules[i])
	}
	return rates
}

func rateSplitBySize(parts []attack.Part, a attack.Action) rateSplit {
	most := 0.0
	for i := range parts {
		for _, p := range parts[i].Pieces {
			most = max(most, math.Ldexp(1, -p.Bits()))
		}
	}
	s := rateSplit{minWeight: most * smallestShare}
	if s.sumWeights(parts) > a.Limit() {
		// The smallest destinations would get too little, so divide the rate equally.
		s = rateSplit{minWeight: most}
		s.sumWeights(parts)
	}
	return s
}

// sumWeights adds the weights of all destinations to s.totalWeight, and returns the largest divisor
// of any rule.
func (s *rateSplit) sumWeights(parts []attack.Part) float64 {
	for i := range parts {
		for _, p := range parts[i].Pieces {
			s.totalWeight += s.weight(p)
		}
	}
	most := 0.0
	for i := range parts {
		for _, p := range parts[i].Pieces {
			most = max(most, s.divisor(p, len(parts[i].Matches)))
		}
	}
	return most
}

func (s rateSplit) weight(p netip.Prefix) float64 {
	size := max(s.minWeight, math.Ldexp(1, -p.Bits()))
	if s.scale == 0 {
		return size
	}
	return max(s.scale*reportedTrafficShare(s.shares, p), idleShare*size)
}

// divisor returns the number by which the rate limit is divided for each rule of destination p,
// which has the given number of rules.
func (s rateSplit) divisor(p netip.Prefix, rules int) float64 {
	return s.totalWeight / s.weight(p) * float64(rules)
}

// CombinedRateNotes returns notes on the total rate that can pass where the draft's rate limit
// overlaps other rate limits, since routers police each one separately. It ignores the mitigation
// in the argument ending, and those that the draft replaces.
func (p *Draft) CombinedRateNotes(s *policy.State, ending *record.Mitigation) []string {
	if p.Action.Holds() != attack.HoldSome || p.Action.Continue {
		return nil
	}
	draftScope := p.ScopedAction()
	var around []*record.Mitigation // limits that the draft sorts before
	var inner []ScopedAction        // limits that sort before the draft
	for m := range s.ActiveNear(p.Customer.ID, p.Cut.Pieces, true) {
		if m == ending || m.Action.Kind != p.Action.Kind || slices.Contains(p.Replaced, m) {
			continue
		}
		otherScope := ScopedActionOf(m)
		weakerWithin := func(a, b ScopedAction) bool { return a.IsWeakerThan(b) && a.IsCoveredBy(b) }
		if weakerWithin(draftScope, otherScope) || weakerWithin(otherScope, draftScope) {
			continue // Only the stricter limit is advertised.
		}
		if _, how := compareRuleOrder(draftScope, ScopedActionOf(m), anyRate); how == sortsBefore {
			around = append(around, m)
		} else if _, how := compareRuleOrder(ScopedActionOf(m), draftScope, anyRate); how == sortsBefore && !m.Action.Continue {
			inner = append(inner, ScopedActionOf(m))
		}
	}
	var notes []string
	for _, m := range around {
		others := []ScopedAction{draftScope}
		for o := range s.ActiveNear(p.Customer.ID, m.Cut.Pieces, true) {
			otherMitigation := o != ending && o.ID != m.ID
			if !otherMitigation || o.Action.Kind != p.Action.Kind || o.Action.Continue {
				continue
			}
			if _, how := compareRuleOrder(ScopedActionOf(o), ScopedActionOf(m), anyRate); how == sortsBefore {
				others = append(others, ScopedActionOf(o))
			}
		}
		notes = append(notes, fmt.Sprintf("M%d limits the rate to %s to %s, and routers count this limit by itself: up to %s may pass there in sum",
			m.ID, space.List(m.Targets), p.Action.RateText(m.Action.Limit()), p.Action.RateText(ScopedActionOf(m).combinedRate(others))))
	}
	if len(inner) > 0 {
		notes = append(notes, fmt.Sprintf("%s of a part of this, and routers count that by itself: up to %s may pass in sum",
			reason.Choose(len(inner), "another mitigation limits the rate", "other mitigations limit the rate"), p.Action.RateText(draftScope.combinedRate(inner))))
	}
	return notes[:min(len(notes), reason.MaxListed)]
}

// combinedRate returns the total rate that can pass to the receiver's destinations, given that the
// other rate limits match some of its packets first.
func (a ScopedAction) combinedRate(others []ScopedAction) float64 {
	total := 0.0
	// gone holds the destinations at which another rate limit matches all of the receiver's
	// packets.
	var gone []netip.Prefix
	for _, o := range others {
		total += o.action.Limit()
		if !slices.ContainsFunc(a.MatchesAt(a.Pieces[0]), func(m flowspec.Match) bool { return !slices.ContainsFunc(o.MatchesAt(o.Pieces[0]), m.Inside) }) {
			gone = append(gone, o.Pieces...)
		}
	}
	if len(gone) == 0 || !space.Covered(a.Pieces, space.Fewest(gone)) {
		total += a.action.Limit()
	}
	return total
}
