package wanted

import (
	"cmp"
	"net/netip"
	"slices"
)

// An Extent is the half-open range of slice indexes from From to To.
type Extent struct{ From, To int }

// A Hunk is one difference between the routes of two Sets: the routes in the range Before of the
// old Set were replaced by those in the range After of the new Set.
type Hunk struct{ Before, After Extent }

// Diff returns the ranges in which two route lists differ. It returns false if more than maxChanges
// routes differ.
//
// A Set is always complete, but usually differs little from its predecessor, with which it shares
// the unchanged routes. Diff therefore compares pointers in a single pass, and treats routes that
// are equal but not identical as changed. The routes between hunks are identical in both lists,
// whatever their order. The hunks are small if both lists are sorted by key.
func Diff(before, after []*Route, maxChanges int) ([]Hunk, bool) {
	var hunks []Hunk
	changed := 0
	for i, j := 0, 0; ; {
		for i < len(before) && j < len(after) && before[i] == after[j] {
			i, j = i+1, j+1
		}
		if i == len(before) && j == len(after) {
			return hunks, true
		}
		h := Hunk{Before: Extent{i, i}, After: Extent{j, j}}
		for i < len(before) || j < len(after) {
			if i < len(before) && j < len(after) && before[i] == after[j] {
				break
			}
			order := compareFirstKeys(before[i:], after[j:])
			if order <= 0 {
				i++
			}
			if order >= 0 {
				j++
			}
			changed++
			if changed > maxChanges {
				return nil, false
			}
		}
		h.Before.To, h.After.To = i, j
		hunks = append(hunks, h)
	}
}

// compareFirstKeys compares the keys of the first routes of a and b. An empty list sorts last. At
// least one list must be non-empty.
func compareFirstKeys(a, b []*Route) int {
	switch {
	case len(a) == 0:
		return 1
	case len(b) == 0:
		return -1
	}
	return cmp.Compare(a[0].Key, b[0].Key)
}

// SameServices reports whether a and b list the same upstream services, with the same tags, routers
// and diverted prefixes, in the same order.
func SameServices(a, b []Service) bool {
	return slices.EqualFunc(a, b, func(a, b Service) bool {
		return a.Name == b.Name && a.Tag == b.Tag && slices.Equal(a.Routers, b.Routers) && SamePrefixes(a.Diverts, b.Diverts)
	})
}

// SamePrefixes is equivalent to slices.Equal, but is faster if a and b share the same backing
// array.
func SamePrefixes(a, b []netip.Prefix) bool {
	if len(a) != len(b) {
		return false
	}
	return len(a) == 0 || &a[0] == &b[0] || slices.Equal(a, b)
}
