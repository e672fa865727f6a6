package signal

import (
	"math"
	"slices"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/decide/internal/draft"
	"github.com/tidegate/tidegate/policy/inventory"
)

// NoLimit is the value of a RouterLimits field for which no limit is known.
const NoLimit = math.MaxInt

// RouterLimits holds the number of rules and table entries that one detector may use, including
// those that it already uses. The limits apply to each router in a set of routers with the same
// matching capabilities.
type RouterLimits struct {
	Router         *inventory.Router // first router of the set
	Rules, Entries int
}

// RouterLimitsOf returns the limits for a detector's measured signatures and proposals, with one
// entry for each kind of FlowSpec router.
func RouterLimitsOf(s *policy.State, source string) []RouterLimits {
	var out []RouterLimits
	// A route reflector enforces no rules itself, but its route limit also applies to its clients.
	// RuleTables yields the clients right after the reflector.
	reflected := NoLimit
	for r := range s.RuleTables() {
		if r.Kind() != wanted.FlowSpec {
			continue
		}
		room := s.Room(r)
		rules := detectorTableShare(s, source, room.RoutesStop, room.Routes-s.RoutesOfSource(source, r))
		entries := detectorTableShare(s, source, room.EntriesStop, room.Entries-s.EntriesOfSource(source, r))
		if r.Clients > 0 {
			reflected = rules
			continue
		}
		rules = min(rules, reflected)
		reflected = NoLimit
		i := slices.IndexFunc(out, func(known RouterLimits) bool { return sameKindOfRouter(known.Router, r) })
		if i < 0 {
			out = append(out, RouterLimits{Router: r, Rules: rules, Entries: entries})
			continue
		}
		out[i].Rules = min(out[i].Rules, rules)
		out[i].Entries = min(out[i].Entries, entries)
	}
	return out
}

func sameKindOfRouter(a, b *inventory.Router) bool {
	return a.MatchesLike(b) && a.Speaks(flowspec.IPv4) == b.Speaks(flowspec.IPv4) && a.Speaks(flowspec.IPv6) == b.Speaks(flowspec.IPv6)
}

// detectorTableShare returns how many routes or table entries a detector may use on a router. The
// argument stop is the router's limit, and others is the usage of all other sources. It returns
// NoLimit if the limit is 0.
func detectorTableShare(s *policy.State, source string, stop, others int) int {
	if stop == 0 {
		return NoLimit
	}
	sg := s.Safeguards()
	share := stop - sg.Kept(stop) - max(others, 0)
	p := draft.Draft{Source: source, SoleDetector: s.IsSoleDetector(source)}
	if most, bounded := p.SourceShareOf(sg, stop, 0, p.SoleDetector); bounded {
		share = min(share, most)
	}
	return max(share, 0)
}
