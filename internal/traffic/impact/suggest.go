package impact

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/flow"
	"github.com/tidegate/tidegate/internal/traffic/signature"
)

// currentSamples is the limit on the current samples from which signatures are derived. It is
// enough to derive a match for a vector that is 1.5 % of the attack.
const currentSamples = 3000

// Suggestion holds the rules that were derived for a victim, and information about the samples on
// which they are based.
type Suggestion struct {
	signature.Result
	From, To                 time.Time
	BaselineFrom, BaselineTo time.Time // zero without a baseline
	Notes                    []string
	// Doubtful is true if some signatures match new traffic that may be legitimate.
	Doubtful bool

	baseline *Baseline
	// The field limited holds the matches that a policy would only rate-limit, as signatures. An
	// operator may discard their traffic instead, because they spare the baseline traffic.
	limited []signature.Signature
}

// Derive suggests rules against the victim's latest traffic. It samples a longer period if flow
// records are long, or if the attack is sparse or has paused.
func (m *Session) Derive(ctx context.Context, req *Request, now time.Time) (*Suggestion, error) {
	v := &req.Victim
	end, period, err := m.observer.LatestPeriod(ctx, v, now)
	if err != nil {
		return nil, err
	}
	before, err := m.loadBaseline(ctx, v, end)
	if err != nil {
		return nil, err
	}
	longer := max(time.Minute, 5*period)
	current, err := m.observer.SampleCurrent(ctx, v, end, period, currentSamples)
	switch {
	case errors.Is(err, flow.ErrNoFlows):
	case err != nil:
		return nil, err
	case current.TypicalRecordDuration() > period:
		longer = min(current.TypicalRecordDuration(), BaselinePeriod)
	default:
		r, err := deriveSuggestion(req, before.baseline, current)
		if err != nil {
			return nil, err
		}
		sparseOrPaused := r.Verdict == signature.TooFewSamples || r.Verdict == signature.NoExcess
		if len(req.Previous) > 0 || !sparseOrPaused {
			return r, nil
		}
	}
	current, err = m.observer.SampleCurrent(ctx, v, end, longer, currentSamples)
	if err != nil {
		return nil, err
	}
	return deriveSuggestion(req, before.baseline, current)
}

// deriveSuggestion runs signature.Derive on the baseline, which may be nil, and the current
// samples. It adds notes about the result's limitations.
func deriveSuggestion(req *Request, baseline *Baseline, current *flow.Samples) (*Suggestion, error) {
	r := &Suggestion{From: current.From, To: current.To, baseline: baseline}
	in := signature.Input{
		Line: req.Line(), Routers: req.Routers, Without: req.Without, Services: req.Services, Protected: req.Protected,
		Previous: req.Previous, Proposed: req.Proposed,
	}
	var err error
	in.Current, err = req.Window(current.Records, current.To.Sub(current.From))
	if err != nil {
		return nil, err
	}
	if baseline != nil {
		r.BaselineFrom = baseline.From
		r.BaselineTo = baseline.To
		in.Baseline, err = req.Window(baseline.Records, baseline.Duration)
		if err != nil {
			return nil, err
		}
		if baseline.Learned {
			r.Notes = append(r.Notes, LearnedNote)
		}
	}
	r.Result = signature.Derive(in)
	// signature.Derive only proposes a discard if the traffic may be legitimate. Here the caller
	// has already identified the traffic as an attack, so derive again with the proposed discards
	// as previous matches. They then become signatures if they spare every service.
	if prepared := doubtfulDiscardMatches(&r.Result); len(prepared) > 0 {
		in.Previous = slices.Concat(r.Matches(), prepared)
		if confirmed := signature.Derive(in); confirmed.Coverage > r.Coverage {
			r.Result = confirmed
			r.Doubtful = true
			r.Notes = append(r.Notes, "the rules match new traffic that may be legitimate, and that does not overload the customer")
		}
	}
	r.limited = rateLimitAsSignatures(&r.Result, in)
	if r.Verdict == signature.Separable && len(in.Baseline.Samples) == 0 {
		r.Notes = append(r.Notes, "no traffic from before the attack was seen: the rules exempt common services, but may drop others")
	}
	if r.Verdict == signature.Separable && r.Flooded {
		r.Notes = append(r.Notes, fmt.Sprintf("%.0f %% of the attack cannot be separated from legitimate traffic", 100*(1-r.Coverage)))
	}
	if len(current.Duplicates) > 0 {
		r.Notes = append(r.Notes, flow.DuplicatesNote(current.Duplicates))
	}
	return r, nil
}

// doubtfulDiscardMatches returns the matches that the result proposes to discard for Doubtful
// traffic, or nil if there are none.
func doubtfulDiscardMatches(r *signature.Result) []flowspec.Match {
	if r.Rest != nil {
		r = r.Rest
	}
	if r.Verdict != signature.Doubtful || len(r.Proposals) == 0 || r.Proposals[0].Limit > 0 {
		return nil
	}
	return r.Proposals[0].Matches
}

// rateLimitAsSignatures returns the matches of the result's rate limit as measured signatures, if
// that limit spares the baseline traffic.
func rateLimitAsSignatures(r *signature.Result, in signature.Input) []signature.Signature {
	limited := separableLimitMatches(r)
	if len(limited) == 0 {
		return nil
	}
	in.Previous = slices.Concat(r.Matches(), limited)
	return slices.DeleteFunc(signature.Derive(in).Signatures, func(s signature.Signature) bool {
		return slices.ContainsFunc(r.Matches(), s.Match.Equal)
	})
}
