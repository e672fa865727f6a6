package overlap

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
	"github.com/tidegate/tidegate/policy/decide/internal/draft"
	"github.com/tidegate/tidegate/policy/decide/internal/lifecycle"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/record"
	"github.com/tidegate/tidegate/policy/space"
)

// Some routers evaluate overlapping rules in their own order instead of that of RFC 8955, so adding
// rules cannot put the stronger action first. Their profiles exclude overlaps, and this file calls
// them unordered routers. Of two overlapping rules with different actions, such a router receives
// only one.

// unorderedRouters returns the routers whose profile excludes overlapping rules for at least one
// address family.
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

// withOuterDestinations extends region by the destinations that enclose it, because their rules may
// have to be suppressed or restored.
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

// excludeOverlaps selects the rules in region that must be suppressed because some router cannot
// order overlapping rules, and stores them in c.excluded.
func (c *composer) excludeOverlaps(region []netip.Prefix) {
	c.excluded = map[*flowspec.Rule]record.Overlap{}
	var claims []record.Claim
	var current netip.Prefix
	for _, at := range slices.SortedFunc(maps.Keys(c.rules), space.Compare) {
		if _, inside := space.Holding(region, at); !inside {
			continue
		}
		if !current.Overlaps(at) {
			c.excludeConflicts(claims)
			claims = nil
			current = at
		}
		claims = append(claims, c.rules[at]...)
	}
	c.excludeConflicts(claims)
}

// excludeConflicts suppresses one rule of each pair in claims that some router cannot order. It
// prefers to keep the rule with the lower exclusionRank, then the one that is already announced,
// and then the older one. The function displaces can override that preference.
func (c *composer) excludeConflicts(claims []record.Claim) {
	// newcomer is 1 for rules that were not announced before, so that they sort last.
	newcomer := map[*flowspec.Rule]int{}
	for _, o := range claims {
		if !c.wasAnnounced(o) {
			newcomer[o.Rule] = 1
		}
	}
	slices.SortStableFunc(claims, func(a, b record.Claim) int {
		return cmp.Or(cmp.Compare(exclusionRank(a), exclusionRank(b)), cmp.Compare(newcomer[a.Rule], newcomer[b.Rule]), cmp.Compare(a.Mitigation.ID, b.Mitigation.ID))
	})
	var kept []record.Claim
	// A displaced rule may have excluded others, so those get another pass. The loop terminates
	// because each replacement is stronger, or equally strong and wider.
	for replaced := true; replaced; {
		replaced = false
		for _, next := range claims {
			if slices.Contains(kept, next) {
				continue
			}
			conflicts := func(o record.Claim) bool { return c.conflictingRouter(o, next) != nil }
			i := slices.IndexFunc(kept, func(o record.Claim) bool { return conflicts(o) && makesRedundant(o, next) })
			if i < 0 {
				i = slices.IndexFunc(kept, func(o record.Claim) bool { return conflicts(o) && !displaces(next, o) })
			}
			if i >= 0 {
				c.suppressRule(next, kept[i])
				continue
			}
			others := slices.DeleteFunc(kept, conflicts)
			replaced = replaced || len(others) < len(kept)
			kept = append(others, next)
			delete(c.excluded, next.Rule)
		}
	}
}

// wasAnnounced reports whether the claim's mitigation announced the same match, with the same kind
// of action, before the decision.
func (c *composer) wasAnnounced(o record.Claim) bool {
	old, _ := c.before.Mitigation(o.Mitigation.ID)
	step := lifecycle.AnnouncedFlowSpecStep(old)
	if step == nil || step.Action.Kind != o.Mitigation.Action.Kind {
		return false
	}
	i := slices.IndexFunc(step.Rules, func(r flowspec.Rule) bool { return r.Match.Equal(o.Rule.Match) })
	return i >= 0 && !old.Suppresses(&step.Rules[i])
}

// displaces reports whether the rule next replaces a conflicting rule that was kept so far. A wider
// destination wins, so that a rule for one address does not leave a whole prefix unprotected. It
// wins only if its action is at least as strong and its exclusionRank is no higher, so a rate limit
// never displaces a discard. A rule also displaces one that it makes redundant.
func displaces(next, kept record.Claim) bool {
	outer, _ := next.Rule.Match.Destination()
	inner, _ := kept.Rule.Match.Destination()
	wider := outer.Bits() < inner.Bits() && exclusionRank(next) <= exclusionRank(kept)
	return wider && next.Weakness() <= kept.Weakness() || makesRedundant(next, kept)
}

// exclusionRank ranks a rule for conflicts on routers that cannot order overlapping rules. The rule
// with the higher rank is suppressed first, regardless of its age.
func exclusionRank(o record.Claim) int {
	switch {
	case o.OnTrial():
		return 3
	case o.Mitigation.Action.Holds() == attack.HoldNothing:
		return 2
	case record.IsCustomerSource(o.Mitigation.Source):
		return 1
	}
	return 0
}

// conflictingRouter returns a router that would receive both rules and cannot order them, or nil if
// there is none.
func (c *composer) conflictingRouter(a, b record.Claim) *inventory.Router {
	first, _ := a.Rule.Match.Destination()
	second, _ := b.Rule.Match.Destination()
	if a.Mitigation.ID == b.Mitigation.ID || !first.Overlaps(second) || !profile.NeedOrder(*a.Rule, *b.Rule) {
		return nil
	}
	for _, r := range c.unorderedRouters {
		if a.Mitigation.Reaches(r) && b.Mitigation.Reaches(r) && c.after.Profile(r).Excludes(a.Rule.Match.Family, profile.Overlaps) {
			return r
		}
	}
	return nil
}

// makesRedundant reports whether the first rule applies a stronger action to all packets of the
// second, at all routers that receive the second.
func makesRedundant(strong, weak record.Claim) bool {
	everywhere := !strong.OnTrial() && draft.GroupsSubset(weak.Mitigation.Groups, strong.Mitigation.Groups)
	return everywhere && strong.Weakness() < weak.Weakness() && weak.Rule.Match.Inside(strong.Rule.Match)
}

// suppressRule records that the losing rule is suppressed in favour of the winning one.
func (c *composer) suppressRule(loser, winner record.Claim) {
	if makesRedundant(winner, loser) {
		c.excluded[loser.Rule] = record.Overlap{Kind: record.OverlapCovered, With: winner.Mitigation.ID, Via: winner.Rule.Match}
		return
	}
	r := c.conflictingRouter(loser, winner)
	explanation := fmt.Sprintf("it overlaps M%d, which has another action, and profile %s of router %s excludes overlaps", winner.Mitigation.ID, r.Profile, r.Name)
	c.excluded[loser.Rule] = record.Overlap{Kind: record.OverlapWithheld, Why: explanation}
}
