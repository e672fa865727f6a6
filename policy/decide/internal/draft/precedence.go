package draft

import (
	"net/netip"
	"slices"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/record"
	"github.com/tidegate/tidegate/policy/space"
)

// IsWeakerThan reports whether the receiver certainly blocks less traffic than o, assuming that its
// destinations lie within those of o. A byte rate and a packet rate are not comparable, so neither
// is weaker.
func (a ScopedAction) IsWeakerThan(o ScopedAction) bool {
	if a.action.Holds() != attack.HoldSome || o.action.Holds() != attack.HoldSome {
		return a.action.Holds() < o.action.Holds()
	}
	return a.action.Kind == o.action.Kind && !slices.ContainsFunc(a.Pieces, func(p netip.Prefix) bool {
		around, found := space.Holding(o.Pieces, p)
		return !found || a.rateAt(p) <= o.rateAt(around)
	})
}

// isSupersededBy reports whether m belongs to a policy, certainly blocks less than the other
// action, and matches only packets that the other action matches too. Such a mitigation can end
// when the other one starts.
func isSupersededBy(m *record.Mitigation, other ScopedAction) bool {
	scope := ScopedActionOf(m)
	if m.Origin != record.FromPolicy || m.Action.Continue || other.action.Continue {
		return false
	}
	return scope.IsWeakerThan(other) && scope.IsCoveredBy(other)
}

// IsCoveredBy reports whether o applies to all of the receiver's router groups, and matches every
// packet that the receiver matches.
func (a ScopedAction) IsCoveredBy(o ScopedAction) bool {
	if !GroupsSubset(a.groups, o.groups) {
		return false
	}
	return !slices.ContainsFunc(a.Pieces, func(p netip.Prefix) bool {
		around, found := space.Holding(o.Pieces, p)
		if !found {
			return true
		}
		others := o.MatchesAt(around)
		return slices.ContainsFunc(a.MatchesAt(p), func(m flowspec.Match) bool { return !slices.ContainsFunc(others, m.Inside) })
	})
}

// GroupsSubset reports whether every router group in a is also in b. An empty list means all
// groups.
func GroupsSubset(a, b []string) bool {
	return len(b) == 0 || len(a) > 0 && !slices.ContainsFunc(a, func(g string) bool { return !slices.Contains(b, g) })
}

// Precedence returns the value that Mitigation.Precedence will have for the draft.
func (p *Draft) Precedence() record.Origin {
	if record.IsCustomerSource(p.Source) {
		return record.FromPolicy
	}
	return p.Origin
}

// LimitedToBudgetShare reports whether the draft may use only part of each budget. That applies to
// policies and customers, but not to operators.
func (p *Draft) LimitedToBudgetShare() bool {
	return p.Origin == record.FromPolicy || record.IsCustomerSource(p.Source)
}
