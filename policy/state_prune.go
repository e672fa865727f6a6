package policy

import (
	"slices"
	"time"

	"github.com/tidegate/tidegate/policy/table"
)

// prune forgets what is beyond the bounds. What it does depends on the State alone.
func (s *State) prune() {
	s.pruneOrders()
	s.pruneTokens()
	s.pruneQuarantinedRules()
	s.pruneQualificationRun()
	for _, m := range s.leastNeededOver(s.overTold.N - MaxOver) {
		s.forget(m)
	}
	for s.over.N > 2*MaxOver {
		_, m, _ := s.over.Min()
		s.forget(m)
	}
	s.pace.prune(s.at)
	for s.attacks.N > MaxAttacks {
		s.removeAttack(s.leastNeededAttack())
	}
	limit := s.at.Add(-Memory)
	for s.endedByTime.N > 0 {
		_, a, _ := s.endedByTime.Min()
		if !a.At.Before(limit) {
			break
		}
		s.removeAttack(a)
	}
	for s.unansweredByTime.N > 0 {
		_, a, _ := s.unansweredByTime.Min()
		if s.at.Sub(a.At) < AttackWindow {
			break
		}
		s.removeAttack(a)
	}
	for s.results.N > 0 {
		_, r, _ := s.resultsByTime.Min()
		if s.results.N <= MaxResults && !r.At.Before(limit) {
			break
		}
		s.removeResult(r)
	}
}

func (s *State) forget(m *keyedMitigation) {
	s.unindex(m)
	s.mitigations.Remove(table.NumberKey(uint64(m.ID)))
	s.neededAttacks.mitigationChanged(m.ID)
	s.indexNotices(m, false)
	s.pace.change(m, -1, s.at)
}

// leastNeededOver are the n mitigations to forget for want of room, the longest over first. What a person withdrew or rejected stays while the
// attack goes on, whose next report would start it again: up to pruneWalk of them are passed over.
func (s *State) leastNeededOver(n int) []*keyedMitigation {
	if n <= 0 {
		return nil
	}
	var out []*keyedMitigation
	passed := 0
	for m := range s.overTold.Values() { // MaxOver more than n, so there are enough
		if s.Level() >= LevelRelease && passed < pruneWalk && s.outlivedByAttack(m.Mitigation) {
			passed++
		} else if out = append(out, m); len(out) == n {
			break
		}
	}
	return out
}

// outlivedByAttack reports whether a person ended m and one of its attacks goes on.
func (s *State) outlivedByAttack(m *Mitigation) bool {
	if !m.EndedByPerson() {
		return false
	}
	isOngoing := func(c Cause) bool {
		a, known := s.Attack(c.Source, c.AttackID)
		return known && !a.Ended && a.Mitigation == m.ID
	}
	if slices.ContainsFunc(m.Causes, isOngoing) {
		return true
	}
	return m.MoreCauses > 0 && len(m.UnlistedAttacks(s)) > 0
}

// leastNeededAttack is the attack to forget for want of room: the end of one whose mitigation runs is still to come.
func (s *State) leastNeededAttack() *Attack {
	_, oldest, _ := s.attacksByTime.Min()
	if s.Level() < LevelRelease {
		return oldest
	}
	if a := s.unneededAttack(); a != nil {
		return a
	}
	if _, ended, ok := s.endedByTime.Min(); ok {
		return ended
	}
	return oldest
}

// unneededAttack is the first of the pruneWalk oldest attacks that no mitigation needs, or nil. Whatever can change its answer must clear
// neededAttacks, or nodes would differ.
func (s *State) unneededAttack() *Attack {
	if s.neededAttacks.valid {
		return nil
	}
	passed, newest := 0, MitigationID(0)
	for a := range s.attacksByTime.Values() {
		if m, ok := s.Mitigation(a.Mitigation); !ok || m.Phase == Over && !m.EndedByPerson() {
			return a
		}
		newest = max(newest, a.Mitigation)
		if passed++; passed == pruneWalk {
			s.neededAttacks = neededAttacks{valid: true, until: a.At, newest: newest}
			break
		}
	}
	return nil
}

// neededAttacks caches that the pruneWalk oldest attacks are all needed. A full State then forgets a newer, ended attack without
// checking them again. The cache never changes what is forgotten, so snapshots leave it out.
type neededAttacks struct {
	valid  bool
	until  time.Time    // when the newest of these attacks last changed
	newest MitigationID // their highest mitigation ID
}

// attackChanged is called for each attack that is added or removed.
func (n *neededAttacks) attackChanged(a *Attack) { n.valid = n.valid && a.At.After(n.until) }

// mitigationChanged is called for each mitigation that ends or is forgotten.
func (n *neededAttacks) mitigationChanged(id MitigationID) { n.valid = n.valid && id > n.newest }
