package offload

import (
	"net/netip"
	"slices"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/decide/internal/draft"
	"github.com/tidegate/tidegate/policy/decide/internal/signal"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/record"
	"github.com/tidegate/tidegate/policy/space"
)

// restrictMergedRule returns r without the addresses that it may not cover in the state s. It is
// the only place that permits a merged rule to cover an address, both when the rule starts and
// after every later change. The argument victims holds all victims that r.Match selects, and must
// not be empty.
func restrictMergedRule(s *policy.State, r record.MergedRule, victims []victim, now time.Time) record.MergedRule {
	candidates := r.Customers
	r.Customers = nil
	u, known := s.Upstream(r.Upstream)
	if !known || len(u.FlowSpec) == 0 || draft.CheckSources(s, []flowspec.Match{r.Match}).Code != "" {
		r.Destinations = nil
		return r
	}
	excepted := exceptedPrefixes(s, r.Match, now)
	isDistinct := attack.CommonShare([]flowspec.Match{r.Match}) <= attack.CleanShare
	examples := representativeMitigations(victims)
	var permitted []netip.Prefix
	for _, coverage := range candidates {
		c, known := s.Customer(coverage.Customer)
		if !known || slices.Contains(r.Excluded, c.ID) || refusesAutomaticRules(s, c, r.Match, examples) {
			continue
		}
		owned := draft.ExcludeProtectedSpace(s, c.ID, coverage.Prefixes).Pieces
		coverage.Prefixes = space.Subtract(owned, slices.Concat(excepted, servicePrefixes(c, r.Match)))
		coverage.Attacked = slices.ContainsFunc(victims, func(v victim) bool { return v.mitigation.Customer == c.ID })
		// Only an offloaded victim justifies coverage. Any other mitigation would end as soon as the
		// merged rule hides its flood, and the coverage would come and go with it.
		isHeld := false
		var discarded []netip.Prefix // where the customer's own rules discard the whole match
		var unfit []netip.Prefix     // where the provider cannot take the customer's own rules
		for _, v := range victims {
			if v.mitigation.Customer != c.ID || !slices.Contains(v.mitigation.OffloadedTo(), r.Upstream) {
				continue
			}
			isHeld = true
			if r.Match.Inside(v.match) {
				discarded = append(discarded, v.destination)
			}
			if v.unfit {
				unfit = append(unfit, v.destination)
			}
		}
		if !u.MergeRules {
			coverage.Prefixes = space.Intersect(coverage.Prefixes, space.Fewest(unfit))
		}
		// Without a baseline, a victim's other addresses are covered only by a match that is unlike
		// all common services.
		plausiblySpared := isHeld && coverage.Baseline == record.BaselineUnknown && isDistinct
		spared := coverage.Baseline == record.BaselineSpared || plausiblySpared
		if !spared || !policiesWouldDiscardFlood(s, c, examples) {
			coverage.Prefixes = space.Intersect(coverage.Prefixes, space.Fewest(discarded))
		}
		// An unfit victim has no rule of its own that could take the place of an ineffective part.
		coverage.Prefixes = space.Subtract(coverage.Prefixes, space.Subtract(r.Ineffective, unfit))
		r.Customers = append(r.Customers, coverage)
		permitted = append(permitted, coverage.Prefixes...)
	}
	permitted = space.Fewest(permitted)
	aggregates := s.Aggregates()
	var destinations []netip.Prefix
	for _, destination := range r.Destinations {
		for _, part := range space.Intersect([]netip.Prefix{destination}, permitted) {
			destinations = append(destinations, policy.SplitAtAggregates(aggregates, part)...)
		}
	}
	return withDestinations(r, destinations)
}

// withDestinations returns r with the given destinations, which must lie within those of r and must
// not overlap. It removes all other addresses from the coverage of the customers.
func withDestinations(r record.MergedRule, destinations []netip.Prefix) record.MergedRule {
	r.Destinations = slices.SortedFunc(slices.Values(destinations), space.Compare)
	covered := space.Fewest(r.Destinations)
	var customers []record.Coverage
	for _, c := range r.Customers {
		c.Prefixes = space.Intersect(c.Prefixes, covered)
		if len(c.Prefixes) > 0 {
			customers = append(customers, c)
		}
	}
	r.Customers = customers
	return r
}

// truncateToSafeguards returns as many of the destinations, in their order, as the safeguards permit
// without approval.
func truncateToSafeguards(sg *inventory.Safeguards, destinations []netip.Prefix) []netip.Prefix {
	var kept []netip.Prefix
	for _, p := range destinations {
		tooWide := p.Bits() < minPermittedLength(sg, space.FamilyOf(p))
		if tooWide || len(kept) >= sg.MaxPieces {
			continue
		}
		if more := append(slices.Clip(kept), p); draft.ExcessBlastRadiusText(sg, more, attack.Action{Kind: attack.Discard}) == "" {
			kept = more
		}
	}
	return kept
}

// refusesAutomaticRules reports whether the customer c has opted out of automatic rules for the
// match or for the vector of one of the example mitigations, or is in observe mode.
func refusesAutomaticRules(s *policy.State, c *inventory.Customer, match flowspec.Match, examples []*record.Mitigation) bool {
	refuses := func(m *record.Mitigation) bool {
		return c.OptedOut(m.Vector).Code != "" || s.InObserveMode(&record.Mitigation{Customer: c.ID, Source: m.Source})
	}
	return slices.ContainsFunc(examples, refuses) || slices.ContainsFunc(c.ManualVectors, func(v attack.Vector) bool { return v.Overlaps(match) })
}

// servicePrefixes returns the addresses at which the match includes a declared service of c.
func servicePrefixes(c *inventory.Customer, match flowspec.Match) []netip.Prefix {
	var prefixes []netip.Prefix
	for _, service := range c.Services {
		traffic := flowspec.Match{Family: match.Family, Components: []flowspec.Component{flowspec.Proto(service.Protocol)}}
		if len(service.Ports) > 0 {
			traffic.Components = append(traffic.Components, flowspec.Values(flowspec.DestinationPort, service.Ports...))
		}
		if match.Disjoint(traffic) {
			continue
		}
		if len(service.Prefixes) == 0 {
			return c.Official
		}
		prefixes = append(prefixes, service.Prefixes...)
	}
	return prefixes
}

// exceptedPrefixes returns the addresses at which the match includes traffic that an exception
// declares legitimate. Exceptions that start later count too, because no decision marks their
// start.
func exceptedPrefixes(s *policy.State, match flowspec.Match, now time.Time) []netip.Prefix {
	var prefixes []netip.Prefix
	for x := range s.Exceptions(now) {
		if len(signal.OverlappingMatches(match, x.Withdrawal.Matches)) > 0 {
			prefixes = append(prefixes, x.Withdrawal.Targets...)
		}
	}
	return prefixes
}

// wasWithdrawnForMatch reports whether a person has withdrawn m, and m acted on some of the match. A
// mitigation that a customer started does not count, since a customer may always withdraw that.
func wasWithdrawnForMatch(m *record.Mitigation, match flowspec.Match) bool {
	return m.EndedByPerson() && !record.IsCustomerSource(m.Source) && len(signal.OverlappingMatches(match, m.AttackMatches())) > 0
}
