package incident

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"time"

	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/space"
)

// MaxVictims bounds how many victims are sampled, at about 2 MB each, and with that the time between two measurements of one.
const MaxVictims = 200

// Victim is the targets that some rows and mitigations have in common. It has one baseline and one measurement.
type Victim struct {
	Customer    inventory.CustomerID
	Targets     []netip.Prefix
	Since       time.Time // the baseline is from before
	Rows        []*MergedAttack
	Mitigations []policy.MitigationID
	Automatic   bool // a policy's mitigation is active, although its attack may be forgotten, as after a restart
}

// VictimKey identifies a victim by its targets.
func VictimKey(targets []netip.Prefix) string { return fmt.Sprint(space.Fewest(targets)) }

// victimList collects at most MaxVictims.
type victimList struct {
	list  []*Victim
	byKey map[string]*Victim
}

// of returns nil if there is no room.
func (all *victimList) of(customer inventory.CustomerID, targets []netip.Prefix, since time.Time) *Victim {
	key := VictimKey(targets)
	v := all.byKey[key]
	if v == nil && len(all.list) < MaxVictims {
		v = &Victim{Customer: customer, Targets: space.Fewest(targets), Since: since}
		all.byKey[key] = v
		all.list = append(all.list, v)
	}
	return v
}

// Victims returns those of the largest attacks, then those of the newest mitigations without one, and whether there are more.
func (store *Store) Victims(s *policy.State, now time.Time) (victims []*Victim, more bool) {
	all := victimList{byKey: map[string]*Victim{}}
	taken := map[policy.MitigationID]bool{}
	rows := slices.Clone(store.followedRows(s, "", now))
	slices.SortStableFunc(rows, func(a, b MergedAttack) int { return cmp.Compare(b.Peak, a.Peak) })
	for i := range rows {
		row := &rows[i]
		if len(row.Targets) == 0 {
			continue
		}
		v := all.of(row.Customer, row.fullTargets(s), row.First)
		if v == nil {
			return all.list, true
		}
		v.addRow(s, row, taken)
	}
	for _, m := range slices.Backward(slices.Collect(s.Active())) {
		if taken[m.ID] || !m.Announced() {
			continue
		}
		v := all.of(m.Customer, m.Targets, Began(m))
		if v == nil {
			return all.list, true
		}
		v.Mitigations = append(v.Mitigations, m.ID)
		v.Automatic = v.Automatic || m.Policy != "" && m.Phase == policy.Active
	}
	return all.list, false
}

// addRow adds a row, and those of its mitigations that no other victim has taken.
func (v *Victim) addRow(s *policy.State, row *MergedAttack, taken map[policy.MitigationID]bool) {
	v.Rows = append(v.Rows, row)
	if row.First.Before(v.Since) {
		v.Since = row.First
	}
	for _, id := range row.Mitigations {
		m, ok := s.Mitigation(id)
		if !ok || !m.Announced() {
			continue
		}
		if m.Policy != "" && Began(m).Before(v.Since) {
			v.Since = Began(m) // the first report is lost in a restart
		}
		// A mitigation that only happens to stop the attack keeps its own targets.
		if !taken[id] && (m.Policy != "" || space.Covered(m.Targets, v.Targets)) {
			v.Mitigations = append(v.Mitigations, id)
			taken[id] = true
		}
	}
}

// Began is when the first attack of a mitigation was reported, or else when it was started.
func Began(m *policy.Mitigation) time.Time {
	if len(m.Causes) > 0 && m.Causes[0].Since.Before(m.Created) {
		return m.Causes[0].Since
	}
	return m.Created
}

// fullTargets returns all targets of a row, which lists only the first. If they are not all its customer's, it returns only those:
// the listed targets decide who may see the traffic.
func (row *MergedAttack) fullTargets(s *policy.State) []netip.Prefix {
	if row.TargetCount <= len(row.Targets) {
		return space.Fewest(row.Targets)
	}
	var all []netip.Prefix
	for _, report := range row.Reports {
		stored, _ := s.Attack(report.Source, report.ID)
		all = slices.Concat(all, report.Targets, report.Unlisted, stored.Targets)
	}
	if !ownedBy(s, row.Customer, all) {
		all = row.Targets
	}
	return space.Fewest(all)
}

// ownedBy reports whether each target lies within an official prefix or a link of a customer.
func ownedBy(s *policy.State, customer inventory.CustomerID, targets []netip.Prefix) bool {
	return !slices.ContainsFunc(targets, func(t netip.Prefix) bool {
		if owner, link := whose(s, []netip.Prefix{t}); link.IsValid() && space.Inside(t, link) {
			return owner != customer
		}
		_, owner, ok := s.Owner(t)
		return !ok || owner.ID != customer
	})
}
