package policy

import (
	"slices"
	"time"

	"github.com/tidegate/tidegate/policy/record"
	"github.com/tidegate/tidegate/policy/table"
)

// prune removes the records that have expired or exceed their limits. The result depends only on
// the State, so it is the same on every node.
func (s *State) prune() {
	s.pruneRequests()
	s.pruneTokens()
	s.pruneQuarantinedRules()
	s.pruneQualificationRun()
	for _, m := range s.endedMitigationsToEvict(s.endedWithoutNotices.N - MaxOver) {
		s.removeMitigation(m)
	}
	for s.ended.N > 2*MaxOver {
		_, m, _ := s.ended.Min()
		s.removeMitigation(m)
	}
	s.startRates.prune(s.at)
	for s.attacks.N > MaxAttacks {
		s.removeAttack(s.attackToEvict())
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

func (s *State) removeMitigation(m *keyedMitigation) {
	s.unindexMitigation(m)
	s.mitigations.Remove(table.NumberKey(uint64(m.ID)))
	s.neededAttacks.invalidateForMitigation(m.ID)
	s.indexNotices(m, false)
	s.startRates.update(m, -1, s.at)
}

// endedMitigationsToEvict returns n ended mitigations to evict, earliest ended first. It skips up
// to maxPruneSkips withdrawn or rejected mitigations whose attack continues. Without such a record,
// the next signal for the attack would start the mitigation again.
func (s *State) endedMitigationsToEvict(n int) []*keyedMitigation {
	if n <= 0 {
		return nil
	}
	var out []*keyedMitigation
	passed := 0
	for m := range s.endedWithoutNotices.Values() {
		// The table has MaxOver+n items, so enough remain after skipping.
		if s.keepsWithdrawnMitigations() && passed < maxPruneSkips && s.isWithdrawnDuringAttack(m.Mitigation) {
			passed++
		} else if out = append(out, m); len(out) == n {
			break
		}
	}
	return out
}

// isWithdrawnDuringAttack reports whether m was withdrawn or rejected and one of its attacks is
// still ongoing.
func (s *State) isWithdrawnDuringAttack(m *record.Mitigation) bool {
	if !m.EndedByPerson() {
		return false
	}
	isOngoing := func(c record.Cause) bool {
		a, known := s.Attack(c.Source, c.AttackID)
		return known && !a.Ended && a.Mitigation == m.ID
	}
	if slices.ContainsFunc(m.Causes, isOngoing) {
		return true
	}
	return m.MoreCauses > 0 && len(s.UnlistedAttacks(m)) > 0
}

// attackToEvict returns the attack record to evict when there are more than MaxAttacks. It avoids
// attacks whose mitigation is still running, because the end signals of those attacks have yet to
// be processed.
func (s *State) attackToEvict() *record.Attack {
	_, oldest, _ := s.attacksByTime.Min()
	if !s.keepsNeededAttacks() {
		return oldest
	}
	if a := s.oldestUnneededAttack(); a != nil {
		return a
	}
	if _, ended, ok := s.endedByTime.Min(); ok {
		return ended
	}
	return oldest
}

// oldestUnneededAttack searches the maxPruneSkips oldest attacks for one that no mitigation needs,
// and returns the first, or nil. An attack is needed while its mitigation has not ended, or is
// stored as withdrawn or rejected. Any change that can affect the result must invalidate
// s.neededAttacks, or nodes would diverge.
func (s *State) oldestUnneededAttack() *record.Attack {
	if s.neededAttacks.valid {
		return nil
	}
	passed, newest := 0, record.MitigationID(0)
	for a := range s.attacksByTime.Values() {
		if m, ok := s.Mitigation(a.Mitigation); !ok || m.Phase == record.Over && !m.EndedByPerson() {
			return a
		}
		newest = max(newest, a.Mitigation)
		passed++
		if passed == maxPruneSkips {
			s.neededAttacks = neededAttacksCache{valid: true, until: a.At, newest: newest}
			break
		}
	}
	return nil
}

// neededAttacksCache records that the maxPruneSkips oldest attacks are all still needed. A full
// State can then evict a newer, ended attack without checking them again. The cache does not affect
// which attack is evicted, so snapshots omit it.
type neededAttacksCache struct {
	valid  bool
	until  time.Time           // latest change time of those attacks
	newest record.MitigationID // highest mitigation ID among them
}

// invalidateForAttack invalidates the cache if the given attack may be among the cached ones. It
// must be called for each attack that is added or removed.
func (n *neededAttacksCache) invalidateForAttack(a *record.Attack) {
	n.valid = n.valid && a.At.After(n.until)
}

// invalidateForMitigation invalidates the cache if a cached attack may belong to mitigation id. It
// must be called for each mitigation that ends or is evicted.
func (n *neededAttacksCache) invalidateForMitigation(id record.MitigationID) {
	n.valid = n.valid && id > n.newest
}
