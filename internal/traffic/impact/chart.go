package impact

import (
	"context"
	"time"

	"github.com/tidegate/tidegate/internal/flow"
)

// minStepCoverage is the shortest time within a chart step for which the flow store must have data.
// Over a shorter time, one late flow datagram would change the rate too much.
const minStepCoverage = 2 * time.Second

// Chart describes a victim's traffic over time.
type Chart struct {
	// Steps is in chronological order, and omits steps without samples.
	Steps []ChartStep
	// Final is the time up to which the steps will no longer change. The next chart should begin at
	// this time.
	Final time.Time
	// Unusual holds the flow records before the time Final that probably belong to the attack:
	// their traffic class is mostly new compared with the baseline, and their source is not in the
	// baseline. It is empty if there is no baseline.
	Unusual []flow.Record
}

// ChartStep holds the mean rates of one time step, in bits per second, computed from that step's
// samples alone.
type ChartStep struct {
	At      time.Time
	Offered float64
	// Passed is the rate that the given rules pass, whether or not they were active at that time.
	Passed float64
}

// Chart returns the victim's traffic between the two given times, in steps of the given length.
// With long flow records, the chart ends one active timeout early, because later traffic has not
// been exported yet.
func (m *Session) Chart(ctx context.Context, v *Victim, rules Rules, from, now time.Time, step time.Duration) (*Chart, error) {
	out := &Chart{Final: from}
	limit := min(measurementSamples*int(now.Sub(from)/step+1), baselineSamples)
	s, err := m.observer.sample(ctx, v, from, now, limit)
	if err != nil {
		return out, ignoreNoFlows(err)
	}
	if err := checkSamplingRates(s.Records); err != nil {
		return nil, err
	}
	policed := s
	if len(rules.Shared) > 0 {
		policed, err = m.observer.sample(ctx, &Victim{Targets: rules.Shared}, from, now, limit)
		if err != nil {
			return nil, err
		}
	}
	exported := s.To.Add(-s.TypicalRecordDuration())
	for at := from; exported.Sub(at) >= minStepCoverage; at = at.Add(step) {
		end := at.Add(min(step, exported.Sub(at)))
		if end.Sub(at) == step {
			out.Final = end
		}
		if at.Before(s.From) {
			continue
		}
		if one := v.chartStep(prorateSamples(s, at, end), v.computePolicerLoads(rules.Rules, prorateSamples(policed, at, end)), rules); one.Offered > 0 {
			out.Steps = append(out.Steps, one)
		}
	}
	out.Unusual = m.unusualRecords(v, samplesBetween(s, from, out.Final))
	return out, nil
}

func (v *Victim) chartStep(s *flow.Samples, p *policerLoads, rules Rules) ChartStep {
	out := ChartStep{At: s.From}
	for i := range s.Records {
		r := &s.Records[i]
		bits := v.rateOf(r, s.To.Sub(s.From)).Bits
		out.Offered += bits
		out.Passed += bits * p.actualPassShare(r, rules)
	}
	return out
}

// prorateSamples returns the samples that overlap the given period. The weight of a long flow is
// reduced to the part of its duration that lies within the period.
func prorateSamples(s *flow.Samples, from, to time.Time) *flow.Samples {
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

// unusualRecords returns the records that probably belong to the attack: their traffic class is
// mostly new compared with the baseline, and their source is not in the baseline. It returns nil if
// the session has no baseline.
func (m *Session) unusualRecords(v *Victim, s *flow.Samples) []flow.Record {
	const mostlyNew = 0.8 // At most a fifth of such a class comes from legitimate clients.
	before := m.shared.Load()
	if before == nil {
		return nil
	}
	if m.classes == nil {
		m.classes = v.newClassifier(before.baseline)
	}
	if before.onset.After(s.From) {
		s = samplesBetween(s, before.onset, s.To)
	}
	growth := m.classes.newTrafficShares(v, s)
	var out []flow.Record
	for i := range s.Records {
		r := &s.Records[i]
		if growth[m.classes.classOf(r)] > mostlyNew && !m.classes.sources[r.Source] && !v.ignores(r.Destination) {
			out = append(out, *r)
		}
	}
	return out
}
