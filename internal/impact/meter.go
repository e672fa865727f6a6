package impact

import (
	"context"
	"errors"
	"time"

	"github.com/tidegate/tidegate/internal/detect/signature"
	"github.com/tidegate/tidegate/internal/flow"
)

// meterSamples gives a share to within 3 points.
const meterSamples = 1500

// Meter measures announced rules against the traffic to one victim. It keeps its baseline, which may expire in the store while the attack
// lasts. It is not safe for concurrent use.
type Meter struct {
	observer   Observer
	legitimate *signature.Legitimate
	sampling   float64 // the baseline's highest sampling rate
}

// NewMeter returns a meter without a baseline.
func NewMeter(store flow.Sampler) *Meter { return &Meter{observer: Observer{Store: store}} }

// Measurement is an effect and the data behind it.
type Measurement struct {
	signature.Effect
	To       time.Time
	Baseline bool
	Settled  bool     // all samples were taken while routers had the rules
	Silent   []string // exporters
	Gaps     float64  // flow.Samples.Lost
	Missing  bool     // most of the legitimate traffic that the rules pass is absent

	current *flow.Samples
}

// Measure samples the latest traffic: 10 seconds, or more if the attack is sparse, pauses, or is exported in long flows.
func (m *Meter) Measure(ctx context.Context, v *Victim, rules Rules, now time.Time) (*Measurement, error) {
	end, period, err := m.observer.Latest(ctx, v, now)
	if err != nil {
		return nil, err
	}
	if m.legitimate == nil {
		b, err := m.observer.Baseline(ctx, v, end)
		if err != nil {
			return nil, err
		}
		if err := m.learn(v, b); err != nil {
			return nil, err
		}
	}
	return m.measureLatest(ctx, v, rules, end, period)
}

// learn takes a baseline, which may be nil.
func (m *Meter) learn(v *Victim, b *Baseline) error {
	if b == nil {
		return nil
	}
	w, err := v.Window(b.Records, b.Duration)
	if err != nil {
		return err
	}
	for i := range b.Records {
		m.sampling = max(m.sampling, float64(b.Records[i].Rate))
	}
	m.legitimate = signature.NewLegitimate(w, v.Targets[0].Addr())
	return nil
}

func (m *Meter) measureLatest(ctx context.Context, v *Victim, rules Rules, end time.Time, period time.Duration) (*Measurement, error) {
	longer := max(time.Minute, 5*period)
	current, err := m.observer.Current(ctx, v, end, period, meterSamples)
	switch {
	case errors.Is(err, flow.ErrNoFlows):
	case err != nil:
		return nil, err
	case hasLongFlows(current, period) || hasFewLargeRecords(current, period):
		longer = min(max(longer, current.Interval()), BaselinePeriod)
	default:
		out, err := m.measure(ctx, v, rules, current)
		if err != nil || out.Conclusive() {
			return out, err
		}
		if !out.Baseline && len(current.Records) > 0 {
			return out, nil
		}
	}
	current, err = m.observer.Current(ctx, v, end, longer, meterSamples)
	if err != nil {
		return nil, err
	}
	return m.measure(ctx, v, rules, current)
}

// hasLongFlows reports whether records that outlast a period have a noticeable part of the traffic.
func hasLongFlows(s *flow.Samples, period time.Duration) bool {
	var long, all float64
	for i := range s.Records {
		r := &s.Records[i]
		all += r.Volume()
		if r.Duration > period+period/5 {
			long += r.Volume()
		}
	}
	return long > all/50
}

// hasFewLargeRecords reports whether most traffic is in a few records that each last a good part of a period. The period then holds one or
// two records of each flow by chance, which halves or doubles the rate.
func hasFewLargeRecords(s *flow.Samples, period time.Duration) bool {
	// With more records the errors cancel, and a record of fewer packets is no long flow.
	const fewRecords, manyPackets = 50, 50
	var large, all float64
	records := 0
	for i := range s.Records {
		r := &s.Records[i]
		all += r.Volume()
		if r.Duration > period/4 && r.Packets >= manyPackets {
			large += r.Volume()
			records++
		}
	}
	return records < fewRecords && large > all/2
}

func (m *Meter) measure(ctx context.Context, v *Victim, rules Rules, current *flow.Samples) (*Measurement, error) {
	const installed = 5 * time.Second // after its announcement, a rule is taken to be in force
	out := &Measurement{
		To: current.To, Baseline: m.legitimate != nil, Silent: current.Silent, Gaps: current.Lost, current: current,
		Settled: current.From.Add(-current.Interval()).After(rules.Since.Add(installed)),
	}
	window := func(s *flow.Samples) (signature.Window, error) {
		for i := range s.Records {
			r := &s.Records[i]
			beforeRules := !out.Settled || r.Time.Add(-r.Duration).Before(rules.Since)
			if r.Status == flow.Forwarded && beforeRules {
				r.Status = 0
			}
		}
		return v.Window(s.Records, s.To.Sub(s.From))
	}
	w, err := window(current)
	if err != nil {
		return nil, err
	}
	var load signature.Window
	if len(rules.Shared) > 0 {
		shared, err := m.observer.sample(ctx, &Victim{Targets: rules.Shared}, current.From, current.To, meterSamples)
		if err != nil {
			return nil, err
		}
		out.Gaps = max(out.Gaps, shared.Lost)
		load, err = window(shared)
		if err != nil {
			return nil, err
		}
	}
	out.Effect = signature.Measure(m.legitimate, w, load, rules.Rules)
	const minExpected = 30 // samples
	out.Missing = out.Kept.Packets*w.Seconds > minExpected*m.sampling && out.Total.Packets < out.Kept.Packets/10
	return out, nil
}
