package decide

import (
	"fmt"
	"math"
	"net/netip"
	"slices"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/space"
)

// A rate belongs to a mitigation. Its rules share it, because each of them is a policer of its own on every router. They share it by
// their traffic if the detector states that, and otherwise by the size of their destinations.

// sharing says how the rules of a mitigation share its rate.
type sharing struct {
	least, sum float64 // of the destinations' weights
	shares     []attack.LimitShare
	scale      float64 // turns a stated share into a weight; 0: no shares are used
}

// idleShare is the part of its share by size that a destination keeps without any stated traffic, since sampling misses small flows.
const idleShare = 0.1

// smallestShare bounds what a small destination gets less than the largest: a single address beside a /48 needs some rate, too.
const smallestShare = 1.0 / 128

func sharingOf(parts []attack.Part, a attack.Action, shares []attack.LimitShare) sharing {
	bySize := sharingBySize(parts, a)
	stated := 0.0
	for i := range parts {
		for _, p := range parts[i].Pieces {
			stated += statedShare(shares, p)
		}
	}
	if stated < smallestShare { // there are none, or they are about other addresses
		return bySize
	}
	byTraffic := sharing{least: bySize.least, shares: shares, scale: bySize.sum / stated}
	if byTraffic.add(parts) > a.Limit() { // some rule would get less than a byte per second
		return bySize
	}
	return byTraffic
}

// statedShare returns the share of a destination. That of a wider prefix counts as spread evenly over its addresses.
func statedShare(shares []attack.LimitShare, p netip.Prefix) (sum float64) {
	for _, s := range shares {
		if s.Prefix.Overlaps(p) {
			sum += math.Ldexp(s.Share, min(s.Prefix.Bits()-p.Bits(), 0))
		}
	}
	return sum
}

// limitSharesOf returns the shares that the rules of m were made with, so that they outlast an approval or a new link. It returns nil
// if they share the limit by size.
func limitSharesOf(m *policy.Mitigation) []attack.LimitShare {
	policyRateLimit := m.Origin == policy.FromPolicy && m.Action.Kind == attack.RateLimit
	if !policyRateLimit || len(m.Cut.Pieces) < 2 || len(m.Rules) == 0 {
		return nil
	}
	const roundingError = 1e-6 // rates are float32 on the wire
	bySize := sharingBySize(partsOf(m), m.Action)
	rates := ratesByDestination(m.Rules)
	var shares []attack.LimitShare
	differs := false
	for _, p := range m.Cut.Pieces {
		share := rates[p] / m.Action.Limit()
		shares = append(shares, attack.LimitShare{Prefix: p, Share: share})
		differs = differs || math.Abs(share-1/bySize.parts(p, 1)) > roundingError
	}
	if !differs {
		return nil
	}
	return shares
}

// ratesByDestination adds up what the rules of a limit pass to each destination.
func ratesByDestination(rules []flowspec.Rule) map[netip.Prefix]float64 {
	rates := map[netip.Prefix]float64{}
	for i := range rules {
		dst, _ := rules[i].Match.Destination()
		rates[dst] += policy.RateOf(&rules[i])
	}
	return rates
}

func sharingBySize(parts []attack.Part, a attack.Action) sharing {
	most := 0.0
	for i := range parts {
		for _, p := range parts[i].Pieces {
			most = max(most, math.Ldexp(1, -p.Bits()))
		}
	}
	s := sharing{least: most * smallestShare}
	if s.add(parts) > a.Limit() { // too little for the smallest ones: all get the same
		s = sharing{least: most}
		s.add(parts)
	}
	return s
}

// add counts all destinations, and returns in how many parts the rate is cut for the one that gets least.
func (s *sharing) add(parts []attack.Part) float64 {
	for i := range parts {
		for _, p := range parts[i].Pieces {
			s.sum += s.weight(p)
		}
	}
	most := 0.0
	for i := range parts {
		for _, p := range parts[i].Pieces {
			most = max(most, s.parts(p, len(parts[i].Matches)))
		}
	}
	return most
}

func (s sharing) weight(p netip.Prefix) float64 {
	size := max(s.least, math.Ldexp(1, -p.Bits()))
	if s.scale == 0 {
		return size
	}
	return max(s.scale*statedShare(s.shares, p), idleShare*size)
}

// parts returns in how many parts the rate is cut for one of the rules of a destination, which has so many of them.
func (s sharing) parts(p netip.Prefix, rules int) float64 {
	return s.sum / s.weight(p) * float64(rules)
}

// ratesText compares what the rules of the draft and of m let pass at a destination of one of them, for a sentence; empty unless both
// are rates.
func ratesText(p *draft, m *policy.Mitigation, at netip.Prefix) string {
	mine, its := p.acting(), actingOf(m)
	if mine.action.Holds() != attack.HoldSome || its.action.Holds() != attack.HoldSome {
		return ""
	}
	here, _ := space.Holding(mine.pieces, at)
	there, _ := space.Holding(its.pieces, at)
	return fmt.Sprintf(" (there each rule of this lets pass %s, and each of M%d's %s)", mine.action.RateText(mine.rate(here)), m.ID, its.action.RateText(its.rate(there)))
}

// sums says what passes in all where the draft, a rate limit, stands before others or behind them: routers count each by itself. What
// ends by the draft does not count; nil for nothing.
func (p *draft) sums(s *policy.State, ends *policy.Mitigation) []string {
	if p.action.Holds() != attack.HoldSome || p.action.Continue {
		return nil
	}
	plan := p.acting()
	var around []*policy.Mitigation // limits that the draft takes packets from
	var inner []acting              // limits that take packets from the draft
	for m := range s.ActiveNear(p.customer.ID, p.cut.Pieces, true) {
		if m == ends || m.Action.Kind != p.action.Kind || slices.Contains(p.gathered, m) {
			continue
		}
		its := actingOf(m)
		weakerWithin := func(a, b acting) bool { return a.looser(b) && a.inside(b) }
		if s.Composes() && (weakerWithin(plan, its) || weakerWithin(its, plan)) {
			continue // Only the stricter limit is advertised.
		}
		if _, how := overlapOf(plan, actingOf(m), anyRate); how == before {
			around = append(around, m)
		} else if _, how := overlapOf(actingOf(m), plan, anyRate); how == before && !m.Action.Continue {
			inner = append(inner, actingOf(m))
		}
	}
	var notes []string
	for _, m := range around {
		others := []acting{plan}
		for o := range s.ActiveNear(p.customer.ID, m.Cut.Pieces, true) {
			otherMitigation := o != ends && o.ID != m.ID
			if !otherMitigation || o.Action.Kind != p.action.Kind || o.Action.Continue {
				continue
			}
			if _, how := overlapOf(actingOf(o), actingOf(m), anyRate); how == before {
				others = append(others, actingOf(o))
			}
		}
		notes = append(notes, fmt.Sprintf("M%d limits the rate to %s to %s, and routers count this limit by itself: up to %s may pass there in sum",
			m.ID, space.List(m.Targets), p.action.RateText(m.Action.Limit()), p.action.RateText(actingOf(m).inSum(others))))
	}
	if len(inner) > 0 {
		notes = append(notes, fmt.Sprintf("%s of a part of this, and routers count that by itself: up to %s may pass in sum",
			reason.Choose(len(inner), "another mitigation limits the rate", "other mitigations limit the rate"), p.action.RateText(plan.inSum(inner))))
	}
	return notes[:min(len(notes), reason.MaxListed)]
}

// inSum is the rate that may pass to what a acts on, where others take packets from it.
func (a acting) inSum(others []acting) float64 {
	total := 0.0
	var gone []netip.Prefix // where nothing is left for a
	for _, o := range others {
		total += o.action.Limit()
		if !slices.ContainsFunc(a.at(a.pieces[0]), func(m flowspec.Match) bool { return !slices.ContainsFunc(o.at(o.pieces[0]), m.Inside) }) {
			gone = append(gone, o.pieces...)
		}
	}
	if len(gone) == 0 || !space.Covered(a.pieces, space.Fewest(gone)) {
		total += a.action.Limit()
	}
	return total
}
