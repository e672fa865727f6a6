package impact

import (
	"context"
	"time"

	"github.com/tidegate/tidegate/internal/flow"
)

// shortestStep is how much of a step the store must cover. In less time, one late datagram changes the rate by much.
const shortestStep = 2 * time.Second

// Chart is a victim's traffic over time.
type Chart struct {
	Steps []ChartStep // in order; a step without samples is left out
	// Final is up to when the steps will not change. The next chart begins there.
	Final time.Time
	// Unusual are the samples before Final that are neither usual traffic nor from one of its sources. They need a baseline.
	Unusual []flow.Record
}

// ChartStep is the mean of one step, in bits per second, from that step's own samples.
type ChartStep struct {
	At      time.Time
	Offered float64
	Passed  float64 // with the given rules, whether or not they were in force then
}

// Chart samples the traffic from a time on. With long flow records it ends one active timeout early: later traffic is not exported yet.
func (m *Session) Chart(ctx context.Context, v *Victim, rules Rules, from, now time.Time, step time.Duration) (*Chart, error) {
	out := &Chart{Final: from}
	limit := min(meterSamples*int(now.Sub(from)/step+1), baselineSamples)
	s, err := m.observer.sample(ctx, v, from, now, limit)
	if err != nil {
		return out, unlessNoFlows(err)
	}
	if err := checkRates(s.Records); err != nil {
		return nil, err
	}
	policed := s
	if len(rules.Shared) > 0 {
		policed, err = m.observer.sample(ctx, &Victim{Targets: rules.Shared}, from, now, limit)
		if err != nil {
			return nil, err
		}
	}
	exported := s.To.Add(-s.Interval())
	for at := from; exported.Sub(at) >= shortestStep; at = at.Add(step) {
		end := at.Add(min(step, exported.Sub(at)))
		if end.Sub(at) == step {
			out.Final = end
		}
		if at.Before(s.From) {
			continue
		}
		if one := v.chartStep(during(s, at, end), v.policersOf(rules.Rules, during(policed, at, end)), rules); one.Offered > 0 {
			out.Steps = append(out.Steps, one)
		}
	}
	out.Unusual = m.unusual(v, between(s, from, out.Final))
	return out, nil
}

func (v *Victim) chartStep(s *flow.Samples, p *policers, rules Rules) ChartStep {
	out := ChartStep{At: s.From}
	for i := range s.Records {
		r := &s.Records[i]
		bits := v.rateOf(r, s.To.Sub(s.From)).Bits
		out.Offered += bits
		out.Passed += bits * p.passed(r, rules)
	}
	return out
}

// during returns the traffic of a period. A long flow counts with the part of its duration that lies within it.
func during(s *flow.Samples, from, to time.Time) *flow.Samples {
	out := &flow.Samples{From: from, To: to}
	for _, r := range s.Records {
		end := r.Time.Sub(from)
		start := end - r.Duration
		if end < 0 || start >= to.Sub(from) {
			continue
		}
		if r.Duration > 0 {
			r.Weight *= float64(min(end, to.Sub(from))-max(start, 0)) / float64(r.Duration)
			r.Time = r.Time.Add(-r.Duration)
			r.Duration = 0
		}
		out.Records = append(out.Records, r)
	}
	return out
}

// unusual returns the records of the classes that have grown, without those from the baseline's sources.
func (m *Session) unusual(v *Victim, s *flow.Samples) []flow.Record {
	const mostlyNew = 0.8 // at most a fifth of such a class is from legitimate clients
	before := m.shared.Load()
	if before == nil {
		return nil
	}
	if m.classes == nil {
		m.classes = v.newClassifier(before.baseline)
	}
	if before.onset.After(s.From) {
		s = between(s, before.onset, s.To)
	}
	growth := m.classes.growth(v, s)
	var out []flow.Record
	for i := range s.Records {
		r := &s.Records[i]
		if growth[m.classes.classOf(r)] > mostlyNew && !m.classes.sources[r.Source] && !v.ignores(r.Destination) {
			out = append(out, *r)
		}
	}
	return out
}
