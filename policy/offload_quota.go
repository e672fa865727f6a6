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

// placeStricter places the rules that take a flood out of a rate limit's traffic. Without them, that flood would use up the limit and
// displace the legitimate traffic. It returns why the limit must be left out, or nothing.
func (q *providerQuota) placeStricter(limit *flowspec.Rule) string {
	destination, _ := limit.Match.Destination()
	for i := range q.rules {
		other := &q.rules[i]
		to, _ := other.Rule.Match.Destination()
		stricter := to.Overlaps(destination) && RateOf(&other.Rule) < RateOf(limit)
		if !stricter || flowspec.Compare(other.Rule.Match, limit.Match) >= 0 || other.Rule.Match.Disjoint(limit.Match) {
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
