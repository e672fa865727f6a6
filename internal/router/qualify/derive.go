package qualify

import (
	"slices"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/profile"
	"github.com/tidegate/tidegate/policy/record"
)

// Restrict extends the restrictions of the router's current profile (the argument have) until the
// profile permits no rule that the router enforced incorrectly. It reports whether it added any. It
// never lifts a restriction, because other routers may need it. It adds nothing if a plain discard
// rule fails, because no restriction can fix that.
func (r *Result) Restrict(current *profile.Profile, have profile.Restrictions) (profile.Restrictions, bool) {
	out := have
	out.WithoutIPv4 = slices.Clone(have.WithoutIPv4)
	out.WithoutIPv6 = slices.Clone(have.WithoutIPv6)
	added := false
	for _, t := range r.trials {
		switch {
		case !t.needsRestriction() || !t.PermittedBy(current.Restrict(current.Name, out)):
			continue
		case t.TooLong:
			out.MaxRuleOctets = r.longestEnforcedBelow(t.Octets())
		case t.workingRuleCount > 0:
			out.MaxRules = t.workingRuleCount
		case t.check.feature == "":
			continue
		case t.Family == flowspec.IPv4:
			out.WithoutIPv4 = append(out.WithoutIPv4, t.check.feature)
		default:
			out.WithoutIPv6 = append(out.WithoutIPv6, t.check.feature)
		}
		added = true
	}
	return mergeCommonExclusions(out), added
}

// longestEnforcedBelow returns the length of the longest rule that the router enforced exactly and
// that is shorter than the given length. Lengths are in octets. It returns 0 if there is no such
// rule.
func (r *Result) longestEnforcedBelow(below int) (longest int) {
	for _, t := range r.trials {
		if t.Outcome == record.CheckExact && t.Octets() < below {
			longest = max(longest, t.Octets())
		}
	}
	return longest
}

// mergeCommonExclusions moves the features that are excluded for both IPv4 and IPv6 into the common
// list r.Without.
func mergeCommonExclusions(r profile.Restrictions) profile.Restrictions {
	r.Without = slices.Clone(r.Without)
	common := func(f profile.Feature) bool { return slices.Contains(r.Without, f) }
	for _, f := range r.WithoutIPv4 {
		if slices.Contains(r.WithoutIPv6, f) && !common(f) {
			r.Without = append(r.Without, f)
		}
	}
	r.WithoutIPv4 = slices.DeleteFunc(r.WithoutIPv4, common)
	r.WithoutIPv6 = slices.DeleteFunc(r.WithoutIPv6, common)
	return r
}
