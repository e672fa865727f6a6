package decide

import (
	"slices"

	"github.com/tidegate/tidegate/policy"
)

// Below LevelDefence an operator's rule wins over a policy's with the same match, and otherwise the rule that sorts first. Composition
// gives each packet the strongest action instead, which could turn a rate limit that keeps a service up into a discard. So mitigations
// that overlap when the cluster is finalized keep their order with each other for as long as they run.

// keepOverlaps marks the mitigations that overlap now, if raising the cluster to level starts composition.
func keepOverlaps(s *policy.State, level policy.Level) (changes []policy.Change, ids []policy.MitigationID) {
	if s.Composes() || level < policy.LevelOutcome { // the mark needs LevelOutcome
		return nil, nil
	}
	for m := range s.Active() {
		step := announcedRules(m)
		if step == nil {
			continue
		}
		isOther := func(id policy.MitigationID) bool { return id != m.ID }
		if !slices.ContainsFunc(s.Overlapping(step.Cut.Pieces), isOther) {
			continue
		}
		marked := *m
		marked.Uncomposed = true
		changes = append(changes, &policy.PutMitigation{Mitigation: &marked})
		ids = append(ids, m.ID)
	}
	return changes, ids
}

// keepOrder reports whether both mitigations overlapped before the cluster composed them.
func keepOrder(o policy.Claim, other policy.Claim) bool {
	return o.Mitigation.Uncomposed && other.Mitigation.Uncomposed
}
