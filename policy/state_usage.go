package policy

import (
	"slices"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/space"
	"github.com/tidegate/tidegate/policy/table"
)

// usage is how much of the budgets is in use by the active mitigations, as far as it is not counted elsewhere: the rules
// of all, of a customer and of what a detector started, and the mitigations that it started.
type usage struct{ counts table.Table[int] }

func newUsage() usage { return usage{counts: table.New[int]()} }

const (
	usageRules       = "r"
	usageOfDetectors = "d" // the mitigations of all detectors together
)

func usageOfCustomer(id inventory.CustomerID) string { return "c" + string(id) }
func usageOfSource(name string) string               { return "s" + name }

// usageForCustomer is what a detector started for a customer: mitigations, or their rules.
func usageForCustomer(id inventory.CustomerID, source string, rules bool) string {
	kind := "C"
	if rules {
		kind = "D"
	}
	return kind + string(table.AppendText(nil, string(id))) + source
}

// usageOfEntries is the table entries of what a detector started, as a profile prices them, that a router group hears of a family, or
// without one all groups.
func usageOfEntries(source, profile string, f flowspec.Family, group string, all bool) string {
	return "E" + string(table.AppendText(nil, entryKey(profile, f, group, all))) + source
}

// usageOnGroup is the rules of what a detector started that a router group hears of a family; those that all groups hear have a
// place of their own.
func usageOnGroup(source string, k wanted.Kind, f flowspec.Family, group string, all bool) string {
	if all {
		return "A" + string(rune(k)) + string(rune(f)) + source
	}
	return "G" + string(table.AppendText(nil, groupKey(k, f, group))) + source
}

// sameUsage reports whether two mitigations, either of which may be nil, count the same.
func sameUsage(a, b *keyedMitigation) bool {
	if a == nil || b == nil {
		return a == b
	}
	if len(a.Rules) != len(b.Rules) || a.Customer != b.Customer || a.Source != b.Source || a.Action.RouteKind() != b.Action.RouteKind() {
		return false
	}
	return space.FamilyOfFirst(a.Targets) == space.FamilyOfFirst(b.Targets) && slices.Equal(a.Reach(), b.Reach())
}

// move counts now in place of before; either may be nil.
func (u *usage) move(before, now *keyedMitigation) {
	if sameUsage(before, now) {
		return
	}
	u.count(before, -1)
	u.count(now, 1)
}

func (u *usage) count(m *keyedMitigation, d int) {
	if m == nil {
		return
	}
	rules := d * len(m.Rules)
	u.add(usageRules, rules)
	u.add(usageOfCustomer(m.Customer), rules)
	if m.Source == "" {
		return
	}
	u.add(usageOfSource(m.Source), d)
	if !IsCustomerSource(m.Source) {
		u.add(usageOfDetectors, d)
	}
	k := m.Action.RouteKind()
	f := space.FamilyOfFirst(m.Targets)
	reach := m.Reach()
	if len(reach) == 0 {
		u.add(usageOnGroup(m.Source, k, f, "", true), rules)
	}
	for _, g := range reach {
		u.add(usageOnGroup(m.Source, k, f, g, false), rules)
	}
	u.add("R"+m.Source, rules)
	u.add(usageForCustomer(m.Customer, m.Source, false), d)
	u.add(usageForCustomer(m.Customer, m.Source, true), rules)
}

func (u *usage) add(name string, d int) {
	if d != 0 {
		count(&u.counts, name, d)
	}
}

func (u *usage) of(name string) int {
	n, _ := u.counts.Get([]byte(name))
	return n
}

// RulesActive returns the number of rules of all active mitigations together; a rule of two of them counts twice.
func (s *State) RulesActive() int { return s.usage.of(usageRules) }

// RulesOf returns the number of rules of the customer's active mitigations.
func (s *State) RulesOf(c inventory.CustomerID) int { return s.usage.of(usageOfCustomer(c)) }

// StartedBy returns how many active mitigations a detector's signals started, and how many rules they have.
func (s *State) StartedBy(source string) (mitigations, rules int) {
	return s.usage.of(usageOfSource(source)), s.usage.of("R" + source)
}

// StartedFor returns how many active mitigations of a customer a detector's signals started, and how many rules they have.
func (s *State) StartedFor(c inventory.CustomerID, source string) (mitigations, rules int) {
	return s.usage.of(usageForCustomer(c, source, false)), s.usage.of(usageForCustomer(c, source, true))
}

// countSourceEntries counts the table entries of what a detector started, now in place of before; either may be nil.
func (s *State) countSourceEntries(before, now *keyedMitigation) {
	if len(s.priced) == 0 {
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
	for _, p := range s.priced {
		n := d * EntriesOfRules(p, m.Rules)
		if len(m.Groups) == 0 {
			s.usage.add(usageOfEntries(m.Source, p.Name, f, "", true), n)
		}
		for _, g := range m.Groups {
			s.usage.add(usageOfEntries(m.Source, p.Name, f, g, false), n)
		}
	}
}

// EntriesOfSource returns how many entries of a router's table what a detector started takes, a rule of two mitigations twice.
func (s *State) EntriesOfSource(source string, r *inventory.Router) int {
	return perFamily(r, func(f flowspec.Family) int {
		return s.usage.of(usageOfEntries(source, r.Profile, f, r.Group, false)) + s.usage.of(usageOfEntries(source, r.Profile, f, "", true))
	})
}

// RoutesOfSource returns how many routes that a router hears what a detector started has, one of two mitigations twice.
func (s *State) RoutesOfSource(source string, r *inventory.Router) int {
	return perFamily(r, func(f flowspec.Family) int {
		return s.usage.of(usageOnGroup(source, r.Kind(), f, r.Group, false)) + s.usage.of(usageOnGroup(source, r.Kind(), f, "", true))
	})
}

// IsSoleDetector reports whether no other detector has a document or an active mitigation. Half of each table need not be kept
// for detectors that do not exist.
func (s *State) IsSoleDetector(source string) bool {
	for d := range s.Detectors() {
		if d.Name != source {
			return false
		}
	}
	started, _ := s.StartedBy(source)
	return started == s.usage.of(usageOfDetectors)
}
