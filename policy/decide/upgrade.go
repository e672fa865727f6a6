package decide

import (
	"slices"

	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/inventory"
)

// This file holds the changes that preserve the meaning of stored data when an older cluster is
// raised to policy.LevelMin.
//
// Below policy.LevelDefence an operator's rule wins over a policy's rule with the same match, and
// otherwise the rule that sorts first wins. Composition instead gives each packet the strongest
// action, which could turn a rate limit that keeps a service up into a discard. Mitigations that
// overlap when the cluster level is raised therefore keep their relative order for as long as they
// run.

// markUncomposed returns the changes that set the field Uncomposed on the mitigations that
// currently overlap, and the IDs of those mitigations. It returns nil if the cluster already
// composes overlapping mitigations.
func markUncomposed(s *policy.State) (changes []policy.Change, ids []policy.MitigationID) {
	if s.Level() >= policy.LevelDefence {
		return nil, nil
	}
	for m := range s.Active() {
		step := announcedFlowSpecStep(m)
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

// bothUncomposed reports whether the mitigations of both claims started before the cluster began to
// compose overlapping rules, and therefore keep their original rule order.
func bothUncomposed(o policy.Claim, other policy.Claim) bool {
	return o.Mitigation.Uncomposed && other.Mitigation.Uncomposed
}

// markLegacyConfidence returns the changes that keep existing confidence thresholds effective when
// the cluster level is raised from 4. That level was the first with a built-in detector, which then
// reported higher confidences.
func markLegacyConfidence(s *policy.State) (marks []policy.Change) {
	if s.Level() != policy.LevelDefence {
		return nil
	}
	refs := AboveFloodConfidence(s, "")
	for detector := range s.Documents(inventory.KindDetector) {
		refs = append(refs, AboveFloodConfidence(s, detector.Ref().Name)...)
	}
	slices.SortFunc(refs, inventory.CompareRefs)
	for _, ref := range slices.Compact(refs) {
		marks = append(marks, &policy.PutLegacyConfidence{Document: ref})
	}
	return marks
}
