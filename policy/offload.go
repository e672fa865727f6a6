package policy

import (
	"cmp"
	"iter"
	"maps"
	"net/netip"
	"slices"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/record"
	"github.com/tidegate/tidegate/policy/space"
)

// Offloaded yields the announced mitigations that have offloads, by ID.
func (s *State) Offloaded() iter.Seq[*record.Mitigation] {
	return unwrapMitigations(s.offloaded.Values())
}

// OffloadedCount returns the number of announced mitigations that have offloads.
func (s *State) OffloadedCount() int { return s.offloaded.N }

// MergedRules yields the merged rules that are in force, each with its holder. ProviderRules shows
// which of their destinations fit into the provider's quota.
func (s *State) MergedRules() iter.Seq2[*record.Mitigation, *record.MergedRule] {
	return func(yield func(*record.Mitigation, *record.MergedRule) bool) {
		for m := range s.Offloaded() {
			for r := range m.MergedInForce {
				if !yield(m, r) {
					return
				}
			}
		}
	}
}

// ProviderRouters returns the FlowSpec peers of an upstream.
func (s *State) ProviderRouters(u *inventory.Upstream) []*inventory.Router {
	var routers []*inventory.Router
	for _, name := range u.FlowSpec {
		if r, ok := s.Router(name); ok && r.Provider {
			routers = append(routers, r)
		}
	}
	return routers
}

// ProviderRules returns the rules for a provider's router, beginning with those that remove the
// most traffic from the circuit. The result includes the rules that are omitted because of the
// router's profile or quota, but not those that a merged rule replaces. The argument trials lists
// mitigations with tentative offloads, which are used in place of the stored mitigations with the same IDs.
func (s *State) ProviderRules(r *inventory.Router, trials ...*record.Mitigation) []record.ProviderRule {
	prof := s.Profile(r)
	if prof == nil {
		return nil
	}
	byID := map[record.MitigationID]*record.Mitigation{}
	for _, m := range append(slices.Collect(s.Offloaded()), trials...) {
		byID[m.ID] = m
	}
	maps.DeleteFunc(byID, func(_ record.MitigationID, m *record.Mitigation) bool {
		_, asked := s.offloadAt(r, m)
		return !asked
	})
	var rules []record.ProviderRule
	aggregates := s.Aggregates()
	for _, m := range byID {
		o, _ := s.offloadAt(r, m)
		own := append(m.OffloadableRules(), m.RulesSuppressedByLocalMitigations(byID)...)
		rules = append(rules, record.FitRulesToProfile(m, splitRulesAt(aggregates, own), o, prof)...)
	}
	type heldRule struct {
		holder *record.Mitigation
		rule   *record.MergedRule
	}
	var held []heldRule
	for _, m := range byID {
		for merged := range m.MergedInForce {
			if u, known := s.Upstream(merged.Upstream); known && slices.Contains(u.FlowSpec, r.Name) {
				held = append(held, heldRule{m, merged})
				merged.LevelWeights(rules)
			}
		}
	}
	// The rules are sorted before their relief is summed, so that all nodes round in the same way.
	slices.SortStableFunc(rules, record.CompareProviderRules)
	own := rules
	for _, h := range held {
		rules = append(rules, record.MergedProviderRules(h.holder, h.rule, own, prof)...)
	}
	slices.SortStableFunc(rules, record.CompareProviderRules)
	return s.applyProviderQuota(r, prof, rules)
}

// ProviderClaims returns the claims to the rule with key k at the named router of a provider.
// Unlike Claims, it includes split and merged rules.
func (s *State) ProviderClaims(router string, k flowspec.Key) []record.Claim {
	r, known := s.Router(router)
	if !known || !r.Provider {
		return nil
	}
	var claims []record.Claim
	for _, rule := range s.ProviderRules(r) {
		if rule.Rule.Match.Key() == k {
			claims = append(claims, record.Claim{Mitigation: cmp.Or(rule.Mitigation.OffloadableStep(), rule.Mitigation), Rule: &rule.Rule})
		}
	}
	return claims
}

// offloadAt returns the offload of m that is in force at the provider's router r, and whether there
// is one. If several upstreams share the router, it returns the one with the most relief.
func (s *State) offloadAt(r *inventory.Router, m *record.Mitigation) (offload record.Offload, asked bool) {
	forGroup := len(m.Groups) == 0 || slices.Contains(m.Groups, r.Group)
	if !forGroup || !r.Speaks(m.Family()) {
		return offload, false
	}
	for _, o := range m.Offloads {
		u, known := s.Upstream(o.Upstream)
		if known && !o.Lifted && slices.Contains(u.FlowSpec, r.Name) && o.Relief >= offload.Relief {
			offload = o
			asked = true
		}
	}
	return offload, asked
}

// SplitAtAggregates divides p into prefixes of which none crosses the boundary of one of the
// aggregates, which must not overlap. A provider accepts only rules inside a registered or announced
// prefix (RFC 8955 section 6), and BGP does not report that it has rejected one.
func SplitAtAggregates(aggregates []netip.Prefix, p netip.Prefix) []netip.Prefix {
	var inside []netip.Prefix
	for _, aggregate := range aggregates {
		if space.Inside(aggregate, p) {
			inside = append(inside, aggregate)
		}
	}
	if len(inside) == 0 {
		return []netip.Prefix{p}
	}
	return append(inside, space.Subtract([]netip.Prefix{p}, inside)...)
}

// splitRulesAt applies SplitAtAggregates to the destinations of the rules.
func splitRulesAt(aggregates []netip.Prefix, rules []flowspec.Rule) []flowspec.Rule {
	var out []flowspec.Rule
	for _, rule := range rules {
		destination, _ := rule.Match.Destination()
		for _, part := range SplitAtAggregates(aggregates, destination) {
			if match, err := rule.Match.WithDestination(part); err == nil {
				out = append(out, flowspec.Rule{Match: match, Actions: rule.Actions})
			}
		}
	}
	return out
}

// withProviderRoutes returns the routes for our own routers together with those for providers, in
// the order of their keys.
func (s *State) withProviderRoutes(own []*wanted.Route, in *WantedInput) []*wanted.Route {
	if s.offloaded.N == 0 {
		return own
	}
	var extra []*wanted.Route
	for r := range s.Routers() {
		if r.Provider {
			extra = append(extra, s.providerRoutes(r, in)...)
		}
	}
	byKey := func(a, b *wanted.Route) int { return cmp.Compare(a.Key, b.Key) }
	slices.SortStableFunc(extra, byKey)
	all := make([]*wanted.Route, 0, len(own)+len(extra))
	for _, route := range extra {
		i, _ := slices.BinarySearchFunc(own, route, byKey)
		all = append(all, own[:i]...)
		all = append(all, route)
		own = own[i:]
	}
	return append(all, own...)
}

// providerRoutes returns the routes to send to a provider's router. If several rules have the same
// match, the strictest one is sent.
func (s *State) providerRoutes(r *inventory.Router, in *WantedInput) []*wanted.Route {
	rules := slices.DeleteFunc(s.ProviderRules(r), func(rule record.ProviderRule) bool { return rule.Omitted != "" })
	groups := []string{r.Session().Group}
	var routes []*wanted.Route
	places := map[flowspec.Key]int{}
	for rank, rule := range rules {
		route := &wanted.Route{
			Kind: wanted.FlowSpec, Rule: rule.Rule, Key: rule.Rule.Match.Key(), Groups: groups,
			MED: medForIndex(rule.Mitigation.Changed), Urgency: uint32(len(rules) - rank),
		}
		if in.Deadline != nil {
			route.NotAfter = in.Deadline(rule.Mitigation)
		}
		place, taken := places[route.Key]
		switch {
		case !taken:
			places[route.Key] = len(routes)
			routes = append(routes, route)
		case record.RateOf(&route.Rule) < record.RateOf(&routes[place].Rule):
			routes[place] = route
		}
	}
	return routes
}
