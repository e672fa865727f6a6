package wanted

import (
	"cmp"
	"net/netip"
	"slices"
)

// Extent is the elements of a list from From up to To, without To itself.
type Extent struct{ From, To int }

// Hunk is a place where the routes of two Sets differ: those of the extent Before in the old one became those of After in the new one.
type Hunk struct{ Before, After Extent }

// Diff finds where the routes of two Sets differ, or reports false when more than most of them do. A Set is always whole, and mostly almost
// the one before, with which it shares the routes that stayed: so routes are the same if they are one value in memory, and both lists are
// read once, without what lies behind them. Those that are merely equal count as changed. What lies between the hunks is the same in both,
// whatever the order; if both are in order of key, the hunks are small.
func Diff(before, after []*Route, most int) ([]Hunk, bool) {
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
			order := firstKey(before[i:], after[j:])
			if order <= 0 {
				i++
			}
			if order >= 0 {
				j++
			}
			if changed++; changed > most {
				return nil, false
			}
		}
		h.Before.To, h.After.To = i, j
		hunks = append(hunks, h)
	}
}

// firstKey compares the keys of the first of a and the first of b; what is missing comes last. Not both may be empty.
func firstKey(a, b []*Route) int {
	switch {
	case len(a) == 0:
		return 1
	case len(b) == 0:
		return -1
	}
	return cmp.Compare(a[0].Key, b[0].Key)
}

// SameServices reports whether two Sets say the same of upstreams.
func SameServices(a, b []Service) bool {
	return slices.EqualFunc(a, b, func(a, b Service) bool {
		return a.Name == b.Name && a.Tag == b.Tag && slices.Equal(a.Routers, b.Routers)
	})
}

// SamePrefixes is slices.Equal, quicker for one slice that two Sets share.
func SamePrefixes(a, b []netip.Prefix) bool {
	if len(a) != len(b) {
		return false
	}
	return len(a) == 0 || &a[0] == &b[0] || slices.Equal(a, b)
}
