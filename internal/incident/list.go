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

// Listed pairs an attack report with the state of its mitigation.
type Listed struct {
	*SignalRecord
	Status
}

// listing holds the results of List and MergedAttacks.
type listing struct {
	reports []Listed
	merged  []MergedAttack
}

// listingCache holds the listings that were built from one policy state and one version of the
// Store.
type listingCache struct {
	mu         sync.Mutex
	state      weak.Pointer[policy.State]
	edits      uint64
	byCustomer map[inventory.CustomerID]*listing // the empty ID stands for all customers
}

// List returns the reports of all attacks that are not in state Gone, for one customer or, if
// customer is empty, for all. Attacks that affect their customer come first, then the order is by
// state and by descending rate. The caller must not modify the result, because all callers share it
// until the policy state or the Store changes.
func (store *Store) List(s *policy.State, customer inventory.CustomerID, now time.Time) []Listed {
	return store.cachedListing(s, customer, now).reports
}

// MergedAttacks is like List, but merges the reports of each attack into one entry. Attack lists and alerts
// use this view.
func (store *Store) MergedAttacks(s *policy.State, customer inventory.CustomerID, now time.Time) []MergedAttack {
	return store.cachedListing(s, customer, now).merged
}

// cachedListing returns the listing for one customer or for all. It rebuilds the listing if the
// policy state or the Store has changed.
func (store *Store) cachedListing(s *policy.State, customer inventory.CustomerID, now time.Time) *listing {
	store.deleteExpiredReports(s, now)
	// A request for one customer must not wait while the list of all customers is built.
	cache := &store.listingOfAll
	if customer != "" {
		cache = &store.listingsOfCustomers
	}
	// Open web pages request the list simultaneously, and only one request should build it.
	cache.mu.Lock()
	defer cache.mu.Unlock()
	// Weak pointers are compared directly, because Value can block during garbage collection.
	state := weak.Make(s)
	edits := store.edits.Load()
	if cache.state != state || cache.edits != edits {
		cache.state = state
		cache.edits = edits
		cache.byCustomer = map[inventory.CustomerID]*listing{}
	}
	if cache.byCustomer[customer] == nil {
		ofOthers := func(a *SignalRecord) bool { return customer != "" && a.Customer != customer }
		cache.byCustomer[customer] = store.buildListing(s, slices.DeleteFunc(store.storedReports(), ofOthers))
	}
	return cache.byCustomer[customer]
}

func (store *Store) buildListing(s *policy.State, attacks []*SignalRecord) *listing {
	out := &listing{}
	for _, a := range attacks {
		if status := store.Status(s, a); status.State != Gone {
			out.reports = append(out.reports, Listed{a, status})
		}
	}
	out.merged = mergeAttacks(s, out.reports)
	flagDismissedAttacks(out.merged, store.Snapshot())
	applyHarmFindings(s, out.merged, store.Harms())
	slices.SortFunc(out.reports, func(a, b Listed) int { return a.compare(&b) })
	slices.SortFunc(out.merged, func(a, b MergedAttack) int { return a.compare(&b.Listed) })
	return out
}

func (l *Listed) compare(o *Listed) int {
	fillsCircuitFirst := compareBools(len(o.Transits) > 0, len(l.Transits) > 0)
	return cmp.Or(cmp.Compare(l.sortRank(), o.sortRank()), fillsCircuitFirst, cmp.Compare(o.Inbound, l.Inbound), l.First.Compare(o.First),
		cmp.Compare(l.Source, o.Source), cmp.Compare(l.ID, o.ID))
}

// sortRank returns the primary sort key for attack lists. Attacks that affect their customer or are
// not mitigated sort before all others. Within each of these two groups, the order is by state.
func (l *Listed) sortRank() State {
	if l.Hit || l.State <= Awaiting {
		return l.State
	}
	return Observed + l.State
}
