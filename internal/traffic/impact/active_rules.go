package impact

import (
	"maps"
	"net/netip"
	"slices"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/internal/traffic/signature"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/record"
	"github.com/tidegate/tidegate/policy/space"
)

// ActiveRules describes the rules that routers and upstream providers apply to a victim's traffic.
// It must not be modified once it is in use.
type ActiveRules struct {
	Rules
	// Upstream is the mitigation, if any, that requests an upstream provider to discard traffic.
	// That traffic is dropped before it can be sampled.
	Upstream record.MitigationID
	// Diverted is true if that mitigation diverts the traffic to a scrubbing centre instead.
	Diverted bool
	// Offline is true if a provider is requested to discard all traffic to the victim.
	Offline bool
	// Deliberate has an entry for each mitigation on the victim. The value is true if the
	// mitigation is meant to take addresses offline.
	Deliberate map[record.MitigationID]bool
	// First is the creation time of the oldest mitigation. It is zero if there is none.
	First time.Time
}

// Equal reports whether r and o have the same effect on every packet.
func (r *ActiveRules) Equal(o *ActiveRules) bool {
	sameUpstream := r.Upstream == o.Upstream && r.Offline == o.Offline && slices.Equal(r.Hidden, o.Hidden)
	return sameUpstream && maps.Equal(r.Lacking, o.Lacking) && slices.EqualFunc(r.Rules.Rules, o.Rules.Rules, func(a, b signature.Rule) bool {
		return a.Owner == b.Owner && a.Limit == b.Limit && a.Packets == b.Packets && a.Routers == b.Routers && a.Redirect == b.Redirect &&
			a.Continue == b.Continue && a.Match.Equal(b.Match)
	})
}

// ActiveRulesFor returns the rules of the mitigations that apply to the targets. It includes the
// rules for other destinations that share a rate limit with the targets.
func ActiveRulesFor(s *policy.State, mitigations []*record.Mitigation, targets []netip.Prefix) *ActiveRules {
	out := announcedRules(s, mitigations, targets)
	shared := slices.Clone(targets)
	for _, r := range out.Rules.Rules {
		if IsRateLimit(r) {
			shared = append(shared, destinationPrefix(r.Match))
		}
	}
	shared = space.Fewest(shared)
	if !space.Covered(shared, targets) {
		wider := announcedRules(s, mitigations, shared)
		out.Rules.Rules = wider.Rules.Rules
		out.Shared = shared
	}
	return out
}

func destinationPrefix(m flowspec.Match) netip.Prefix {
	c, _ := m.Component(flowspec.DestinationPrefix)
	return c.Prefix
}

// announcedRules returns the rules that the mitigations announce for the given destinations.
// Blackholes come first, followed by FlowSpec rules in the order of RFC 8955 section 5.1.
func announcedRules(s *policy.State, mitigations []*record.Mitigation, to []netip.Prefix) *ActiveRules {
	out := &ActiveRules{Deliberate: map[record.MitigationID]bool{}}
	var blackholes, flowSpec []signature.Rule
	for _, m := range mitigations {
		if !Overlap(m.Targets, to) {
			continue
		}
		out.Deliberate[m.ID] = m.TakesAll()
		if out.First.IsZero() || m.Created.Before(out.First) {
			out.First = m.Created
		}
		for step := range m.InForce {
			routers, clients := s.Enforcing(s.Receivers(step))
			all := slices.Clip(step.Rules)
			if step.Action.RouteKind() == wanted.FlowSpec {
				for _, o := range m.Overlaps {
					if o.Kind == record.OverlapAdded {
						all = append(all, o.Rule)
					}
				}
			}
			for i := range all {
				if routers+clients == 0 || !slices.ContainsFunc(to, destinationPrefix(all[i].Match).Overlaps) {
					continue
				}
				switch step.Action.RouteKind() {
				case wanted.Upstream:
					out.Upstream = m.ID
					out.Diverted = step.Action.Divert
					out.Hidden = append(out.Hidden, destinationPrefix(all[i].Match))
					out.Offline = out.Offline || step.Action.GivesUp() && space.Covered(to, step.Cut.Pieces)
				case wanted.FlowSpec:
					// If several mitigations have the same match, the route's first owner
					// determines the action.
					if route, ok := s.Route(step.Action.Key(&all[i])); ok && route.Owners[0] == m.ID {
						flowSpec = append(flowSpec, RuleOf(route.Rule, uint64(m.ID), routers+clients))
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

// RulesInForce returns the rules of the announced mitigations that apply to the given destinations, in
// the order in which routers apply them.
func RulesInForce(s *policy.State, mitigations []*record.Mitigation, to []netip.Prefix) []signature.Rule {
	return announcedRules(s, mitigations, to).Rules.Rules
}

// Overlap reports whether two lists of prefixes have an address in common.
func Overlap(a, b []netip.Prefix) bool {
	return slices.ContainsFunc(a, func(p netip.Prefix) bool { return slices.ContainsFunc(b, p.Overlaps) })
}
