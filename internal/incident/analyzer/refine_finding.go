package analyzer

import (
	"math"
	"slices"
	"strings"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/incident"
	"github.com/tidegate/tidegate/internal/traffic/impact"
	"github.com/tidegate/tidegate/internal/traffic/signature"
	"github.com/tidegate/tidegate/policy/attack"
)

// flowAnalysis holds the classification, signatures and proposal derived from the flows to a
// victim. The zero value leaves signals unchanged.
type flowAnalysis struct {
	verdict    signature.Classification
	signatures []attack.Signature
	// proposals has at most one element, because a signal carries only one proposal.
	proposals        []signature.Proposal
	excess, baseline signature.Rate
	explanation      string
}

// updatedWith returns the analysis that results from a new suggestion. Existing signatures are
// replaced only by other signatures, because their rules may hide the attack from the samples.
func (f flowAnalysis) updatedWith(r *impact.Suggestion) flowAnalysis {
	next := flowAnalysis{
		verdict: r.Verdict, signatures: r.SignalSignatures(), excess: roundRate(r.Excess), baseline: roundRate(r.Baseline), explanation: r.Explanation,
	}
	switch {
	case r.Verdict == signature.Separable:
		return next
	case len(f.signatures) > 0:
		return f
	case r.Verdict == signature.Inseparable:
		if len(r.Proposals) == 1 {
			// With two proposals, the predicted outcome applies only to both together.
			next.proposals = r.Proposals
		}
		return next
	case len(f.proposals) > 0:
		return f
	case r.Verdict == signature.Doubtful:
		// There is no clean signature (one that spares the legitimate traffic), or the verdict
		// would be Separable.
		next.verdict = signature.Inseparable
		return next
	case r.Verdict == signature.Surge:
		return next
	}
	return f
}

// roundRate rounds an estimate to three significant digits, because verdicts print a signal's rates
// in full.
func roundRate(r signature.Rate) signature.Rate {
	round := func(v float64) float64 {
		unit := math.Pow10(int(math.Log10(max(v, 100))) - 2)
		return math.Round(v/unit) * unit
	}
	return signature.Rate{Bits: round(r.Bits), Packets: round(r.Packets)}
}

func (f flowAnalysis) signatureMatches() (out []flowspec.Match) {
	for _, s := range f.signatures {
		out = append(out, s.Match)
	}
	return out
}

// requiresDifferentRules reports whether f and o differ in their classification or their matches.
func (f flowAnalysis) requiresDifferentRules(o flowAnalysis) bool {
	sorted := func(f flowAnalysis) []flowspec.Match {
		matches := f.signatureMatches()
		for _, p := range f.proposals {
			matches = append(matches, p.Matches...)
		}
		return slices.SortedFunc(slices.Values(matches), flowspec.Compare)
	}
	return f.verdict != o.verdict || !slices.EqualFunc(sorted(f), sorted(o), flowspec.Match.Equal)
}

// appliesTo reports whether the analysis may modify signal s. An analysis without signatures
// applies only if the flows show at least a quarter of the reported rate, because otherwise it
// cannot rule out that a filter would work.
func (f flowAnalysis) appliesTo(s *attack.Signal) bool {
	seen := f.excess.Plus(f.baseline).Times(4)
	showsAttack := seen.Bits >= s.BitsPerSecond && seen.Packets >= s.PacketsPerSecond
	return len(f.signatures) > 0 || (f.verdict != "" && showsAttack)
}

// applyTo returns s with the results of the analysis added. It keeps the vector and the targets, so
// that the signal can be resubmitted with the same sequence number.
func (f flowAnalysis) applyTo(s attack.Signal) attack.Signal {
	if !f.appliesTo(&s) {
		return s
	}
	s.Signatures = f.signatures
	s.Surge = f.verdict == signature.Surge
	s.Inseparable = f.verdict == signature.Inseparable
	for _, p := range f.proposals {
		s.Proposal = &attack.Proposal{
			Matches: p.Matches, LimitBitsPerSecond: p.Limit, DeliveredWith: p.With, DeliveredWithout: p.Without, LegitimateShare: p.ServiceShare,
			Separable: p.Separable,
		}
		for _, one := range p.Shares {
			s.Proposal.Shares = append(s.Proposal.Shares, attack.LimitShare{Prefix: one.Prefix, Share: one.Share})
		}
	}
	s.BitsPerSecond = max(s.BitsPerSecond, f.excess.Bits)
	s.PacketsPerSecond = max(s.PacketsPerSecond, f.excess.Packets)
	s.BaselineBitsPerSecond = f.baseline.Bits
	s.BaselinePacketsPerSecond = f.baseline.Packets
	text := strings.TrimSpace(incident.RefinedPrefix + f.explanation + " " + s.Explanation)
	s.Explanation = attack.TruncateExplanation(text)
	return s
}
