package signal

import (
	"fmt"
	"slices"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/lib/format"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/decide/internal/decision"
	"github.com/tidegate/tidegate/policy/decide/internal/draft"
	"github.com/tidegate/tidegate/policy/decide/internal/lifecycle"
	"github.com/tidegate/tidegate/policy/decide/internal/selection"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
	"github.com/tidegate/tidegate/policy/space"
)

// collateralShare returns the fraction of the most affected legitimate service that the selected
// matches cover.
func collateralShare(c *draft.PolicySelection) (share float64) {
	if len(c.Signatures) == 0 {
		return attack.CommonShare(c.Variants)
	}
	for _, g := range c.Signatures {
		share += g.Collateral()
	}
	return min(share, 1)
}

// hasDetailedMatch reports whether the detector has analysed more than the protocol and ports. Only
// then does a match that resembles a legitimate service show that the flood imitates that service.
func (c *signalEvaluation) hasDetailedMatch() bool {
	return c.selection.Trusted && len(c.sig.PacketLengths) > 0 || slices.ContainsFunc(c.selection.Signatures, func(g attack.Signature) bool {
		_, lengths := g.Match.Component(flowspec.PacketLength)
		return g.Measured || lengths
	})
}

// scaleRateLimit adapts the draft's rate limit to the customer's capacity and baseline, if the
// policy has capacity_share. It ends the evaluation if the flood imitates a service and is better
// diverted or left unlimited.
func (c *signalEvaluation) scaleRateLimit() (decision.Decision, bool) {
	p := c.draft
	detailed := c.hasDetailedMatch()
	noReferenceRate := p.Customer.Bottleneck() == 0 && c.sig.BaselineBitsPerSecond == 0
	nothingKnown := !detailed && !c.sig.Inseparable && noReferenceRate
	if !p.SelectedPolicy.Scales() || nothingKnown {
		return decision.Decision{}, false
	}
	l := lifecycle.NewCircuitLoad(c.s, p.Customer, c.sig, p.Groups, collateralShare(&c.selection))
	if c.sig.Inseparable {
		l.Collateral = 1
	}
	imitation := detailed && l.Collateral >= lifecycle.ImitationShare
	if imitation && c.markInseparableIfDivertible() {
		return decision.Decision{}, true // retryForScrubber evaluates the signal again.
	}
	// Up to twice the capacity, most legitimate packets survive congestion, and a limit would only
	// drop more of them.
	tolerable := l.Capacity == 0 || l.Attack <= 2*8*float64(p.Customer.Bottleneck())
	// An existing limit stays, because it would otherwise flap with the attack's rate.
	limited := c.current != nil && c.current.Policy == p.PolicyName && l.Capacity > 0
	betterUnlimited := tolerable && !limited
	if imitation && betterUnlimited && !p.SelectedPolicy.Diverts() {
		return c.noSafeRuleDecision(p.Customer, "it looks like a legitimate service"), true
	}
	floor := max(8*float64(p.Action.Rate), lifecycle.BaselineFactor*l.Baseline*l.Collateral)
	rate := floor
	if l.Capacity > 0 {
		rate, floor = l.RateLimit(p.SelectedPolicy.CapacityShare)
		rate = max(rate/float64(1+c.countOtherRateLimits(record.RoundLimit(floor))), floor)
		p.Notes = append(p.Notes, fmt.Sprintf("the rate limit follows the capacity of %s: attack traffic below the limit still reaches the customer", p.Customer.Bottleneck()))
	}
	setRate(p, record.RoundLimit(rate))
	c.reuseRunningRateLimit(record.RoundLimit(floor))
	return decision.Decision{}, false
}

// countOtherRateLimits counts the rate limits that policies apply to the customer's other targets
// or vectors, and that are well above the rate floor. These limits share the customer's circuit
// with the draft's limit.
func (c *signalEvaluation) countOtherRateLimits(floor flowspec.BytesPerSecond) (n int) {
	const maxChecked = 64 // This bounds the cost of a signal during carpet bombing.
	p, checked := c.draft, 0
	for m := range c.s.ActiveOf(p.Customer.ID) {
		checked++
		if checked > maxChecked {
			break
		}
		same := m == c.current || m.Vector == p.Vector && draft.TargetsWithin(p.Targets, m.Targets)
		activeFromPolicy := m.Origin == record.FromPolicy && m.Phase == record.Active
		if !same && activeFromPolicy && lifecycle.RetuneBelow*m.Action.Rate > floor {
			n++
		}
	}
	return n
}

// setRate replaces the rate of the draft's first step, and scales the later steps in proportion.
// Later automatic limits and discards are removed, because they would only drop more legitimate
// traffic.
func setRate(p *draft.Draft, rate flowspec.BytesPerSecond) {
	steps := slices.Clone(p.Ladder)
	p.Ladder = nil
	for i, step := range steps {
		if i == 0 || step.Mode == inventory.ModeApprove || step.Action.Diverts() {
			step.Action.Rate = rate * (step.Action.Rate / p.Action.Rate)
			p.Ladder = append(p.Ladder, step)
		}
	}
	p.Action.Rate = rate
	if len(p.Ladder) < 2 {
		p.Ladder = nil
	}
}

// reuseRunningRateLimit adopts the rate limit of a matching running mitigation, unless that limit
// is far above the draft's or far below the rate floor. A lower reported attack rate never raises
// the limit, because the limit itself may have lowered that rate.
func (c *signalEvaluation) reuseRunningRateLimit(floor flowspec.BytesPerSecond) {
	p := c.draft
	for m := range c.s.ActiveNear(p.Customer.ID, p.Cut.Pieces, false) {
		rate := draft.FirstAction(m).Rate
		if m.Policy != p.PolicyName || p.Action.Rate < lifecycle.RetuneBelow*rate || rate < lifecycle.RetuneBelow*floor {
			continue
		}
		trial := *p
		setRate(&trial, rate)
		if trial.MakeEnforceable(c.s).Code == "" && trial.IsSatisfiedBy(m) {
			setRate(p, rate)
			return
		}
	}
}

// handleInseparable ends the evaluation, without a rule, for a legitimate surge or for an attack
// that is inseparable from legitimate traffic. An inseparable attack proceeds if its policy diverts
// it or uses its proposal.
func (c *signalEvaluation) handleInseparable() (decision.Decision, bool) {
	if !c.sig.Inseparable && !c.sig.Surge {
		return decision.Decision{}, false
	}
	customer, r := draft.CustomerOf(c.s, space.Outermost(c.reports.Targets), c.s.Safeguards())
	if r.Code != "" || customer.OptedOut(c.sig.Vector).Code != "" {
		return decision.Decision{}, false // selectPolicy reports this refusal.
	}
	if c.sig.Surge {
		return c.observeAndDetach(reason.LegitimateSurge.Textf("no rule: the traffic to %s looks like a legitimate surge%s", space.List(c.sig.Targets), draft.ExplanationText(c.sig))), true
	}
	pol := selection.PolicyFor(c.s, c.reports, customer)
	if pol != nil && (pol.Diverts() || draft.UsesProposal(c.reports, pol)) {
		return decision.Decision{}, false
	}
	return c.noSafeRuleDecision(customer, "it is inseparable from legitimate traffic"+c.unusedProposalText(pol, customer)), true
}

// noSafeRuleDecision returns a decision that announces nothing and lists the operator's options.
// The attack counts as unmitigated, which raises an alert.
func (c *signalEvaluation) noSafeRuleDecision(customer *inventory.Customer, explanation string) decision.Decision {
	rate := "RATE"
	if l := lifecycle.NewCircuitLoad(c.s, customer, c.sig, nil, 1); l.Capacity > 0 {
		bits, _ := l.RateLimit(100 * lifecycle.HeadroomShare)
		rate = format.Rate(8 * float64(record.RoundLimit(bits)))
	}
	if c.sig.Vector != attack.VectorUnknown {
		rate += " --vector " + string(c.sig.Vector)
	}
	return c.observeAndDetach(reason.NoSafeRule.Textf("no rule for the %s on %s: %s%s"+format.OptionsSeparator+"wait; limit it to keep the circuit free for other services "+
		"(tidegate mitigation start --target %s --rate %s --reason TEXT); redirect it to a scrubber (%s); blackhole the target (--rtbh or --upstream)",
		c.sig.Vector.Words(), space.List(c.sig.Targets), explanation, draft.ExplanationText(c.sig), c.sig.Targets[0], rate, draft.ScrubberFlagText(c.s)))
}

// observeAndDetach returns an Observed decision that removes the attack from its running and
// pending mitigations.
func (c *signalEvaluation) observeAndDetach(cause reason.Reason) decision.Decision {
	d := draft.ObserveDecision(cause)
	note := fmt.Sprintf("attack %q of %s gets no rule any more (%s)", c.sig.AttackID, c.sig.Source, cause.Code)
	lifecycle.RemoveCause(&d, c.current, c.update, record.EndSuperseded, note, c.e)
	lifecycle.DetachFromPending(&d, c.s, c.update, 0, record.EndSuperseded, note, c.e)
	if len(d.Changes) > 0 {
		d.Verdict.Reason.Text += fmt.Sprintf("; it no longer keeps %s", record.MitigationList(lifecycle.IDsOf(d.Mitigations)))
		c.update.Attack.Unanswered = !c.linkToWithdrawnMitigation()
		d.Changes = append(d.Changes, c.update)
	}
	return d
}

// checkScrubber refuses a signal whose policy starts with a scrubber that is down or full.
func (c *signalEvaluation) checkScrubber() (decision.Decision, bool) {
	r := c.draft.CheckScrubberAdmission(c.s, c.current, c.e)
	return decision.Refuse(r), r.Code != ""
}

// retryForScrubber evaluates the signal again, so that another policy can respond, in two cases. If
// the flood turned out to imitate a legitimate service, it is now treated as inseparable from
// legitimate traffic. If the decision d refused a redirect to a scrubber, the policy that asked for
// it is skipped. The result is false if neither case applies.
func (c *signalEvaluation) retryForScrubber(d *decision.Decision) (decision.Decision, bool) {
	if c.draft == nil {
		return decision.Decision{}, false
	}
	again := *c
	again.selection, again.draft = draft.PolicySelection{}, nil
	name, why := c.draft.Action.Scrubber, d.Verdict.Reason
	switch {
	case c.reports.ImitatesService && !c.imitatesService:
		again.imitatesService = true
		return again.decideResponse(), true
	case name == "" || d.Verdict.Kind != record.Refused || why.Code == reason.NothingLeft:
		return decision.Decision{}, false
	}
	again.skippedPolicies = append(slices.Clip(c.skippedPolicies), c.draft.PolicyName)
	again.skipNotes = append(slices.Clip(c.skipNotes), fmt.Sprintf("policy %s was skipped: %s", c.draft.PolicyName, why.Text))
	out := again.decideResponse()
	if st := c.s.ScrubberStatus(name); why.Code == reason.ScrubberFull && out.Verdict.Kind != record.Refused && c.e.At.Sub(st.TurnedAway) >= record.ScrubberTurnedAwayFor/2 {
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
	if c.reports.IsInseparable() {
		return false
	}
	trial := *c.reports
	trial.ImitatesService = true
	pol := selection.PolicyFor(c.s, &trial, c.draft.Customer)
	c.reports.ImitatesService = pol != nil && pol != c.draft.SelectedPolicy && pol.Diverts()
	return c.reports.ImitatesService
}
