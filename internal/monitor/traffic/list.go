package traffic

import (
	"cmp"
	"slices"
	"time"
	"weak"

	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/inventory"
)

// Listed is an attack and what is done about it.
type Listed struct {
	*Attack
	Standing
}

// listing is the answers of List and Merged, and what they were made of.
type listing struct {
	state  weak.Pointer[policy.State]
	edits  uint64
	all    []Listed
	merged []Merged
}

// List returns the reports of attacks that are not gone, of a customer or of all, those that hit first, by their states, and then the largest
// first. The caller must not change it: every caller gets the same list until the State or the Book changes.
func (b *Book) List(s *policy.State, of inventory.CustomerID, now time.Time) []Listed {
	return b.listing(s, of, now).all
}

// Merged is List with one entry for each attack. It is what people are shown and alerted about.
func (b *Book) Merged(s *policy.State, of inventory.CustomerID, now time.Time) []Merged {
	return b.listing(s, of, now).merged
}

func (b *Book) listing(s *policy.State, of inventory.CustomerID, now time.Time) *listing {
	edits := b.edits.Load()
	attacks := b.current(s, now)
	if of != "" {
		return b.list(s, slices.DeleteFunc(attacks, func(a *Attack) bool { return a.Customer != of }))
	}
	last := b.listed.Load()
	state := weak.Make(s) // compare weak pointers: Value can block during a garbage collection
	if last == nil || last.state != state || last.edits != b.edits.Load() {
		last = b.list(s, attacks)
		last.state = state
		last.edits = edits
		b.listed.Store(last)
	}
	return last
}

func (b *Book) list(s *policy.State, attacks []*Attack) *listing {
	out := &listing{}
	for _, a := range attacks {
		if is := b.Standing(s, a); is.State != Gone {
			out.all = append(out.all, Listed{a, is})
		}
	}
	out.merged = merge(s, out.all)
	slices.SortFunc(out.all, func(a, b Listed) int { return a.compare(&b) })
	slices.SortFunc(out.merged, func(a, b Merged) int { return a.compare(&b.Listed) })
	return out
}

func (l *Listed) compare(o *Listed) int {
	return cmp.Or(cmp.Compare(l.rank(), o.rank()), cmp.Compare(o.Inbound, l.Inbound), l.First.Compare(o.First),
		cmp.Compare(l.Source, o.Source), cmp.Compare(l.ID, o.ID))
}

func (l *Listed) rank() State {
	if l.Hit || l.State <= Awaiting {
		return l.State
	}
	return Observed + l.State
}
