package draft

import (
	"fmt"
	"net/netip"
	"slices"
	"time"

	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
	"github.com/tidegate/tidegate/policy/space"
)

// A diversion announces a whole prefix to an outside scrubbing centre, by the same kind of route as
// an upstream blackhole. It is always a manual mitigation: a policy can only ask a person to start
// one. It therefore neither ends with the attack, which the centre hides from the detectors, nor is
// it lifted for a probe, which would cause another outage.

// diversionLifetime is the default lifetime of a diversion. It is long because routing takes minutes
// to settle after each change, and because providers limit how often a prefix may change.
const diversionLifetime = 4 * time.Hour

// WidenForDiversion replaces the targets of a diversion with the scrubbing centre's prefixes that
// contain them, and sets the default lifetime. It does nothing for other actions.
func (p *Draft) WidenForDiversion(s *policy.State) reason.Reason {
	if !p.Action.Divert {
		return reason.Reason{}
	}
	prefixes, _, refusal := CheckDiversion(s, p.Action, p.Targets)
	if refusal != nil {
		return refusal.asReason()
	}
	if !slices.Equal(prefixes, p.Targets) {
		p.Reported = p.Targets
		p.Targets = prefixes
	}
	if p.Lifetime == 0 {
		p.Lifetime = min(diversionLifetime, MaxLifetime(s.Safeguards(), true))
	}
	return reason.Reason{}
}

// resolveDiversionRouters stores the edge routers of a diversion in p.edges. It refuses the draft
// unless a person requests it, and its destinations are exactly prefixes that can be diverted.
func (p *Draft) resolveDiversionRouters(s *policy.State) reason.Reason {
	if p.Origin != record.FromOperator {
		return reason.UpstreamUnfit.Textf("only a person may divert traffic to %s: start a manual mitigation", p.Action.Upstreams)
	}
	prefixes, edges, refusal := CheckDiversion(s, p.Action, p.Targets)
	if refusal != nil {
		return refusal.asReason()
	}
	// Adjacent prefixes may have been merged, but the centre accepts each only as it is listed.
	if !slices.Equal(prefixes, p.Targets) || !space.Covered(prefixes, space.Fewest(p.Cut.Pieces)) {
		return reason.UpstreamUnfit.Textf("the prefixes that upstream %s scrubs no longer match %s: start a new diversion", p.Action.Upstreams, space.List(p.Targets))
	}
	p.Cut.Pieces = prefixes
	p.Edges = edges
	return reason.Reason{}
}

// CheckDiversion is like DivertedRoutes, but also refuses a diversion that no session with the centre
// could carry.
func CheckDiversion(s *policy.State, a attack.Action, targets []netip.Prefix) (prefixes []netip.Prefix, edges []string, refusal *UpstreamRefusal) {
	prefixes, edges, refusal = DivertedRoutes(s, a, targets)
	if refusal != nil {
		return nil, nil, refusal
	}
	d, _ := s.Upstream(a.Upstreams)
	if problem, fix := s.MissingSession(d, space.FamilyOf(targets[0])); problem != "" {
		return nil, nil, &UpstreamRefusal{reason.UpstreamUnfit, problem, fix}
	}
	return prefixes, edges, nil
}

// DivertedRoutes returns the sorted prefixes that the action a must divert to cover the targets, and
// the edge routers that pass the routes on. It returns a refusal if the diversion is not permitted.
func DivertedRoutes(s *policy.State, a attack.Action, targets []netip.Prefix) (prefixes []netip.Prefix, edges []string, refusal *UpstreamRefusal) {
	d, ok := s.Upstream(a.Upstreams)
	if !ok || !d.Scrubs() {
		problem := fmt.Sprintf("there is no scrubbing centre %q", inventory.Clip(a.Upstreams))
		return nil, nil, &UpstreamRefusal{reason.UnknownUpstream, problem, "name an Upstream document that has diverts"}
	}
	prefixes = space.Outermost(slices.DeleteFunc(slices.Clone(d.Diverts), func(p netip.Prefix) bool { return !slices.ContainsFunc(targets, p.Overlaps) }))
	if unlisted := space.Subtract(targets, space.Fewest(prefixes)); len(unlisted) > 0 {
		problem := fmt.Sprintf("upstream %s does not scrub %s", d.Name, space.List(unlisted))
		return nil, nil, &UpstreamRefusal{reason.UpstreamUnfit, problem, "name targets inside " + reason.List(d.Diverts, netip.Prefix.String)}
	}
	for _, p := range prefixes {
		if obstacle := s.DiversionObstacle(p); obstacle != "" {
			return nil, nil, &UpstreamRefusal{reason.UpstreamUnfit, obstacle, "use FlowSpec rules, or ask the transit provider for a filter"}
		}
	}
	edges, refusal = edgeRoutersOf(s, d, space.FamilyOf(targets[0]))
	return prefixes, edges, refusal
}

// withDiversionResolved returns a policy's escalation steps, with the last one marked as a diversion
// if it names a scrubbing centre. No other step may name one. The mark keeps a later change of the
// Upstream document from turning the step into a blackhole.
func withDiversionResolved(s *policy.State, steps []inventory.Step) []inventory.Step {
	last := len(steps) - 1
	if last < 0 || !s.ResolveDiversion(steps[last].Action).Divert {
		return steps
	}
	steps = slices.Clone(steps)
	steps[last].Action.Divert = true
	return steps
}

// MaxLifetime returns the longest lifetime that the safeguards permit for an operator's mitigation,
// or for any other.
func MaxLifetime(sg *inventory.Safeguards, operator bool) time.Duration {
	if operator {
		return max(sg.MaxLifetime, sg.MaxOperatorLifetime)
	}
	return sg.MaxLifetime
}
