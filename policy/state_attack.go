package policy

import (
	"net/netip"
	"slices"
	"time"

	"github.com/tidegate/tidegate/policy/record"
	"github.com/tidegate/tidegate/policy/space"
	"github.com/tidegate/tidegate/policy/table"
)

// AttackWindow is how long a report of an attack remains valid if no further report renews it, as
// measured by the times of the log entries.
const AttackWindow = 10 * time.Minute

// attackTargetIndex maps each target prefix to the sorted list of ongoing attacks on it. The lists
// are replaced, never modified in place.
type attackTargetIndex struct {
	table.Prefixes[[]*record.Attack]
}

// update adds the attack to the index under each of its targets, or removes it if the argument add
// is false. It ignores ended attacks.
func (x *attackTargetIndex) update(a *record.Attack, add bool) {
	if a.Ended {
		return
	}
	for _, p := range a.Targets {
		p, ok := space.Canonical(p)
		if !ok {
			continue
		}
		as, _ := x.Get(p)
		at, found := slices.BinarySearchFunc(as, a, (*record.Attack).Compare)
		if found == add {
			continue
		}
		next := make([]*record.Attack, 0, len(as)+1)
		next = append(next, as[:at]...)
		if add {
			next = append(next, a)
		} else {
			at++
		}
		next = append(next, as[at:]...)
		if len(next) == 0 {
			x.Remove(p)
		} else {
			x.Set(p, next)
		}
	}
}

// AttacksNear returns the ongoing attacks that have a target overlapping p. They are ordered by the
// length of the source name, then by source, then by attack ID. The caller must not modify the
// result.
func (s *State) AttacksNear(p netip.Prefix) []*record.Attack {
	var near sortedUnion[*record.Attack]
	for as := range s.attacksByTarget.Supernets(p) { // Supernets includes p itself.
		near.add(as)
	}
	if !p.IsSingleIP() {
		for as := range s.attacksByTarget.Subnets(p) {
			near.add(as)
		}
	}
	return near.sorted((*record.Attack).Compare)
}

// AttacksOn returns the ongoing attacks that have exactly p among their targets, in the same order
// as AttacksNear.
func (s *State) AttacksOn(p netip.Prefix) []*record.Attack {
	attacks, _ := s.attacksByTarget.Get(p)
	return attacks
}

// UnansweredCount returns the number of stored attacks of a detector for which no action was taken.
func (s *State) UnansweredCount(source string) int {
	n, _ := s.unansweredCounts.Get([]byte(source))
	return n
}

// HasAttacksOf reports whether any attack of the detector source is stored.
func (s *State) HasAttacksOf(source string) bool {
	for range s.attacks.Under(table.AppendText(nil, source)) {
		return true
	}
	return false
}

// AllCauses returns the causes of m, including those beyond MaxCauses that are not listed in
// m.Causes.
func (s *State) AllCauses(m *record.Mitigation) []record.Cause {
	out := slices.Clip(m.Causes)
	if m.MoreCauses > 0 {
		for _, a := range s.UnlistedAttacks(m) {
			out = append(out, record.Cause{Source: a.Source, AttackID: a.AttackID})
		}
	}
	return out
}

// UnlistedAttacks returns the ongoing attacks that keep m active but are not listed in m.Causes.
func (s *State) UnlistedAttacks(m *record.Mitigation) []*record.Attack {
	var out []*record.Attack
	seen := make(map[*record.Attack]bool, m.MoreCauses)
	for _, t := range m.Targets {
		for _, a := range s.AttacksNear(t) {
			if a.Mitigation == m.ID && !seen[a] && !slices.ContainsFunc(m.Causes, a.IsCause) {
				seen[a] = true
				out = append(out, a)
			}
		}
	}
	return out
}

func (s *State) putAttack(a *record.Attack) {
	k := attackKey(a.Source, a.AttackID)
	if old, ok := s.attacks.Get(k); ok {
		s.removeAttack(old)
	}
	s.attacks.Set(k, a)
	t := append(table.AppendTime(nil, a.At), k...)
	s.attacksByTime.Set(t, a)
	s.neededAttacks.invalidateForAttack(a)
	if a.Ended {
		s.endedByTime.Set(t, a)
	}
	if a.Unanswered {
		s.unansweredByTime.Set(t, a)
		addCount(&s.unansweredCounts, a.Source, 1)
	}
	s.attacksByTarget.update(a, true)
}

func (s *State) removeAttack(a *record.Attack) {
	k := attackKey(a.Source, a.AttackID)
	s.attacks.Remove(k)
	t := append(table.AppendTime(nil, a.At), k...)
	s.attacksByTime.Remove(t)
	s.neededAttacks.invalidateForAttack(a)
	if a.Ended {
		s.endedByTime.Remove(t)
	}
	if a.Unanswered {
		s.unansweredByTime.Remove(t)
		addCount(&s.unansweredCounts, a.Source, -1)
	}
	s.attacksByTarget.update(a, false)
}

func attackKey(source, attackID string) []byte { return appendAttackKey(nil, source, attackID) }

func appendAttackKey(k []byte, source, attackID string) []byte {
	return append(table.AppendText(k, source), attackID...)
}
