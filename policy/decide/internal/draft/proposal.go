package draft

import (
	"fmt"
	"slices"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/decide/internal/selection"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
)

const (
	// costlyDiscardHoldDown is the longest hold-down time for a discard rule from a detector's
	// proposal, or from a wide signature that no collector watches. It is short because such a rule
	// may drop legitimate traffic for as long as it stays.
	costlyDiscardHoldDown = 15 * time.Second
	// LimitTolerance is the fraction by which a running rate limit may differ from the proposed
	// one, so that sampling noise does not replace rules.
	LimitTolerance = 0.05
	// maxOmissions limits the omitted matches of a proposal that a verdict lists.
	maxOmissions = 3
)

// UsesProposal reports whether the policy pol, which selects the signal, announces the matches that
// the detector proposes. A proposed rate limit for separable traffic uses those matches regardless
// of the policy's match_on, because its rate would starve the legitimate traffic of a wider match.
func UsesProposal(seen *selection.ReportedAttack, pol *inventory.Policy) bool {
	if seen.Proposal == nil {
		return false
	}
	return pol.Require == inventory.RequireProposal || seen.Doubtful || seen.HasSeparableLimit()
}

// UsesProposedAction reports whether pol, which selects the signal, uses the proposal's action
// instead of its own first action.
func UsesProposedAction(seen *selection.ReportedAttack, pol *inventory.Policy) bool {
	return pol.Require == inventory.RequireProposal || (seen.HasSeparableLimit() && pol.First().Action.Kind == attack.Discard)
}

// EscalationSteps returns the policy's escalation steps for the signal, or nil if there is only
// one. If the signal proposes a rate limit for separable traffic, the argument first becomes the
// first action and automatic discard steps are removed. Senders that may be legitimate are thus
// discarded only with approval.
func EscalationSteps(seen *selection.ReportedAttack, pol *inventory.Policy, first attack.Action) []inventory.Step {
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
func (c *PolicySelection) useProposalMatches(s *policy.State, sig *selection.ReportedAttack) reason.Reason {
	var last reason.Reason
	omitted := 0
	for _, m := range sig.Proposal.Matches {
		matches, r := c.permittedMatches(s, sig.Signal, attack.Signature{Match: m})
		if r.Code == "" {
			if sig.Proposal.LimitBitsPerSecond > 0 && sig.Vector != attack.VectorICMPFlood {
				matches = withoutICMPParts(matches)
			}
			c.Variants = append(c.Variants, matches...)
			continue
		}
		last = r
		omitted++
		if omitted <= maxOmissions {
			warnOmitted(sig, fmt.Sprintf("%q: %s", m, r.Text))
		}
	}
	if omitted > maxOmissions {
		sig.Warnings = append(sig.Warnings, fmt.Sprintf("%d of the proposed matches are left out in all", omitted))
	}
	slices.SortFunc(c.Variants, flowspec.Compare)
	c.Variants = slices.CompactFunc(c.Variants, flowspec.Match.Equal)
	if len(c.Variants) == 0 {
		return last
	}
	if most := attack.MatchLimit(c.Variants); len(c.Variants) > most {
		return reason.TooManyVariants.Textf("the proposal needs %d matches for each destination, at most %d are permitted", len(c.Variants), most)
	}
	c.Proposed = true
	c.notes = append(c.notes, "proposed by the detector, which "+ProposalOutcomeText(sig.Proposal))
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

// ProposalOutcomeText describes the estimated effect of p, as a phrase that begins with
// "estimates".
func ProposalOutcomeText(p *attack.Proposal) string {
	return fmt.Sprintf("estimates that %.0f %% of the legitimate traffic arrives with these rules, and %.0f %% without",
		100*p.DeliveredWith, 100*p.DeliveredWithout)
}
