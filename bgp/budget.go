package bgp

import (
	"slices"

	"github.com/tidegate/tidegate/bgp/flowspec"
)

// routeBudget limits the number of routes that one router receives, in total and per address
// family. It admits the most urgent routes first.
type budget struct {
	most   int
	shares [2]share // indexed by family; see shareFor
}

// familyBudget is the part of a routeBudget for one address family. Every admitted route of the
// family is more urgent than the routes in excluded.
type share struct {
	family         flowspec.Family
	most, admitted int
	over           ranked
}

// newRouteBudget returns an empty budget for maxRoutes routes in total. A family that has a learned
// max-prefix limit in limits is also capped at that limit.
func newBudget(most int, limits map[flowspec.Family]*limit) budget {
	b := budget{most: most, shares: [2]share{{family: flowspec.IPv4, most: most}, {family: flowspec.IPv6, most: most}}}
	for f, l := range limits {
		b.of(f).most = l.most
	}
	return b
}

func (b *budget) of(f flowspec.Family) *share { return &b.shares[f-flowspec.IPv4] }

// excludedCount returns the number of routes that did not fit into the budget.
func (b *budget) over() int { return b.shares[0].over.size + b.shares[1].over.size }

// excludes reports whether j did not fit into the budget. It returns false if j is nil.
func (b *budget) excludes(j *judged) bool { return j != nil && b.of(j.family()).over.has(j) }

// freeSlots returns how many more routes of the family of s fit, given both the family's limit and
// the total limit.
func (b *budget) room(s *share) int {
	return min(s.most-s.admitted, b.most-b.shares[0].admitted-b.shares[1].admitted)
}

// admit counts j against the budget and reports whether it fits. A route that does not fit is
// recorded as excluded. Routes must be passed in order of decreasing urgency.
func (b *budget) admit(j *judged) bool {
	s := b.of(j.family())
	if b.room(s) <= 0 {
		s.over.push(j)
		return false
	}
	s.admitted++
	return true
}

// applyDelta updates the budget for the plan change d, and returns the resulting change to the set
// of admitted routes. before holds the routes of the previous plan, and isEligible selects the
// routes that are meant for the router.
//
// Each added route displaces at most one route, the least urgent of its family. applyDelta
// therefore excludes that many admitted routes, and then refills the budget in order of urgency.
func (b *budget) follow(before []*judged, d planStep, hears func(*judged) bool) planStep {
	displaced := len(d.added) - min(b.room(&b.shares[0]), b.room(&b.shares[1]))
	changed := make(netChanges)
	for i := range b.shares {
		s := &b.shares[i]
		ours := func(j *judged) bool { return j.family() == s.family && hears(j) }
		at := len(before) // The admitted routes are all in before[:at].
		if s.over.size > 0 {
			at, _ = slices.BinarySearchFunc(before, s.over.first(), mostUrgent)
		}
		for _, j := range d.removed {
			if ours(j) && !s.over.remove(j) {
				s.admitted--
				changed[j]--
			}
		}
		for stay := max(0, s.admitted-displaced); s.admitted > stay; at-- {
			if j := before[at-1]; ours(j) && changed[j] == 0 {
				s.admitted--
				changed[j]--
				s.over.add(j)
			}
		}
		for _, j := range d.added {
			if ours(j) {
				s.over.add(j)
			}
		}
	}
	for s := b.next(); s != nil; s = b.next() {
		s.admitted++
		changed[s.over.pop()]++
	}
	return changed.step()
}

// nextShareToFill returns the family budget that holds the most urgent excluded route for which
// there is now room. It returns nil if no excluded route fits.
func (b *budget) next() (best *share) {
	for i := range b.shares {
		s := &b.shares[i]
		hasCandidate := s.over.size > 0 && b.room(s) > 0
		if hasCandidate && (best == nil || mostUrgent(s.over.first(), best.over.first()) < 0) {
			best = s
		}
	}
	return best
}
