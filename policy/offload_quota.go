package policy

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/profile"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/record"
)

// providerQuota allocates the rule and table-entry quota of a provider's router. Rules with the
// same match share one slot.
type providerQuota struct {
	state                *State
	router               string
	profile              *profile.Profile
	maxRules, maxEntries int

	rules   []record.ProviderRule
	visited []bool // parallel to rules
	ordered []record.ProviderRule
	placed  map[flowspec.Key]bool
	entries int

	limits []*flowspec.Rule // the rate limits among the rules
	merged []int            // indexes in ordered of the parts of merged rules that are sent
	// mostlyReplaced holds the rules whose match is slightly wider than that of the merged rule
	// which replaces them.
	mostlyReplaced []record.ProviderRule
}

// applyProviderQuota sets the field Omitted on the rules that do not fit into the quota of the
// provider's router r. The result keeps the order of the rules, except that a rate limit follows
// the stricter rules on which it depends (see LimitNeeds).
func (s *State) applyProviderQuota(r *inventory.Router, prof *profile.Profile, rules []record.ProviderRule) []record.ProviderRule {
	room := s.Room(r)
	q := providerQuota{
		state: s, router: r.Name, profile: prof, maxRules: room.RoutesStop, maxEntries: room.EntriesStop,
		rules: rules, visited: make([]bool, len(rules)), placed: map[flowspec.Key]bool{},
	}
	for i := range rules {
		if record.RateOf(&rules[i].Rule) > 0 {
			q.limits = append(q.limits, &rules[i].Rule)
		}
	}
	for i := range rules {
		q.admitOrOmitRule(i)
	}
	// A merged rule may miss some of these floods, so the newest get the quota that is left.
	slices.SortStableFunc(q.mostlyReplaced, func(a, b record.ProviderRule) int { return cmp.Compare(b.Mitigation.ID, a.Mitigation.ID) })
	for _, rule := range q.mostlyReplaced {
		if omitted, _ := q.reserveQuota(rule.Rule); omitted == "" {
			q.ordered = append(q.ordered, rule)
		}
	}
	return q.ordered
}

// replaceByMergedRule reports whether a merged rule that is sent takes the place of the given rule,
// and records that. A rule on which a rate limit depends is not replaced, because the wider
// destination of the merged rule would give the limit precedence.
func (q *providerQuota) replaceByMergedRule(rule *record.ProviderRule) bool {
	i := slices.IndexFunc(q.merged, func(i int) bool { return q.ordered[i].ReplacesRule(rule) })
	if i < 0 || slices.ContainsFunc(q.limits, func(limit *flowspec.Rule) bool { return record.LimitNeeds(limit, &rule.Rule) }) {
		return false
	}
	merged := &q.ordered[q.merged[i]]
	if !slices.Contains(merged.Replaces, rule.Mitigation.ID) {
		merged.Replaces = append(merged.Replaces, rule.Mitigation.ID)
	}
	if rule.Omitted == "" && !rule.Rule.Match.Inside(merged.Rule.Match) {
		q.mostlyReplaced = append(q.mostlyReplaced, *rule)
	}
	return true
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
	if q.replaceByMergedRule(rule) {
		return
	}
	if rule.Omitted == "" && record.RateOf(&rule.Rule) > 0 && len(q.placed) < q.maxRules {
		rule.Omitted = q.admitStricterRules(&rule.Rule)
	}
	if rule.Omitted == "" && record.RateOf(&rule.Rule) > 0 {
		rule.Omitted = q.preserveMergedDiscards(rule.Rule.Match)
	}
	if rule.Omitted == "" {
		rule.Omitted, rule.OverQuota = q.reserveQuota(rule.Rule)
	}
	if rule.Omitted == "" && rule.Merged != nil {
		q.merged = append(q.merged, len(q.ordered))
	}
	q.ordered = append(q.ordered, *rule)
}

// admitStricterRules allocates quota for the stricter rules on which a rate limit depends. It
// returns the reason why the limit must be omitted, or "" if it can be sent. It ignores rules that
// the provider can never enforce, because a full circuit harms more customers than an exhausted
// limit.
func (q *providerQuota) admitStricterRules(limit *flowspec.Rule) string {
	for i := range q.rules {
		other := &q.rules[i]
		if !record.LimitNeeds(limit, &other.Rule) || len(q.profile.Check(other.Rule)) > 0 {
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

// preserveMergedDiscards keeps a rate limit with the given match from undoing a merged rule. The
// limit's longer destination gives it precedence (RFC 8955 section 5.1), so the traffic that both
// match needs a discard that comes first. It returns the reason why the limit must be omitted, or
// "" if it can be sent.
func (q *providerQuota) preserveMergedDiscards(limit flowspec.Match) string {
	for i := range q.rules {
		part := &q.rules[i]
		if part.Merged == nil || part.Rule.Match.Disjoint(limit) || flowspec.Compare(part.Rule.Match, limit) < 0 {
			continue
		}
		q.admitOrOmitRule(i)
		if part.Omitted != "" {
			continue
		}
		shared := record.ProviderRule{Mitigation: part.Mitigation, Merged: part.Merged, Rule: part.Rule}
		shared.Rule.Match = narrowedBy(part.Rule.Match, limit)
		precedes := flowspec.Compare(shared.Rule.Match, limit) < 0
		if limit.Inside(part.Rule.Match) || !precedes || len(q.profile.Check(shared.Rule)) > 0 {
			return fmt.Sprintf("this rate limit would undo the discard of the merged rule of M%d", part.Mitigation.ID)
		}
		if q.placed[shared.Rule.Match.Key()] {
			continue
		}
		if omitted, _ := q.reserveQuota(shared.Rule); omitted != "" {
			return fmt.Sprintf("this rate limit depends on a discard for the merged rule of M%d, which is not sent: %s", part.Mitigation.ID, omitted)
		}
		q.ordered = append(q.ordered, shared)
	}
	return ""
}

// narrowedBy returns m with the destination of the match other, and with those components of other
// whose types m lacks.
func narrowedBy(m, other flowspec.Match) flowspec.Match {
	m.Components = slices.DeleteFunc(slices.Clone(m.Components), func(c flowspec.Component) bool { return c.Type == flowspec.DestinationPrefix })
	for _, c := range other.Components {
		if _, has := m.Component(c.Type); !has {
			m.Components = append(m.Components, c)
		}
	}
	slices.SortFunc(m.Components, func(a, b flowspec.Component) int { return cmp.Compare(a.Type, b.Type) })
	return m
}

// reserveQuota allocates quota for rule. It returns "" on success, or the reason why the rule must
// be omitted and whether that reason is a lack of quota.
func (q *providerQuota) reserveQuota(rule flowspec.Rule) (omitted string, overQuota bool) {
	key := rule.Match.Key()
	price := q.profile.Price(rule).Entries
	conflicts := func(sent record.ProviderRule) bool { return sent.Omitted == "" && profile.NeedOrder(sent.Rule, rule) }
	switch {
	case q.placed[key]:
		return "", false
	case q.state.IsQuarantined(q.router, key):
		return "the rule is quarantined, because it reset the session", false
	case len(q.placed) >= q.maxRules:
		return fmt.Sprintf("the quota of %d rules is used up", q.maxRules), true
	case q.maxEntries > 0 && q.entries+price > q.maxEntries:
		return fmt.Sprintf("the quota of %d table entries is used up", q.maxEntries), true
	case q.profile.Excludes(rule.Match.Family, profile.Overlaps) && slices.ContainsFunc(q.ordered, conflicts):
		return fmt.Sprintf("the rule overlaps one with another action, which profile %s excludes", q.profile.Name), false
	}
	q.placed[key] = true
	q.entries += price
	return "", false
}
