package decide

import (
	"fmt"
	"slices"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/space"
)

// fallbackLevel specifies how much precision the evaluation of a signal has given up because a more
// precise response was impossible.
type fallbackLevel uint8

const (
	noFallback fallbackLevel = iota
	// withoutRequirement skips the policies that require specific evidence from the detector (the
	// field Require).
	withoutRequirement
	// withoutTrust skips the same policies as withoutRequirement, and also ignores trust_hints.
	withoutTrust
)

// meetsRequirement reports whether the signal meets a policy's requirement on its evidence.
func (seen *reportedAttack) meetsRequirement(r inventory.Requirement) bool {
	switch {
	case r == "":
		return true
	case seen.fallback != noFallback:
		return false
	case r == inventory.RequireProposal:
		// Traffic that the detector marks as doubtful causes no harm, so its proposal is accepted
		// without improving the delivery of legitimate traffic.
		return seen.Proposal != nil && (seen.Proposal.Helps() || seen.Doubtful)
	case seen.Inseparable:
		return seen.HasSeparableLimit()
	case r == inventory.RequireCleanSignature:
		return seen.HasCleanSignatures()
	case len(seen.Signatures) > 0:
		return !slices.ContainsFunc(seen.Signatures, func(g attack.Signature) bool { return g.Collateral() > attack.CleanShare })
	}
	return seen.HasDistinctHints()
}

// chooseMatches sets the matches that the selected policy uses for the signal, from its proposal,
// signatures, hints or vector.
func (c *policySelection) chooseMatches(s *policy.State, sig *reportedAttack) (r reason.Reason) {
	pol, family := c.policy, space.FamilyOf(c.targets[0])
	action, trusts := pol.First().Action, pol.TrustHints > 0 && sig.fallback < withoutTrust
	switch {
	case action.Scrubber != "":
		c.variants = policy.MatchAll(family)
	case action.RouteKind() != wanted.FlowSpec:
		c.variants, c.notes, r = matchesForSignal(sig.Signal, action, family)
	case sig.usesProposal(pol):
		return c.useProposalMatches(s, sig)
	case len(sig.Signatures) > 0 && (trusts || len(pol.MatchOn) == 0):
		c.trusted = trusts
		return c.useSignatureMatches(s, sig)
	case pol.Require != "" || trusts && sig.confidence >= pol.TrustHints:
		c.trusted = true
		c.variants, c.notes, r = attack.TrustedHints(sig.Signal)
	default:
		c.variants, c.notes, r = matchesForSignal(pol.Narrowed(sig.Signal), action, family)
		if len(sig.Signatures) > 0 && sig.fallback == noFallback {
			sig.warnings = append(sig.warnings, fmt.Sprintf("the signatures are not used: policy %s has match_on and no trust_hints", pol.Name))
		}
	}
	for _, note := range c.notes {
		if isIgnoredHintNote(note) {
			sig.warnings = append(sig.warnings, note)
		}
	}
	return r
}

// useSignatureMatches selects the matches of the signal's signatures. An unusable signature is
// omitted with a warning, and never widened.
func (c *policySelection) useSignatureMatches(s *policy.State, sig *reportedAttack) reason.Reason {
	var last reason.Reason
	for _, g := range sig.Signatures {
		matches, r := c.usableMatches(s, sig.Signal, g)
		if r.Code != "" {
			last = r
			sig.warnOmitted(fmt.Sprintf("%s: %s", g, r.Text))
			continue
		}
		c.variants, c.signatures = append(c.variants, matches...), append(c.signatures, g)
		c.notes = append(c.notes, "signature "+g.String())
	}
	slices.SortFunc(c.variants, flowspec.Compare)
	switch c.variants = slices.CompactFunc(c.variants, flowspec.Match.Equal); {
	case len(c.variants) == 0:
		return last
	case len(c.variants) > attack.MaxVariants:
		return reason.TooManyVariants.Textf("the signatures need %d matches for each destination, at most %d are permitted: use fewer values", len(c.variants), attack.MaxVariants)
	}
	return reason.Reason{}
}

// usableMatches is like permittedMatches, but if the policy requires specific evidence (the field
// Require), it also refuses a signature that matches too much legitimate traffic.
func (c *policySelection) usableMatches(s *policy.State, sig *attack.Signal, g attack.Signature) ([]flowspec.Match, reason.Reason) {
	if c.policy.Require != "" && g.Collateral() > attack.CleanShare {
		return nil, reason.NoSafeRule.Textf("it matches too much legitimate traffic")
	}
	return c.permittedMatches(s, sig, g)
}

// permittedMatches returns the matches of a signature, or a refusal if a customer's opt-out,
// protected space or a router's profile rules them out.
func (c *policySelection) permittedMatches(s *policy.State, sig *attack.Signal, g attack.Signature) ([]flowspec.Match, reason.Reason) {
	matches, r := g.Matches()
	if r.Code != "" {
		return nil, r
	}
	// If the customer has opted out of a vector, a signal for another vector must not filter that
	// traffic through its signatures.
	for _, v := range c.customer.ManualVectors {
		for _, m := range matches {
			overlapsOptOut := v.Overlaps(m) && !sig.Vector.Contains(m)
			withinOptOut := v.Contains(m) && !sig.Vector.Within(v, m.Family) && !onlyNonInitialFragments(&m)
			if overlapsOptOut || withinOptOut {
				return nil, c.customer.OptedOut(v)
			}
		}
	}
	if r := checkSources(s, matches); r.Code != "" {
		return nil, r
	}
	trial := draft{origin: policy.FromPolicy, targets: c.targets, cut: policy.Cut{Pieces: c.targets}, variants: matches, action: c.action, groups: c.policy.Groups}
	return matches, trial.fitMatchesToRouters(s)
}

// nextFallback returns the less precise fallback level that may succeed where the decision d did
// not. It returns false if d is final.
func (c *signalEvaluation) nextFallback(d *Decision) (fallbackLevel, bool) {
	pol := c.selection.policy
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
		return withoutRequirement, pol.Require != ""
	case reason.SourceProtected, reason.Contradiction:
		widen = hints
	case reason.RouterProfile, reason.TooManyVariants:
		// Without a known capacity, a fixed coarse limit may be worse than none.
		widen = hints || c.selection.customer.Bottleneck() > 0
	case reason.RouterEntries, reason.RouterBudget:
		widen = hints && c.current == nil
	default:
	}
	return withoutTrust, widen && (pol.Require != "" || c.selection.trusted)
}

// widensMeasuredMatch reports whether a fallback would filter by a match that the detector has not
// measured, instead of the signal's clean signatures.
func (c *signalEvaluation) widensMeasuredMatch() bool {
	diverts := c.selection.policy != nil && c.selection.policy.First().Action.Diverts()
	return c.sig.HasCleanSignatures() && len(c.selection.signatures) == 0 && !diverts
}

// reuseSignatures gives the draft the matches of a running mitigation if they differ only by
// sampling noise, so that rules do not churn. If two collectors share the mitigation, the collector
// whose attack is its first cause determines the matches.
func (c *signalEvaluation) reuseSignatures() {
	p := c.draft
	proposedDiscard := p.proposed && p.action.Kind == attack.Discard
	if len(c.selection.signatures) == 0 && !proposedDiscard {
		return
	}
	if c.sig.Revision != "" { // A revision is deliberate, however small the change is.
		return
	}
	for m := range c.s.ActiveNear(p.customer.ID, p.cut.Pieces, false) {
		if m.Policy != p.policyName || !targetsWithin(p.targets, m.Targets) || !attack.NearlyCovers(m.AttackMatches(), p.variants) {
			continue
		}
		// The detector may have abandoned the older mitigation m because it does harm.
		older := c.current != nil && m.ID < c.current.ID
		if older && wasRevised(c.current) {
			continue
		}
		follows := m.Phase == policy.Active && len(m.Causes) > 0 && !c.update.Attack.IsCause(m.Causes[0])
		alike := attack.NearlyCovers(p.variants, m.AttackMatches())
		// Discards must not be widened, because that could block a service that only this detector
		// sees.
		mayBeWider := follows && len(c.update.Attack.Signatures.Discards) == 0
		reusable := alike && (follows || c.e.At.Sub(m.Created) < minNarrowInterval)
		if mayBeWider || reusable {
			trial := *p
			trial.variants = m.AttackMatches()
			if trial.makeEnforceable(c.s).Code == "" && trial.isSatisfiedBy(m) {
				p.variants = m.AttackMatches()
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
	return ok && !c.reports.meetsRequirement(pol.Require)
}

// warnOmitted records a warning that a signature or proposed match gets no rule.
func (seen *reportedAttack) warnOmitted(detail string) {
	seen.warnings = append(seen.warnings, policy.OmittedSignature+detail)
	seen.omitted = append(seen.omitted, policy.OmittedSignature+detail)
}
