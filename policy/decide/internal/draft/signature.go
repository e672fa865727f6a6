package draft

import (
	"fmt"
	"slices"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/decide/internal/decision"
	"github.com/tidegate/tidegate/policy/decide/internal/selection"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
	"github.com/tidegate/tidegate/policy/space"
)

// chooseMatches sets the matches that the selected policy uses for the signal, from its proposal,
// signatures, hints or vector.
func (c *PolicySelection) chooseMatches(s *policy.State, sig *selection.ReportedAttack) (r reason.Reason) {
	pol, family := c.Policy, space.FamilyOf(c.targets[0])
	action, trusts := pol.First().Action, pol.TrustHints > 0 && sig.Fallback < selection.WithoutTrust
	switch {
	case action.Scrubber != "":
		c.Variants = record.MatchAll(family)
	case action.RouteKind() != wanted.FlowSpec:
		c.Variants, c.notes, r = MatchesForSignal(sig.Signal, action, family)
	case UsesProposal(sig, pol):
		return c.useProposalMatches(s, sig)
	case len(sig.Signatures) > 0 && (trusts || len(pol.MatchOn) == 0):
		c.Trusted = trusts
		return c.useSignatureMatches(s, sig)
	case pol.Require != "" || trusts && sig.JointConfidence >= pol.TrustHints:
		c.Trusted = true
		c.Variants, c.notes, r = attack.TrustedHints(sig.Signal)
	default:
		c.Variants, c.notes, r = MatchesForSignal(pol.Narrowed(sig.Signal), action, family)
		if len(sig.Signatures) > 0 && sig.Fallback == selection.NoFallback {
			sig.Warnings = append(sig.Warnings, fmt.Sprintf("the signatures are not used: policy %s has match_on and no trust_hints", pol.Name))
		}
	}
	for _, note := range c.notes {
		if decision.IsIgnoredHintNote(note) {
			sig.Warnings = append(sig.Warnings, note)
		}
	}
	return r
}

// useSignatureMatches selects the matches of the signal's signatures. An unusable signature is
// omitted with a warning, and never widened.
func (c *PolicySelection) useSignatureMatches(s *policy.State, sig *selection.ReportedAttack) reason.Reason {
	var last reason.Reason
	for _, g := range sig.Signatures {
		matches, r := c.usableMatches(s, sig.Signal, g)
		if r.Code != "" {
			last = r
			warnOmitted(sig, fmt.Sprintf("%s: %s", g, r.Text))
			continue
		}
		c.Variants, c.Signatures = append(c.Variants, matches...), append(c.Signatures, g)
		c.notes = append(c.notes, "signature "+g.String())
	}
	slices.SortFunc(c.Variants, flowspec.Compare)
	switch c.Variants = slices.CompactFunc(c.Variants, flowspec.Match.Equal); {
	case len(c.Variants) == 0:
		return last
	case len(c.Variants) > attack.MaxVariants:
		return reason.TooManyVariants.Textf("the signatures need %d matches for each destination, at most %d are permitted: use fewer values", len(c.Variants), attack.MaxVariants)
	}
	return reason.Reason{}
}

// usableMatches is like permittedMatches, but if the policy requires specific evidence (the field
// Require), it also refuses a signature that matches too much legitimate traffic.
func (c *PolicySelection) usableMatches(s *policy.State, sig *attack.Signal, g attack.Signature) ([]flowspec.Match, reason.Reason) {
	if c.Policy.Require != "" && g.Collateral() > attack.CleanShare {
		return nil, reason.NoSafeRule.Textf("it matches too much legitimate traffic")
	}
	return c.permittedMatches(s, sig, g)
}

// permittedMatches returns the matches of a signature, or a refusal if a customer's opt-out,
// protected space or a router's profile rules them out.
func (c *PolicySelection) permittedMatches(s *policy.State, sig *attack.Signal, g attack.Signature) ([]flowspec.Match, reason.Reason) {
	matches, r := g.Matches()
	if r.Code != "" {
		return nil, r
	}
	// If the customer has opted out of a vector, a signal for another vector must not filter that
	// traffic through its signatures.
	for _, v := range c.Customer.ManualVectors {
		for _, m := range matches {
			overlapsOptOut := v.Overlaps(m) && !sig.Vector.Contains(m)
			withinOptOut := v.Contains(m) && !sig.Vector.Within(v, m.Family) && !onlyNonInitialFragments(&m)
			if overlapsOptOut || withinOptOut {
				return nil, c.Customer.OptedOut(v)
			}
		}
	}
	if r := CheckSources(s, matches); r.Code != "" {
		return nil, r
	}
	trial := Draft{Origin: record.FromPolicy, Targets: c.targets, Cut: record.Cut{Pieces: c.targets}, Variants: matches, Action: c.action, Groups: c.Policy.Groups}
	return matches, trial.FitMatchesToRouters(s)
}

// warnOmitted records a warning that a signature or proposed match gets no rule.
func warnOmitted(seen *selection.ReportedAttack, detail string) {
	seen.Warnings = append(seen.Warnings, record.OmittedSignature+detail)
	seen.Omitted = append(seen.Omitted, record.OmittedSignature+detail)
}
