package policy

import (
	"fmt"
	"slices"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/profile"
	"github.com/tidegate/tidegate/policy/inventory"
)

// providerQuota fills the table of a provider's router. Rules with the same match take one place.
type providerQuota struct {
	state                *State
	router               string
	profile              *profile.Profile
	maxRules, maxEntries int

	rules   []ProviderRule
	visited []bool // by index of rules
	ordered []ProviderRule
	placed  map[flowspec.Key]bool
	entries int
}

// applyQuota marks the rules that the router has no room for. It keeps their order, except that a rate limit follows the rules it needs.
func (s *State) applyQuota(r *inventory.Router, prof *profile.Profile, rules []ProviderRule) []ProviderRule {
	room := s.Room(r)
	q := providerQuota{
		state: s, router: r.Name, profile: prof, maxRules: room.RoutesStop, maxEntries: room.EntriesStop,
		rules: rules, visited: make([]bool, len(rules)), placed: map[flowspec.Key]bool{},
	}
	for i := range rules {
		q.place(i)
	}
	return q.ordered
}

// place decides on a rule, after the rules that it needs.
func (q *providerQuota) place(index int) {
	if q.visited[index] {
		return
	}
	q.visited[index] = true
	rule := &q.rules[index]
	if rule.Omitted == "" && RateOf(&rule.Rule) > 0 && len(q.placed) < q.maxRules {
		rule.Omitted = q.placeStricter(&rule.Rule)
	}
	if rule.Omitted == "" {
		rule.Omitted = q.take(rule.Rule)
	}
	q.ordered = append(q.ordered, *rule)
}

// LimitNeeds reports whether a stricter rule takes a flood out of a rate limit's traffic. Without that rule, the flood would use up the
// limit and displace the legitimate traffic.
func LimitNeeds(limit, other *flowspec.Rule) bool {
	destination, _ := limit.Match.Destination()
	to, _ := other.Match.Destination()
	stricter := to.Overlaps(destination) && RateOf(other) < RateOf(limit)
	return stricter && flowspec.Compare(other.Match, limit.Match) < 0 && !other.Match.Disjoint(limit.Match)
}

// placeStricter places the rules that a rate limit needs, and returns why the limit must be left out, or nothing. It does not wait for
// a rule that the provider can never enforce: a full circuit harms more customers than a used-up limit.
func (q *providerQuota) placeStricter(limit *flowspec.Rule) string {
	for i := range q.rules {
		other := &q.rules[i]
		if !LimitNeeds(limit, &other.Rule) || len(q.profile.Check(other.Rule)) > 0 {
			continue
		}
		q.place(i)
		if other.Omitted != "" {
			return fmt.Sprintf("it needs a stricter rule of M%d before it, which is left out: %s", other.Mitigation.ID, other.Omitted)
		}
	}
	return ""
}

// take gives a rule its place, or returns why it gets none.
func (q *providerQuota) take(rule flowspec.Rule) string {
	key := rule.Match.Key()
	price := q.profile.Price(rule).Entries
	conflicts := func(sent ProviderRule) bool { return sent.Omitted == "" && profile.NeedOrder(sent.Rule, rule) }
	switch {
	case q.placed[key]:
		return ""
	case q.state.IsQuarantined(q.router, key):
		return "it is quarantined, because it reset the session"
	case len(q.placed) >= q.maxRules:
		return fmt.Sprintf("the quota of %d rules is used up", q.maxRules)
	case q.maxEntries > 0 && q.entries+price > q.maxEntries:
		return fmt.Sprintf("the quota of %d table entries is used up", q.maxEntries)
	case q.profile.Excludes(rule.Match.Family, profile.Overlaps) && slices.ContainsFunc(q.ordered, conflicts):
		return fmt.Sprintf("it overlaps a rule with another action, which profile %s excludes", q.profile.Name)
	}
	q.placed[key] = true
	q.entries += price
	return ""
}
