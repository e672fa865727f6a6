package impact

import (
	"math"
	"net/netip"
	"slices"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/flow"
	"github.com/tidegate/tidegate/internal/traffic/signature"
	"github.com/tidegate/tidegate/policy/space"
)

// Rules holds the rules that apply to a victim's traffic, and information about where they are
// enforced.
type Rules struct {
	Rules []signature.Rule
	Since time.Time // time of the last change to the rules
	// Shared lists all destinations that share the rules' rate limits. It is empty unless those
	// limits extend beyond the victim.
	Shared []netip.Prefix
	// Hidden lists the destinations whose traffic an upstream provider is requested to discard.
	// That traffic is dropped before it can be sampled.
	Hidden []netip.Prefix
	// The field Lacking is the set of pairs of mitigation and router for which the router has not
	// received the mitigation's rules. Traffic that enters at such a router bypasses those rules.
	Lacking map[RuleAt]bool
	// Routers holds the addresses of all routers, if any router lacks a rule. An exporter with
	// another address may be any of these routers.
	Routers map[netip.Addr]bool
}

// RuleAt identifies the rules of one mitigation at one router. The zero address represents a router
// that cannot be identified.
type RuleAt struct {
	Owner    uint64
	Exporter netip.Addr
}

// isBypassedBy reports whether the record's traffic bypasses the rules: at least one rule matches
// it, but the router at which it entered lacks all matching rules.
func (rules Rules) isBypassedBy(r *flow.Record) bool {
	return r.Exporter.IsValid() && rules.matchingRulesMissingAt(r.Exporter, r)
}

// mayBeBypassedBy is like isBypassedBy for a record whose exporter is not a known router, and that
// is not marked as forwarded or dropped. It checks the rules that are missing at unidentified
// routers.
func (rules Rules) mayBeBypassedBy(r *flow.Record) bool {
	return !rules.Routers[r.Exporter] && r.Status != flow.Forwarded && rules.matchingRulesMissingAt(netip.Addr{}, r)
}

// matchingRulesMissingAt reports whether at least one rule would drop, limit or redirect the
// record, and the router lacks all such rules. It returns false for a record that was reported as
// dropped.
func (rules Rules) matchingRulesMissingAt(router netip.Addr, r *flow.Record) (bypassed bool) {
	if len(rules.Lacking) == 0 || r.Status == flow.Dropped {
		return false
	}
	// Any period will do, because only the header fields are used.
	sample := sampleFromRecord(r, time.Second)
	for _, rule := range rules.Rules {
		if !dropsOrRedirects(rule) || !sample.MayMatch(&rule.Match) {
			continue
		}
		if !rules.Lacking[RuleAt{rule.Owner, router}] {
			return false
		}
		bypassed = true
	}
	return bypassed
}

// RuleOf converts a FlowSpec rule to the form that signature.Measure uses. A rule without an action
// is a blackhole. The owner must not be 0.
func RuleOf(r flowspec.Rule, owner uint64, routers int) signature.Rule {
	out := signature.Rule{Match: r.Match, Owner: owner, Routers: routers}
	if len(r.Actions) == 0 {
		return out
	}
	out.Limit = math.Inf(1)
	for _, a := range r.Actions {
		switch a.Type {
		case flowspec.TrafficRateBytes:
			out.Limit = 8 * float64(a.Rate)
		case flowspec.TrafficRatePackets:
			out.Limit = float64(a.Rate)
			out.Packets = true
		case flowspec.RTRedirect, flowspec.RedirectToIP:
			out.Redirect = !a.Copy
		case flowspec.TrafficAction:
			out.Continue = a.Continue
		case flowspec.TrafficMarking:
		}
	}
	return out
}

// DiscardAllRules returns one blackhole rule for each prefix, which discards all packets to it.
func DiscardAllRules(to []netip.Prefix) []flowspec.Rule {
	out := make([]flowspec.Rule, len(to))
	for i, p := range to {
		out[i].Match = flowspec.Match{Family: space.FamilyOf(p), Components: []flowspec.Component{flowspec.Destination(p)}}
	}
	return out
}

// IsRateLimit reports whether the rule has a finite rate limit above 0.
func IsRateLimit(r signature.Rule) bool { return r.Limit > 0 && !math.IsInf(r.Limit, 1) }

// dropsOrRedirects reports whether the rule discards, rate-limits or redirects the packets that it
// matches.
func dropsOrRedirects(r signature.Rule) bool { return r.Redirect || !math.IsInf(r.Limit, 1) }

// sortByPrecedence sorts the rules in place into the order in which routers apply them (RFC 8955
// section 5.1), and returns them.
func sortByPrecedence(rules []signature.Rule) []signature.Rule {
	slices.SortStableFunc(rules, func(a, b signature.Rule) int { return flowspec.Compare(a.Match, b.Match) })
	return rules
}

// mapRules returns a copy of rules in which the function change has been applied to each element.
func mapRules(rules []signature.Rule, change func(*signature.Rule)) []signature.Rule {
	out := slices.Clone(rules)
	for i := range out {
		change(&out[i])
	}
	return out
}

// withoutComponents returns a copy of rules in which those that drop or redirect packets have no
// components of the given types, and so match more traffic.
func withoutComponents(rules []signature.Rule, types []flowspec.ComponentType) []signature.Rule {
	return mapRules(rules, func(r *signature.Rule) {
		if dropsOrRedirects(*r) {
			r.Match.Components = slices.DeleteFunc(slices.Clone(r.Match.Components), func(c flowspec.Component) bool {
				return slices.Contains(types, c.Type)
			})
		}
	})
}

// isDroppedOrRedirected reports whether the rules discard, rate-limit or redirect packets like
// those of the sample.
func isDroppedOrRedirected(rules []signature.Rule, s *signature.Sample) bool {
	for i := range rules {
		r := &rules[i]
		if r.Match.Matches(&s.Packet) && (dropsOrRedirects(*r) || !r.Continue) {
			return dropsOrRedirects(*r)
		}
	}
	return false
}
