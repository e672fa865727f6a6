package incident

import (
	"cmp"
	"slices"
	"sync"
	"time"
	"weak"

	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/inventory"
)

// Listed is an attack and what is done about it.
type Listed struct {
	*SignalRecord
	Status
}

// listing is the answers of List and Rows, and what they were made of.
type listing struct {
	state  weak.Pointer[policy.State]
	edits  uint64
	of     inventory.CustomerID // empty: all
	all    []Listed
	merged []MergedAttack
}

type listingCache struct {
	mu   sync.Mutex
	last *listing
}

// List returns the reports of attacks that are not gone, of a customer or of all, those that hit first, by their states, and then the largest
// first. The caller must not change it: every caller gets the same list until the State or the Store changes.
func (store *Store) List(s *policy.State, of inventory.CustomerID, now time.Time) []Listed {
	return store.listing(s, of, now).all
}

// Rows is List with one entry for each attack. It is what people are shown and alerted about.
func (store *Store) Rows(s *policy.State, of inventory.CustomerID, now time.Time) []MergedAttack {
	return store.listing(s, of, now).merged
}

func (store *Store) listing(s *policy.State, of inventory.CustomerID, now time.Time) *listing {
	edits := store.edits.Load()
	attacks := store.current(s, now)
	cache := &store.listed
	if of != "" {
		cache = &store.listedOfCustomer
		attacks = slices.DeleteFunc(attacks, func(a *SignalRecord) bool { return a.Customer != of })
	}
	cache.mu.Lock() // open web pages ask at the same moment, and one of them should do the work
	defer cache.mu.Unlock()
	last := cache.last
	state := weak.Make(s) // compare weak pointers: Value can block during a garbage collection
	if last == nil || last.of != of || last.state != state || last.edits != store.edits.Load() {
		last = store.list(s, attacks)
		last.state = state
		last.edits = edits
		last.of = of
		cache.last = last
	}
	return last
}

func (store *Store) list(s *policy.State, attacks []*SignalRecord) *listing {
	out := &listing{}
	for _, a := range attacks {
		if is := store.Status(s, a); is.State != Gone {
			out.all = append(out.all, Listed{a, is})
		}
	}
	out.merged = merge(s, out.all)
	markDismissed(out.merged, store.Snapshot())
	markHarm(s, out.merged, store.Harms())
	slices.SortFunc(out.all, func(a, b Listed) int { return a.compare(&b) })
	slices.SortFunc(out.merged, func(a, b MergedAttack) int { return a.compare(&b.Listed) })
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
