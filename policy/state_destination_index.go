package policy

import (
	"cmp"
	"net/netip"
	"slices"

	"github.com/tidegate/tidegate/policy/record"
	"github.com/tidegate/tidegate/policy/space"
	"github.com/tidegate/tidegate/policy/table"
)

// destinationIndex maps each destination prefix to the IDs of the active mitigations that act on
// it, in ascending order. It stores IDs rather than records, so that a renewal does not change it.
// The lists are replaced, never modified in place.
type destinationIndex struct {
	table.Prefixes[[]record.MitigationID]
}

// replace updates the index when the destinations of mitigation id change. It removes the prefixes
// in the first list and adds those in the second.
func (x *destinationIndex) replace(id record.MitigationID, before, now []netip.Prefix) {
	if slices.Equal(before, now) {
		return
	}
	for _, p := range before {
		x.update(id, p, false)
	}
	for _, p := range now {
		x.update(id, p, true)
	}
}

// update adds one destination of a mitigation to the index, or removes it if the argument add is
// false. It tolerates invalid and duplicate prefixes, which old logs may contain.
func (x *destinationIndex) update(id record.MitigationID, p netip.Prefix, add bool) {
	p, ok := space.Canonical(p)
	if !ok {
		return
	}
	ids, _ := x.Get(p)
	at, found := slices.BinarySearch(ids, id)
	if found == add {
		return
	}
	if add {
		ids = slices.Insert(slices.Clone(ids), at, id)
	} else {
		ids = slices.Delete(slices.Clone(ids), at, at+1)
	}
	if len(ids) == 0 {
		x.Remove(p)
	} else {
		x.Set(p, ids)
	}
}

// mitigationIDsFor returns the IDs, in ascending order, of the mitigations with a destination that
// contains or equals one of the prefixes ps. If the argument inner is true, it also includes those
// with a destination inside one of the prefixes.
func (x *destinationIndex) mitigationIDsFor(ps []netip.Prefix, inner bool) []record.MitigationID {
	var near sortedUnion[record.MitigationID]
	for _, p := range ps {
		for ids := range x.Supernets(p) {
			near.add(ids)
		}
		if inner {
			for ids := range x.Subnets(p) {
				near.add(ids)
			}
		}
	}
	return near.sorted(cmp.Compare)
}

// sortedUnion merges sorted, duplicate-free lists into one such list. The result must not be
// modified, because it may be one of the inputs.
type sortedUnion[T comparable] struct {
	all   []T
	lists int
}

func (u *sortedUnion[T]) add(list []T) {
	u.lists++
	if u.lists == 1 { // There is usually only one list, so avoid copying it.
		u.all = slices.Clip(list)
		return
	}
	u.all = append(u.all, list...)
}

func (u *sortedUnion[T]) sorted(compare func(a, b T) int) []T {
	if u.lists < 2 {
		return u.all
	}
	slices.SortFunc(u.all, compare)
	return slices.Compact(u.all)
}
