package decide

import (
	"math"
	"slices"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/inventory"
)

// NoLimit stands for a limit that is not known.
const NoLimit = math.MaxInt

// RouterLimits is how much a detector may hold on all routers that match alike, including what it holds now.
type RouterLimits struct {
	Router         *inventory.Router // the first of them
	Rules, Entries int
}

// RouterLimitsOf returns the limits for the measured signatures and the proposals of a detector, one for each kind of router.
func RouterLimitsOf(s *policy.State, source string) []RouterLimits {
	var out []RouterLimits
	reflected := NoLimit // a reflector enforces nothing, but its table bounds the clients, which RuleTables yields next
	for r := range s.RuleTables() {
		if r.Kind() != wanted.FlowSpec {
			continue
		}
		room := s.Room(r)
		rules := tableShare(s, source, room.RoutesStop, room.Routes-s.RoutesOfSource(source, r))
		entries := tableShare(s, source, room.EntriesStop, room.Entries-s.EntriesOfSource(source, r))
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

// tableShare is what a detector may hold of a router's table, of which others hold some already.
func tableShare(s *policy.State, source string, stop, others int) int {
	if stop == 0 {
		return NoLimit
	}
	sg := s.Safeguards()
	share := stop - sg.Kept(stop) - max(others, 0)
	p := draft{source: source, sole: s.IsSoleDetector(source)}
	if most, bounded := p.shareOf(sg, stop, 0, p.sole); bounded {
		share = min(share, most)
	}
	return max(share, 0)
}
