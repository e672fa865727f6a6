package selection

import (
	"slices"

	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/inventory"
)

// FallbackLevel specifies how much precision the evaluation of a signal has given up because a more
// precise response was impossible.
type FallbackLevel uint8

const (
	// NoFallback considers all policies.
	NoFallback FallbackLevel = iota
	// WithoutRequirement skips the policies that require specific evidence from the detector (the
	// field Require).
	WithoutRequirement
	// WithoutTrust skips the same policies as WithoutRequirement, and also ignores trust_hints.
	WithoutTrust
)

// MeetsRequirement reports whether the signal meets a policy's requirement on its evidence.
func (seen *ReportedAttack) MeetsRequirement(r inventory.Requirement) bool {
	switch {
	case r == "":
		return true
	case seen.Fallback != NoFallback:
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
