package plan

import (
	"slices"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/internal/guard"
)

// RouteBudget limits the number of routes that one router receives, in total and per address
// family. It admits the most urgent routes first.
type RouteBudget struct {
	maxRoutes int
	Shares    [2]FamilyBudget // indexed by family; see FamilyBudgetFor
}

// FamilyBudget is the part of a RouteBudget for one address family. Every admitted route of the
// family is more urgent than the routes that did not fit, which are in the field excluded.
type FamilyBudget struct {
	Family              flowspec.Family
	maxRoutes, Admitted int
	Excluded            UrgencyQueue
}

// NewRouteBudget returns an empty budget for maxRoutes routes in total. If limits has a learned
// max-prefix limit for an address family, the routes of that family are also capped at that limit.
func NewRouteBudget(maxRoutes int, limits map[flowspec.Family]*PrefixLimit) RouteBudget {
	b := RouteBudget{maxRoutes: maxRoutes, Shares: [2]FamilyBudget{{Family: flowspec.IPv4, maxRoutes: maxRoutes}, {Family: flowspec.IPv6, maxRoutes: maxRoutes}}}
	for f, l := range limits {
		b.FamilyBudgetFor(f).maxRoutes = l.Allowed
	}
	return b
}

// FamilyBudgetFor returns the share of the budget that belongs to the family f.
func (b *RouteBudget) FamilyBudgetFor(f flowspec.Family) *FamilyBudget {
	return &b.Shares[f-flowspec.IPv4]
}

// ExcludedCount returns the number of routes that did not fit into the budget.
func (b *RouteBudget) ExcludedCount() int {
	return b.Shares[0].Excluded.Size + b.Shares[1].Excluded.Size
}

// Excludes reports whether j did not fit into the budget. It returns false if j is nil.
func (b *RouteBudget) Excludes(j *guard.CheckedRoute) bool {
	return j != nil && b.FamilyBudgetFor(j.Family()).Excluded.Contains(j)
}

// freeSlots returns how many more routes fit into the family budget s, given both the family's
// limit and the total limit.
func (b *RouteBudget) freeSlots(s *FamilyBudget) int {
	return min(s.maxRoutes-s.Admitted, b.maxRoutes-b.Shares[0].Admitted-b.Shares[1].Admitted)
}

// Admit counts j against the budget and reports whether it fits. A route that does not fit is
// recorded as excluded. Routes must be passed in order of decreasing urgency.
func (b *RouteBudget) Admit(j *guard.CheckedRoute) bool {
	s := b.FamilyBudgetFor(j.Family())
	if b.freeSlots(s) <= 0 {
		s.Excluded.PushBack(j)
		return false
	}
	s.Admitted++
	return true
}

// ApplyDelta updates the budget for the plan change d, and returns the resulting change to the set
// of admitted routes. The argument before holds the routes of the previous plan, and isEligible
// selects the routes that are meant for the router.
//
// Each added route displaces at most one route, the least urgent of its family. ApplyDelta
// therefore first excludes as many admitted routes as could be displaced, and then refills the
// budget in order of urgency.
func (b *RouteBudget) ApplyDelta(before []*guard.CheckedRoute, d Delta, isEligible func(*guard.CheckedRoute) bool) Delta {
	displaced := len(d.Added) - min(b.freeSlots(&b.Shares[0]), b.freeSlots(&b.Shares[1]))
	changed := make(netChanges)
	for i := range b.Shares {
		s := &b.Shares[i]
		inShare := func(j *guard.CheckedRoute) bool { return j.Family() == s.Family && isEligible(j) }
		at := len(before) // The admitted routes are all in before[:at].
		if s.Excluded.Size > 0 {
			at, _ = slices.BinarySearchFunc(before, s.Excluded.First(), CompareMostUrgentFirst)
		}
		for _, j := range d.Removed {
			if inShare(j) && !s.Excluded.Remove(j) {
				s.Admitted--
				changed[j]--
			}
		}
		for stay := max(0, s.Admitted-displaced); s.Admitted > stay; at-- {
			if j := before[at-1]; inShare(j) && changed[j] == 0 {
				s.Admitted--
				changed[j]--
				s.Excluded.Insert(j)
			}
		}
		for _, j := range d.Added {
			if inShare(j) {
				s.Excluded.Insert(j)
			}
		}
	}
	for s := b.familyOfNextAdmissibleRoute(); s != nil; s = b.familyOfNextAdmissibleRoute() {
		s.Admitted++
		changed[s.Excluded.Pop()]++
	}
	return changed.toDelta()
}

// familyOfNextAdmissibleRoute returns the family budget that holds the most urgent excluded route for which
// there is now room. It returns nil if no excluded route fits.
func (b *RouteBudget) familyOfNextAdmissibleRoute() (best *FamilyBudget) {
	for i := range b.Shares {
		s := &b.Shares[i]
		hasCandidate := s.Excluded.Size > 0 && b.freeSlots(s) > 0
		if hasCandidate && (best == nil || CompareMostUrgentFirst(s.Excluded.First(), best.Excluded.First()) < 0) {
			best = s
		}
	}
	return best
}

// A router that receives more routes than its max-prefix limit allows ends the session with a Cease
// (RFC 4486), and drops all our routes. No single rule is at fault: the Router document specifies a
// higher limit than the router enforces. The speaker learns the real limit per address family, from
// the NOTIFICATION if that includes the limit, and otherwise from the number of routes that the
// router had when it ended the session. The router is then sent no more than that until its
// document changes, it ends a session for an administrative reason, an operator releases the limit,
// or a probe shows that the limit was raised.

// PrefixLimit is the learned max-prefix limit of one router for one address family.
type PrefixLimit struct {
	Allowed       int // allowed is the number of routes that the router may currently receive.
	RejectedCount int // RejectedCount is the number of routes at which the router ended the session.
	// SessionEndedAt is when the router ended the session. It is reset to zero when the next
	// session starts.
	SessionEndedAt time.Time

	// A probe raises the field allowed to test whether the router accepts more routes. A failed
	// probe ends the session, so probes are made only if the router accepts the next session
	// promptly, and only while routes are excluded by the budget. Probes follow each other quickly
	// while the exact limit is unknown. After that they are rare, and test whether the limit was
	// raised.
	//
	// ProbeAt is when the next probe starts, or when the running probe counts as passed. It is zero
	// if no probe is scheduled.
	ProbeAt    time.Time
	Probing    bool          // true while a probe is running
	ProbeDelay time.Duration // delay before the next probe
}
