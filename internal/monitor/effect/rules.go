package effect

import (
	"net/netip"
	"slices"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/internal/detect/signature"
	"github.com/tidegate/tidegate/internal/impact"
	"github.com/tidegate/tidegate/internal/monitor/traffic"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/space"
)

// maxRules bounds the cost of an estimate, which matches each sample against each rule.
const maxRules = 1000

// rules is all that acts on a victim. It is not changed once it is in use.
type rules struct {
	impact.Rules
	upstream   policy.MitigationID          // asks a provider to discard, before any sample is taken
	offline    bool                         // that provider is asked to discard everything
	deliberate map[policy.MitigationID]bool // mitigations that are meant to take their targets offline
}

func (r *rules) equal(o *rules) bool {
	return r.upstream == o.upstream && r.offline == o.offline && slices.EqualFunc(r.Rules.Rules, o.Rules.Rules, func(a, b signature.Rule) bool {
		return a.Owner == b.Owner && a.Limit == b.Limit && a.Packets == b.Packets && a.Routers == b.Routers && a.Redirect == b.Redirect &&
			a.Continue == b.Continue && a.Match.Equal(b.Match)
	})
}

// rulesFor returns the rules on a victim's targets, and on all other destinations that share their rate limits.
func rulesFor(s *policy.State, mitigations []*policy.Mitigation, v *victim) *rules {
	out := announced(s, mitigations, v.targets)
	shared := slices.Clone(v.targets)
	for _, r := range out.Rules.Rules {
		if impact.Limits(r) {
			shared = append(shared, destination(r.Match))
		}
	}
	if shared = space.Fewest(shared); !space.Covered(shared, v.targets) {
		wider := announced(s, mitigations, shared)
		out.Rules.Rules, out.Shared = wider.Rules.Rules, shared
	}
	return out
}

func destination(m flowspec.Match) netip.Prefix {
	c, _ := m.Component(flowspec.DestinationPrefix)
	return c.Prefix
}

// announced returns what routers receive for some destinations: blackholes, then FlowSpec rules in the order of RFC 8955 section 5.1.
func announced(s *policy.State, mitigations []*policy.Mitigation, to []netip.Prefix) *rules {
	out := &rules{deliberate: map[policy.MitigationID]bool{}}
	var blackholes, flowSpec []signature.Rule
	for _, m := range mitigations {
		if !traffic.Overlap(m.Targets, to) {
			continue
		}
		out.deliberate[m.ID] = m.TakesAll()
		for step := range m.InForce {
			routers, clients := s.Enforcing(s.Receivers(step))
			all := slices.Clip(step.Rules)
			if step.Action.RouteKind() == wanted.FlowSpec {
				for _, o := range m.Overlaps {
					if o.Kind == policy.OverlapAdded {
						all = append(all, o.Rule)
					}
				}
			}
			for i := range all {
				if routers+clients == 0 || !slices.ContainsFunc(to, destination(all[i].Match).Overlaps) {
					continue
				}
				switch step.Action.RouteKind() {
				case wanted.Upstream:
					out.upstream, out.offline = m.ID, out.offline || step.Action.GivesUp() && space.Covered(to, step.Cut.Pieces)
				case wanted.FlowSpec:
					// Of mitigations with the same match, one decides the action.
					if route, ok := s.Route(step.Action.Key(&all[i])); ok && route.Owners[0] == m.ID {
						flowSpec = append(flowSpec, impact.RuleOf(route.Rule, uint64(m.ID), routers+clients))
					}
				default:
					blackholes = append(blackholes, signature.Rule{Match: all[i].Match, Owner: uint64(m.ID)})
				}
			}
		}
	}
	slices.SortStableFunc(flowSpec, func(a, b signature.Rule) int { return flowspec.Compare(a.Match, b.Match) })
	out.Rules.Rules = append(blackholes, slices.CompactFunc(flowSpec, func(a, b signature.Rule) bool { return a.Match.Equal(b.Match) })...)
	return out
}

// InForce returns the rules of some announced mitigations that act on some destinations, in the order in which routers apply them.
func InForce(s *policy.State, mitigations []*policy.Mitigation, to []netip.Prefix) []signature.Rule {
	return announced(s, mitigations, to).Rules.Rules
}
