package draft

import (
	"fmt"
	"slices"
	"strings"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/profile"
	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/internal/lib/format"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
	"github.com/tidegate/tidegate/policy/space"
)

// MakeRules combines each destination of a part with each of its matches into a rule that applies
// the action. The rules share the action's rate; see rateSplit. For a blackhole, each rule has a
// destination and no action, because it represents a unicast route rather than a FlowSpec rule (see
// wanted.Route).
func MakeRules(parts []attack.Part, a attack.Action, shares []attack.LimitShare) ([]flowspec.Rule, reason.Reason) {
	split := newRateSplit(parts, a, shares)
	// Rules can share action slices, because values in a State are never modified.
	byDivisor := map[float64][]flowspec.Action{}
	var rules []flowspec.Rule
	for _, part := range parts {
		rules = slices.Grow(rules, len(part.Pieces)*len(part.Matches))
		for _, p := range part.Pieces {
			divisor := split.divisor(p, len(part.Matches))
			actions, known := byDivisor[divisor]
			if !known {
				var r reason.Reason
				actions, r = a.Wire(divisor)
				if r.Code != "" {
					return nil, r
				}
				byDivisor[divisor] = actions
			}
			for _, v := range part.Matches {
				m, err := v.WithDestination(p)
				if err == nil {
					err = flowspec.CheckSafe(m)
				}
				if err != nil {
					return nil, reason.UnsafeMatch.Textf("the rule for %s cannot be announced safely: %v", p, err)
				}
				rules = append(rules, flowspec.Rule{Match: m, Actions: actions})
			}
		}
	}
	if len(parts) > 1 {
		slices.SortStableFunc(rules, func(x, y flowspec.Rule) int {
			p, _ := x.Match.Destination()
			q, _ := y.Match.Destination()
			return space.Compare(p, q)
		})
	}
	return rules, reason.Reason{}
}

// CheckRouterCapacity returns a refusal if no router would receive the draft's routes, or if a
// router lacks capacity for them. The routes must fit the permitted share of the router's
// max-prefix limit, because a router beyond that limit closes the session and loses all
// mitigations. They must also fit its table, because excess rules fail in hardware.
func (p *Draft) CheckRouterCapacity(s *policy.State) reason.Reason {
	k, f := p.Action.RouteKind(), space.FamilyOf(p.Targets[0])
	n := max(p.ruleCount()-len(p.ReplacedRules), 0)
	reach := p.Groups
	if k == wanted.Upstream {
		reach = p.Edges
	}
	found := false
	var known []string
	// costs caches the table entries that the draft adds, by profile.
	costs := map[string]int{}
	for r := range s.RuleTables() {
		if r.Kind() != k {
			continue
		}
		known = append(known, r.Group)
		if !r.Hears(k, reach, f) {
			continue
		}
		found = true
		if reason := p.checkCapacityOf(s, r, n, costs); reason.Code != "" {
			return reason
		}
	}
	if found {
		return reason.Reason{}
	}
	known = space.SortedSet(known, strings.Compare)
	same := func(s string) string { return s }
	routeText := fmt.Sprintf("%s rules; router groups", f)
	if k == wanted.RTBH {
		routeText = fmt.Sprintf("%s blackhole routes; groups of routers with carries: rtbh", f)
	}
	if len(p.Groups) == 0 {
		return reason.NoRouter.Textf("no router takes %s: %s", routeText, reason.List(known, same))
	}
	return reason.NoRouter.Textf("no router of group %s takes %s: %s", reason.List(p.Groups, same), routeText, reason.List(known, same))
}

// checkCapacityOf returns a refusal if router r lacks capacity for the draft, which adds n routes.
func (p *Draft) checkCapacityOf(s *policy.State, r *inventory.Router, n int, costs map[string]int) reason.Reason {
	room := s.Room(r)
	if room.Routes+n > room.RoutesStop && !p.narrowsWithoutMoreRules() {
		return reason.RouterBudget.Textf("router %s (group %s) has %s and may have %d (%s): %d more %s not fit",
			r.Name, r.Group, format.Plural(room.Routes, record.RouteWord(r.Kind())), room.RoutesStop, RouteLimitText(r, room), n, reason.Choose(n, "does", "do"))
	}
	if reason := p.checkRouteShares(s, r, &room, n); reason.Code != "" || room.EntriesStop == 0 {
		return reason
	}
	cost, ok := costs[r.Profile]
	if !ok {
		for _, part := range p.RuleParts() {
			cost += len(part.Pieces) * TableEntriesPerDestination(s.Profile(r), part.Matches)
		}
		for i := range p.ReplacedRules {
			cost -= s.Profile(r).Price(p.ReplacedRules[i]).Entries
		}
		costs[r.Profile] = cost
	}
	if cost > 0 && room.Entries+cost > room.EntriesStop {
		return reason.RouterEntries.Textf("router %s (group %s, profile %s) holds %d table entries and may hold %d (80 %% of its table): "+
			"%s for %d more %s not fit; take cheaper ranges, or fewer destinations", r.Name, r.Group, r.Profile, room.Entries, room.EntriesStop,
			format.Plural(n, "rule"), cost, reason.Choose(n, "does", "do"))
	}
	return p.checkEntryShares(s, r, &room, cost)
}

// RouteLimitText names the origin of the route limit room.RoutesStop.
func RouteLimitText(r *inventory.Router, room policy.Room) string {
	if room.RoutesStop < r.MaxRules() {
		if _, builtIn := profile.Lookup(r.Profile); !builtIn {
			return "the limit of profile " + r.Profile
		}
		return fmt.Sprintf("what the vendor of profile %s has validated", r.Profile)
	}
	return fmt.Sprintf("80 %% of its max-prefix %d", r.MaxPrefix)
}

// NeedsTransportHeader reports whether m matches on ports, ICMP fields or TCP flags.
func NeedsTransportHeader(m *flowspec.Match) bool {
	for i := range m.Components {
		switch m.Components[i].Type {
		case flowspec.Port, flowspec.DestinationPort, flowspec.SourcePort, flowspec.ICMPType, flowspec.ICMPCode, flowspec.TCPFlags:
			return true
		default:
		}
	}
	return false
}
