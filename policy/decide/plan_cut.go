package decide

import (
	"cmp"
	"net/netip"
	"slices"
	"sort"

	"github.com/tidegate/tidegate/internal/format"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/space"
)

// Bounds of rounding: what a decision may leave unprotected, so that it is still the protection that was asked for,
// and how long the list of it may get, because it is recorded with the mitigation.
const (
	maxRoundedShare = 0.25
	maxUnprotected  = 1024
)

// CutTarget returns what a mitigation for customer c may act on: the targets inside c's official space, without
// nested customers and without protected space, as the fewest CIDRs. The result is never wider than that.
//
// Beyond sg.MaxPieces holes are rounded outward. A link that names its block needs no rounding: the block is
// protected itself, so the hole is the block from the start. Other holes grow until the pieces are few enough: the
// smallest pieces are given up, which are those next to the holes. Every CIDR that fits into the space lies in one
// of the fewest CIDRs, so keeping the largest of them keeps as much as any choice of that many could. What is given
// up is listed in Unprotected.
//
// The reason is zero if the cut is fine, else reason.NothingLeft (the Cut still lists what was exempt) or
// reason.TooManyPieces (more than a quarter would be given up). A nil sg stands for those of s.
func CutTarget(s *policy.State, c inventory.CustomerID, targets []netip.Prefix, sg *inventory.Safeguards) (policy.Cut, reason.Reason) {
	if sg == nil {
		sg = s.Safeguards()
	}
	cut := cutOutProtected(s, c, space.Outermost(targets))
	switch n := len(cut.Pieces); {
	case n == 0:
		return cut, reason.NothingLeft.Textf("nothing of %s remains for customer %s: exempt are %s; name other targets, for what is exempt is never acted on",
			space.List(targets), c, space.ExemptList(cut.Exempt))
	case n <= sg.MaxPieces:
		return cut, reason.Reason{}
	}
	all := cut.Pieces
	kept, given := largest(all, sg.MaxPieces, nil)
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

// cutOutProtected cuts without a budget. Targets are sorted, none inside another, of one family.
func cutOutProtected(s *policy.State, c inventory.CustomerID, targets []netip.Prefix) policy.Cut {
	var stack [8]space.Mark
	marks := stack[:0]
	for _, t := range targets {
		_, owner, ok := s.Owner(t)
		marks = append(marks, space.Mark{At: t, Kind: space.Wanted, Mine: ok && owner.ID == c})
		var last netip.Prefix
		for p := range s.OfficialInside(t) {
			if p == last { // of several customers with one prefix Owner knows whose it is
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
	return policy.Cut{Pieces: w.Pieces, Exempt: w.Exempt}
}

// largest splits pieces, sorted, into the n largest and the others, both sorted. Of equal ones the lower address
// is kept. Pieces that hold one of first go before larger ones.
func largest(pieces []netip.Prefix, n int, first []netip.Prefix) (kept, given []netip.Prefix) {
	if n < 0 {
		n = 0
	}
	if len(pieces) <= n {
		return pieces, nil
	}
	bySize := slices.Clone(pieces)
	size := func(p netip.Prefix) int {
		if slices.ContainsFunc(first, p.Overlaps) {
			return 0
		}
		return 1 + p.Bits()
	}
	slices.SortStableFunc(bySize, func(a, b netip.Prefix) int { return cmp.Compare(size(a), size(b)) })
	kept, given = slices.Clone(bySize[:n]), bySize[n:]
	slices.SortFunc(kept, space.Compare)
	slices.SortFunc(given, space.Compare)
	return kept, given
}

// recut cuts an active mitigation again under s. The result lies inside the old pieces, whatever was removed from
// protection since: protection removed never widens a mitigation. What could be acted on but is not, be it rounded
// away or never part of the mitigation, is Unprotected. At most limit pieces are kept, the largest, unless more than a
// quarter would be given up, for which a start is refused: then as many more as that takes.
func recut(s *policy.State, m *policy.Mitigation, limit int) policy.Cut {
	cut := cutOutProtected(s, m.Customer, m.Targets)
	all := space.Intersect(cut.Pieces, m.Cut.Pieces)
	pieces, given := largest(all, limit, m.Reported)
	if limit = max(limit, 0); space.SizeOf(given) > maxRoundedShare*space.SizeOf(all) {
		limit += sort.Search(len(all)-limit, func(n int) bool {
			_, given := largest(all, limit+n, m.Reported)
			return space.SizeOf(given) <= maxRoundedShare*space.SizeOf(all)
		})
		pieces, given = largest(all, limit, m.Reported)
	}
	cut.Unprotected = space.Subtract(cut.Pieces, pieces)
	cut.Pieces, cut.Rounded = pieces, m.Cut.Rounded && len(cut.Unprotected) > 0 || len(given) > 0
	return cut
}

func equalCuts(a, b *policy.Cut) bool {
	samePrefixes := slices.Equal(a.Pieces, b.Pieces) && slices.Equal(a.Unprotected, b.Unprotected)
	return a.Rounded == b.Rounded && samePrefixes && slices.Equal(a.Exempt, b.Exempt)
}
