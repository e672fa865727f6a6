package decide

import (
	"fmt"
	"slices"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/policy"
)

// overlapBudget reserves router capacity for the routes that composition adds. Routes that
// composition removes are not credited, so a new overlap cannot displace an existing one.
type overlapRoom struct {
	*budget
	operator bool // useOperatorShare permits using the capacity that is reserved for operators.
	// exhausted is set once a reservation has failed for lack of capacity.
	exhausted bool
	booked    map[booking]bool
	// journal lists the reservations in order, for rollback.
	journal []booking
}

// routeReservation is the capacity reserved for one route at one router, which is identified by its
// index in routerBudget.routers.
type booking struct {
	router, entries int
	key             flowspec.Key
}

func newOverlapRoom(s *policy.State, operator bool) *overlapRoom {
	return &overlapRoom{budget: newBudget(s, 0), operator: operator, booked: map[booking]bool{}}
}

func (b *overlapRoom) mark() int { return len(b.journal) }

// rollback cancels the reservations made since the checkpoint.
func (b *overlapRoom) rollback(mark int) {
	for _, k := range b.journal[mark:] {
		b.rooms[k.router].Routes--
		b.rooms[k.router].Entries -= k.entries
		delete(b.booked, k)
	}
	b.journal = b.journal[:mark]
}

// reserve reserves capacity for all matches, with the action of o, on every router that receives o.
// On failure it reserves nothing and returns a description of the problem. If admitted is true, the
// rules have already passed the check of the operators' share, which is then skipped.
func (b *overlapRoom) take(o policy.Claim, matches []flowspec.Match, admitted bool) (why string) {
	mark := b.mark()
	for _, m := range matches {
		if why = b.takeOne(o.Mitigation, flowspec.Rule{Match: m, Actions: o.Rule.Actions}, admitted); why != "" {
			b.rollback(mark)
			break
		}
	}
	return why
}

// reserveRule reserves capacity for one rule on every router that receives m and does not have the
// route yet. It returns a description of the problem if a router lacks capacity or cannot enforce
// the rule.
func (b *overlapRoom) takeOne(m *policy.Mitigation, rule flowspec.Rule, admitted bool) (why string) {
	over := func(used, stop int) bool {
		mayUseOperatorShare := admitted || b.operator
		return used > stop || !mayUseOperatorShare && used > stop-b.s.Safeguards().Kept(stop)
	}
	key := rule.Match.Key()
	claims := b.s.Claims(key)
	for i, r := range b.routers {
		if !m.Reaches(r) {
			continue
		}
		room, prof := &b.rooms[i], b.s.Profile(r)
		k := booking{router: i, key: key}
		if prof != nil && r.Clients == 0 && len(prof.Check(rule)) > 0 {
			return fmt.Sprintf("router %s, profile %s, cannot enforce a rule for the overlap", r.Name, r.Profile)
		}
		if room.EntriesStop > 0 {
			k.entries = prof.Price(rule).Entries
		}
		if b.booked[k] || slices.ContainsFunc(claims, func(o policy.Claim) bool { return o.ForGroup(r.Group) }) {
			continue
		}
		if over(room.Routes+1, room.RoutesStop) || room.EntriesStop > 0 && over(room.Entries+k.entries, room.EntriesStop) {
			b.exhausted = true
			return fmt.Sprintf("router %s has no room for another rule", r.Name)
		}
		room.Routes, room.Entries = room.Routes+1, room.Entries+k.entries
		b.booked[k], b.journal = true, append(b.journal, k)
	}
	return ""
}
