package incident

import (
	"cmp"
	"slices"
	"time"

	"github.com/tidegate/tidegate/internal/lib/skew"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/record"
)

// reconnectGrace is how long routers may lack a mitigation's rules before that counts as a failure.
// A lost BGP session normally reconnects within seconds.
const reconnectGrace = 30 * time.Second

// Unreached describes why, and since when, no router receives a mitigation.
type Unreached struct {
	// Since is the time since which no router has received the mitigation. It is zero if no router
	// ever did.
	Since time.Time
	// Why is the explanation, as a sentence without the final full stop.
	Why string
}

// unreachedSnapshot holds the mitigations that no router received at the time of one check. The map
// is immutable.
type unreachedSnapshot struct {
	at   time.Time
	byID map[record.MitigationID]Unreached
}

// isPersistent reports whether no router has received a mitigation for at least reconnectGrace, and
// returns the explanation.
func (u unreachedSnapshot) isPersistent(id record.MitigationID) (why string, lasts bool) {
	one, found := u.byID[id]
	return one.Why, found && u.at.Sub(one.Since) >= reconnectGrace
}

// AnnouncedMitigations returns the mitigations with active rules that belong to a reported attack,
// or to a customer with a harm finding. Those of the largest attacks come first.
func (store *Store) AnnouncedMitigations(s *policy.State, now time.Time) []*record.Mitigation {
	type sized struct {
		id   record.MitigationID
		bits float64
		m    *record.Mitigation
	}
	var all []sized
	for _, a := range store.Attacks(s, now) {
		if m, ok := a.findMitigation(s); ok && hasActiveRules(m) {
			all = append(all, sized{m.ID, max(0, a.Bits), m})
		}
	}
	for _, h := range store.Harms() {
		for m := range s.ActiveOf(inventory.CustomerID(h.GetCustomer())) {
			if hasActiveRules(m) {
				all = append(all, sized{m.ID, h.GetUnusualBitsPerSecond(), m})
			}
		}
	}
	slices.SortFunc(all, func(a, b sized) int { return cmp.Or(cmp.Compare(b.bits, a.bits), cmp.Compare(a.id, b.id)) })
	listed := make(map[record.MitigationID]bool, len(all))
	var out []*record.Mitigation
	for _, one := range all {
		if !listed[one.id] {
			listed[one.id] = true
			out = append(out, one.m)
		}
	}
	return out
}

// SetUndeliveredMitigations stores which of the mitigations returned by AnnouncedMitigations reach no router. A
// mitigation that was already unreached at the previous call keeps its earlier start time. The
// leader calls SetUndeliveredMitigations once per step.
func (store *Store) SetUndeliveredMitigations(found map[record.MitigationID]Unreached, now time.Time) {
	defer store.edits.Add(1)
	store.mu.Lock()
	defer store.mu.Unlock()
	next := unreachedSnapshot{now, make(map[record.MitigationID]Unreached, len(found))}
	for id, one := range found {
		one.Since = skew.Rebase(one.Since, now) // It may be from a speaker whose clock is ahead.
		if before, known := store.unreached.byID[id]; known && before.Since.Before(one.Since) {
			one.Since = skew.Rebase(before.Since, now)
		}
		next.byID[id] = one
	}
	store.unreached = next
}

// ReachesRouters reports whether any router receives a mitigation, or did so within the time that a
// BGP session needs to reconnect.
func (store *Store) ReachesRouters(id record.MitigationID) bool {
	_, lasts := store.currentUndelivered().isPersistent(id)
	return !lasts
}

func (store *Store) currentUndelivered() unreachedSnapshot {
	store.mu.Lock()
	defer store.mu.Unlock()
	return store.unreached
}
