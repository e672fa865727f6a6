package decide

import (
	"fmt"
	"slices"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/policy"
)

// overlapRoom books the routes that composition adds against the routers' budgets. Routes that it removes are not credited, so a new
// overlap cannot take the place of a running one.
type overlapRoom struct {
	*budget
	operator  bool // the operators' share may be used
	exhausted bool // a router had no room for something
	booked    map[booking]bool
	journal   []booking
}

type booking struct {
	router, entries int
	key             flowspec.Key
}

func newOverlapRoom(s *policy.State, operator bool) *overlapRoom {
	return &overlapRoom{budget: newBudget(s, 0), operator: operator, booked: map[booking]bool{}}
}

func (b *overlapRoom) mark() int { return len(b.journal) }

// rollback cancels the bookings since mark.
func (b *overlapRoom) rollback(mark int) {
	for _, k := range b.journal[mark:] {
		b.rooms[k.router].Routes--
		b.rooms[k.router].Entries -= k.entries
		delete(b.booked, k)
	}
	b.journal = b.journal[:mark]
}

// take books all matches, with the action of o, on every router of o; or none, and says why. An admitted rule has passed the check of
// the operators' share before.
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
