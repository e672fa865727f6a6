package bgp

import (
	"slices"

	"github.com/tidegate/tidegate/bgp/flowspec"
)

// budget admits the most urgent of the routes that are for a router, as many as it takes: in all, and of each family.
type budget struct {
	most   int
	shares [2]share // see of
}

// share is a budget's part for one family. Each route that is admitted is more urgent than those of over.
type share struct {
	family         flowspec.Family
	most, admitted int
	over           ranked
}

// newBudget is an empty one for so many routes.
func newBudget(most int, limits map[flowspec.Family]*limit) budget {
	b := budget{most: most, shares: [2]share{{family: flowspec.IPv4, most: most}, {family: flowspec.IPv6, most: most}}}
	for f, l := range limits {
		b.of(f).most = l.most
	}
	return b
}

func (b *budget) of(f flowspec.Family) *share { return &b.shares[f-flowspec.IPv4] }

// over is how many routes are not admitted.
func (b *budget) over() int { return b.shares[0].over.size + b.shares[1].over.size }

// excludes reports whether j, which may be nil, is over the budget.
func (b *budget) excludes(j *judged) bool { return j != nil && b.of(j.family()).over.has(j) }

// room is how many more routes of a share fit.
func (b *budget) room(s *share) int {
	return min(s.most-s.admitted, b.most-b.shares[0].admitted-b.shares[1].admitted)
}

// admit reports whether j fits. It must be less urgent than all routes before it.
func (b *budget) admit(j *judged) bool {
	s := b.of(j.family())
	if b.room(s) <= 0 {
		s.over.push(j)
		return false
	}
	s.admitted++
	return true
}

// follow takes over a change of the plan, and returns how it changes the routes that are admitted. before are the routes of the last plan.
// hears selects those that are for the router.
//
// Each added route displaces at most one, the least urgent of its family. So that many are put back, and the budget is filled again.
func (b *budget) follow(before []*judged, d planStep, hears func(*judged) bool) planStep {
	displaced := len(d.added) - min(b.room(&b.shares[0]), b.room(&b.shares[1]))
	changed := make(netChanges)
	for i := range b.shares {
		s := &b.shares[i]
		ours := func(j *judged) bool { return j.family() == s.family && hears(j) }
		at := len(before) // the admitted ones stand before it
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

// next is the share with the most urgent route that is over the budget and fits; nil if none does.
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
