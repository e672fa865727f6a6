package impact

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/tidegate/tidegate/internal/flow"
)

const (
	// BaselinePeriod is the maximum length of a sampled baseline. It also bounds how far back the
	// current traffic is sampled.
	BaselinePeriod = 10 * time.Minute
	// onsetSearchPeriod is how far before an attack's first report the search for its start
	// reaches.
	onsetSearchPeriod = 30 * time.Minute
	// rampUpPeriod is how long an attack may have been ramping up before it became visible.
	rampUpPeriod = 2 * time.Minute
	// minBaselinePeriod is the shortest history that is useful as a baseline.
	minBaselinePeriod = 10 * time.Second
	// currentPeriod is the default period over which the current traffic is sampled. It is short
	// enough to follow a changing attack, and yields 40 samples of 4 kpps at a sampling rate of
	// 1:1000.
	currentPeriod = 10 * time.Second
	// baselineSamples is the sample limit for a baseline. It is enough to reveal a service with a
	// thousandth of the packets.
	baselineSamples = 8000
	// historySamples is the sample limit in the search for an attack's start. It is enough to
	// detect a rise to twice the normal traffic.
	historySamples = 3000
)

// Observer chooses the periods in which one victim's traffic is sampled. It is not safe for
// concurrent use.
type Observer struct {
	Store flow.Sampler

	// onset is the start of the attack. It is zero if the flows show no steep rise.
	onset time.Time

	// end and gaps describe a store that is not live, as of the last call of LatestPeriod.
	end  time.Time
	gaps []flow.Gap
	// overdue is true if such a store should have later flows than it has.
	overdue bool
	// stalled is true if such a store is overdue and has gained no flows since the call before. A
	// store that merely lags behind is still usable.
	stalled bool
}

// LatestPeriod returns the time up to which the store has flows, and the shortest period that is worth
// sampling.
func (o *Observer) LatestPeriod(ctx context.Context, v *Victim, now time.Time) (end time.Time, period time.Duration, err error) {
	if _, live := o.Store.(flow.Live); live {
		return now, currentPeriod, nil
	}
	s, err := o.Store.Sample(ctx, flow.SampleQuery{From: now.Add(-BaselinePeriod - time.Minute), To: now, Targets: v.Targets, Limit: 1, WithGaps: true})
	if err != nil {
		return end, 0, err
	}
	o.stalled = s.Overdue && s.To.Equal(o.end)
	o.overdue = s.Overdue
	o.end = s.To
	o.gaps = s.Gaps
	return s.To, time.Minute, nil
}

// latestUnlessStalled is like LatestPeriod, but returns flow.ErrNoFlows if the export has stopped.
// Repeated measurements would otherwise take the last flows for the current traffic.
func (o *Observer) latestUnlessStalled(ctx context.Context, v *Victim, now time.Time) (end time.Time, period time.Duration, err error) {
	end, period, err = o.LatestPeriod(ctx, v, now)
	if err == nil && o.stalled {
		return time.Time{}, 0, flow.ErrNoFlows
	}
	return end, period, err
}

// CurrentPeriod is like LatestPeriod, but returns flow.ErrNoFlows if the store is overdue and its
// latest flows are more than one period old. It is for single measurements, which have no earlier
// call by which to tell a stopped export from a store that lags behind.
func (o *Observer) CurrentPeriod(ctx context.Context, v *Victim, now time.Time) (end time.Time, period time.Duration, err error) {
	end, period, err = o.LatestPeriod(ctx, v, now)
	if err == nil && o.overdue && now.Sub(end) > period {
		return time.Time{}, 0, flow.ErrNoFlows
	}
	return end, period, err
}

// SampleCurrent returns samples, up to the given limit, from the period that ends at the given time. It
// shortens the period to exclude the time before the attack began.
func (o *Observer) SampleCurrent(ctx context.Context, v *Victim, end time.Time, period time.Duration, limit int) (*flow.Samples, error) {
	period = max(min(period, end.Sub(o.onset)), time.Second)
	return o.sample(ctx, v, end.Add(-period), end, limit)
}

// Baseline samples the traffic before the attack. If the store has too little data from that time,
// it returns the baseline that the store's detector has learned, or nil.
func (o *Observer) Baseline(ctx context.Context, v *Victim, now time.Time) (*Baseline, error) {
	end, err := o.baselineEnd(ctx, v, now)
	if err != nil {
		return nil, err
	}
	return o.baselineUntil(ctx, v, end, baselineSamples)
}

// baselineEnd returns the time at which the baseline should end: shortly before the start of the
// attack, which may be long before its report. It also sets o.onset. It returns the zero time if
// the store has too little data from before the attack.
func (o *Observer) baselineEnd(ctx context.Context, v *Victim, now time.Time) (time.Time, error) {
	began := now
	if !v.Reported.IsZero() && v.Reported.Before(now) {
		began = v.Reported
	}
	history, err := o.sample(ctx, v, began.Add(-onsetSearchPeriod), began.Add(min(now.Sub(began), time.Minute)), historySamples)
	if err != nil {
		return time.Time{}, ignoreNoFlows(err)
	}
	o.onset = significantOnset(history)
	if !o.onset.IsZero() && o.onset.Before(began) {
		began = o.onset
	}
	end := timeBeforeRampUp(history.From, began)
	if end.Sub(history.From) < minBaselinePeriod {
		return time.Time{}, nil
	}
	return end, nil
}

// significantOnset returns s.Onset, or the zero time if so few records are expected before the
// onset that the lull may be due to chance.
func significantOnset(s *flow.Samples) time.Time {
	// If 40 records are expected, the chance of seeing only half as many or fewer is one in 2,500.
	const minExpected = 40
	onset := s.Onset()
	after := 0
	for i := range s.Records {
		if !s.Records[i].Time.Before(onset) {
			after++
		}
	}
	if onset.IsZero() || float64(after)*onset.Sub(s.From).Seconds() < minExpected*s.To.Sub(onset).Seconds() {
		return time.Time{}
	}
	return onset
}

// timeBeforeRampUp returns the time at which a baseline should end so that it excludes the ramp-up
// of an attack. The result is rampUpPeriod before the start of the attack (the argument began), but
// at most a quarter of the available history is given up.
func timeBeforeRampUp(historyFrom, began time.Time) time.Time {
	return began.Add(-min(began.Sub(historyFrom)/4, rampUpPeriod))
}

// baselineUntil samples a baseline that ends at the given time. If that time is zero, it returns
// the baseline that the store's detector has learned. It returns nil if there are no flows.
func (o *Observer) baselineUntil(ctx context.Context, v *Victim, end time.Time, limit int) (*Baseline, error) {
	if end.IsZero() {
		return o.learnedBaseline(ctx, v)
	}
	s, err := o.sample(ctx, v, end.Add(-BaselinePeriod), end, limit)
	if err != nil {
		return nil, ignoreNoFlows(err)
	}
	s = samplesBetween(s, s.From, end) // A store may read whole files, and so return records after end.
	return newBaseline(s, func(from, to time.Time) bool { return o.exportersSilent(ctx, v, from, to) }), nil
}

// exportersSilent reports whether the store has no flows for the period, or lists an exporter as
// silent during it.
func (o *Observer) exportersSilent(ctx context.Context, v *Victim, from, to time.Time) bool {
	s, err := o.sample(ctx, v, from, to, 1)
	if err != nil {
		return errors.Is(err, flow.ErrNoFlows)
	}
	return len(s.Silent) > 0
}

// sample queries the store, and lists the exporters with a known gap in the period as silent.
func (o *Observer) sample(ctx context.Context, v *Victim, from, to time.Time, limit int) (*flow.Samples, error) {
	return o.query(ctx, flow.SampleQuery{From: from, To: to, Targets: v.Targets, Limit: limit})
}

// query runs q, and adds the exporters whose known gaps affect the result to its silent ones.
func (o *Observer) query(ctx context.Context, q flow.SampleQuery) (*flow.Samples, error) {
	s, err := o.Store.Sample(ctx, q)
	if err != nil {
		return nil, err
	}
	for _, gap := range o.gaps {
		if gap.Affects(s) && !slices.Contains(s.Silent, gap.Exporter) {
			s.Silent = append(s.Silent, gap.Exporter)
		}
	}
	return s, nil
}

func ignoreNoFlows(err error) error {
	if errors.Is(err, flow.ErrNoFlows) {
		return nil
	}
	return err
}
