package decide

import (
	"fmt"
	"net/netip"
	"slices"
	"time"

	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/space"
)

// A diversion announces a whole prefix to an outside scrubbing centre, by the same kind of route as
// an upstream blackhole. It is always a manual mitigation: a policy can only ask a person to start
// one. It therefore neither ends with the attack, which the centre hides from the detectors, nor is
// it lifted for a probe, which would cause another outage.

// diversionLifetime is the default lifetime of a diversion. It is long because routing takes minutes
// to settle after each change, and because providers limit how often a prefix may change.
const diversionLifetime = 4 * time.Hour

// widenForDiversion replaces the targets of a diversion with the scrubbing centre's prefixes that
// contain them, and sets the default lifetime. It does nothing for other actions.
func (p *draft) widenForDiversion(s *policy.State) reason.Reason {
	if !p.action.Divert {
		return reason.Reason{}
	}
	prefixes, _, refusal := checkDiversion(s, p.action, p.targets)
	if refusal != nil {
		return refusal.asReason()
	}
	if !slices.Equal(prefixes, p.targets) {
		p.reported = p.targets
		p.targets = prefixes
	}
	if p.lifetime == 0 {
		p.lifetime = min(diversionLifetime, maxLifetime(s.Safeguards(), true))
	}
	return reason.Reason{}
}

// resolveDiversionRouters stores the edge routers of a diversion in p.edges. It refuses the draft
// unless a person requests it, and its destinations are exactly prefixes that can be diverted.
func (p *draft) resolveDiversionRouters(s *policy.State) reason.Reason {
	if p.origin != policy.FromOperator {
		return reason.UpstreamUnfit.Textf("only a person may divert traffic to %s: start a manual mitigation", p.action.Upstreams)
	}
	prefixes, edges, refusal := checkDiversion(s, p.action, p.targets)
	if refusal != nil {
		return refusal.asReason()
	}
	// Adjacent prefixes may have been merged, but the centre accepts each only as it is listed.
	if !slices.Equal(prefixes, p.targets) || !space.Covered(prefixes, space.Fewest(p.cut.Pieces)) {
		return reason.UpstreamUnfit.Textf("the prefixes that upstream %s scrubs no longer match %s: start a new diversion", p.action.Upstreams, space.List(p.targets))
	}
	p.cut.Pieces = prefixes
	p.edges = edges
	return reason.Reason{}
}

// checkDiversion returns the sorted prefixes that the action a must divert to cover the targets, and
// the edge routers that pass the routes on. It returns a refusal if the diversion is not possible.
func checkDiversion(s *policy.State, a attack.Action, targets []netip.Prefix) (prefixes []netip.Prefix, edges []string, refusal *upstreamRefusal) {
	d, ok := s.Upstream(a.Upstreams)
	if !ok || !d.Scrubs() {
		problem := fmt.Sprintf("there is no scrubbing centre %q", inventory.Clip(a.Upstreams))
		return nil, nil, &upstreamRefusal{reason.UnknownUpstream, problem, "name an Upstream document that has diverts"}
	}
	prefixes = space.Outermost(slices.DeleteFunc(slices.Clone(d.Diverts), func(p netip.Prefix) bool { return !slices.ContainsFunc(targets, p.Overlaps) }))
	if unlisted := space.Subtract(targets, space.Fewest(prefixes)); len(unlisted) > 0 {
		problem := fmt.Sprintf("upstream %s does not scrub %s", d.Name, space.List(unlisted))
		return nil, nil, &upstreamRefusal{reason.UpstreamUnfit, problem, "name targets inside " + reason.List(d.Diverts, netip.Prefix.String)}
	}
	for _, p := range prefixes {
		if obstacle := s.DiversionObstacle(p); obstacle != "" {
			return nil, nil, &upstreamRefusal{reason.UpstreamUnfit, obstacle, "use FlowSpec rules, or ask the transit provider for a filter"}
		}
	}
	edges, refusal = edgeRoutersOf(s, d, space.FamilyOf(targets[0]))
	return prefixes, edges, refusal
}

// revalidateDiversion ends the diversion m unless the new documents still permit all of it, because
// its routes cannot be narrowed. Otherwise it updates the edge routers of m.
func (r *recomputation) revalidateDiversion(m *policy.Mitigation, b *routerBudget) {
	prefixes, edges, refusal := checkDiversion(r.after, m.Action, m.Targets)
	changesOwner := slices.ContainsFunc(m.Targets, func(p netip.Prefix) bool {
		_, owner, ok := r.after.Owner(p)
		return !ok || owner.ID != m.Customer
	})
	switch {
	case refusal != nil:
		r.endMitigation(m, b, policy.EndNothingLeft, refusal.problem)
	case changesOwner:
		r.endMitigation(m, b, policy.EndNothingLeft, fmt.Sprintf("%s no longer belongs to customer %s", space.List(m.Targets), m.Customer))
	case !slices.Equal(prefixes, m.Targets):
		r.endMitigation(m, b, policy.EndNothingLeft, fmt.Sprintf("upstream %s no longer lists %s", m.Action.Upstreams, space.List(m.Targets)))
	case !slices.Equal(edges, m.Edges):
		r.moveToEdgeRouters(m, edges, b)
	}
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

// draftDiversionStep returns the draft of the manual mitigation that carries out the escalation step
// of m with the given index. It refuses the step if the targets are already diverted.
func draftDiversionStep(m *policy.Mitigation, s *policy.State, step int, e policy.Entry) (*draft, reason.Reason) {
	request := &StartRequest{Targets: m.Targets, Action: m.Ladder[step].Action}
	p, refusal := draftFromRequest(s, request, policy.MatchAll(space.FamilyOf(m.Targets[0])), nil, e)
	if refusal.Code != "" {
		return nil, refusal
	}
	for other := range s.ActiveOf(p.customer.ID) {
		if other.Action == p.action && space.Covered(p.targets, other.Targets) {
			return nil, reason.AlreadyActive.Textf("M%d already diverts %s", other.ID, space.List(p.targets))
		}
	}
	p.reason.Text = fmt.Sprintf("step %d of M%d (policy %s)", step+1, m.ID, m.Policy)
	if e.Reason != "" {
		p.reason.Text += ": " + e.Reason
	}
	return p, reason.Reason{}
}

// requestDiversion returns a copy of m that asks for approval of the escalation step with the given
// index, or nil and the refusal. The argument full lists the circuits that justify the diversion.
func requestDiversion(m *policy.Mitigation, s *policy.State, step int, full []*fullCircuit, e policy.Entry) (*policy.Mitigation, reason.Reason) {
	action := m.Ladder[step].Action
	p, refusal := draftDiversionStep(m, s, step, e)
	if refusal.Code == "" && m.Awaits.Kind != "" { // A mitigation has one approval request at a time.
		refusal = reason.AwaitsApproval.Textf("an earlier request (%s) still awaits approval", m.Asked())
	}
	if refusal.Code != "" {
		return nil, refusal.Code.Textf("step %d (%s): %s", step+1, action, refusal.Text)
	}
	reasons := []string{fmt.Sprintf("policy %s asks to divert all traffic to %s through %s for %s", m.Policy, space.List(p.targets), action.Upstreams, reason.Span(p.lifetime))}
	reasons = append(reasons, policy.DiversionROACaution)
	for _, circuit := range full {
		reasons = append(reasons, circuit.String())
	}
	cp := *m
	cp.Blocked = reason.Reason{}
	requestApproval(&cp, policy.PendingApproval{Kind: policy.AskStep, Step: step, Why: inventory.Needed(reasons)}, s.Safeguards(), e)
	return &cp, reason.Reason{}
}

// approveDiversion starts the diversion that m has asked for, as a manual mitigation of the
// approver. The mitigation m stays at its step, so its rules remain in force.
func approveDiversion(s *policy.State, m *policy.Mitigation, breakGlass bool, e policy.Entry) Decision {
	p, refusal := draftDiversionStep(m, s, m.Awaits.Step, e)
	if refusal.Code != "" {
		return refusef(refusal.Code, "%s; reject the step of M%d, or let it lapse", refusal.Text, m.ID)
	}
	var bypassed reason.Reason
	event := policy.Event{At: e.At, What: policy.EventApproved, By: e.By, Code: approvalReasonCode(breakGlass)}
	if breakGlass {
		bypassed = m.Awaits.Why
		event.What = policy.EventBreakGlass
	}
	d := p.startManual(s, breakGlass, bypassed, nil, e)
	if d.Verdict.Kind != policy.Mitigated {
		return d
	}
	cp := *m
	cp.Awaits = policy.PendingApproval{}
	if !breakGlass {
		cp.ApprovedBy = e.By
		cp.ApprovedAt = e.At
	}
	event.Text = fmt.Sprintf("%s: started as M%d, and the rules of M%d stay", m.Asked(), d.Verdict.Mitigation, m.ID)
	cp.AddEvent(event)
	d.Verdict.Reason = event.Code.Textf("%s; the rules of M%d stay", d.Verdict.Reason.Text, m.ID)
	d.Mitigations = append(d.Mitigations, &cp)
	d.Changes = append(d.Changes, &policy.PutMitigation{Mitigation: &cp})
	return d
}
