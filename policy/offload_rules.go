package policy

import (
	"cmp"
	"maps"
	"net/netip"
	"slices"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/profile"
	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/inventory"
)

// ProviderRule is a rule of an offloaded mitigation, in the form that one router of a provider
// accepts.
type ProviderRule struct {
	Mitigation *Mitigation
	Rule       flowspec.Rule
	// Relief is the rate that the rule is expected to remove from the transit circuit. It is the
	// rule's share of Offload.Relief, assuming that the flood is spread evenly over addresses and
	// matches.
	Relief flowspec.BytesPerSecond
	// Omitted is the reason why the rule is not sent to the router. It is empty if the rule is
	// sent.
	Omitted string
	// OverQuota is true if the rule is omitted only because the router's quota is used up.
	OverQuota bool
	// Merged is set if the rule is a part of a merged rule. Mitigation is then the holder of that
	// rule, and Replaces lists the mitigations whose floods this part stops.
	Merged   *MergedRule
	Replaces []MitigationID

	// weight is the rule's claim to the quota. It equals Relief unless levelWeights has raised it.
	weight flowspec.BytesPerSecond
}

// OffloadableStep returns the step of m whose rules a provider could enforce: a discard or a rate
// limit that has passed its canary trial. It returns nil if there is none.
func (m *Mitigation) OffloadableStep() *Mitigation {
	step := m.FlowSpecStep()
	if step == nil || !m.Announced() || m.Canary.Router != "" {
		return nil
	}
	if step.Action.Kind != attack.Discard && step.Action.Holds() != attack.HoldSome {
		return nil
	}
	return step
}

// OffloadableRules returns the rules of OffloadableStep as our own routers receive them, that is,
// composed with overlapping mitigations.
func (m *Mitigation) OffloadableRules() []flowspec.Rule {
	if m.OffloadableStep() == nil {
		return nil
	}
	var rules []flowspec.Rule
	for claim := range m.claims {
		if claim.Mitigation.Action.RouteKind() == wanted.FlowSpec {
			rules = append(rules, *claim.Rule)
		}
	}
	return rules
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
func (s *State) ProviderRules(r *inventory.Router, trials ...*Mitigation) []ProviderRule {
	prof := s.Profile(r)
	if prof == nil {
		return nil
	}
	byID := map[MitigationID]*Mitigation{}
	for _, m := range append(slices.Collect(s.Offloaded()), trials...) {
		byID[m.ID] = m
	}
	maps.DeleteFunc(byID, func(_ MitigationID, m *Mitigation) bool {
		_, asked := s.offloadReliefAt(r, m)
		return !asked
	})
	var rules []ProviderRule
	for _, m := range byID {
		relief, _ := s.offloadReliefAt(r, m)
		own := append(m.OffloadableRules(), m.rulesSuppressedByLocalMitigations(byID)...)
		rules = append(rules, fitRulesToProfile(m, own, relief, prof)...)
	}
	type heldRule struct {
		holder *Mitigation
		rule   *MergedRule
	}
	var held []heldRule
	for _, m := range byID {
		for merged := range m.MergedInForce {
			if u, known := s.Upstream(merged.Upstream); known && slices.Contains(u.FlowSpec, r.Name) {
				held = append(held, heldRule{m, merged})
				merged.levelWeights(rules)
			}
		}
	}
	// The rules are sorted before their relief is summed, so that all nodes round in the same way.
	slices.SortStableFunc(rules, compareProviderRules)
	own := rules
	for _, h := range held {
		rules = append(rules, mergedProviderRules(h.holder, h.rule, own, prof)...)
	}
	slices.SortStableFunc(rules, compareProviderRules)
	return s.applyProviderQuota(r, prof, rules)
}

// ProviderClaims returns the claims to the rule with key k at the named router of a provider.
// Unlike Claims, it includes split and merged rules.
func (s *State) ProviderClaims(router string, k flowspec.Key) []Claim {
	r, known := s.Router(router)
	if !known || !r.Provider {
		return nil
	}
	var claims []Claim
	for _, rule := range s.ProviderRules(r) {
		if rule.Rule.Match.Key() == k {
			claims = append(claims, Claim{Mitigation: cmp.Or(rule.Mitigation.OffloadableStep(), rule.Mitigation), Rule: &rule.Rule})
		}
	}
	return claims
}

// compareProviderRules orders rules by their claim to the provider's quota. A part of a merged rule
// precedes the rules that it replaces. Parts without a known victim come last, the widest first.
func compareProviderRules(a, b ProviderRule) int {
	rank := func(r *ProviderRule) int {
		switch {
		case r.Merged == nil:
			return 0
		case r.Relief > 0:
			return -1
		}
		destination, _ := r.Rule.Match.Destination()
		return 1 + destination.Bits()
	}
	return cmp.Or(cmp.Compare(b.weight, a.weight), cmp.Compare(rank(&a), rank(&b)), cmp.Compare(a.Mitigation.ID, b.Mitigation.ID))
}

// rulesSuppressedByLocalMitigations returns the rules of m that are withheld from our own routers
// only because of mitigations that the provider does not enforce. The argument atProvider holds the
// mitigations that the provider enforces.
func (m *Mitigation) rulesSuppressedByLocalMitigations(atProvider map[MitigationID]*Mitigation) []flowspec.Rule {
	step := m.OffloadableStep()
	if step == nil {
		return nil
	}
	var rules []flowspec.Rule
	for _, rule := range step.Rules {
		alsoThere := func(o Overlap) bool {
			return o.suppressesRule() && o.Rule.Match.Equal(rule.Match) && atProvider[o.With] != nil
		}
		if m.Suppresses(&rule) && !slices.ContainsFunc(m.Overlaps, alsoThere) {
			rules = append(rules, rule)
		}
	}
	return rules
}

// offloadReliefAt reports whether m is currently offloaded to the provider's router r, and returns
// the rate that the offload is expected to remove from the transit circuit.
func (s *State) offloadReliefAt(r *inventory.Router, m *Mitigation) (relief flowspec.BytesPerSecond, asked bool) {
	forGroup := len(m.Groups) == 0 || slices.Contains(m.Groups, r.Group)
	if !forGroup || !r.Speaks(m.Family()) {
		return 0, false
	}
	for _, o := range m.Offloads {
		u, known := s.Upstream(o.Upstream)
		if known && !o.Lifted && slices.Contains(u.FlowSpec, r.Name) {
			relief = max(relief, o.Relief)
			asked = true
		}
	}
	return relief, asked
}

// fitRulesToProfile adapts the rules of m to a provider's profile. A rule may be split or omitted,
// but is never widened. Each part of a split rate limit gets the whole rate, since one part may
// carry all the legitimate traffic. Our own routers enforce the total.
func fitRulesToProfile(m *Mitigation, rules []flowspec.Rule, relief flowspec.BytesPerSecond, prof *profile.Profile) []ProviderRule {
	addresses := 0.0
	for i := range rules {
		addresses += destinationAddressCount(&rules[i])
	}
	var out []ProviderRule
	for _, rule := range rules {
		share := relief * flowspec.BytesPerSecond(destinationAddressCount(&rule)/addresses)
		rule.Actions = trafficRateActions(rule.Actions)
		pieces := []flowspec.Rule{rule}
		var err error
		if len(prof.Check(rule)) > 0 {
			pieces, err = prof.Split(rule)
		}
		if err != nil {
			out = append(out, ProviderRule{Mitigation: m, Rule: rule, Relief: share, Omitted: err.Error()})
			continue
		}
		for _, piece := range pieces {
			piece.Actions = rule.Actions
			out = append(out, ProviderRule{Mitigation: m, Rule: piece, Relief: share / flowspec.BytesPerSecond(len(pieces))})
		}
	}
	for i := range out {
		out[i].weight = out[i].Relief
	}
	return out
}

func destinationAddressCount(r *flowspec.Rule) float64 {
	destination, _ := r.Match.Destination()
	return AddressCount([]netip.Prefix{destination})
}

// trafficRateActions returns a copy of actions that contains only the traffic-rate actions.
func trafficRateActions(actions []flowspec.Action) []flowspec.Action {
	return slices.DeleteFunc(slices.Clone(actions), func(a flowspec.Action) bool {
		return a.Type != flowspec.TrafficRateBytes && a.Type != flowspec.TrafficRatePackets
	})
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
	rules := slices.DeleteFunc(s.ProviderRules(r), func(rule ProviderRule) bool { return rule.Omitted != "" })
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
		case RateOf(&route.Rule) < RateOf(&routes[place].Rule):
			routes[place] = route
		}
	}
	return routes
}
