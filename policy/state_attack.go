package policy

import (
	"cmp"
	"net/netip"
	"slices"
	"time"

	"github.com/tidegate/tidegate/policy/space"
	"github.com/tidegate/tidegate/policy/table"
)

// AttackWindow is how long, in entry time, a report counts that no further one renews.
const AttackWindow = 10 * time.Minute

// attackSpace finds attacks by their targets: it maps each to the attacks that have it, in order. The lists in it are never changed, only
// replaced.
type attackSpace struct{ table.Prefixes[[]*Attack] }

// compare orders attacks by source, the shorter names first, then by attack id.
func (a *Attack) compare(o *Attack) int {
	return cmp.Or(cmp.Compare(len(a.Source), len(o.Source)), cmp.Compare(a.Source, o.Source), cmp.Compare(a.AttackID, o.AttackID))
}

// put adds or removes the targets of an attack.
func (x *attackSpace) put(a *Attack, there bool) {
	if a.Ended {
		return
	}
	for _, p := range a.Targets {
		p, ok := space.Canonical(p)
		if !ok {
			continue
		}
		as, _ := x.Get(p)
		at, found := slices.BinarySearchFunc(as, a, (*Attack).compare)
		if found == there {
			continue
		}
		next := make([]*Attack, 0, len(as)+1)
		if next = append(next, as[:at]...); there {
			next = append(next, a)
		} else {
			at++
		}
		if next = append(next, as[at:]...); len(next) == 0 {
			x.Remove(p)
		} else {
			x.Set(p, next)
		}
	}
}

// AttacksNear returns the attacks that are not over and have a target around p, equal to it or inside it, by source and attack id. The
// list is not to be changed.
func (s *State) AttacksNear(p netip.Prefix) []*Attack {
	var near union[*Attack]
	for as := range s.attackSpace.Supernets(p) { // with p itself
		near.add(as)
	}
	if !p.IsSingleIP() {
		for as := range s.attackSpace.Subnets(p) {
			near.add(as)
		}
	}
	return near.sorted((*Attack).compare)
}

// AttacksOn returns the attacks that are not over and have exactly p among their targets, by source and attack id.
func (s *State) AttacksOn(p netip.Prefix) []*Attack {
	attacks, _ := s.attackSpace.Get(p)
	return attacks
}

// UnansweredCount returns how many attacks of a detector are remembered that nothing was done about.
func (s *State) UnansweredCount(source string) int {
	n, _ := s.unanswered.Get([]byte(source))
	return n
}

// HasAttacksOf reports whether any attack of a detector is remembered.
func (s *State) HasAttacksOf(source string) bool {
	for range s.attacks.Under(table.AppendText(nil, source)) {
		return true
	}
	return false
}

// AllCauses returns the causes of m, including those that are only counted.
func (m *Mitigation) AllCauses(s *State) []Cause {
	out := slices.Clip(m.Causes)
	if m.MoreCauses > 0 {
		for _, a := range m.UnlistedAttacks(s) {
			out = append(out, Cause{Source: a.Source, AttackID: a.AttackID})
		}
	}
	return out
}

// UnlistedAttacks returns the attacks that keep m and are counted only.
func (m *Mitigation) UnlistedAttacks(s *State) []*Attack {
	var out []*Attack
	seen := make(map[*Attack]bool, m.MoreCauses)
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

// IsCause reports whether the attack is the cause.
func (a *Attack) IsCause(c Cause) bool { return a.Source == c.Source && a.AttackID == c.AttackID }

func (s *State) putAttack(a *Attack) {
	k := attackKey(a.Source, a.AttackID)
	if old, ok := s.attacks.Get(k); ok {
		s.removeAttack(old)
	}
	s.attacks.Set(k, a)
	t := append(table.AppendTime(nil, a.At), k...)
	s.attacksByTime.Set(t, a)
	s.neededAttacks.attackChanged(a)
	if a.Ended {
		s.endedByTime.Set(t, a)
	}
	if a.Unanswered {
		s.unansweredByTime.Set(t, a)
		count(&s.unanswered, a.Source, 1)
	}
	s.attackSpace.put(a, true)
}

func (s *State) removeAttack(a *Attack) {
	k := attackKey(a.Source, a.AttackID)
	s.attacks.Remove(k)
	t := append(table.AppendTime(nil, a.At), k...)
	s.attacksByTime.Remove(t)
	s.neededAttacks.attackChanged(a)
	if a.Ended {
		s.endedByTime.Remove(t)
	}
	if a.Unanswered {
		s.unansweredByTime.Remove(t)
		count(&s.unanswered, a.Source, -1)
	}
	s.attackSpace.put(a, false)
}

func attackKey(source, attackID string) []byte { return appendAttackKey(nil, source, attackID) }

func appendAttackKey(k []byte, source, attackID string) []byte {
	return append(table.AppendText(k, source), attackID...)
}
