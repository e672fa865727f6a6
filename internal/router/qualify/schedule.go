package qualify

import (
	"slices"

	"github.com/tidegate/tidegate/bgp/profile"
)

// A router that does not know a component may parse its value as further components, even as
// another destination. The simplest form of each match is therefore tested first. Unless Config.All
// is set, no rule is sent that the profile or an earlier result excludes.

// splitIntoRounds divides the trials into four rounds: the basic checks with the first check of
// each match type, the remaining forms, the checks that replace an action, and the overlap checks.
// Overlaps come last, because an action that fails alone would fail them too. Size, count and flood
// checks are omitted, since they run alone.
func splitIntoRounds(trials []*trial) [][]*trial {
	var first, others, replacing, overlaps []*trial
	untried := profile.MatchNames()
	for _, t := range trials {
		i := slices.Index(untried, string(t.check.feature))
		switch {
		case t.check.kind == sizeKind || t.check.kind == countKind || t.check.kind == floodKind:
		case t.check.replacesAction:
			replacing = append(replacing, t)
		case t.check.feature == profile.Overlaps:
			overlaps = append(overlaps, t)
		case t.check.feature == "":
			first = append(first, t)
		case i >= 0:
			first = append(first, t)
			untried = slices.Delete(untried, i, i+1)
		default:
			others = append(others, t)
		}
	}
	return [][]*trial{first, others, replacing, overlaps}
}

// nextBatch returns up to slotCount trials that have no result yet. It skips trials that the
// profile or an earlier failure excludes, and marks them as not measured.
func (r *run) nextBatch(trials []*trial) (batch []*trial) {
	restricted := r.restrictedProfile()
	for _, t := range trials {
		switch {
		case t.Outcome != "" || len(batch) == slotCount:
		case r.All || t.PermittedBy(restricted):
			batch = append(batch, t)
		case t.PermittedBy(r.Profile):
			t.recordResult(notMeasured("not tried, since a simpler form failed"))
		default:
			t.recordResult(notMeasured("not tried, since the profile excludes it"))
		}
	}
	return batch
}

// restrictedProfile returns a copy of the router's profile that also excludes the forms that have
// failed so far.
func (r *run) restrictedProfile() *profile.Profile {
	soFar := Result{trials: r.trials}
	found, _ := soFar.Restrict(r.Profile, profile.Restrictions{})
	return r.Profile.Restrict(r.Profile.Name, found)
}
