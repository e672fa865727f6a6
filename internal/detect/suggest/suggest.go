// Package suggest derives attack signatures for given targets from a flow store or a capture. Package impact chooses the samples, and package
// signature searches them. `mitigation suggest` and package refine call it.
package suggest

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/detect/signature"
	"github.com/tidegate/tidegate/internal/flow"
	"github.com/tidegate/tidegate/internal/impact"
)

// currentSamples shows the shape of a vector that is 1.5 % of the attack.
const currentSamples = 3000

// Result is a derivation and the data behind it.
type Result struct {
	signature.Result
	From, To                 time.Time
	BaselineFrom, BaselineTo time.Time // zero without a baseline
	Notes                    []string
}

// Analysis follows one attack. It keeps its first baseline, so the attack never becomes part of it. It is not safe for concurrent use.
type Analysis struct {
	observer impact.Observer
	baseline *impact.Baseline
}

// NewAnalysis returns an analysis without a baseline.
func NewAnalysis(store flow.Sampler) *Analysis {
	return &Analysis{observer: impact.Observer{Store: store}}
}

// Derive analyses the latest traffic. Previous are the matches in force, which stay while they fit.
func (a *Analysis) Derive(ctx context.Context, v *impact.Victim, previous []flowspec.Match, now time.Time) (*Result, error) {
	end, period, err := a.observer.Latest(ctx, v, now)
	if err != nil {
		return nil, err
	}
	if a.baseline == nil {
		a.baseline, err = a.observer.Baseline(ctx, v, end)
		if err != nil {
			return nil, err
		}
	}
	longer := max(time.Minute, 5*period)
	current, err := a.observer.Current(ctx, v, end, period, currentSamples)
	switch {
	case errors.Is(err, flow.ErrNoFlows):
	case err != nil:
		return nil, err
	case current.Interval() > period:
		longer = min(current.Interval(), impact.BaselinePeriod)
	default:
		r, err := derive(v, a.baseline, current, previous)
		if err != nil {
			return nil, err
		}
		sparseOrPaused := r.Verdict == signature.TooFewSamples || r.Verdict == signature.NoExcess
		if len(previous) > 0 || !sparseOrPaused {
			return r, nil
		}
	}
	current, err = a.observer.Current(ctx, v, end, longer, currentSamples)
	if err != nil {
		return nil, err
	}
	return derive(v, a.baseline, current, previous)
}

func derive(v *impact.Victim, baseline *impact.Baseline, current *flow.Samples, previous []flowspec.Match) (r *Result, err error) {
	r = &Result{From: current.From, To: current.To}
	in := signature.Input{Line: signature.Line{Capacity: signature.Rate{Bits: v.Capacity}}, Without: v.Without, Previous: previous}
	if in.Current, err = v.Window(current.Records, current.To.Sub(current.From)); err != nil {
		return nil, err
	}
	if baseline != nil {
		r.BaselineFrom, r.BaselineTo = baseline.From, baseline.To
		if in.Baseline, err = v.Window(baseline.Records, baseline.Duration); err != nil {
			return nil, err
		}
	}
	r.Result = signature.Derive(in)
	if r.Verdict == signature.Separable && len(in.Baseline.Samples) == 0 {
		r.Notes = append(r.Notes, "no traffic from before the attack was seen: common services are assumed and spared, others may be hit")
	}
	if r.Verdict == signature.Separable && r.Flooded {
		r.Notes = append(r.Notes, fmt.Sprintf("%.0f %% of the attack cannot be separated from legitimate traffic", 100*(1-r.Coverage)))
	}
	if len(current.Duplicates) > 0 {
		r.Notes = append(r.Notes, flow.DuplicatesNote(current.Duplicates))
	}
	return r, nil
}
