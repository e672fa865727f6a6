package policy

import (
	"slices"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/record"
	"github.com/tidegate/tidegate/policy/space"
	"github.com/tidegate/tidegate/policy/table"
)

// budgetUsage counts the mitigations, rules and table entries that active mitigations use, in
// total, per customer and per source. It holds the budget counters that have no table of their own
// in State.
type budgetUsage struct{ counts table.Table[int] }

const (
	allRulesKey            = "r"
	detectorMitigationsKey = "d" // key for all detectors' mitigations
)

func customerRulesKey(id inventory.CustomerID) string { return "c" + string(id) }
func sourceMitigationsKey(name string) string         { return "s" + name }

// customerSourceKey returns the key of the counter for the mitigations that a source started for a
// customer. If the argument rules is true, it returns the key of the counter for their rules.
func customerSourceKey(id inventory.CustomerID, source string, rules bool) string {
	kind := "C"
	if rules {
		kind = "D"
	}
	return kind + string(table.AppendText(nil, string(id))) + source
}

// sourceEntriesKey returns the key of the counter for the router table entries that a source's
// rules use, for one profile, family and router group. If the argument all is true, it returns the
// key for the rules that go to all groups.
func sourceEntriesKey(source, profile string, f flowspec.Family, group string, all bool) string {
	return "E" + string(table.AppendText(nil, entryKey(profile, f, group, all))) + source
}

// sourceGroupRulesKey returns the key of the counter for a source's rules of one kind and family
// that go to a router group. If the argument all is true, it returns the key for the rules that go
// to all groups.
func sourceGroupRulesKey(source string, k wanted.Kind, f flowspec.Family, group string, all bool) string {
	if all {
		return "A" + string(rune(k)) + string(rune(f)) + source
	}
	return "G" + string(table.AppendText(nil, groupKey(k, f, group))) + source
}

// sameUsage reports whether a and b contribute equally to the mitigation and rule counters. Either
// may be nil.
func sameUsage(a, b *keyedMitigation) bool {
	if a == nil || b == nil {
		return a == b
	}
	if len(a.Rules) != len(b.Rules) || a.Customer != b.Customer || a.Source != b.Source || a.Action.RouteKind() != b.Action.RouteKind() {
		return false
	}
	return space.FamilyOfFirst(a.Targets) == space.FamilyOfFirst(b.Targets) && slices.Equal(a.Reach(), b.Reach())
}

// replace updates the counters when a mitigation changes. It subtracts the usage of the old version
// (before) and adds that of the new version (now). Either may be nil.
func (u *budgetUsage) replace(before, now *keyedMitigation) {
	if sameUsage(before, now) {
		return
	}
	u.addMitigation(before, -1)
	u.addMitigation(now, 1)
}

// addMitigation adds d times the usage of m to the counters. It ignores a nil m.
func (u *budgetUsage) addMitigation(m *keyedMitigation, d int) {
	if m == nil {
		return
	}
	rules := d * len(m.Rules)
	u.add(allRulesKey, rules)
	u.add(customerRulesKey(m.Customer), rules)
	if m.Source == "" {
		return
	}
	u.add(sourceMitigationsKey(m.Source), d)
	if !record.IsCustomerSource(m.Source) {
		u.add(detectorMitigationsKey, d)
	}
	k := m.Action.RouteKind()
	f := space.FamilyOfFirst(m.Targets)
	reach := m.Reach()
	if len(reach) == 0 {
		u.add(sourceGroupRulesKey(m.Source, k, f, "", true), rules)
	}
	for _, g := range reach {
		u.add(sourceGroupRulesKey(m.Source, k, f, g, false), rules)
	}
	u.add("R"+m.Source, rules)
	u.add(customerSourceKey(m.Customer, m.Source, false), d)
	u.add(customerSourceKey(m.Customer, m.Source, true), rules)
}

func (u *budgetUsage) add(name string, d int) {
	if d != 0 {
		addCount(&u.counts, name, d)
	}
}

func (u *budgetUsage) get(name string) int {
	n, _ := u.counts.Get([]byte(name))
	return n
}

// RulesActive returns the total number of rules of all active mitigations. A rule that two
// mitigations share counts twice.
func (s *State) RulesActive() int { return s.usage.get(allRulesKey) }

// RulesOf returns the number of rules of the customer's active mitigations.
func (s *State) RulesOf(c inventory.CustomerID) int { return s.usage.get(customerRulesKey(c)) }

// StartedBy returns how many active mitigations a detector's signals started, and how many rules
// they have.
func (s *State) StartedBy(source string) (mitigations, rules int) {
	return s.usage.get(sourceMitigationsKey(source)), s.usage.get("R" + source)
}

// StartedFor returns how many active mitigations of a customer a detector's signals started, and
// how many rules they have.
func (s *State) StartedFor(c inventory.CustomerID, source string) (mitigations, rules int) {
	return s.usage.get(customerSourceKey(c, source, false)), s.usage.get(customerSourceKey(c, source, true))
}

// updateSourceEntryCounts updates the per-source counters of router table entries when a mitigation
// changes from the old version (before) to the new version (now). Either may be nil.
func (s *State) updateSourceEntryCounts(before, now *keyedMitigation) {
	if len(s.pricedProfiles) == 0 {
		return
	}
	unchanged := sameUsage(before, now) && (before == nil || slices.Equal(before.keys, now.keys))
	if unchanged {
		return
	}
	s.addSourceEntries(before, -1)
	s.addSourceEntries(now, 1)
}

func (s *State) addSourceEntries(m *keyedMitigation, d int) {
	if m == nil || m.Source == "" || m.Action.RouteKind() != wanted.FlowSpec {
		return
	}
	f := space.FamilyOfFirst(m.Targets)
	for _, p := range s.pricedProfiles {
		n := d * EntriesOfRules(p, m.Rules)
		if len(m.Groups) == 0 {
			s.usage.add(sourceEntriesKey(m.Source, p.Name, f, "", true), n)
		}
		for _, g := range m.Groups {
			s.usage.add(sourceEntriesKey(m.Source, p.Name, f, g, false), n)
		}
	}
}

// EntriesOfSource returns the number of table entries on router r that the mitigations of a source
// use. A rule that two mitigations share counts twice.
func (s *State) EntriesOfSource(source string, r *inventory.Router) int {
	return sumOverFamilies(r, func(f flowspec.Family) int {
		return s.usage.get(sourceEntriesKey(source, r.Profile, f, r.Group, false)) + s.usage.get(sourceEntriesKey(source, r.Profile, f, "", true))
	})
}

// RoutesOfSource returns the number of routes that router r receives for the mitigations of a
// source. A route that two mitigations share counts twice.
func (s *State) RoutesOfSource(source string, r *inventory.Router) int {
	return sumOverFamilies(r, func(f flowspec.Family) int {
		return s.usage.get(sourceGroupRulesKey(source, r.Kind(), f, r.Group, false)) + s.usage.get(sourceGroupRulesKey(source, r.Kind(), f, "", true))
	})
}

// IsSoleDetector reports whether no detector other than the named one has a document or an active
// mitigation. In that case there is no need to reserve half of each router's table for other
// detectors.
func (s *State) IsSoleDetector(source string) bool {
	for d := range s.Detectors() {
		if d.Name != source {
			return false
		}
	}
	started, _ := s.StartedBy(source)
	return started == s.usage.get(detectorMitigationsKey)
}
