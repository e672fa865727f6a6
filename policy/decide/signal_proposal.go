package decide

import (
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/space"
)

const (
	// proposedDiscardHoldDown is the longest hold-down time for a discard rule from a detector's
	// proposal. It is short because such a rule also drops legitimate traffic for as long as it
	// stays.
	proposedDiscardHoldDown = 15 * time.Second
	// limitTolerance is the fraction by which a running rate limit may differ from the proposed
	// one, so that sampling noise does not replace rules.
	limitTolerance = 0.05
	// maxOmissions limits the omitted matches of a proposal that a verdict lists.
	maxOmissions = 3
)

// usesProposal reports whether the policy pol, which selects the signal, announces the matches that
// the detector proposes. A proposed rate limit for separable traffic uses those matches regardless
// of the policy's match_on, because its rate would starve the legitimate traffic of a wider match.
func (seen *reportedAttack) usesProposal(pol *inventory.Policy) bool {
	if seen.Proposal == nil {
		return false
	}
	return pol.Require == inventory.RequireProposal || seen.Doubtful || seen.HasSeparableLimit()
}

// usesProposedAction reports whether pol, which selects the signal, uses the proposal's action
// instead of its own first action.
func (seen *reportedAttack) usesProposedAction(pol *inventory.Policy) bool {
	return pol.Require == inventory.RequireProposal || (seen.HasSeparableLimit() && pol.First().Action.Kind == attack.Discard)
}

// escalationSteps returns the policy's escalation steps for the signal, or nil if there is only
// one. If the signal proposes a rate limit for separable traffic, the argument first becomes the
// first action and automatic discard steps are removed. Senders that may be legitimate are thus
// discarded only with approval.
func (seen *reportedAttack) escalationSteps(pol *inventory.Policy, first attack.Action) []inventory.Step {
	steps := pol.Ladder
	if len(steps) > 1 && seen.HasSeparableLimit() {
		steps = slices.Clone(steps)
		steps[0].Action = first
		steps = slices.DeleteFunc(steps, func(step inventory.Step) bool {
			return step.Action.Kind == attack.Discard && step.Mode != inventory.ModeApprove
		})
	}
	if len(steps) < 2 {
		return nil
	}
	return steps
}

// useProposalMatches selects the matches of the signal's proposal. A match that may not be
// announced is omitted with a warning.
func (c *policySelection) useProposalMatches(s *policy.State, sig *reportedAttack) reason.Reason {
	var last reason.Reason
	omitted := 0
	for _, m := range sig.Proposal.Matches {
		matches, r := c.permittedMatches(s, sig.Signal, attack.Signature{Match: m})
		if r.Code == "" {
			if sig.Proposal.LimitBitsPerSecond > 0 && sig.Vector != attack.VectorICMPFlood {
				matches = withoutICMPParts(matches)
			}
			c.variants = append(c.variants, matches...)
			continue
		}
		last = r
		omitted++
		if omitted <= maxOmissions {
			sig.warnOmitted(fmt.Sprintf("%q: %s", m, r.Text))
		}
	}
	if omitted > maxOmissions {
		sig.warnings = append(sig.warnings, fmt.Sprintf("%d of the proposed matches are left out in all", omitted))
	}
	slices.SortFunc(c.variants, flowspec.Compare)
	c.variants = slices.CompactFunc(c.variants, flowspec.Match.Equal)
	if len(c.variants) == 0 {
		return last
	}
	if most := attack.MatchLimit(c.variants); len(c.variants) > most {
		return reason.TooManyVariants.Textf("the proposal needs %d matches for each destination, at most %d are permitted", len(c.variants), most)
	}
	c.proposed = true
	c.notes = append(c.notes, "proposed by the detector, which "+proposalOutcomeText(sig.Proposal))
	return reason.Reason{}
}

// withoutICMPParts takes the per-protocol parts of one match and removes those for ICMP, unless no
// other part would remain. The rules of a rate limit share its rate equally, so the ICMP parts
// would take most of the rate away from TCP and UDP.
func withoutICMPParts(parts []flowspec.Match) []flowspec.Match {
	const icmp, icmpv6 = 1, 58
	others := slices.DeleteFunc(slices.Clone(parts), func(m flowspec.Match) bool {
		protocols := m.Takes(flowspec.IPProtocol)
		return slices.Equal(protocols, []flowspec.Range{{Lo: icmp, Hi: icmp}}) || slices.Equal(protocols, []flowspec.Range{{Lo: icmpv6, Hi: icmpv6}})
	})
	if len(others) == 0 {
		return parts
	}
	return others
}

func proposalOutcomeText(p *attack.Proposal) string {
	return fmt.Sprintf("estimates that %.0f %% of the legitimate traffic arrives with these rules, and %.0f %% without",
		100*p.DeliveredWith, 100*p.DeliveredWithout)
}

// reuseProposedLimit adopts the rate limit of a running mitigation with the same matches if the
// proposed limit is within limitTolerance of it.
func (c *signalEvaluation) reuseProposedLimit() {
	p := c.draft
	if !c.reports.usesProposedAction(p.selectedPolicy) || p.action.Kind != attack.RateLimit {
		return
	}
	for m := range c.s.ActiveNear(p.customer.ID, p.cut.Pieces, false) {
		if m.Policy != p.policyName || math.Abs(float64(m.Action.Rate/p.action.Rate)-1) > limitTolerance {
			continue
		}
		trial := *p
		trial.action.Rate = m.Action.Rate
		if trial.makeEnforceable(c.s).Code == "" && trial.isSatisfiedBy(m) {
			p.action.Rate = m.Action.Rate
			p.ladder = c.reports.escalationSteps(p.selectedPolicy, p.action)
			return
		}
	}
}

// unusedProposalText returns a clause that explains why the signal's proposal is not announced, or
// "" if it has no proposal. selected is the policy that selects the signal, or nil.
func (c *signalEvaluation) unusedProposalText(selected *inventory.Policy, customer *inventory.Customer) string {
	const notUsed = "; the detector's proposal is not used, because "
	p := c.sig.Proposal
	switch {
	case p == nil:
		return ""
	case !p.Helps():
		return notUsed + "it " + proposalOutcomeText(p)
	}
	for _, cand := range compiledPoliciesOf(c.s).all {
		if cand.Require != inventory.RequireProposal || !inventory.Selects(cand.Vectors, c.sig.Vector) {
			continue
		}
		if selected != nil && inventory.Selects(cand.Customers, customer.ID) && cand.selectsSignal(c.s, c.reports, customer) {
			return fmt.Sprintf("%spolicy %s is asked before policy %s", notUsed, selected.Name, cand.Name)
		}
		if text, isNearMiss := cand.nearMissReason(c.s, c.reports, customer); isNearMiss {
			return fmt.Sprintf("%spolicy %s does not take it (%s)", notUsed, cand.Name, text)
		}
	}
	return notUsed + "no policy with require: proposal takes it (apply default-proposal from tidegate policy defaults)"
}

// handleDoubtful ends the evaluation, without a rule, for traffic that may be legitimate, unless a
// policy has opted in and either diverts it or uses its proposal.
func (c *signalEvaluation) handleDoubtful() (Decision, bool) {
	if !c.sig.Doubtful {
		return Decision{}, false
	}
	customer, r := customerOf(c.s, space.Outermost(c.reports.Targets), c.s.Safeguards())
	if r.Code == "" && customer.OptedOut(c.sig.Vector).Code == "" {
		pol := policyFor(c.s, c.reports, customer)
		canAct := pol != nil && (pol.Diverts() || c.reports.usesProposal(pol))
		if canAct && !c.sig.Surge {
			return Decision{}, false
		}
	}
	return c.observeAndDetach(reason.Doubtful.Textf("no rule: the new traffic to %s may be legitimate%s",
		space.List(c.sig.Targets), explanationText(c.sig))), true
}

// handleRenewOnly decides on a signal whose detector has no fresh samples. The decision has no
// changes; the leader renews the mitigation based on the verdict.
func (c *signalEvaluation) handleRenewOnly() (Decision, bool) {
	if !c.sig.RenewOnly {
		return Decision{}, false
	}
	m, ok := c.s.Mitigation(c.stored.Mitigation)
	ongoing := ok && !c.stored.Ended
	running := ongoing && (m.Phase == policy.Active || m.Phase == policy.Pending)
	if !running {
		return observef(reason.NothingToRenew, 0, "attack %q of %s has no mitigation to renew, and starts one only with fresh samples",
			c.sig.AttackID, c.sig.Source), true
	}
	if r := checkOptOut(m, c.s); r.Code != "" {
		return observeDecision(r), true
	}
	if pol, known := c.s.Policy(m.Policy); !known || pol.Mode == inventory.ModeObserve {
		return observef(reason.NothingToRenew, 0, "M%d is not renewed: policy %s no longer acts", m.ID, m.Policy), true
	}
	return repetitionDecision(m), true
}
