package decide

import (
	"fmt"
	"slices"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/lib/format"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/space"
)

// A saturated policer drops legitimate and attack packets alike. A rate limit on a match that
// includes a service is therefore set as high as the customer's circuit allows, and only has to
// leave capacity for the other services.
const (
	// headroomShare is the fraction of the circuit's capacity that a rate limit always leaves free.
	// Under overload, the limit also leaves free this fraction of the attack's rate. Compared with
	// congestion, the matched service then loses at most this additional fraction of its traffic.
	headroomShare = 0.05
	// baselineFactor is the minimum ratio of a rate limit to the legitimate traffic that it
	// matches.
	baselineFactor = 2
	// imitationShare is the fraction of a service's traffic that a flood's match must cover for the
	// flood to count as an imitation of that service.
	imitationShare = 0.9
	// retuneBelow is the threshold for replacing a running rate limit. The limit is replaced if the
	// computed limit is below this fraction of it, or if it is below this fraction of the computed
	// lower bound.
	retuneBelow = 0.75
)

// circuitLoad holds the inputs for computing a rate limit. Rates are in bits per second, and 0
// means unknown.
type circuitLoad struct {
	capacity, attack, baseline float64
	// collateral is the fraction of the most affected legitimate service's traffic that the rules
	// match.
	collateral float64
	// routers is the number of enforcing routers, each of which polices separately.
	routers float64
}

func newCircuitLoad(s *policy.State, customer *inventory.Customer, sig *attack.Signal, groups []string, collateral float64) circuitLoad {
	routers, clients := s.Enforcing(s.Receivers(&policy.Mitigation{Targets: sig.Targets, Groups: groups}))
	l := circuitLoad{8 * float64(customer.Bottleneck()), sig.BitsPerSecond, sig.BaselineBitsPerSecond, collateral, float64(max(routers+clients, 1))}
	length := sig.MeanLength()
	if l.attack == 0 {
		l.attack = 8 * length * sig.PacketsPerSecond
	}
	if length > 0 {
		// Ethernet sizes in bytes. The framing is the header, checksum, preamble and gap.
		const minPayload, framing = 46, 38
		l.capacity *= length / (max(length, minPayload) + framing)
	}
	return l
}

// rateLimit returns the rate limit for each router and its lower bound, in bits per second.
// minShare is the policy's capacity_share, in percent.
func (l circuitLoad) rateLimit(minShare float64) (rate, floor float64) {
	ceiling := (1 - headroomShare) * l.capacity
	floor = min(max(minShare/100*l.capacity/l.routers, baselineFactor*l.baseline*l.collateral), ceiling)
	switch offered := l.attack + l.baseline; {
	case l.collateral <= attack.AuxiliaryShare:
	case l.attack == 0:
		rate = l.capacity / 2 / l.routers
	case offered <= l.capacity:
		// The traffic may be one legitimate transfer through a single router.
		rate = ceiling
	case l.collateral < min(0.5, 1-l.capacity/offered):
		// Congestion costs the service more than losing all of the matched traffic.
	default:
		rate = min(ceiling, l.capacity-max(headroomShare*l.attack, l.baseline)) / l.routers
	}
	return max(rate, floor), floor
}

// collateralShare returns the fraction of the most affected legitimate service that the selected
// matches cover.
func (c *policySelection) collateralShare() (share float64) {
	if len(c.signatures) == 0 {
		return attack.CommonShare(c.variants)
	}
	for _, g := range c.signatures {
		share += g.Collateral()
	}
	return min(share, 1)
}

// hasDetailedMatch reports whether the detector has analysed more than the protocol and ports. Only
// then does a match that resembles a legitimate service show that the flood imitates that service.
func (c *signalEvaluation) hasDetailedMatch() bool {
	return c.selection.trusted && len(c.sig.PacketLengths) > 0 || slices.ContainsFunc(c.selection.signatures, func(g attack.Signature) bool {
		_, lengths := g.Match.Component(flowspec.PacketLength)
		return g.Measured || lengths
	})
}

// scaleRateLimit adapts the draft's rate limit to the customer's capacity and baseline, if the
// policy has capacity_share. It ends the evaluation if the flood imitates a service and is better
// diverted or left unlimited.
func (c *signalEvaluation) scaleRateLimit() (Decision, bool) {
	p := c.draft
	detailed := c.hasDetailedMatch()
	noReferenceRate := p.customer.Bottleneck() == 0 && c.sig.BaselineBitsPerSecond == 0
	nothingKnown := !detailed && !c.sig.Inseparable && noReferenceRate
	if !p.selectedPolicy.Scales() || nothingKnown {
		return Decision{}, false
	}
	l := newCircuitLoad(c.s, p.customer, c.sig, p.groups, c.selection.collateralShare())
	if c.sig.Inseparable {
		l.collateral = 1
	}
	imitation := detailed && l.collateral >= imitationShare
	if imitation && c.markInseparableIfDivertible() {
		return Decision{}, true // retryForScrubber evaluates the signal again.
	}
	// Up to twice the capacity, most legitimate packets survive congestion, and a limit would only
	// drop more of them.
	tolerable := l.capacity == 0 || l.attack <= 2*8*float64(p.customer.Bottleneck())
	// An existing limit stays, because it would otherwise flap with the attack's rate.
	limited := c.current != nil && c.current.Policy == p.policyName && l.capacity > 0
	betterUnlimited := tolerable && !limited
	if imitation && betterUnlimited && !p.selectedPolicy.Diverts() {
		return c.noSafeRuleDecision(p.customer, "it looks like a legitimate service"), true
	}
	floor := max(8*float64(p.action.Rate), baselineFactor*l.baseline*l.collateral)
	rate := floor
	if l.capacity > 0 {
		rate, floor = l.rateLimit(p.selectedPolicy.CapacityShare)
		rate = max(rate/float64(1+c.countOtherRateLimits(policy.RoundLimit(floor))), floor)
		p.notes = append(p.notes, fmt.Sprintf("the rate limit follows the capacity of %s: attack traffic below the limit still reaches the customer", p.customer.Bottleneck()))
	}
	p.setRate(policy.RoundLimit(rate))
	c.reuseRunningRateLimit(policy.RoundLimit(floor))
	return Decision{}, false
}

// countOtherRateLimits counts the rate limits that policies apply to the customer's other targets
// or vectors, and that are well above the rate floor. These limits share the customer's circuit
// with the draft's limit.
func (c *signalEvaluation) countOtherRateLimits(floor flowspec.BytesPerSecond) (n int) {
	const maxChecked = 64 // This bounds the cost of a signal during carpet bombing.
	p, checked := c.draft, 0
	for m := range c.s.ActiveOf(p.customer.ID) {
		checked++
		if checked > maxChecked {
			break
		}
		same := m == c.current || m.Vector == p.vector && targetsWithin(p.targets, m.Targets)
		activeFromPolicy := m.Origin == policy.FromPolicy && m.Phase == policy.Active
		if !same && activeFromPolicy && retuneBelow*m.Action.Rate > floor {
			n++
		}
	}
	return n
}

// setRate replaces the rate of the draft's first step, and scales the later steps in proportion.
// Later automatic limits and discards are removed, because they would only drop more legitimate
// traffic.
func (p *draft) setRate(rate flowspec.BytesPerSecond) {
	steps := slices.Clone(p.ladder)
	p.ladder = nil
	for i, step := range steps {
		if i == 0 || step.Mode == inventory.ModeApprove || step.Action.Diverts() {
			step.Action.Rate = rate * (step.Action.Rate / p.action.Rate)
			p.ladder = append(p.ladder, step)
		}
	}
	p.action.Rate = rate
	if len(p.ladder) < 2 {
		p.ladder = nil
	}
}

// reuseRunningRateLimit adopts the rate limit of a matching running mitigation, unless that limit
// is far above the draft's or far below the rate floor. A lower reported attack rate never raises
// the limit, because the limit itself may have lowered that rate.
func (c *signalEvaluation) reuseRunningRateLimit(floor flowspec.BytesPerSecond) {
	p := c.draft
	for m := range c.s.ActiveNear(p.customer.ID, p.cut.Pieces, false) {
		rate := firstAction(m).Rate
		if m.Policy != p.policyName || p.action.Rate < retuneBelow*rate || rate < retuneBelow*floor {
			continue
		}
		trial := *p
		trial.setRate(rate)
		if trial.makeEnforceable(c.s).Code == "" && trial.isSatisfiedBy(m) {
			p.setRate(rate)
			return
		}
	}
}

// handleInseparable ends the evaluation, without a rule, for a legitimate surge or for an attack
// that is inseparable from legitimate traffic. An inseparable attack proceeds if its policy diverts
// it or uses its proposal.
func (c *signalEvaluation) handleInseparable() (Decision, bool) {
	if !c.sig.Inseparable && !c.sig.Surge {
		return Decision{}, false
	}
	customer, r := customerOf(c.s, space.Outermost(c.reports.Targets), c.s.Safeguards())
	if r.Code != "" || customer.OptedOut(c.sig.Vector).Code != "" {
		return Decision{}, false // selectPolicy reports this refusal.
	}
	if c.sig.Surge {
		return c.observeAndDetach(reason.LegitimateSurge.Textf("no rule: the traffic to %s looks like a legitimate surge%s", space.List(c.sig.Targets), explanationText(c.sig))), true
	}
	pol := policyFor(c.s, c.reports, customer)
	if pol != nil && (pol.Diverts() || c.reports.usesProposal(pol)) {
		return Decision{}, false
	}
	return c.noSafeRuleDecision(customer, "it is inseparable from legitimate traffic"+c.unusedProposalText(pol, customer)), true
}

// noSafeRuleDecision returns a decision that announces nothing and lists the operator's options.
// The attack counts as unmitigated, which raises an alert.
func (c *signalEvaluation) noSafeRuleDecision(customer *inventory.Customer, explanation string) Decision {
	rate := "RATE"
	if l := newCircuitLoad(c.s, customer, c.sig, nil, 1); l.capacity > 0 {
		bits, _ := l.rateLimit(100 * headroomShare)
		rate = format.Rate(8 * float64(policy.RoundLimit(bits)))
	}
	if c.sig.Vector != attack.VectorUnknown {
		rate += " --vector " + string(c.sig.Vector)
	}
	return c.observeAndDetach(reason.NoSafeRule.Textf("no rule for the %s on %s: %s%s"+format.OptionsSeparator+"wait; limit it to keep the circuit free for other services "+
		"(tidegate mitigation start --target %s --rate %s --reason TEXT); redirect it to a scrubber (%s); blackhole the target (--rtbh or --upstream)",
		c.sig.Vector.Words(), space.List(c.sig.Targets), explanation, explanationText(c.sig), c.sig.Targets[0], rate, scrubberFlagText(c.s)))
}

// observeAndDetach returns an Observed decision that removes the attack from its running and
// pending mitigations.
func (c *signalEvaluation) observeAndDetach(cause reason.Reason) Decision {
	d := observeDecision(cause)
	note := fmt.Sprintf("attack %q of %s gets no rule any more (%s)", c.sig.AttackID, c.sig.Source, cause.Code)
	d.removeCause(c.current, c.update, policy.EndSuperseded, note, c.e)
	d.detachFromPending(c.s, c.update, 0, policy.EndSuperseded, note, c.e)
	if len(d.Changes) > 0 {
		d.Verdict.Reason.Text += fmt.Sprintf("; it no longer keeps %s", policy.MitigationList(idsOf(d.Mitigations)))
		c.update.Attack.Unanswered = !c.linkToWithdrawnMitigation()
		d.Changes = append(d.Changes, c.update)
	}
	return d
}

// explanationText returns the detector's explanation in brackets, for appending to a message. It
// returns "" if there is none.
func explanationText(sig *attack.Signal) string {
	if sig.Explanation == "" {
		return ""
	}
	return " [" + sig.Explanation + "]"
}
