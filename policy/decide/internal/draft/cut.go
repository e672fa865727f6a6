package draft

import (
	"cmp"
	"net/netip"
	"slices"
	"sort"

	"github.com/tidegate/tidegate/internal/lib/format"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
	"github.com/tidegate/tidegate/policy/space"
)

// Limits on the destinations that CutTarget may drop to stay within MaxPieces. maxRoundedShare is
// the largest fraction of the addresses that it may leave unprotected; beyond that, the mitigation
// would no longer do what was requested. maxUnprotected limits the number of unprotected prefixes,
// because they are stored with the mitigation.
const (
	maxRoundedShare = 0.25
	maxUnprotected  = 1024
)

// CutTarget returns the destinations that a mitigation for customer c may act on: the parts of
// targets within c's official prefixes, minus nested customers and protected space, as a minimal
// list of CIDRs. The result is never wider than that.
//
// If there are more than sg.MaxPieces destinations, the excluded holes are rounded outward: the
// smallest destinations, which lie next to the holes, are dropped and listed in Unprotected. Any
// CIDR that fits into the permitted space lies within one CIDR of the minimal list, so keeping the
// largest ones covers as much as any choice of that many could. A link that names its block needs
// no rounding, because the whole block is protected.
//
// The Reason is zero on success. Otherwise its code is reason.NothingLeft, in which case the Cut
// still lists the exemptions, or reason.TooManyPieces if more than a quarter of the addresses or
// too many prefixes would be dropped. If sg is nil, the safeguards of s apply.
func CutTarget(s *policy.State, c inventory.CustomerID, targets []netip.Prefix, sg *inventory.Safeguards) (record.Cut, reason.Reason) {
	if sg == nil {
		sg = s.Safeguards()
	}
	cut := ExcludeProtectedSpace(s, c, space.Outermost(targets))
	switch n := len(cut.Pieces); {
	case n == 0:
		return cut, reason.NothingLeft.Textf("nothing of %s remains for customer %s: exempt are %s; name other targets, for what is exempt is never acted on",
			space.List(targets), c, space.ExemptList(cut.Exempt))
	case n <= sg.MaxPieces:
		return cut, reason.Reason{}
	}
	all := cut.Pieces
	kept, given := KeepLargest(all, sg.MaxPieces, nil)
	share := space.SizeOf(given) / space.SizeOf(all)
	if share > maxRoundedShare || len(given) > maxUnprotected {
		return cut, reason.TooManyPieces.Textf("%s of customer %s falls into %s around %s, "+
			"at most %d %s permitted, and the %d largest would leave %.0f %% of it unprotected (at most %.0f %%): "+
			"name narrower targets", space.List(targets), c, format.Plural(len(all), "piece"), format.Plural(len(cut.Exempt), "exempt part"), sg.MaxPieces, reason.Choose(sg.MaxPieces, "is", "are"), len(kept),
			share*100, maxRoundedShare*100)
	}
	cut.Pieces = kept
	cut.Unprotected = given
	cut.Rounded = true
	return cut, reason.Reason{}
}

// ExcludeProtectedSpace is like CutTarget without a limit on the number of destinations. targets must be
// sorted, non-overlapping and of one address family.
func ExcludeProtectedSpace(s *policy.State, c inventory.CustomerID, targets []netip.Prefix) record.Cut {
	if c == record.UnassignedID {
		return restrictToUnassigned(s, targets)
	}
	var stack [8]space.Mark
	marks := stack[:0]
	for _, t := range targets {
		_, owner, ok := s.Owner(t)
		marks = append(marks, space.Mark{At: t, Kind: space.Wanted, Mine: ok && owner.ID == c})
		var last netip.Prefix
		for p := range s.OfficialInside(t) {
			if p == last {
				// Several customers may list the same prefix, and Owner determines which one owns
				// it.
				continue
			}
			last = p
			if _, owner, _ := s.Owner(p); owner.ID == c {
				marks = append(marks, space.Mark{At: p, Kind: space.Mine})
			} else {
				marks = append(marks, space.Mark{At: p, Kind: space.Other, Ex: space.Exemption{Prefix: p, Kind: space.ExemptNested, Name: string(owner.ID)}})
			}
		}
		for _, ex := range s.ProtectedOverlapping(t) {
			at := ex.Prefix
			if at.Bits() < t.Bits() {
				at = t
			}
			marks = append(marks, space.Mark{At: at, Kind: space.Protected, Ex: ex})
		}
	}
	var w space.Walker
	w.Run(marks)
	w.Exempt = space.SortedSet(w.Exempt, space.CompareExemptions)
	return record.Cut{Pieces: w.Pieces, Exempt: w.Exempt}
}

// KeepLargest splits the sorted prefixes into the n largest and the rest, both sorted. Prefixes
// that overlap one in the argument preferred rank above all others. Among prefixes of equal size,
// the one with the lower address is kept.
func KeepLargest(pieces []netip.Prefix, n int, preferred []netip.Prefix) (kept, dropped []netip.Prefix) {
	if n < 0 {
		n = 0
	}
	if len(pieces) <= n {
		return pieces, nil
	}
	bySize := slices.Clone(pieces)
	size := func(p netip.Prefix) int {
		if slices.ContainsFunc(preferred, p.Overlaps) {
			return 0
		}
		return 1 + p.Bits()
	}
	slices.SortStableFunc(bySize, func(a, b netip.Prefix) int { return cmp.Compare(size(a), size(b)) })
	kept, dropped = slices.Clone(bySize[:n]), bySize[n:]
	slices.SortFunc(kept, space.Compare)
	slices.SortFunc(dropped, space.Compare)
	return kept, dropped
}

// RecomputeDestinations recomputes the destinations of the mitigation m against the state s. The result lies
// within the old destinations, so removing protection never widens a mitigation. Addresses that
// could be mitigated but are not, because they were dropped or never included, are listed in the
// field Unprotected.
//
// At most limit destinations are kept, the largest first. If that would drop more than a quarter of
// the addresses, the limit is raised as far as necessary. A new mitigation would be refused in that
// case.
func RecomputeDestinations(s *policy.State, m *record.Mitigation, limit int) record.Cut {
	cut := ExcludeProtectedSpace(s, m.Customer, m.Targets)
	all := space.Intersect(cut.Pieces, m.Cut.Pieces)
	pieces, given := KeepLargest(all, limit, m.Reported)
	limit = max(limit, 0)
	if space.SizeOf(given) > maxRoundedShare*space.SizeOf(all) {
		limit += sort.Search(len(all)-limit, func(n int) bool {
			_, given := KeepLargest(all, limit+n, m.Reported)
			return space.SizeOf(given) <= maxRoundedShare*space.SizeOf(all)
		})
		pieces, given = KeepLargest(all, limit, m.Reported)
	}
	cut.Unprotected = space.Subtract(cut.Pieces, pieces)
	cut.Pieces, cut.Rounded = pieces, m.Cut.Rounded && len(cut.Unprotected) > 0 || len(given) > 0
	return cut
}

// EqualCuts reports whether a and b have the same destinations and leave out the same prefixes.
func EqualCuts(a, b *record.Cut) bool {
	samePrefixes := slices.Equal(a.Pieces, b.Pieces) && slices.Equal(a.Unprotected, b.Unprotected)
	return a.Rounded == b.Rounded && samePrefixes && slices.Equal(a.Exempt, b.Exempt)
}

// excludeExceptedTargets removes the addresses covered by an exception from a draft whose targets
// were aggregated. It returns false if the removal leaves no destination, or leaves the draft with
// destinations dropped to stay within the limit on their number.
func (p *Draft) excludeExceptedTargets(s *policy.State) bool {
	out := space.Intersect(p.Cut.Pieces, space.Fewest(p.Excepted))
	if len(out) == 0 {
		return true
	}
	p.ExcludeDestinations(out, s.Safeguards())
	return len(p.Cut.Pieces) > 0 && !p.Cut.Rounded
}

// ExcludeDestinations removes the excluded addresses from the draft's destinations and lists them
// as unprotected. If the result has too many destinations, the smallest are dropped too.
func (p *Draft) ExcludeDestinations(excluded []netip.Prefix, sg *inventory.Safeguards) {
	pieces, given := KeepLargest(space.Subtract(p.Cut.Pieces, excluded), sg.MaxPieces, nil)
	p.Cut.Unprotected = space.Fewest(slices.Concat(p.Cut.Unprotected, excluded, given))
	p.Cut.Pieces, p.Cut.Rounded = pieces, p.Cut.Rounded || len(given) > 0
}
