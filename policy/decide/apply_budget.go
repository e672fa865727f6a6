package decide

import (
	"net/netip"
	"slices"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/format"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
)

// budget counts what each router holds while mitigations are cut again.
type budget struct {
	s       *policy.State
	routers []*inventory.Router
	rooms   []policy.Room // of each router
	// depth is how much smaller than its largest destination the smallest of a mitigation may be, in bits of the prefix length.
	depth int
	short bool // some router had no room for all of that
}

func newBudget(s *policy.State, depth int) *budget {
	b := &budget{s: s, routers: slices.Collect(s.RuleTables()), depth: depth}
	for _, r := range b.routers {
		b.rooms = append(b.rooms, s.Room(r))
	}
	return b
}

// keeps returns how many of its pieces, the largest first, m may keep with these matches.
func (b *budget) keeps(m *policy.Mitigation, variants []flowspec.Match, pieces []netip.Prefix) int {
	n, most := b.deep(m, pieces), b.pieces(m, variants)
	if most < n {
		b.short = true
	}
	return min(n, most)
}

// deep returns how many of its pieces m may keep as far as their size goes: never fewer than it has.
func (b *budget) deep(m *policy.Mitigation, pieces []netip.Prefix) int {
	if b == nil || len(pieces) <= len(m.Cut.Pieces) {
		return len(pieces)
	}
	largest := slices.MinFunc(pieces, func(p, q netip.Prefix) int { return p.Bits() - q.Bits() }).Bits()
	n := 0
	for _, p := range pieces {
		if p.Bits()-largest <= b.depth {
			n++
		}
	}
	return max(n, len(m.Cut.Pieces))
}

// pieces returns how many destinations m may have with these matches: as many as it has, and beyond them what is free on
// the fullest router. Without a budget nothing is counted.
func (b *budget) pieces(m *policy.Mitigation, variants []flowspec.Match) int {
	most := int(^uint(0) >> 1)
	if b == nil {
		return most
	}
	for i, r := range b.routers {
		if !m.Reaches(r) {
			continue
		}
		room := &b.rooms[i]
		most = min(most, (max(0, room.RoutesStop-room.Routes)+len(advertisedRules(m)))/len(variants))
		if room.EntriesStop > 0 {
			prof := b.s.Profile(r)
			has := policy.EntriesOfRules(prof, advertisedRules(m))
			most = min(most, max(len(m.Cut.Pieces), (max(0, room.EntriesStop-room.Entries)+has)/entriesPerPiece(prof, variants)))
		}
	}
	return most
}

// move counts m as it is now in place of m as it was; one without rules is over.
func (b *budget) move(m *policy.Mitigation, now *policy.Mitigation) {
	if b == nil { // m awaits approval: no router holds anything of it
		return
	}
	for i, r := range b.routers {
		b.count(i, r, m, -1)
		b.count(i, r, now, 1)
	}
}

func (b *budget) count(i int, r *inventory.Router, m *policy.Mitigation, d int) {
	if len(m.Rules) == 0 || !m.Reaches(r) {
		return
	}
	room := &b.rooms[i]
	room.Routes += d * len(advertisedRules(m))
	if room.EntriesStop > 0 {
		room.Entries += d * policy.EntriesOfRules(b.s.Profile(r), advertisedRules(m))
	}
}

// overfull refuses a router document under whose limits the active rules do not fit.
func (b *budget) overfull(changed map[string]bool) reason.Reason {
	for i, r := range b.routers {
		room := &b.rooms[i]
		switch {
		case !changed[r.Name]:
		case room.Routes > room.RoutesStop:
			return reason.RouterBudget.Textf("router %s (group %s) would have %s and may have %d (%s): "+
				"withdraw mitigations first, or raise the limit", r.Name, r.Group, format.Plural(room.Routes, "active "+policy.RouteWord(r.Kind())), room.RoutesStop, stopText(r, *room))
		case room.EntriesStop > 0 && room.Entries > room.EntriesStop:
			return reason.RouterEntries.Textf("router %s (group %s, profile %s) would hold %d table entries and may hold %d (80 %% of its table): "+
				"withdraw mitigations first, or raise max_entries", r.Name, r.Group, r.Profile, room.Entries, room.EntriesStop)
		}
	}
	return reason.Reason{}
}
