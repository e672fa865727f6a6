package bgp

import (
	"slices"

	"github.com/tidegate/tidegate/bgp/flowspec"
)

// routeBudget limits the number of routes that one router receives, in total and per address
// family. It admits the most urgent routes first.
type routeBudget struct {
	maxRoutes int
	shares    [2]familyBudget // indexed by family; see familyBudgetFor
}

// familyBudget is the part of a routeBudget for one address family. Every admitted route of the
// family is more urgent than the routes that did not fit, which are in the field excluded.
type familyBudget struct {
	family              flowspec.Family
	maxRoutes, admitted int
	excluded            urgencyQueue
}

// newRouteBudget returns an empty budget for maxRoutes routes in total. If limits has a learned
// max-prefix limit for an address family, the routes of that family are also capped at that limit.
func newRouteBudget(maxRoutes int, limits map[flowspec.Family]*prefixLimit) routeBudget {
	b := routeBudget{maxRoutes: maxRoutes, shares: [2]familyBudget{{family: flowspec.IPv4, maxRoutes: maxRoutes}, {family: flowspec.IPv6, maxRoutes: maxRoutes}}}
	for f, l := range limits {
		b.familyBudgetFor(f).maxRoutes = l.allowed
	}
	return b
}

func (b *routeBudget) familyBudgetFor(f flowspec.Family) *familyBudget {
	return &b.shares[f-flowspec.IPv4]
}

// excludedCount returns the number of routes that did not fit into the budget.
func (b *routeBudget) excludedCount() int {
	return b.shares[0].excluded.size + b.shares[1].excluded.size
}

// excludes reports whether j did not fit into the budget. It returns false if j is nil.
func (b *routeBudget) excludes(j *checkedRoute) bool {
	return j != nil && b.familyBudgetFor(j.family()).excluded.contains(j)
}

// freeSlots returns how many more routes fit into the family budget s, given both the family's
// limit and the total limit.
func (b *routeBudget) freeSlots(s *familyBudget) int {
	return min(s.maxRoutes-s.admitted, b.maxRoutes-b.shares[0].admitted-b.shares[1].admitted)
}

// admit counts j against the budget and reports whether it fits. A route that does not fit is
// recorded as excluded. Routes must be passed in order of decreasing urgency.
func (b *routeBudget) admit(j *checkedRoute) bool {
	s := b.familyBudgetFor(j.family())
	if b.freeSlots(s) <= 0 {
		s.excluded.pushBack(j)
		return false
	}
	s.admitted++
	return true
}

// applyDelta updates the budget for the plan change d, and returns the resulting change to the set
// of admitted routes. The argument before holds the routes of the previous plan, and isEligible
// selects the routes that are meant for the router.
//
// Each added route displaces at most one route, the least urgent of its family. applyDelta
// therefore first excludes as many admitted routes as could be displaced, and then refills the
// budget in order of urgency.
func (b *routeBudget) applyDelta(before []*checkedRoute, d planDelta, isEligible func(*checkedRoute) bool) planDelta {
	displaced := len(d.added) - min(b.freeSlots(&b.shares[0]), b.freeSlots(&b.shares[1]))
	changed := make(netChanges)
	for i := range b.shares {
		s := &b.shares[i]
		inShare := func(j *checkedRoute) bool { return j.family() == s.family && isEligible(j) }
		at := len(before) // The admitted routes are all in before[:at].
		if s.excluded.size > 0 {
			at, _ = slices.BinarySearchFunc(before, s.excluded.first(), compareMostUrgentFirst)
		}
		for _, j := range d.removed {
			if inShare(j) && !s.excluded.remove(j) {
				s.admitted--
				changed[j]--
			}
		}
		for stay := max(0, s.admitted-displaced); s.admitted > stay; at-- {
			if j := before[at-1]; inShare(j) && changed[j] == 0 {
				s.admitted--
				changed[j]--
				s.excluded.insert(j)
			}
		}
		for _, j := range d.added {
			if inShare(j) {
				s.excluded.insert(j)
			}
		}
	}
	for s := b.familyOfNextAdmissibleRoute(); s != nil; s = b.familyOfNextAdmissibleRoute() {
		s.admitted++
		changed[s.excluded.pop()]++
	}
	return changed.toDelta()
}

// familyOfNextAdmissibleRoute returns the family budget that holds the most urgent excluded route for which
// there is now room. It returns nil if no excluded route fits.
func (b *routeBudget) familyOfNextAdmissibleRoute() (best *familyBudget) {
	for i := range b.shares {
		s := &b.shares[i]
		hasCandidate := s.excluded.size > 0 && b.freeSlots(s) > 0
		if hasCandidate && (best == nil || compareMostUrgentFirst(s.excluded.first(), best.excluded.first()) < 0) {
			best = s
		}
	}
	return best
}
