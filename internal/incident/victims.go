package incident

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"time"

	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/record"
	"github.com/tidegate/tidegate/policy/space"
)

// MaxVictims limits the number of victims whose flows are sampled. This bounds both memory (about 2
// MB each) and the time between two measurements of one victim.
const MaxVictims = 200

// Victim is a set of targets that one or more attacks and mitigations share. It has a single
// traffic baseline and is measured as a whole.
type Victim struct {
	Customer inventory.CustomerID
	Targets  []netip.Prefix
	// Since is the earliest start of the victim's attacks. The baseline is sampled from before this
	// time.
	Since       time.Time
	Rows        []*MergedAttack // shared with other callers, and must not be modified
	Mitigations []record.MitigationID
	// Automatic is true if a policy has an active mitigation on the targets although no detector
	// reports an attack, as happens after a restart.
	Automatic bool
}

// VictimKey returns a map key that identifies a victim by its targets.
func VictimKey(targets []netip.Prefix) string { return fmt.Sprint(space.Fewest(targets)) }

// victimList collects up to MaxVictims victims in insertion order.
type victimList struct {
	list  []*Victim
	byKey map[string]*Victim
}

// getOrAdd returns the victim with the given targets, which it adds if necessary. It returns nil if
// the list is full.
func (all *victimList) getOrAdd(customer inventory.CustomerID, targets []netip.Prefix, since time.Time) *Victim {
	key := VictimKey(targets)
	v := all.byKey[key]
	if v == nil && len(all.list) < MaxVictims {
		v = &Victim{Customer: customer, Targets: space.Fewest(targets), Since: since}
		all.byKey[key] = v
		all.list = append(all.list, v)
	}
	return v
}

// Victims returns the victims to sample: first those of the largest attacks, then those of the
// newest mitigations without an attack. The second result is true if the list was truncated at
// MaxVictims.
func (store *Store) Victims(s *policy.State, now time.Time) (victims []*Victim, more bool) {
	all := victimList{byKey: map[string]*Victim{}}
	taken := map[record.MitigationID]bool{}
	// Sort pointers, because moving thousands of large structs is slow.
	tracked := store.trackedAttacks(s, "", now)
	rows := make([]*MergedAttack, len(tracked))
	for i := range tracked {
		rows[i] = &tracked[i]
	}
	slices.SortStableFunc(rows, func(a, b *MergedAttack) int { return cmp.Compare(b.Peak, a.Peak) })
	for _, row := range rows {
		if len(row.Targets) == 0 {
			continue
		}
		v := all.getOrAdd(row.Customer, row.fullTargets(s), row.First)
		if v == nil {
			return all.list, true
		}
		v.addAttack(store, s, row, taken)
	}
	for _, m := range slices.Backward(slices.Collect(s.Active())) {
		if taken[m.ID] || !m.Announced() {
			continue
		}
		v := all.getOrAdd(m.Customer, m.Targets, store.localTime(AttackStartOf(m)))
		if v == nil {
			return all.list, true
		}
		v.Mitigations = append(v.Mitigations, m.ID)
		v.Automatic = v.Automatic || m.Policy != "" && m.Phase == record.Active
	}
	return all.list, false
}

// addAttack adds an attack and its mitigations to the victim. The set named taken holds the
// mitigations that already belong to a victim. Those are skipped, and the added ones are inserted
// into the set.
func (v *Victim) addAttack(store *Store, s *policy.State, row *MergedAttack, taken map[record.MitigationID]bool) {
	v.Rows = append(v.Rows, row)
	if row.First.Before(v.Since) {
		v.Since = row.First
	}
	for _, id := range row.Mitigations {
		m, ok := s.Mitigation(id)
		if !ok || !m.Announced() {
			continue
		}
		if began := store.localTime(AttackStartOf(m)); m.Policy != "" && began.Before(v.Since) {
			v.Since = began // The time of the first report is lost in a restart.
		}
		// A manual mitigation with wider targets is measured as a separate victim, even if it
		// happens to stop this attack.
		if !taken[id] && (m.Policy != "" || space.Covered(m.Targets, v.Targets)) {
			v.Mitigations = append(v.Mitigations, id)
			taken[id] = true
		}
	}
}

// AttackStartOf returns the time at which a mitigation's first attack was reported, or its creation
// time if that is earlier or there is no attack.
func AttackStartOf(m *record.Mitigation) time.Time {
	if len(m.Causes) > 0 && m.Causes[0].Since.Before(m.Created) {
		return m.Causes[0].Since
	}
	return m.Created
}

// fullTargets returns all targets of an attack, including those beyond row.Targets. If some of them
// do not belong to the attack's customer, it returns only row.Targets, because the listed targets
// determine who may see the traffic.
func (row *MergedAttack) fullTargets(s *policy.State) []netip.Prefix {
	if row.TargetCount <= len(row.Targets) {
		return space.Fewest(row.Targets)
	}
	var all []netip.Prefix
	for _, report := range row.Reports {
		stored, _ := s.Attack(report.Source, report.ID)
		all = slices.Concat(all, report.Targets, report.Unlisted, stored.Targets)
	}
	if !allOwnedBy(s, row.Customer, all) {
		all = row.Targets
	}
	return space.Fewest(all)
}

// allOwnedBy reports whether every target lies within an official prefix or a link of the customer.
func allOwnedBy(s *policy.State, customer inventory.CustomerID, targets []netip.Prefix) bool {
	return !slices.ContainsFunc(targets, func(t netip.Prefix) bool {
		if owner, link := findOwner(s, []netip.Prefix{t}); link.IsValid() && space.Inside(t, link) {
			return owner != customer
		}
		_, owner, ok := s.Owner(t)
		return !ok || owner.ID != customer
	})
}
