package impact

import (
	"slices"

	"github.com/tidegate/tidegate/internal/flow"
	"github.com/tidegate/tidegate/internal/traffic/signature"
)

// SuggestFromCapture derives signatures from a capture file. The baseline comes from the file at
// baselinePath, or else from the part of the capture before the attack. Without either, common
// services are assumed.
func SuggestFromCapture(req *Request, path, baselinePath string) (*Suggestion, error) {
	t, err := FromCapture(&req.Victim, path, baselinePath)
	if err != nil {
		return nil, err
	}
	baseline := t.Baseline
	if baseline == nil {
		baseline = &Baseline{Duration: BaselinePeriod}
	}
	t.Current.Records = slices.DeleteFunc(t.Current.Records, func(r flow.Record) bool { return r.Unknown != 0 })
	r, err := deriveSuggestion(req, baseline, t.Current)
	if err != nil {
		return nil, err
	}
	r.Notes = append(r.Notes, t.Notes...)
	if t.Baseline == nil {
		// Without a baseline, the excess includes the legitimate traffic, so only traffic that
		// dominates the capture gets a rule.
		const dominant = 0.1
		r.Proposals = nil
		r.Rest = nil
		r.Signatures = slices.DeleteFunc(r.Signatures, func(s signature.Signature) bool { return s.Share < dominant })
		if len(r.Signatures) == 0 && r.Verdict != signature.TooFewSamples {
			r.Verdict = signature.NoBaseline
			r.Explanation = "Without a baseline, this traffic cannot be distinguished from legitimate traffic."
		}
		r.Notes = append(r.Notes, "the capture shows no start of an attack, so rules can only match its dominant traffic, "+
			"which may be legitimate: add a capture of normal traffic with --baseline")
	}
	return r, nil
}
