package decide

import (
	"cmp"
	"fmt"
	"maps"
	"net/netip"
	"slices"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/profile"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/space"
)

// A router whose profile excludes overlaps tries rules in an order of its own, so no added rule can put the stronger action first.
// Of two overlapping rules with different actions, it receives only one.

// unorderedRouters returns the routers whose profile excludes overlaps in some family.
func unorderedRouters(s *policy.State) []*inventory.Router {
	var out []*inventory.Router
	for r := range s.RuleTables() {
		p, known := s.ProfileNamed(r.Profile)
		if !known || r.Clients != 0 {
			continue
		}
		if p.Excludes(flowspec.IPv4, profile.Overlaps) || p.Excludes(flowspec.IPv6, profile.Overlaps) {
			out = append(out, r)
		}
	}
	return out
}

// withOuterDestinations widens a region to the destinations around it, whose rules may have to give way or may come back.
func (c *composer) withOuterDestinations(region []netip.Prefix) []netip.Prefix {
	wider := slices.Clone(region)
	for _, id := range c.after.Overlapping(region) {
		m, _ := c.after.Mitigation(id)
		step := m.FlowSpecStep()
		if step == nil {
			continue
		}
		for _, piece := range step.Cut.Pieces {
			if slices.ContainsFunc(region, piece.Overlaps) {
				wider = append(wider, piece)
			}
		}
	}
	return space.Outermost(wider)
}

// excludeOverlaps chooses the rules of the region that unordered routers must not receive.
func (c *composer) excludeOverlaps(region []netip.Prefix) {
	c.excluded = map[*flowspec.Rule]policy.Overlap{}
	var claims []policy.Claim
	var current netip.Prefix
	for _, at := range slices.SortedFunc(maps.Keys(c.rules), space.Compare) {
		if _, inside := space.Holding(region, at); !inside {
			continue
		}
		if !current.Overlaps(at) {
			c.chooseAmong(claims)
			claims = nil
			current = at
		}
		claims = append(claims, c.rules[at]...)
	}
	c.chooseAmong(claims)
}

// chooseAmong keeps the rule that is already announced, and then the older one, unless another displaces it.
func (c *composer) chooseAmong(claims []policy.Claim) {
	newcomer := map[*flowspec.Rule]int{} // 1 sorts after 0
	for _, o := range claims {
		if !c.wasAnnounced(o) {
			newcomer[o.Rule] = 1
		}
	}
	slices.SortStableFunc(claims, func(a, b policy.Claim) int {
		return cmp.Or(cmp.Compare(yieldRank(a), yieldRank(b)), cmp.Compare(newcomer[a.Rule], newcomer[b.Rule]), cmp.Compare(a.Mitigation.ID, b.Mitigation.ID))
	})
	var kept []policy.Claim
	// A rule that is replaced may have excluded others, so they get another pass. This ends, since each replacement is
	// stronger, or as strong and wider.
	for replaced := true; replaced; {
		replaced = false
		for _, next := range claims {
			if slices.Contains(kept, next) {
				continue
			}
			conflicts := func(o policy.Claim) bool { return c.conflictAt(o, next) != nil }
			i := slices.IndexFunc(kept, func(o policy.Claim) bool { return conflicts(o) && makesRedundant(o, next) })
			if i < 0 {
				i = slices.IndexFunc(kept, func(o policy.Claim) bool { return conflicts(o) && !displaces(next, o) })
			}
			if i >= 0 {
				c.exclude(next, kept[i])
				continue
			}
			others := slices.DeleteFunc(kept, conflicts)
			replaced = replaced || len(others) < len(kept)
			kept = append(others, next)
			delete(c.excluded, next.Rule)
		}
	}
}

// wasAnnounced reports whether the mitigation announced this match, with this kind of action, before the decision.
func (c *composer) wasAnnounced(o policy.Claim) bool {
	old, _ := c.before.Mitigation(o.Mitigation.ID)
	step := announcedRules(old)
	if step == nil || step.Action.Kind != o.Mitigation.Action.Kind {
		return false
	}
	i := slices.IndexFunc(step.Rules, func(r flowspec.Rule) bool { return r.Match.Equal(o.Rule.Match) })
	return i >= 0 && !old.Suppresses(&step.Rules[i])
}

// displaces reports whether next takes the place of a kept rule. A wider destination wins, so that a rule for one address does not
// leave a whole prefix unprotected, but only with an action that is at least as strong: a rate limit never ends a discard.
func displaces(next, kept policy.Claim) bool {
	outer, _ := next.Rule.Match.Destination()
	inner, _ := kept.Rule.Match.Destination()
	wider := outer.Bits() < inner.Bits() && yieldRank(next) <= yieldRank(kept)
	return wider && next.Weakness() <= kept.Weakness() || makesRedundant(next, kept)
}

// yieldRank is higher for a rule that gives way sooner, however old it is.
func yieldRank(o policy.Claim) int {
	switch {
	case o.OnTrial():
		return 3
	case o.Mitigation.Action.Holds() == attack.HoldNothing:
		return 2
	case policy.IsCustomerSource(o.Mitigation.Source):
		return 1
	}
	return 0
}

// conflictAt returns a router that would receive both rules and cannot order them; nil if there is none.
func (c *composer) conflictAt(a, b policy.Claim) *inventory.Router {
	first, _ := a.Rule.Match.Destination()
	second, _ := b.Rule.Match.Destination()
	if a.Mitigation.ID == b.Mitigation.ID || !first.Overlaps(second) || !profile.NeedOrder(*a.Rule, *b.Rule) {
		return nil
	}
	for _, r := range c.unordered {
		if a.Mitigation.Reaches(r) && b.Mitigation.Reaches(r) && c.after.Profile(r).Excludes(a.Rule.Match.Family, profile.Overlaps) {
			return r
		}
	}
	return nil
}

// makesRedundant reports whether strong has a stronger action for all packets of weak, at all its routers.
func makesRedundant(strong, weak policy.Claim) bool {
	everywhere := !strong.OnTrial() && groupsInside(weak.Mitigation.Groups, strong.Mitigation.Groups)
	return everywhere && strong.Weakness() < weak.Weakness() && weak.Rule.Match.Inside(strong.Rule.Match)
}

func (c *composer) exclude(loser, winner policy.Claim) {
	if makesRedundant(winner, loser) {
		c.excluded[loser.Rule] = policy.Overlap{Kind: policy.OverlapCovered, With: winner.Mitigation.ID, Via: winner.Rule.Match}
		return
	}
	r := c.conflictAt(loser, winner)
	why := fmt.Sprintf("it overlaps M%d, which has another action, and profile %s of router %s excludes overlaps", winner.Mitigation.ID, r.Profile, r.Name)
	c.excluded[loser.Rule] = policy.Overlap{Kind: policy.OverlapWithheld, Why: why}
}
