package policy

import (
	"cmp"
	"net/netip"
	"slices"

	"github.com/tidegate/tidegate/policy/space"
	"github.com/tidegate/tidegate/policy/table"
)

// pieces finds the active mitigations by what they act on: it maps each destination to the mitigations that have it
// among the pieces of their cut, ids ascending. It holds ids, so that a renewal leaves it alone. The lists in it are
// never changed, only replaced.
type pieces struct{ table.Prefixes[[]MitigationID] }

// move replaces what is known of the mitigation id.
func (x *pieces) move(id MitigationID, before, now []netip.Prefix) {
	if slices.Equal(before, now) {
		return
	}
	for _, p := range before {
		x.put(id, p, false)
	}
	for _, p := range now {
		x.put(id, p, true)
	}
}

// put adds or removes one piece of a mitigation. What is no prefix, or there twice, in an old log is no harm.
func (x *pieces) put(id MitigationID, p netip.Prefix, there bool) {
	p, ok := space.Canonical(p)
	if !ok {
		return
	}
	ids, _ := x.Get(p)
	at, found := slices.BinarySearch(ids, id)
	if found == there {
		return
	}
	if there {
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

// near returns the mitigations that have a piece which holds one of ps or is equal to it; with inner also those that
// have a piece inside one of ps. Ids ascend.
func (x *pieces) near(ps []netip.Prefix, inner bool) []MitigationID {
	var near union[MitigationID]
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

// union makes one list of several, each in order and without repetitions. It is not to be changed, as it may be one of them.
type union[T comparable] struct {
	all   []T
	lists int
}

func (u *union[T]) add(list []T) {
	if u.lists++; u.lists == 1 { // the only one as a rule
		u.all = slices.Clip(list)
		return
	}
	u.all = append(u.all, list...)
}

func (u *union[T]) sorted(compare func(a, b T) int) []T {
	if u.lists < 2 {
		return u.all
	}
	slices.SortFunc(u.all, compare)
	return slices.Compact(u.all)
}
