package impact

import (
	"context"
	"errors"
	"time"

	"github.com/tidegate/tidegate/internal/flow"
)

const (
	// BaselinePeriod is the longest baseline. It also bounds how far back the current traffic is sampled.
	BaselinePeriod = 10 * time.Minute
	// lookBack is how long before its first report the start of an attack is looked for.
	lookBack = 30 * time.Minute
	// ramp is how long before it shows an attack may have begun.
	ramp = 2 * time.Minute
	// minBaseline is the shortest history that shows anything of a target's services.
	minBaseline = 10 * time.Second
	// currentPeriod is short enough to follow a changing attack, and has 40 samples of 4 kpps at 1:1000.
	currentPeriod = 10 * time.Second
	// baselineSamples shows a service with a thousandth of the packets.
	baselineSamples = 8000
	// historySamples is enough to see a rise to twice the usual traffic.
	historySamples = 3000
)

// Observer chooses the periods in which one victim's traffic is sampled. It is not safe for concurrent use.
type Observer struct {
	Store flow.Sampler

	onset time.Time // of the attack; zero if the flows show none
}

// Latest returns up to when the store has flows, and the shortest period that is worth sampling.
func (o *Observer) Latest(ctx context.Context, v *Victim, now time.Time) (end time.Time, period time.Duration, err error) {
	if _, live := o.Store.(flow.Live); live {
		return now, currentPeriod, nil
	}
	s, err := o.sample(ctx, v, now.Add(-BaselinePeriod-time.Minute), now, 1)
	if err != nil {
		return end, 0, err
	}
	return s.To, time.Minute, nil
}

// Current returns at most limit samples of a period, without the quiet time before the attack.
func (o *Observer) Current(ctx context.Context, v *Victim, end time.Time, period time.Duration, limit int) (*flow.Samples, error) {
	period = max(min(period, end.Sub(o.onset)), time.Second)
	return o.sample(ctx, v, end.Add(-period), end, limit)
}

// Baseline samples the traffic before the attack. If the store has nothing from that time, it returns what its detector has learned, or nil.
func (o *Observer) Baseline(ctx context.Context, v *Victim, now time.Time) (*Baseline, error) {
	end, err := o.baselineEnd(ctx, v, now)
	if err != nil {
		return nil, err
	}
	return o.baselineUntil(ctx, v, end, baselineSamples)
}

// baselineEnd finds the start of the attack, which may be long before its report. It is zero if the store has too little from before the attack.
func (o *Observer) baselineEnd(ctx context.Context, v *Victim, now time.Time) (time.Time, error) {
	began := now
	if !v.Reported.IsZero() && v.Reported.Before(now) {
		began = v.Reported
	}
	history, err := o.sample(ctx, v, began.Add(-lookBack), began.Add(min(now.Sub(began), time.Minute)), historySamples)
	if err != nil {
		return time.Time{}, unlessNoFlows(err)
	}
	o.onset = onsetOf(history)
	if !o.onset.IsZero() && o.onset.Before(began) {
		began = o.onset
	}
	end := beforeRamp(history.From, began)
	if end.Sub(history.From) < minBaseline {
		return time.Time{}, nil
	}
	return end, nil
}

// onsetOf is flow.Samples.Onset, unless so few records are missing before it that the history may begin with a lull by chance.
func onsetOf(s *flow.Samples) time.Time {
	const minExpected = 40 // of which chance leaves half or less once in 2,500 times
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

// beforeRamp leaves a gap for an attack that ramps up, as far as the history allows.
func beforeRamp(historyFrom, began time.Time) time.Time {
	return began.Add(-min(began.Sub(historyFrom)/4, ramp))
}

// baselineUntil samples the traffic before a time. Without a time, it returns what the store's detector has learned, or nil.
func (o *Observer) baselineUntil(ctx context.Context, v *Victim, end time.Time, limit int) (*Baseline, error) {
	if end.IsZero() {
		return o.learned(ctx, v)
	}
	s, err := o.sample(ctx, v, end.Add(-BaselinePeriod), end, limit)
	if err != nil {
		return nil, unlessNoFlows(err)
	}
	s = between(s, s.From, end) // a store may read whole files
	return newBaseline(s, func(from, to time.Time) bool { return o.silent(ctx, v, from, to) }), nil
}

// silent reports whether the victim's exporters sent nothing in a period, to whatever destination.
func (o *Observer) silent(ctx context.Context, v *Victim, from, to time.Time) bool {
	s, err := o.sample(ctx, v, from, to, 1)
	if err != nil {
		return errors.Is(err, flow.ErrNoFlows)
	}
	return len(s.Silent) > 0
}

func (o *Observer) sample(ctx context.Context, v *Victim, from, to time.Time, limit int) (*flow.Samples, error) {
	return o.Store.Sample(ctx, flow.SampleQuery{From: from, To: to, Targets: v.Targets, Limit: limit})
}

func unlessNoFlows(err error) error {
	if errors.Is(err, flow.ErrNoFlows) {
		return nil
	}
	return err
}
