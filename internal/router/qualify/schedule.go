package qualify

import (
	"slices"

	"github.com/tidegate/tidegate/bgp/profile"
)

// A router that does not know a component may read its value as further components, even as another destination. So the simplest
// form of each match is tried first, and no rule is sent that the profile or an earlier result has excluded.

// rounds divides the checks that can share the router into the first of each match, the others, those that replace an action,
// and the overlaps. Those come last, because an action that fails alone would fail them too.
func rounds(trials []*trial) [][]*trial {
	var first, others, replacing, overlaps []*trial
	untried := profile.MatchNames()
	for _, t := range trials {
		i := slices.Index(untried, string(t.check.blames))
		switch {
		case t.check.kind == sizeKind || t.check.kind == countKind || t.check.kind == floodKind:
		case t.check.replaces:
			replacing = append(replacing, t)
		case t.check.blames == profile.Overlaps:
			overlaps = append(overlaps, t)
		case t.check.blames == "":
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

// nextBatch returns an open trial for each slot, and concludes those on the way that must not be tried.
func (r *run) nextBatch(trials []*trial) (batch []*trial) {
	restricted := r.restricted()
	for _, t := range trials {
		switch {
		case t.Outcome != "" || len(batch) == slots:
		case r.All || t.PermittedBy(restricted):
			batch = append(batch, t)
		case t.PermittedBy(r.Profile):
			t.conclude(notMeasured("not tried, since a simpler form failed"))
		default:
			t.conclude(notMeasured("not tried, since the profile excludes it"))
		}
	}
	return batch
}

// restricted returns a copy of the router's profile without what has failed so far.
func (r *run) restricted() *profile.Profile {
	soFar := Result{trials: r.trials}
	found, _ := soFar.Restrict(r.Profile, profile.Restrictions{})
	return r.Profile.Restrict(r.Profile.Name, found)
}
