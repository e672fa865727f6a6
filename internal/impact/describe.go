package impact

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/tidegate/tidegate/internal/detect/signature"
	"github.com/tidegate/tidegate/internal/flow"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// Describer is a Meter that also says what the traffic consists of. It is not safe for concurrent use.
type Describer struct {
	meter Meter
	usual *composition // nil without a baseline
}

// NewDescriber returns a describer without a baseline.
func NewDescriber(store flow.Sampler) *Describer { return &Describer{meter: *NewMeter(store)} }

// Description is a measurement with the traffic's composition and what each service gets.
type Description struct {
	*Measurement
	From        time.Time
	Composition []*pb.Breakdown
	Deliveries  []*pb.Delivery // the largest services first; none without a sufficient baseline
}

// Describe samples the latest traffic. Beside are the rules on the rest of the customer's space, which shares the victim's line.
func (d *Describer) Describe(ctx context.Context, v *Victim, rules Rules, beside []signature.Rule, now time.Time) (*Description, error) {
	end, period, err := d.meter.observer.Latest(ctx, v, now)
	if err != nil {
		return nil, err
	}
	if err := d.learn(ctx, v, end); err != nil {
		return nil, err
	}
	m, err := d.meter.measureLatest(ctx, v, rules, end, period)
	if err != nil {
		return nil, err
	}
	out := &Description{Measurement: m, From: m.current.From}
	out.Composition = v.compose(m.current.Records, m.To.Sub(out.From)).beside(d.usual)
	if !m.Baseline || m.Thin {
		return out, nil
	}
	line := v.Line()
	line.Elsewhere, err = d.elsewhere(ctx, v, beside, m.current)
	if err != nil {
		return nil, err
	}
	for _, s := range m.Outcome(line).Services {
		out.Deliveries = append(out.Deliveries, &pb.Delivery{
			Service: ServiceName(s.Service), BitsPerSecond: s.Usual.Bits, WithRules: s.With, WithoutRules: s.Without,
		})
	}
	harm := func(s *pb.Delivery) float64 { return max(s.GetWithoutRules()-s.GetWithRules(), 0) }
	slices.SortStableFunc(out.Deliveries, func(a, b *pb.Delivery) int {
		return cmp.Or(cmp.Compare(harm(b), harm(a)), cmp.Compare(b.GetBitsPerSecond(), a.GetBitsPerSecond()))
	})
	out.Deliveries = out.Deliveries[:min(len(out.Deliveries), maxDeliveries)]
	return out, nil
}

// learn looks for a baseline until it has one.
func (d *Describer) learn(ctx context.Context, v *Victim, end time.Time) error {
	if d.usual != nil {
		return nil
	}
	b, err := d.meter.observer.Baseline(ctx, v, end)
	if err != nil || b == nil {
		return err
	}
	if err := d.meter.learn(v, b); err != nil {
		return err
	}
	d.usual = v.compose(b.Records, b.Duration)
	return nil
}

// elsewhere is what the rules leave of the traffic to the customer's other addresses, in the period of some samples.
func (d *Describer) elsewhere(ctx context.Context, v *Victim, rules []signature.Rule, period *flow.Samples) (signature.Rate, error) {
	neighbours := v.neighbours()
	if neighbours == nil {
		return signature.Rate{}, nil
	}
	s, err := d.meter.observer.sample(ctx, neighbours, period.From, period.To, meterSamples)
	if err != nil {
		return signature.Rate{}, unlessNoFlows(err)
	}
	w, err := neighbours.planned(s)
	return signature.Measure(nil, w, signature.Window{}, rules).Passing, err
}

// Past returns the victim's bit rate in at most n steps from a time on. It is negative in steps that the store does not cover.
func (d *Describer) Past(ctx context.Context, v *Victim, from time.Time, step time.Duration, n int) ([]float64, error) {
	s, err := d.meter.observer.sample(ctx, v, from, from.Add(step*time.Duration(n)), baselineSamples)
	if err != nil {
		return nil, unlessNoFlows(err)
	}
	if err := checkRates(s.Records); err != nil {
		return nil, err
	}
	rates := make([]float64, n)
	for i := range s.Records {
		r := &s.Records[i]
		last := int(r.Time.Sub(from) / step)
		steps := max(int(r.Duration/step), 1) // a long flow is spread over its duration
		bits := v.rateOf(r, max(step, r.Duration)).Bits * float64(max(step, r.Duration)) / float64(step*time.Duration(steps))
		for at := max(last-steps+1, 0); at <= min(last, n-1); at++ {
			rates[at] += bits
		}
	}
	for i := range rates {
		begins := from.Add(step * time.Duration(i))
		if begins.Before(s.From) || begins.Add(step).After(s.To) {
			rates[i] = -1
		}
	}
	return rates, nil
}
