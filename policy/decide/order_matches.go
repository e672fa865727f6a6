package decide

import (
	"fmt"
	"slices"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/reason"
)

// MaxOrderedMatches limits the matches in a StartRequest. It allows for all matches of a detector's
// proposal, each split in two.
const MaxOrderedMatches = 2 * attack.MaxProposed

// validateMatches validates a StartRequest, and returns its matches sorted and without duplicates.
func validateMatches(r *StartRequest) ([]flowspec.Match, []reason.Violation) {
	first, found := validateStart(r)
	matches := []flowspec.Match{first}
	if len(found) > 0 || len(r.Others) == 0 {
		return matches, found
	}
	var vs violations
	takesAll := func(m flowspec.Match) bool { return len(m.Components) == 0 }
	switch {
	case r.Vector != "":
		vs.add("match", "leave the vector out, or write one match", "a vector cannot be combined with several matches")
	case len(r.Others) >= MaxOrderedMatches:
		vs.add("match", fmt.Sprintf("specify at most %d matches", MaxOrderedMatches), "there are too many matches")
	case takesAll(r.Match) || slices.ContainsFunc(r.Others, takesAll):
		vs.add("match", "remove the empty match or the trailing semicolon", "one of the matches is empty and would match every packet")
	}
	if len(vs) > 0 {
		return matches, vs
	}
	one := *r
	for _, m := range r.Others {
		one.Match = m
		checked, found := validateStart(&one)
		if len(found) > 0 {
			return matches, found
		}
		matches = append(matches, checked)
	}
	slices.SortFunc(matches, flowspec.Compare)
	return slices.CompactFunc(matches, flowspec.Match.Equal), nil
}

// Matches returns all matches of the request: the field Match, followed by those in the field
// Others.
func (r *StartRequest) Matches() []flowspec.Match {
	return append([]flowspec.Match{r.Match}, r.Others...)
}

// CanaryMatch returns the match that determines whether the mitigation starts with a canary trial
// at one router.
func (r *StartRequest) CanaryMatch() *flowspec.Match { return canaryMatch(r.Matches()) }

// canaryMatch returns the first match that needs a canary trial, or the first match if none does.
func canaryMatch(matches []flowspec.Match) *flowspec.Match {
	i := slices.IndexFunc(matches, func(m flowspec.Match) bool { return unusualComponents(&m) != "" })
	return &matches[max(i, 0)]
}
