package signal

import (
	"fmt"
	"math"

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

// reuseProposedLimit adopts the rate limit of a running mitigation with the same matches if the
// proposed limit is within LimitTolerance of it.
func (c *signalEvaluation) reuseProposedLimit() {
	p := c.draft
	if !draft.UsesProposedAction(c.reports, p.SelectedPolicy) || p.Action.Kind != attack.RateLimit {
		return
	}
	for m := range c.s.ActiveNear(p.Customer.ID, p.Cut.Pieces, false) {
		if m.Policy != p.PolicyName || math.Abs(float64(m.Action.Rate/p.Action.Rate)-1) > draft.LimitTolerance {
			continue
		}
		trial := *p
		trial.Action.Rate = m.Action.Rate
		if trial.MakeEnforceable(c.s).Code == "" && trial.IsSatisfiedBy(m) {
			p.Action.Rate = m.Action.Rate
			p.Ladder = draft.EscalationSteps(c.reports, p.SelectedPolicy, p.Action)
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
		return notUsed + "it " + draft.ProposalOutcomeText(p)
	}
	for _, cand := range selection.CompiledPoliciesOf(c.s).All {
		if cand.Require != inventory.RequireProposal || !inventory.Selects(cand.Vectors, c.sig.Vector) {
			continue
		}
		if selected != nil && inventory.Selects(cand.Customers, customer.ID) && cand.SelectsSignal(c.s, c.reports, customer) {
			return fmt.Sprintf("%spolicy %s is asked before policy %s", notUsed, selected.Name, cand.Name)
		}
		if text, isNearMiss := cand.NearMissReason(c.s, c.reports, customer); isNearMiss {
			return fmt.Sprintf("%spolicy %s does not take it (%s)", notUsed, cand.Name, text)
		}
	}
	return notUsed + "no policy with require: proposal takes it (apply default-proposal from tidegate policy defaults)"
}

// handleDoubtful ends the evaluation, without a rule, for traffic that may be legitimate, unless a
// policy has opted in and either diverts it or uses its proposal.
func (c *signalEvaluation) handleDoubtful() (decision.Decision, bool) {
	if !c.sig.Doubtful {
		return decision.Decision{}, false
	}
	customer, r := draft.CustomerOf(c.s, space.Outermost(c.reports.Targets), c.s.Safeguards())
	if r.Code == "" && customer.OptedOut(c.sig.Vector).Code == "" {
		pol := selection.PolicyFor(c.s, c.reports, customer)
		canAct := pol != nil && (pol.Diverts() || draft.UsesProposal(c.reports, pol))
		if canAct && !c.sig.Surge {
			return decision.Decision{}, false
		}
	}
	return c.observeAndDetach(reason.Doubtful.Textf("no rule: the new traffic to %s may be legitimate%s",
		space.List(c.sig.Targets), draft.ExplanationText(c.sig))), true
}

// handleRenewOnly decides on a signal whose detector has no fresh samples. The decision has no
// changes; the leader renews the mitigation based on the verdict.
func (c *signalEvaluation) handleRenewOnly() (decision.Decision, bool) {
	if !c.sig.RenewOnly {
		return decision.Decision{}, false
	}
	m, ok := c.s.Mitigation(c.stored.Mitigation)
	ongoing := ok && !c.stored.Ended
	running := ongoing && (m.Phase == record.Active || m.Phase == record.Pending)
	if !running {
		return decision.Observef(reason.NothingToRenew, 0, "attack %q of %s has no mitigation to renew, and starts one only with fresh samples",
			c.sig.AttackID, c.sig.Source), true
	}
	if r := lifecycle.CheckOptOut(m, c.s); r.Code != "" {
		return draft.ObserveDecision(r), true
	}
	if pol, known := c.s.Policy(m.Policy); !known || pol.Mode == inventory.ModeObserve {
		return decision.Observef(reason.NothingToRenew, 0, "M%d is not renewed: policy %s no longer acts", m.ID, m.Policy), true
	}
	return lifecycle.RepetitionDecision(m), true
}
