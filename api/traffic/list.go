package traffic

import (
	"cmp"
	"slices"
	"time"
	"weak"

	"github.com/tidegate/tidegate/policy"
)

// Listed is an attack and what is done about it.
type Listed struct {
	*Attack
	Standing
}

// listing is an answer of List, and what it was made of.
type listing struct {
	state weak.Pointer[policy.State]
	edits uint64
	all   []Listed
}

// List returns the attacks that are not gone, by their states and then the largest first. The caller must not change it: every open page asks,
// and gets the same list until the State or the Book changes.
func (b *Book) List(s *policy.State, now time.Time) []Listed {
	edits := b.edits.Load()
	attacks := b.Attacks(s, now)
	if last := b.listed.Load(); last != nil && last.state.Value() == s && last.edits == b.edits.Load() {
		return last.all
	}
	var all []Listed
	for _, a := range attacks {
		if is := b.Standing(s, a); is.State != Gone {
			all = append(all, Listed{a, is})
		}
	}
	slices.SortFunc(all, func(a, b Listed) int {
		return cmp.Or(cmp.Compare(a.State, b.State), cmp.Compare(b.Bits, a.Bits), a.First.Compare(b.First), cmp.Compare(a.Source, b.Source), cmp.Compare(a.ID, b.ID))
	})
	b.listed.Store(&listing{weak.Make(s), edits, all})
	return all
}
