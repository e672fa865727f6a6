package policy

import (
	"cmp"
	"slices"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/policy/record"
)

// Claims returns the claims to the route with key k, in order of precedence. It returns nil if
// there is no such route.
func (s *State) Claims(k flowspec.Key) []record.Claim {
	if r, ok := s.routes.Get([]byte(k)); ok {
		return r.owners
	}
	return nil
}

// sortClaims sorts the claims to one route key by precedence, so that the claim whose rule is
// announced comes first. Mitigations that have the field Uncomposed set keep their old order
// (compareClaimsByOrigin) relative to each other.
func (s *State) sortClaims(owners []record.Claim) {
	slices.SortFunc(owners, s.compareClaims)
	var uncomposed []record.Claim
	for _, o := range owners {
		if o.Mitigation.Uncomposed {
			uncomposed = append(uncomposed, o)
		}
	}
	if len(uncomposed) < 2 {
		return
	}
	// No single comparison function can produce both orders, so two sorted lists are merged.
	slices.SortFunc(uncomposed, compareClaimsByOrigin)
	later := slices.DeleteFunc(slices.Clone(owners), func(o record.Claim) bool { return o.Mitigation.Uncomposed })
	for i := range owners {
		next := &uncomposed
		if len(uncomposed) == 0 || (len(later) > 0 && s.compareClaims(later[0], uncomposed[0]) < 0) {
			next = &later
		}
		owners[i] = (*next)[0]
		*next = (*next)[1:]
	}
}

// compareClaimsByOrigin orders claims as they are ordered without composition: operators before
// policies, then the more severe action, then the lower advertised rate, then the lower mitigation
// ID.
func compareClaimsByOrigin(a, b record.Claim) int {
	return cmp.Or(
		cmp.Compare(b.Mitigation.Precedence(), a.Mitigation.Precedence()),
		cmp.Compare(b.Mitigation.Action.Severity(), a.Mitigation.Action.Severity()),
		cmp.Compare(a.Rate(), b.Rate()),
		cmp.Compare(a.Mitigation.ID, b.Mitigation.ID),
	)
}

// compareClaims orders two claims to the same key. The stronger action comes first, and
// compareClaimsByOrigin decides ties.
func (s *State) compareClaims(a, b record.Claim) int {
	if c := cmp.Compare(a.Weakness(), b.Weakness()); c != 0 && s.strongerClaimWins() {
		return c
	}
	return compareClaimsByOrigin(a, b)
}
