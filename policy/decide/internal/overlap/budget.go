package overlap

import (
	"fmt"
	"slices"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/decide/internal/lifecycle"
	"github.com/tidegate/tidegate/policy/record"
)

// overlapBudget reserves router capacity for the routes that are added to resolve overlaps.
// Suppressing a route frees no capacity in this budget, so a new overlap cannot displace an
// existing one.
type overlapBudget struct {
	*lifecycle.RouterBudget
	useOperatorShare bool // useOperatorShare permits using the capacity that is reserved for operators.
	// exhausted is set once a reservation has failed for lack of capacity.
	exhausted bool
	reserved  map[routeReservation]bool
	// journal lists the reservations in order, for rollback.
	journal []routeReservation
}

// routeReservation is the capacity reserved for one route at one router, which is identified by its
// index in routerBudget.routers.
type routeReservation struct {
	router, entries int
	key             flowspec.Key
}

func newOverlapBudget(s *policy.State, operator bool) *overlapBudget {
	return &overlapBudget{RouterBudget: lifecycle.NewRouterBudget(s, 0), useOperatorShare: operator, reserved: map[routeReservation]bool{}}
}

func (b *overlapBudget) checkpoint() int { return len(b.journal) }

// rollback cancels the reservations made since the checkpoint.
func (b *overlapBudget) rollback(checkpoint int) {
	for _, k := range b.journal[checkpoint:] {
		b.Rooms[k.router].Routes--
		b.Rooms[k.router].Entries -= k.entries
		delete(b.reserved, k)
	}
	b.journal = b.journal[:checkpoint]
}

// reserveCapacity reserves capacity for one rule per match, each with the action of the claim o, on
// every router that receives o. On failure it reserves nothing and returns a description of the
// problem. If admitted is true, the rules have already passed admission, so they may use the
// capacity that is reserved for operators.
func (b *overlapBudget) reserveCapacity(o record.Claim, matches []flowspec.Match, admitted bool) (problem string) {
	mark := b.checkpoint()
	for _, m := range matches {
		problem = b.reserveRule(o.Mitigation, flowspec.Rule{Match: m, Actions: o.Rule.Actions}, admitted)
		if problem != "" {
			b.rollback(mark)
			break
		}
	}
	return problem
}

// reserveRule reserves capacity for one rule on every router that receives m and does not have the
// route yet. It returns a description of the problem if a router lacks capacity or cannot enforce
// the rule.
func (b *overlapBudget) reserveRule(m *record.Mitigation, rule flowspec.Rule, admitted bool) (problem string) {
	exceeds := func(used, stop int) bool {
		mayUseOperatorShare := admitted || b.useOperatorShare
		return used > stop || !mayUseOperatorShare && used > stop-b.S.Safeguards().Kept(stop)
	}
	key := rule.Match.Key()
	claims := b.S.Claims(key)
	for i, r := range b.Routers {
		if !m.Reaches(r) {
			continue
		}
		room, prof := &b.Rooms[i], b.S.Profile(r)
		k := routeReservation{router: i, key: key}
		if prof != nil && r.Clients == 0 && len(prof.Check(rule)) > 0 {
			return fmt.Sprintf("router %s, profile %s, cannot enforce a rule for the overlap", r.Name, r.Profile)
		}
		if room.EntriesStop > 0 {
			k.entries = prof.Price(rule).Entries
		}
		if b.reserved[k] || slices.ContainsFunc(claims, func(o record.Claim) bool { return o.ForGroup(r.Group) }) {
			continue
		}
		if exceeds(room.Routes+1, room.RoutesStop) || room.EntriesStop > 0 && exceeds(room.Entries+k.entries, room.EntriesStop) {
			b.exhausted = true
			return fmt.Sprintf("router %s has no room for another rule", r.Name)
		}
		room.Routes, room.Entries = room.Routes+1, room.Entries+k.entries
		b.reserved[k], b.journal = true, append(b.journal, k)
	}
	return ""
}
