package policy

import (
	"fmt"
	"slices"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/profile"
	"github.com/tidegate/tidegate/policy/inventory"
)

// providerQuota allocates the rule and table-entry quota of a provider's router. Rules with the
// same match share one slot.
type providerQuota struct {
	state                *State
	router               string
	profile              *profile.Profile
	maxRules, maxEntries int

	rules   []ProviderRule
	visited []bool // parallel to rules
	ordered []ProviderRule
	placed  map[flowspec.Key]bool
	entries int
}

// applyProviderQuota sets the field Omitted on the rules that do not fit into the quota of the
// provider's router r. The result keeps the order of the rules, except that a rate limit follows
// the stricter rules on which it depends (see LimitNeeds).
func (s *State) applyProviderQuota(r *inventory.Router, prof *profile.Profile, rules []ProviderRule) []ProviderRule {
	room := s.Room(r)
	q := providerQuota{
		state: s, router: r.Name, profile: prof, maxRules: room.RoutesStop, maxEntries: room.EntriesStop,
		rules: rules, visited: make([]bool, len(rules)), placed: map[flowspec.Key]bool{},
	}
	for i := range rules {
		q.admitOrOmitRule(i)
	}
	return q.ordered
}

// admitOrOmitRule decides whether the rule at the given index is sent or omitted, and appends it to
// q.ordered. If the rule is a rate limit, it first does the same for the stricter rules on which
// the limit depends.
func (q *providerQuota) admitOrOmitRule(index int) {
	if q.visited[index] {
		return
	}
	q.visited[index] = true
	rule := &q.rules[index]
	if rule.Omitted == "" && RateOf(&rule.Rule) > 0 && len(q.placed) < q.maxRules {
		rule.Omitted = q.admitStricterRules(&rule.Rule)
	}
	if rule.Omitted == "" {
		rule.Omitted = q.reserveQuota(rule.Rule)
	}
	q.ordered = append(q.ordered, *rule)
}

// LimitNeeds reports whether a rate limit depends on the rule other. This is the case if that rule
// is stricter, has a higher FlowSpec precedence and matches some of the same packets. Without it,
// the flood would use up the limit and displace the legitimate traffic.
func LimitNeeds(limit, other *flowspec.Rule) bool {
	destination, _ := limit.Match.Destination()
	to, _ := other.Match.Destination()
	stricter := to.Overlaps(destination) && RateOf(other) < RateOf(limit)
	return stricter && flowspec.Compare(other.Match, limit.Match) < 0 && !other.Match.Disjoint(limit.Match)
}

// admitStricterRules allocates quota for the stricter rules on which a rate limit depends. It
// returns the reason why the limit must be omitted, or "" if it can be sent. It ignores rules that
// the provider can never enforce, because a full circuit harms more customers than an exhausted
// limit.
func (q *providerQuota) admitStricterRules(limit *flowspec.Rule) string {
	for i := range q.rules {
		other := &q.rules[i]
		if !LimitNeeds(limit, &other.Rule) || len(q.profile.Check(other.Rule)) > 0 {
			continue
		}
		q.admitOrOmitRule(i)
		if other.Omitted != "" {
			return fmt.Sprintf("this rate limit depends on a stricter rule of M%d, which is not sent: %s",
				other.Mitigation.ID, other.Omitted)
		}
	}
	return ""
}

// reserveQuota allocates quota for rule. It returns "" on success, or the reason why the rule must
// be omitted.
func (q *providerQuota) reserveQuota(rule flowspec.Rule) string {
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
