package signal

import (
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/decide/internal/decision"
	"github.com/tidegate/tidegate/policy/decide/internal/draft"
	"github.com/tidegate/tidegate/policy/decide/internal/lifecycle"
	"github.com/tidegate/tidegate/policy/decide/internal/selection"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
)

// nextFallback returns the less precise fallback level that may succeed where the decision d did
// not. It returns false if d is final.
func (c *signalEvaluation) nextFallback(d *decision.Decision) (selection.FallbackLevel, bool) {
	pol := c.selection.Policy
	if pol == nil {
		return 0, false
	}
	if pol.Mode == inventory.ModeObserve || pol.Require != "" && pol.AsksSomewhere() {
		return 0, false
	}
	hints := len(c.sig.Signatures) == 0 && c.sig.Proposal == nil
	var widen bool
	switch d.Verdict.Reason.Code {
	case reason.TooWide, reason.LowConfidence:
		// The safeguards may permit a milder action on the same match.
		return selection.WithoutRequirement, pol.Require != ""
	case reason.SourceProtected, reason.Contradiction:
		widen = hints
	case reason.RouterProfile, reason.TooManyVariants:
		// Without a known capacity, a fixed coarse limit may be worse than none.
		widen = hints || c.selection.Customer.Bottleneck() > 0
	case reason.RouterEntries, reason.RouterBudget:
		widen = hints && c.current == nil
	default:
	}
	return selection.WithoutTrust, widen && (pol.Require != "" || c.selection.Trusted)
}

// widensMeasuredMatch reports whether a fallback would filter by a match that the detector has not
// measured, instead of the signal's clean signatures.
func (c *signalEvaluation) widensMeasuredMatch() bool {
	diverts := c.selection.Policy != nil && c.selection.Policy.First().Action.Diverts()
	return c.sig.HasCleanSignatures() && len(c.selection.Signatures) == 0 && !diverts
}

// reuseSignatures gives the draft the matches of a running mitigation if they differ only by
// sampling noise, so that rules do not churn. If two collectors share the mitigation, the collector
// whose attack is its first cause determines the matches.
func (c *signalEvaluation) reuseSignatures() {
	p := c.draft
	proposedDiscard := p.Proposed && p.Action.Kind == attack.Discard
	if len(c.selection.Signatures) == 0 && !proposedDiscard {
		return
	}
	if c.sig.Revision != "" { // A revision is deliberate, however small the change is.
		return
	}
	for m := range c.s.ActiveNear(p.Customer.ID, p.Cut.Pieces, false) {
		if m.Policy != p.PolicyName || !draft.TargetsWithin(p.Targets, m.Targets) || !attack.NearlyCovers(m.AttackMatches(), p.Variants) {
			continue
		}
		// The detector may have abandoned the older mitigation m because it does harm.
		older := c.current != nil && m.ID < c.current.ID
		if older && wasRevised(c.current) {
			continue
		}
		follows := m.Phase == record.Active && len(m.Causes) > 0 && !c.update.Attack.IsCause(m.Causes[0])
		alike := attack.NearlyCovers(p.Variants, m.AttackMatches())
		// Discards must not be widened, because that could block a service that only this detector
		// sees.
		mayBeWider := follows && len(c.update.Attack.Signatures.Discards) == 0
		reusable := alike && (follows || c.e.At.Sub(m.Created) < lifecycle.MinNarrowInterval)
		if mayBeWider || reusable {
			trial := *p
			trial.Variants = m.AttackMatches()
			if trial.MakeEnforceable(c.s).Code == "" && trial.IsSatisfiedBy(m) {
				p.Variants = m.AttackMatches()
				return
			}
		}
	}
}

// failsCurrentPolicyRequirement reports whether the policy of the attack's current mitigation has a
// requirement that the latest signal no longer meets.
func (c *signalEvaluation) failsCurrentPolicyRequirement() bool {
	if c.current == nil {
		return false
	}
	pol, ok := c.s.Policy(c.current.Policy)
	return ok && !c.reports.MeetsRequirement(pol.Require)
}
