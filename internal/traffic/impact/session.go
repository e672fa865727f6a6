package impact

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/tidegate/tidegate/internal/flow"
	"github.com/tidegate/tidegate/internal/traffic/signature"
)

// measurementSamples is the sample limit for one measurement. It gives a share to within 3
// percentage points.
const measurementSamples = 1500

// Session analyses the traffic of one victim against a single baseline: the effect of rules, the
// composition, suggested signatures and harm. It keeps the baseline, because the store may expire
// those flows while the attack lasts. It is not safe for concurrent use; see Fork.
type Session struct {
	observer Observer
	shared   *atomic.Pointer[sharedBaseline]

	// The following models of the baseline are each built on first use.
	legitimate      *signature.Legitimate
	maxSamplingRate float64 // highest sampling rate in the baseline
	usual           *composition
	classes         *classifier
}

// sharedBaseline holds the baseline and the start of an attack, which forked sessions share. It
// must not be modified once it is shared.
type sharedBaseline struct {
	// onset is the start of the attack. It is zero if the flows show no steep rise.
	onset time.Time
	// The field until is the end of the baseline. It is zero if the store has too little data from
	// before the attack.
	until    time.Time
	baseline *Baseline // nil if there is no baseline
}

// NewSession returns a session without a baseline.
func NewSession(store flow.Sampler) *Session {
	return &Session{observer: Observer{Store: store}, shared: &atomic.Pointer[sharedBaseline]{}}
}

// Fork returns a session for use by another goroutine. Whichever of the two sessions samples the
// baseline first shares it with the other.
func (m *Session) Fork() *Session {
	return &Session{observer: Observer{Store: m.observer.Store}, shared: m.shared}
}

// loadBaseline returns the session's baseline, and samples it if there is none yet. A result
// without a baseline is not cached, so the next call tries again.
func (m *Session) loadBaseline(ctx context.Context, v *Victim, end time.Time) (*sharedBaseline, error) {
	if known := m.shared.Load(); known != nil {
		m.observer.onset = known.onset
		return known, nil
	}
	until, err := m.observer.baselineEnd(ctx, v, end)
	if err != nil {
		return nil, err
	}
	found := &sharedBaseline{onset: m.observer.onset, until: until}
	found.baseline, err = m.observer.baselineUntil(ctx, v, until, baselineSamples)
	if err != nil || found.baseline == nil {
		return found, err
	}
	if err := checkSamplingRates(found.baseline.Records); err != nil {
		return nil, err
	}
	m.shared.CompareAndSwap(nil, found)
	return m.shared.Load(), nil
}

// Measurement holds the estimated effect of the active rules, and information about the samples on
// which it is based.
type Measurement struct {
	signature.Effect
	From, To time.Time
	Baseline bool
	// Settled is true if all samples were taken after the routers had installed the rules.
	Settled bool
	Silent  []string // exporters that are silent
	Gaps    float64  // share of flow datagrams that were lost
	// Missing is true if most of the legitimate traffic that the rules should pass is absent from
	// the samples.
	Missing bool
	// Paused is true if the last few seconds show no attack, unless the samples of a longer period
	// suggest that the attack is merely too sparse to be sampled in so short a time.
	Paused bool
	// Latest is the start of the shortest period that was sampled.
	Latest time.Time
	// Bypasses is true if some traffic enters at routers that lack the matching rules.
	Bypasses bool
	// MayBypass is true if some traffic might bypass the rules, but its exporter cannot be matched
	// to a router.
	MayBypass bool

	current *flow.Samples
}

// Measure estimates the effect of the rules on the victim's latest traffic. It samples the period
// that Observer.LatestPeriod returns, or a longer one if the attack is sparse, pauses, or is exported in
// long flow records.
func (m *Session) Measure(ctx context.Context, v *Victim, rules Rules, now time.Time) (*Measurement, error) {
	end, period, err := m.observer.latestUnlessStalled(ctx, v, now)
	if err != nil {
		return nil, err
	}
	if m.legitimate == nil {
		before, err := m.loadBaseline(ctx, v, end)
		if err != nil {
			return nil, err
		}
		if err := m.buildLegitimateModel(v, before.baseline); err != nil {
			return nil, err
		}
	}
	return m.measureLatest(ctx, v, rules, end, period)
}

// buildLegitimateModel builds the session's model of the legitimate traffic from b. It does nothing
// if b is nil.
func (m *Session) buildLegitimateModel(v *Victim, b *Baseline) error {
	if b == nil {
		return nil
	}
	w, err := v.Window(b.Records, b.Duration)
	if err != nil {
		return err
	}
	for i := range b.Records {
		m.maxSamplingRate = max(m.maxSamplingRate, float64(b.Records[i].Rate))
	}
	m.legitimate = signature.NewLegitimate(w, v.Targets[0].Addr())
	return nil
}

// measureLatest measures the effect of the rules over the given period, which ends at the given
// time. It uses a longer period if the given one has no flows, has long flow records, or gives an
// inconclusive result.
func (m *Session) measureLatest(ctx context.Context, v *Victim, rules Rules, end time.Time, period time.Duration) (*Measurement, error) {
	longer := max(time.Minute, 5*period)
	var latest *Measurement
	current, err := m.observer.SampleCurrent(ctx, v, end, period, measurementSamples)
	switch {
	case errors.Is(err, flow.ErrNoFlows):
	case err != nil:
		return nil, err
	case hasLongFlows(current, period) || hasFewLargeRecords(current, period):
		longer = min(max(longer, current.TypicalRecordDuration()), BaselinePeriod)
	default:
		out, err := m.measureSamples(ctx, v, rules, current)
		if err != nil || out.Conclusive() {
			return out, err
		}
		if !out.Baseline && len(current.Records) > 0 {
			return out, nil
		}
		latest = out
	}
	current, err = m.observer.SampleCurrent(ctx, v, end, longer, measurementSamples)
	if err != nil {
		return nil, err
	}
	out, err := m.measureSamples(ctx, v, rules, current)
	if err == nil && latest != nil && !latest.HasEnoughSamples() {
		// A sparse attack also has few samples in the last seconds, but its total rate does not
		// drop as that of a paused attack does.
		out.Paused = !out.HasEnoughSamples() || latest.Total.Packets < out.Total.Packets-out.Attack.Packets/2
		out.Latest = latest.Latest
	}
	return out, err
}

// hasLongFlows reports whether records that are clearly longer than period carry more than 2 % of
// the traffic.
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

// hasFewLargeRecords reports whether most of the traffic is in a few records that each last more
// than a quarter of the given period. The number of records per flow in the period is then a matter
// of chance, which can halve or double the estimated rate.
func hasFewLargeRecords(s *flow.Samples, period time.Duration) bool {
	// With at least fewRecords records, the errors cancel out. A record with fewer than manyPackets
	// packets is not a long flow.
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

// measureSamples measures the effect of the rules on the given samples. It first corrects their
// forwarding status in place, for records that predate the rules or bypass them.
func (m *Session) measureSamples(ctx context.Context, v *Victim, rules Rules, current *flow.Samples) (*Measurement, error) {
	out := &Measurement{
		From: current.From, To: current.To, Baseline: m.legitimate != nil, Silent: current.Silent, Gaps: current.Lost, current: current, Latest: current.From,
		Settled: current.From.Add(-current.TypicalRecordDuration()).After(rules.Since.Add(ruleInstallDelay)),
	}
	window := func(s *flow.Samples) (signature.Window, error) {
		for i := range s.Records {
			r := &s.Records[i]
			beforeRules := !out.Settled || r.Time.Add(-r.Duration).Before(rules.Since)
			if r.Status == flow.Forwarded && beforeRules {
				r.Status = 0
			}
			out.MayBypass = out.MayBypass || rules.mayBeBypassedBy(r)
			if rules.isBypassedBy(r) {
				r.Status = flow.Forwarded
				out.Bypasses = true
			}
		}
		return v.Window(s.Records, s.To.Sub(s.From))
	}
	w, err := window(current)
	if err != nil {
		return nil, err
	}
	var load signature.Window
	policed := current
	if len(rules.Shared) > 0 {
		shared, err := m.observer.sample(ctx, &Victim{Targets: rules.Shared}, current.From, current.To, measurementSamples)
		if err != nil {
			return nil, err
		}
		policed = shared
		out.Gaps = max(out.Gaps, shared.Lost)
		load, err = window(shared)
		if err != nil {
			return nil, err
		}
	}
	out.Effect = signature.Measure(m.legitimate, w, load, v.computePolicerLoads(rules.Rules, policed).rulesWithEffectiveLimits())
	// The status of bypassing records was set above, not reported by a router.
	out.Status = out.Status && !out.Bypasses
	const minExpected = 30 // samples
	out.Missing = out.Kept.Packets*w.Seconds > minExpected*m.maxSamplingRate && out.Total.Packets < out.Kept.Packets/10
	return out, nil
}
