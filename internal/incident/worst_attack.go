package incident

import (
	"slices"

	"github.com/tidegate/tidegate/internal/traffic/impact"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/reason"
)

// sameTrafficRatio is the factor by which the rates of two reports of the same traffic may differ,
// because they were measured at different times.
const sameTrafficRatio = 2

// isWorstAttackUnmitigated reports whether the incident has an attack that never had rules, and
// that was large for the customer's line or larger than every attack that had.
func (r *incidentRecord) isWorstAttackUnmitigated(s *policy.State) bool {
	var mitigated, unmitigated []*attackRecord
	largestMitigated := 0.0
	for _, a := range r.attacks {
		listed := a.summary.GetAttack()
		mayBeLegitimate := listed.GetHarmless() || listed.GetDoubtful() || listed.GetWhyCode() == string(reason.LegitimateSurge)
		switch {
		case slices.ContainsFunc(listed.GetMitigations(), func(id string) bool { return wasAnnounced(s, id) }):
			mitigated = append(mitigated, a)
			largestMitigated = max(largestMitigated, listed.GetPeakBitsPerSecond())
		case !mayBeLegitimate && !isLegitimateAttack(r.overview, listed):
			unmitigated = append(unmitigated, a)
		}
	}
	return slices.ContainsFunc(unmitigated, func(a *attackRecord) bool {
		peak := a.summary.GetAttack().GetPeakBitsPerSecond()
		large := peak >= min(largestMitigated, largeAttackThresholdFor(a.summary.GetCapacityBitsPerSecond()))
		return peak > 0 && large && !slices.ContainsFunc(mitigated, a.mayBePartOf)
	})
}

// mayBePartOf reports whether the attack may be the traffic of another attack under a second
// report, or a lesser part of it. Attacks on the same targets share their estimated peak, so their
// highest reported rates are compared if both have one.
func (a *attackRecord) mayBePartOf(other *attackRecord) bool {
	own := a.summary.GetAttack()
	theirs := other.summary.GetAttack()
	noLarger := own.GetPeakBitsPerSecond() <= sameTrafficRatio*theirs.GetPeakBitsPerSecond()
	if a.reportedPeak > 0 && other.reportedPeak > 0 {
		noLarger = a.reportedPeak <= sameTrafficRatio*other.reportedPeak
	}
	return noLarger && impact.Overlap(a.targets, other.targets)
}

// wasAnnounced reports whether a mitigation has had rules, as opposed to only awaiting approval. It
// returns true if the mitigation is too old to be stored.
func wasAnnounced(s *policy.State, id string) bool {
	m, stored := s.Mitigation(parseMitigationID(id))
	return !stored || !m.NeverAnnounced()
}
