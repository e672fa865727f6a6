package plan

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/internal/guard"
	"github.com/tidegate/tidegate/bgp/wanted"
)

// MaxIncrementalChanges is the largest number of changed routes for which a new Set is processed
// incrementally instead of in full.
const MaxIncrementalChanges = 256

// SetDiff describes how the routes of one Set differ from those of the previous Set. If the
// difference is large or unknown, the fields from and hunks are nil.
type SetDiff struct {
	From, To *wanted.Set
	Hunks    []wanted.Hunk
	Ordered  bool // to.Routes is sorted by key
}

// checkDuplicateKeys returns an error if two routes have the same key and a group in common,
// because the action for that group would be ambiguous. It also reports whether the routes are
// sorted by key.
func checkDuplicateKeys(routes []*wanted.Route) (ordered bool, err error) {
	if ordered, err = checkSortedKeys(routes, wanted.Extent{To: len(routes)}); ordered || err != nil {
		return ordered, err
	}
	type claim struct {
		key   flowspec.Key
		group string
	}
	claims := make(map[claim]int, len(routes))
	for i := range routes {
		k := routes[i].Key
		for _, g := range routes[i].Groups {
			if other, taken := claims[claim{k, g}]; taken && other != i {
				return false, duplicateKeyError(routes, other, i, g)
			}
			claims[claim{k, g}] = i
		}
	}
	return false, nil
}

// checkSortedKeys is the fast path of checkDuplicateKeys for routes that are sorted by key. It
// returns false if it finds a route out of order. It examines the routes in the given extent, and
// the adjacent routes whose position or key may conflict with them.
func checkSortedKeys(routes []*wanted.Route, within wanted.Extent) (ordered bool, err error) {
	for i := max(1, within.From); i < len(routes); i++ {
		switch order := cmp.Compare(routes[i-1].Key, routes[i].Key); {
		case order > 0:
			return false, nil
		case order < 0 && i >= within.To:
			return true, nil
		case order < 0:
			continue
		}
		for k := i - 1; k >= 0 && routes[k].Key == routes[i].Key; k-- {
			for _, g := range routes[i].Groups {
				if slices.Contains(routes[k].Groups, g) {
					return false, duplicateKeyError(routes, k, i, g)
				}
			}
		}
	}
	return true, nil
}

func duplicateKeyError(routes []*wanted.Route, first, second int, group string) error {
	return fmt.Errorf("cannot use route %d: route %d has the same key %q for group %q: %w",
		second, first, routes[second].Key, group, guard.ErrInvalidSet)
}

// ValidateAndDiffSet validates w and returns how it differs from the previous Set, last.to. The
// argument last is nil for the first Set. Prefix lists and route keys that have not changed are not
// validated again. The content of individual routes is checked later, so that one faulty route does
// not invalidate the Set.
func ValidateAndDiffSet(last *SetDiff, w *wanted.Set) (*SetDiff, error) {
	d := &SetDiff{To: w}
	var before wanted.Set
	if last != nil {
		d.From, before = last.To, *last.To
	}
	if err := guard.ValidateRouters(w.Routers); err != nil {
		return nil, err
	}
	for _, list := range [...]struct{ before, now []netip.Prefix }{{before.Official, w.Official}, {before.Protected, w.Protected}, {before.Unassigned, w.Unassigned}} {
		if wanted.SamePrefixes(list.before, list.now) {
			continue
		}
		if i := slices.IndexFunc(list.now, func(p netip.Prefix) bool { return !p.IsValid() || p.Addr().Is4In6() }); i >= 0 {
			return nil, fmt.Errorf("cannot use prefix %q: %w", list.now[i], guard.ErrInvalidSet)
		}
	}
	if i := slices.Index(w.Routes, nil); i >= 0 {
		return nil, fmt.Errorf("cannot use route %d: it is nil: %w", i, guard.ErrInvalidSet)
	}
	if s := w.ShortestRTBH; s.IPv4 > 32 || s.IPv6 > 128 {
		return nil, fmt.Errorf("cannot use /%d and /%d as the shortest IPv4 and IPv6 RTBH prefix lengths: %w",
			s.IPv4, s.IPv6, guard.ErrInvalidSet)
	}
	if last != nil && last.Ordered {
		var few bool
		d.Hunks, few = wanted.Diff(before.Routes, w.Routes, MaxIncrementalChanges)
		if few {
			ordered, err := checkDuplicateKeysInDiff(w.Routes, d.Hunks)
			if err != nil {
				return nil, err
			}
			d.Ordered = ordered
			if ordered {
				return d, nil
			}
		}
	}
	d.From, d.Hunks = nil, nil
	var err error
	d.Ordered, err = checkDuplicateKeys(w.Routes)
	return d, err
}

func checkDuplicateKeysInDiff(routes []*wanted.Route, hunks []wanted.Hunk) (ordered bool, err error) {
	for _, h := range hunks {
		if ordered, err = checkSortedKeys(routes, h.After); !ordered {
			return false, err
		}
	}
	return true, nil
}

// DropRefusedRoutes removes the refused routes from js in place, and returns the shortened slice.
func DropRefusedRoutes(js []*guard.CheckedRoute) []*guard.CheckedRoute {
	return slices.DeleteFunc(js, func(j *guard.CheckedRoute) bool { return j.Refusal != nil })
}

// MergeByUrgency returns an updated copy of the list sorted, which is in order of urgency. The copy
// omits the removed routes, and has the added routes at their positions in that order.
func MergeByUrgency(sorted, removed, added []*guard.CheckedRoute) []*guard.CheckedRoute {
	out := make([]*guard.CheckedRoute, 0, len(sorted)+len(added))
	gone := make([]int, len(removed))
	for k, j := range removed {
		i, _ := slices.BinarySearchFunc(sorted, j, CompareMostUrgentFirst)
		for sorted[i] != j { // Skip routes with the same key for other groups.
			i++
		}
		gone[k] = i
	}
	slices.Sort(gone)
	at := 0
	keepUpTo := func(end int) {
		for ; len(gone) > 0 && gone[0] < end; gone = gone[1:] {
			out, at = append(out, sorted[at:gone[0]]...), gone[0]+1
		}
		out, at = append(out, sorted[at:end]...), end
	}
	for _, j := range slices.SortedFunc(slices.Values(added), CompareMostUrgentFirst) {
		i, _ := slices.BinarySearchFunc(sorted, j, CompareMostUrgentFirst)
		keepUpTo(i)
		out = append(out, j)
	}
	keepUpTo(len(sorted))
	return out
}
