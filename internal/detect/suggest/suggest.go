// Package suggest derives attack signatures for given targets from a flow store or a capture. It finds when the attack began, chooses the
// baseline and the current period, and hands their samples to package signature. `mitigation suggest` and package refine call it.
package suggest

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/detect/signature"
	"github.com/tidegate/tidegate/internal/flow"
)

const (
	lookBack        = 30 * time.Minute // for the start of the attack
	baselinePeriod  = 10 * time.Minute
	minBaseline     = 10 * time.Second
	currentPeriod   = 10 * time.Second
	baselineSamples = 8000
	currentSamples  = 3000
)

// ErrUnknownRate is returned if the samples cannot be scaled.
var ErrUnknownRate = errors.New("an exporter does not send its sampling rate: configure it on the router or in the flow store")

// Victim is what the cluster knows about the attacked addresses.
type Victim struct {
	Targets  []netip.Prefix           // of one address family
	Exempt   []netip.Prefix           // no rule acts on these, so their traffic is ignored
	Capacity float64                  // bits per second; 0 if unknown
	Without  []flowspec.ComponentType // components that the routers lack
	Reported time.Time                // when the attack was first reported; zero if it was not
}

// Result is a derivation and the data behind it.
type Result struct {
	signature.Result
	From, To                 time.Time
	BaselineFrom, BaselineTo time.Time // zero without a baseline
	Notes                    []string
}

// Analysis follows one attack. It keeps its first baseline, so the attack never becomes part of it. It is not safe for concurrent use.
type Analysis struct {
	Store flow.Sampler

	onset    time.Time
	baseline *flow.Samples
}

// Derive analyses the latest traffic. Previous are the matches in force, which stay while they fit.
func (a *Analysis) Derive(ctx context.Context, v *Victim, previous []flowspec.Match, now time.Time) (*Result, error) {
	end, period, err := a.latest(ctx, v, now)
	if err != nil {
		return nil, err
	}
	if a.baseline == nil {
		if err := a.loadBaseline(ctx, v, end); err != nil {
			return nil, err
		}
	}
	current, err := a.current(ctx, v, end, period)
	switch {
	case errors.Is(err, flow.ErrNoFlows):
		period = max(time.Minute, 5*period)
	case err != nil:
		return nil, err
	case current.Interval() > period:
		period = min(current.Interval(), baselinePeriod)
	default:
		r, err := derive(v, a.baseline, current, previous)
		if err != nil || len(previous) > 0 || r.Verdict != signature.TooFewSamples && r.Verdict != signature.NoExcess {
			return r, err
		}
		period = max(time.Minute, 5*period) // sparse sampling, or a pause between pulses
	}
	if current, err = a.current(ctx, v, end, period); err != nil {
		return nil, err
	}
	return derive(v, a.baseline, current, previous)
}

// latest returns up to when the store has flows, and the shortest period that is worth sampling.
func (a *Analysis) latest(ctx context.Context, v *Victim, now time.Time) (end time.Time, period time.Duration, err error) {
	if _, live := a.Store.(flow.Live); live {
		return now, currentPeriod, nil
	}
	s, err := a.sample(ctx, v, now.Add(-baselinePeriod-time.Minute), now, 1)
	if err != nil {
		return end, 0, err
	}
	return s.To, time.Minute, nil
}

func (a *Analysis) sample(ctx context.Context, v *Victim, from, to time.Time, limit int) (*flow.Samples, error) {
	return a.Store.Sample(ctx, flow.SampleQuery{From: from, To: to, Targets: v.Targets, Limit: limit})
}

// current returns the samples of a period, without the quiet time before the attack.
func (a *Analysis) current(ctx context.Context, v *Victim, end time.Time, period time.Duration) (*flow.Samples, error) {
	return a.sample(ctx, v, a.start(end, period), end, currentSamples)
}

func (a *Analysis) start(end time.Time, period time.Duration) time.Time {
	return end.Add(-max(min(period, end.Sub(a.onset)), time.Second))
}

// loadBaseline finds the start of the attack, which may be long before its report, and samples the traffic before it.
func (a *Analysis) loadBaseline(ctx context.Context, v *Victim, now time.Time) error {
	began := now
	if !v.Reported.IsZero() && v.Reported.Before(now) {
		began = v.Reported
	}
	history, err := a.sample(ctx, v, began.Add(-lookBack), began.Add(min(now.Sub(began), time.Minute)), currentSamples)
	if err != nil {
		return unlessNoFlows(err)
	}
	if a.onset = history.Onset(); !a.onset.IsZero() && a.onset.Before(began) {
		began = a.onset
	}
	end := baselineEnd(history.From, began)
	if end.Sub(history.From) < minBaseline {
		return nil
	}
	baseline, err := a.sample(ctx, v, end.Add(-baselinePeriod), end, baselineSamples)
	if err == nil {
		a.baseline = between(baseline, baseline.From, end) // a store may read whole files
	}
	return unlessNoFlows(err)
}

func unlessNoFlows(err error) error {
	if errors.Is(err, flow.ErrNoFlows) {
		return nil
	}
	return err
}

// baselineEnd leaves a gap for an attack that ramps up, as far as the history allows.
func baselineEnd(historyFrom, began time.Time) time.Time {
	return began.Add(-min(began.Sub(historyFrom)/4, 2*time.Minute))
}

// between returns the samples of a part of the period.
func between(s *flow.Samples, from, to time.Time) *flow.Samples {
	if to.After(s.To) {
		to = s.To
	}
	return &flow.Samples{From: from, To: to, Records: slices.DeleteFunc(slices.Clone(s.Records), func(r flow.Record) bool {
		return r.Time.Before(from) && from.After(s.From) || !r.Time.Before(to) && to.Before(s.To)
	})}
}

func derive(v *Victim, baseline, current *flow.Samples, previous []flowspec.Match) (r *Result, err error) {
	r = &Result{From: current.From, To: current.To}
	in := signature.Input{Line: signature.Line{Capacity: signature.Rate{Bits: v.Capacity}}, Without: v.Without, Previous: previous}
	if in.Current, err = v.window(current.Records, current.To.Sub(current.From)); err != nil {
		return nil, err
	}
	if baseline != nil {
		r.BaselineFrom, r.BaselineTo = baseline.From, baseline.To
		if in.Baseline, err = v.window(usual(baseline)); err != nil {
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

// usual returns a baseline without earlier floods, which would pass for legitimate traffic, and the time that is left.
func usual(s *flow.Samples) ([]flow.Record, time.Duration) {
	const floodFactor, minRecords = 5, 200
	period := s.To.Sub(s.From)
	n := max(int(period/max(currentPeriod, s.Interval())), 1)
	bins, records := s.Bins(n), make([]int, n)
	for i := range s.Records {
		records[s.BinOf(&s.Records[i], n)]++
	}
	var volumes []float64
	for _, b := range bins {
		if b.Volume > 0 {
			volumes = append(volumes, b.Volume)
		}
	}
	slices.Sort(volumes)
	flood := func(i int) bool {
		return records[i] >= minRecords && bins[i].Volume > floodFactor*volumes[len(volumes)/2]
	}
	left, dropped := n, make([]bool, n)
	for i := range n {
		if dropped[i] = flood(i) || i > 0 && flood(i-1) || i+1 < n && flood(i+1); dropped[i] {
			left--
		}
	}
	if left < n/2 {
		return s.Records, period
	}
	return slices.DeleteFunc(slices.Clone(s.Records), func(r flow.Record) bool { return dropped[s.BinOf(&r, n)] }), period * time.Duration(left) / time.Duration(n)
}

func (v *Victim) window(records []flow.Record, period time.Duration) (signature.Window, error) {
	w := signature.Window{Seconds: period.Seconds(), Samples: make([]signature.Sample, 0, len(records))}
	for i := range records {
		r := &records[i]
		if r.Rate == 0 || contains(v.Exempt, r.Destination) {
			continue
		}
		s := signature.FromRecord(signature.Record{
			Source: r.Source, Destination: r.Destination, Protocol: r.Protocol, TCPFlags: r.TCPFlags,
			SourcePort: r.SourcePort, DestinationPort: r.DestinationPort, Fragment: r.Fragment, FragmentKnown: r.FragmentKnown,
			Packets: r.Packets, Bytes: r.Bytes, Rate: r.Rate,
		})
		if s.Packets *= r.Weight; r.Duration > period {
			s.Packets *= float64(period) / float64(r.Duration)
		}
		s.Forwarded, s.Dropped = r.Status == flow.Forwarded, r.Status == flow.Dropped
		w.Samples = append(w.Samples, s)
	}
	return w, checkRates(records)
}

// checkRates tolerates a few records without a sampling rate, such as those before an exporter's first options data.
func checkRates(records []flow.Record) error {
	unknown := 0
	for i := range records {
		if records[i].Rate == 0 {
			unknown++
		}
	}
	if 10*unknown > len(records) {
		return ErrUnknownRate
	}
	return nil
}

func contains(prefixes []netip.Prefix, a netip.Addr) bool {
	return slices.ContainsFunc(prefixes, func(p netip.Prefix) bool { return p.Contains(a) })
}
