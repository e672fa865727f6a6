package analyzer

import (
	"math"
	"slices"
	"strings"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/detect/signature"
	"github.com/tidegate/tidegate/internal/impact"
	"github.com/tidegate/tidegate/internal/incident"
	"github.com/tidegate/tidegate/policy/attack"
)

// finding is what the flows say about a victim. The zero value leaves signals as they are.
type finding struct {
	verdict          signature.Classification
	signatures       []attack.Signature
	proposals        []signature.Proposal // at most one, since a signal carries one
	excess, baseline signature.Rate
	explanation      string
}

// next returns the finding after a derivation. Only other signatures replace signatures, because their rules may hide the attack.
func (f finding) next(r *impact.Suggestion) finding {
	next := finding{
		verdict: r.Verdict, signatures: r.SignalSignatures(), excess: rounded(r.Excess), baseline: rounded(r.Baseline), explanation: r.Explanation,
	}
	switch {
	case r.Verdict == signature.Separable:
		return next
	case len(f.signatures) > 0:
		return f
	case r.Verdict == signature.Inseparable:
		if len(r.Proposals) == 1 { // the outcome of two is that of both together
			next.proposals = r.Proposals
		}
		return next
	case len(f.proposals) > 0:
		return f
	case r.Verdict == signature.Doubtful: // without a clean signature, or else it would be separable
		next.verdict = signature.Inseparable
		return next
	case r.Verdict == signature.Surge:
		return next
	}
	return f
}

// rounded keeps three digits of an estimate, because verdicts print a signal's rates in full.
func rounded(r signature.Rate) signature.Rate {
	round := func(v float64) float64 {
		unit := math.Pow10(int(math.Log10(max(v, 100))) - 2)
		return math.Round(v/unit) * unit
	}
	return signature.Rate{Bits: round(r.Bits), Packets: round(r.Packets)}
}

func (f finding) matches() (out []flowspec.Match) {
	for _, s := range f.signatures {
		out = append(out, s.Match)
	}
	return out
}

// differs reports whether two findings call for different rules.
func (f finding) differs(o finding) bool {
	sorted := func(f finding) []flowspec.Match {
		matches := f.matches()
		for _, p := range f.proposals {
			matches = append(matches, p.Matches...)
		}
		return slices.SortedFunc(slices.Values(matches), flowspec.Compare)
	}
	return f.verdict != o.verdict || !slices.EqualFunc(sorted(f), sorted(o), flowspec.Match.Equal)
}

// applies reports whether the finding may change a signal. Flows that show a fraction of the reported rate cannot rule out a filter.
func (f finding) applies(s *attack.Signal) bool {
	seen := f.excess.Plus(f.baseline).Times(4)
	showsAttack := seen.Bits >= s.BitsPerSecond && seen.Packets >= s.PacketsPerSecond
	return len(f.signatures) > 0 || (f.verdict != "" && showsAttack)
}

// apply keeps the vector and the targets, so the signal may be repeated under its sequence number.
func (f finding) apply(s attack.Signal) attack.Signal {
	if !f.applies(&s) {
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
	s.Explanation = strings.ToValidUTF8(text[:min(len(text), attack.MaxExplanation)], "")
	return s
}
