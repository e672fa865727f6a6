package lifecycle

import (
	"net/netip"
	"slices"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/decide/internal/draft"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/record"
)

// RouterBudget tracks the routes and table entries that each router holds while a decision changes
// the rules of mitigations.
type RouterBudget struct {
	S       *policy.State
	Routers []*inventory.Router
	Rooms   []policy.Room // parallel to routers
	// maxDepth limits how small a destination may be: its prefix may be at most this many bits
	// longer than that of the mitigation's largest destination.
	maxDepth int
	// Overflowed is set if some router lacked the capacity for all destinations within maxDepth.
	Overflowed bool
}

// NewRouterBudget returns a budget that starts with the room that each router has in s.
func NewRouterBudget(s *policy.State, depth int) *RouterBudget {
	b := &RouterBudget{S: s, Routers: slices.Collect(s.RuleTables()), maxDepth: depth}
	for _, r := range b.Routers {
		b.Rooms = append(b.Rooms, s.Room(r))
	}
	return b
}

// destinationCountToKeep returns how many of the destination prefixes in the argument pieces the
// mitigation m may keep with the given matches. The result respects both b.maxDepth and the
// routers' capacity. It sets b.overflowed if capacity is the tighter limit.
func (b *RouterBudget) destinationCountToKeep(m *record.Mitigation, variants []flowspec.Match, pieces []netip.Prefix) int {
	n, most := b.destinationCountWithinDepth(m, pieces), b.maxDestinations(m, variants)
	if most < n {
		b.Overflowed = true
	}
	return min(n, most)
}

// destinationCountWithinDepth returns how many of the given destinations have a prefix at most
// b.maxDepth bits longer than that of the largest one. This limit never reduces the result below
// the number of destinations that m has now.
func (b *RouterBudget) destinationCountWithinDepth(m *record.Mitigation, pieces []netip.Prefix) int {
	if b == nil || len(pieces) <= len(m.Cut.Pieces) {
		return len(pieces)
	}
	largest := slices.MinFunc(pieces, func(p, q netip.Prefix) int { return p.Bits() - q.Bits() }).Bits()
	n := 0
	for _, p := range pieces {
		if p.Bits()-largest <= b.maxDepth {
			n++
		}
	}
	return max(n, len(m.Cut.Pieces))
}

// maxDestinations returns how many destinations m may have with the given matches, counting the
// capacity that m already uses plus the free capacity of the fullest router. A nil budget imposes
// no limit.
func (b *RouterBudget) maxDestinations(m *record.Mitigation, variants []flowspec.Match) int {
	most := int(^uint(0) >> 1)
	if b == nil {
		return most
	}
	for i, r := range b.Routers {
		if !m.Reaches(r) {
			continue
		}
		room := &b.Rooms[i]
		most = min(most, (max(0, room.RoutesStop-room.Routes)+len(advertisedRules(m)))/len(variants))
		if room.EntriesStop > 0 {
			prof := b.S.Profile(r)
			has := policy.EntriesOfRules(prof, advertisedRules(m))
			most = min(most, max(len(m.Cut.Pieces), (max(0, room.EntriesStop-room.Entries)+has)/draft.TableEntriesPerDestination(prof, variants)))
		}
	}
	return most
}

// ReplaceUsage replaces the router capacity that m uses with the capacity that its updated version,
// the argument now, uses. To release the capacity of m, pass an updated version without rules.
func (b *RouterBudget) ReplaceUsage(m *record.Mitigation, now *record.Mitigation) {
	if b == nil { // m is pending, so no router holds its rules.
		return
	}
	for i, r := range b.Routers {
		b.addUsage(i, r, m, -1)
		b.addUsage(i, r, now, 1)
	}
}

// addUsage adds the routes and table entries of m to the usage of router r, which is b.routers[i].
// If sign is -1 instead of 1, it subtracts them.
func (b *RouterBudget) addUsage(i int, r *inventory.Router, m *record.Mitigation, sign int) {
	if len(m.Rules) == 0 || !m.Reaches(r) {
		return
	}
	room := &b.Rooms[i]
	room.Routes += sign * len(advertisedRules(m))
	if room.EntriesStop > 0 {
		room.Entries += sign * policy.EntriesOfRules(b.S.Profile(r), advertisedRules(m))
	}
}
