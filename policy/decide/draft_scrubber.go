package decide

import (
	"fmt"
	"slices"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/space"
)

// resolveScrubber returns the redirect to the named scrubber's target for family f. It returns
// other actions unchanged.
func resolveScrubber(s *policy.State, a attack.Action, f flowspec.Family) (attack.Action, reason.Reason) {
	if a.Scrubber == "" {
		return a, reason.Reason{}
	}
	d, ok := s.Scrubber(a.Scrubber)
	if !ok {
		return a, reason.UnknownScrubber.Textf("there is no scrubber %q; tidegate scrubber list shows all. For an outside scrubbing centre, use --upstream", inventory.Clip(a.Scrubber))
	}
	out, ok := d.Redirect(f)
	if !ok {
		return a, reason.ScrubberUnavailable.Textf("scrubber %s has no %s target", d.Name, f)
	}
	return out, reason.Reason{}
}

// diversion returns the Diversion of the mitigation that the draft starts. It is zero unless the
// action redirects to a scrubber.
func (p *draft) diversion() policy.Diversion {
	if p.action.Scrubber == "" {
		return policy.Diversion{}
	}
	v := policy.Diversion{Scrubber: p.action.Scrubber, Fallback: p.fallback}
	for _, m := range p.replaced {
		v.Rate += m.Diversion.Rate
	}
	if p.signal != nil {
		v.Rate += flowspec.BytesPerSecond(p.signal.BitsPerSecond / 8)
	}
	return v
}

// checkScrubberAdmission returns a refusal if the draft's scrubber accepts no new traffic. old is
// the mitigation that the draft replaces, or nil; if it is already diverted to that scrubber,
// nothing is checked.
func (p *draft) checkScrubberAdmission(s *policy.State, old *policy.Mitigation, e policy.Entry) reason.Reason {
	name := p.action.Scrubber
	if name == "" || old != nil && old.DivertedTo(name) {
		return reason.Reason{}
	}
	return s.ScrubberAdmission(name, s.ScrubberLoad(name), p.diversion().Rate, e.At)
}

// prepareManualScrubbing validates a manual redirect to a scrubber and chooses its fallback action.
// If the draft replaces a mitigation (old) that covers all of the draft's targets, the fallback is
// that mitigation's FlowSpec action or its own fallback.
func (p *draft) prepareManualScrubbing(s *policy.State, old *policy.Mitigation, e policy.Entry) reason.Reason {
	if p.action.Scrubber == "" {
		return reason.Reason{}
	}
	if old != nil && space.Covered(p.targets, old.Targets) {
		if step := old.FlowSpecStep(); step != nil && step.Action.Scrubber == "" {
			p.fallback = step.Action
		} else if earlier := scrubberFallbackActions(old); len(earlier) > 0 {
			p.fallback = earlier[0]
		}
	}
	if p.fallback.Kind == 0 && old != nil && old.Origin == policy.FromPolicy {
		// The policy would not respond to the attack again if the scrubber failed.
		return reason.ScrubberUnavailable.Textf("M%d would have no fallback if scrubber %s failed: keep it, and add a mitigation with --scrubber", old.ID, p.action.Scrubber)
	}
	note := fmt.Sprintf("no fallback: while scrubber %s is down or full, its rules are withdrawn and only other mitigations apply", p.action.Scrubber)
	if p.fallback.Kind != 0 {
		p.originalMatches = old.AttackMatches()
		note = fmt.Sprintf("falls back to %s while scrubber %s is down or full", p.fallback, p.action.Scrubber)
	}
	p.notes = append(p.notes, note)
	return p.checkScrubberAdmission(s, old, e)
}

// checkScrubber refuses a signal whose policy starts with a scrubber that is down or full.
func (c *signalEvaluation) checkScrubber() (Decision, bool) {
	r := c.draft.checkScrubberAdmission(c.s, c.current, c.e)
	return refuse(r), r.Code != ""
}

// retryForScrubber evaluates the signal again, so that another policy can respond, in two cases. If
// the flood turned out to imitate a legitimate service, it is now treated as inseparable from
// legitimate traffic. If the decision d refused a redirect to a scrubber, the policy that asked for
// it is skipped. The result is false if neither case applies.
func (c *signalEvaluation) retryForScrubber(d *Decision) (Decision, bool) {
	if c.draft == nil {
		return Decision{}, false
	}
	again := *c
	again.selection, again.draft = policySelection{}, nil
	name, why := c.draft.action.Scrubber, d.Verdict.Reason
	switch {
	case c.reports.imitatesService && !c.imitatesService:
		again.imitatesService = true
		return again.decideResponse(), true
	case name == "" || d.Verdict.Kind != policy.Refused || why.Code == reason.NothingLeft:
		return Decision{}, false
	}
	again.skippedPolicies = append(slices.Clip(c.skippedPolicies), c.draft.policyName)
	again.skipNotes = append(slices.Clip(c.skipNotes), fmt.Sprintf("policy %s was skipped: %s", c.draft.policyName, why.Text))
	out := again.decideResponse()
	if st := c.s.ScrubberStatus(name); why.Code == reason.ScrubberFull && out.Verdict.Kind != policy.Refused && c.e.At.Sub(st.TurnedAway) >= policy.ScrubberTurnedAwayFor/2 {
		st.TurnedAway = c.e.At
		out.Changes = slices.Concat([]policy.Change{&policy.PutScrubberStatus{Status: st}}, out.Changes)
	}
	if out.Verdict.Reason.Code == reason.NoPolicy {
		// The operator did not choose to leave this attack unmitigated, so it must raise an alert.
		out.Verdict.Reason = reason.Reason{Code: why.Code, Text: why.Text + ", and no other policy matches"}
	}
	return out, true
}

// markInseparableIfDivertible reports whether another policy would divert the flood if it counted as
// inseparable from legitimate traffic. If so, it marks the flood as imitating a legitimate service,
// which makes retryForScrubber evaluate the signal again.
func (c *signalEvaluation) markInseparableIfDivertible() bool {
	if c.reports.isInseparable() {
		return false
	}
	trial := *c.reports
	trial.imitatesService = true
	pol := policyFor(c.s, &trial, c.draft.customer)
	c.reports.imitatesService = pol != nil && pol != c.draft.selectedPolicy && pol.Diverts()
	return c.reports.imitatesService
}

// isInseparable reports whether no rule can separate the attack from legitimate traffic, either
// according to its detector or because its match imitates a service.
func (seen *reportedAttack) isInseparable() bool {
	return (seen.Inseparable && !seen.HasSeparableLimit()) || seen.imitatesService
}

// scrubberFlagText returns the command-line flag to suggest for scrubbing: --scrubber with the name
// of a healthy scrubber, or --redirect if there is none.
func scrubberFlagText(s *policy.State) string {
	for d := range s.Scrubbers() {
		if s.ScrubberFault(d.Name).Code == "" {
			return "--scrubber " + d.Name
		}
	}
	return "--redirect"
}
