package policy

import (
	"cmp"
	"slices"
)

// Below LevelDefence an operator's rule wins over a policy's with the same match, and otherwise the rule that sorts first. Composition
// gives each packet the strongest action instead, which could turn a rate limit that keeps a service up into a discard. So mitigations
// that overlap when the cluster is finalized keep their order with each other for as long as they run.

// keepOverlaps marks the mitigations that overlap now, if raising the cluster to level starts composition.
func keepOverlaps(s *State, level Level) (changes []Change, ids []MitigationID) {
	if s.composes() || level < LevelOutcome { // the mark needs LevelOutcome
		return nil, nil
	}
	for m := range s.Active() {
		step := announcedRules(m)
		if step == nil {
			continue
		}
		isOther := func(id MitigationID) bool { return id != m.ID }
		if !slices.ContainsFunc(s.pieces.near(step.Cut.Pieces, true), isOther) {
			continue
		}
		marked := *m
		marked.Uncomposed = true
		changes = append(changes, &PutMitigation{&marked})
		ids = append(ids, m.ID)
	}
	return changes, ids
}

// keepsOrderWith reports whether both mitigations overlapped before the cluster composed them.
func (o owner) keepsOrderWith(other owner) bool { return o.m.Uncomposed && other.m.Uncomposed }

// sortOwners puts the owners of a key in order, the one whose rule is announced first.
func (s *State) sortOwners(owners []owner) {
	slices.SortFunc(owners, s.precedes)
	var uncomposed []owner
	for _, o := range owners {
		if o.m.Uncomposed {
			uncomposed = append(uncomposed, o)
		}
	}
	if len(uncomposed) < 2 {
		return
	}
	// No comparison could give both orders, so the two sorted lists are merged.
	slices.SortFunc(uncomposed, precedesByOrigin)
	later := slices.DeleteFunc(slices.Clone(owners), func(o owner) bool { return o.m.Uncomposed })
	for i := range owners {
		next := &uncomposed
		if len(uncomposed) == 0 || (len(later) > 0 && s.precedes(later[0], uncomposed[0]) < 0) {
			next = &later
		}
		owners[i] = (*next)[0]
		*next = (*next)[1:]
	}
}

// precedesByOrigin is the order without composition: operator before policy, then the more severe action, then the lower id. Of two rate
// limits the lower rate on the wire is more severe.
func precedesByOrigin(a, b owner) int {
	return cmp.Or(
		cmp.Compare(b.m.precedence(), a.m.precedence()),
		cmp.Compare(b.m.Action.Severity(), a.m.Action.Severity()),
		cmp.Compare(a.rate(), b.rate()),
		cmp.Compare(a.m.ID, b.m.ID),
	)
}
