package incident

import (
	"cmp"
	"slices"
	"time"

	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/inventory"
)

// reconnects is how long no router may receive a mitigation before its attack counts as open: a session that was lost comes back within
// seconds.
const reconnects = 30 * time.Second

// Unreached says why no router receives a mitigation.
type Unreached struct {
	Since time.Time // zero: there never was one
	Why   string    // a sentence without its end
}

// unreached are the mitigations that no router received at the last look. The map is not changed after it is made.
type unreached struct {
	at time.Time
	of map[policy.MitigationID]Unreached
}

// lasts returns why no router receives a mitigation, if that is so for longer than a session needs to come back.
func (u unreached) lasts(id policy.MitigationID) (why string, lasts bool) {
	one, is := u.of[id]
	return one.Why, is && u.at.Sub(one.Since) >= reconnects
}

// Announced returns the mitigations that are announced against reported attacks or for harmed customers, those of the largest attacks first.
func (store *Store) Announced(s *policy.State, now time.Time) []*policy.Mitigation {
	type sized struct {
		id   policy.MitigationID
		bits float64
		m    *policy.Mitigation
	}
	var all []sized
	for _, a := range store.Attacks(s, now) {
		if m, ok := a.mitigation(s); ok && acts(m) {
			all = append(all, sized{m.ID, max(0, a.Bits), m})
		}
	}
	for _, h := range store.Harms() {
		for m := range s.ActiveOf(inventory.CustomerID(h.GetCustomer())) {
			if acts(m) {
				all = append(all, sized{m.ID, h.GetUnusualBitsPerSecond(), m})
			}
		}
	}
	slices.SortFunc(all, func(a, b sized) int { return cmp.Or(cmp.Compare(b.bits, a.bits), cmp.Compare(a.id, b.id)) })
	listed := make(map[policy.MitigationID]bool, len(all))
	var out []*policy.Mitigation
	for _, one := range all {
		if !listed[one.id] {
			listed[one.id] = true
			out = append(out, one.m)
		}
	}
	return out
}

// Reach takes which of the mitigations of Announced no router receives. The leader calls it once in each step.
func (store *Store) Reach(found map[policy.MitigationID]Unreached, now time.Time) {
	defer store.edits.Add(1)
	store.mu.Lock()
	defer store.mu.Unlock()
	next := unreached{now, make(map[policy.MitigationID]Unreached, len(found))}
	for id, one := range found {
		if before, known := store.unreached.of[id]; known && before.Since.Before(one.Since) {
			one.Since = before.Since
		}
		next.of[id] = one
	}
	store.unreached = next
}

// Reached reports whether routers receive a mitigation, or did until a moment ago.
func (store *Store) Reached(id policy.MitigationID) bool {
	_, lasts := store.notReached().lasts(id)
	return !lasts
}

func (store *Store) notReached() unreached {
	store.mu.Lock()
	defer store.mu.Unlock()
	return store.unreached
}
