package impact

import (
	"context"
	"errors"
	"fmt"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/flow"
	"github.com/tidegate/tidegate/internal/flow/capture"
	"github.com/tidegate/tidegate/internal/traffic/signature"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// neighbourSamples is the sample limit for the traffic to the customer's other addresses. It gives
// their total to within a few percent.
const neighbourSamples = 2000

// Query describes rules that are not announced yet, and the victim for which to estimate their
// impact.
type Query struct {
	Victim
	// Rules must each have a destination. A rule without an action is a blackhole.
	Rules []flowspec.Rule
	// Routers is the number of routers that receive the rules. Each of them passes the full rate of
	// a limit.
	Routers int
	// The field Before holds the rules that are currently active for the customer's address space.
	// Beside holds those of them that would remain active alongside the new rules.
	Before, Beside []signature.Rule
}

// Traffic holds the samples and baselines on which an estimate is based.
type Traffic struct {
	// Current is the traffic to the targets. Neighbours is the traffic to the customer's other
	// addresses, and may be nil.
	Current, Neighbours          *flow.Samples
	Baseline, NeighboursBaseline *Baseline // nil if there is no baseline
	// Onset is the start of the attack. It is zero if the traffic does not show one.
	Onset time.Time
	Notes []string
}

// Preview estimates how much attack traffic and legitimate traffic the query's rules would drop. It
// uses the same samples that Measure would use once the rules are announced.
func (m *Session) Preview(ctx context.Context, q *Query, now time.Time) (*pb.Impact, error) {
	end, period, err := m.observer.LatestPeriod(ctx, &q.Victim, now)
	if err != nil {
		return nil, err
	}
	if q.Reported.Sub(end) > currentPeriod {
		return &pb.Impact{Unknown: fmt.Sprintf("the flow store has flows up to %s UTC only", end.UTC().Format(time.TimeOnly))}, nil
	}
	t, err := m.previewBaselines(ctx, &q.Victim, end)
	if err != nil {
		return nil, err
	}
	if err := m.buildLegitimateModel(&q.Victim, t.Baseline); err != nil {
		return nil, err
	}
	rules := Rules{Rules: q.estimatorRules(), Since: now}
	latest, err := m.measureLatest(ctx, &q.Victim, rules, end, period)
	if errors.Is(err, flow.ErrNoFlows) {
		// Older traffic still shows what the rules would drop, and the result states its period.
		latest, err = m.measureLatest(ctx, &q.Victim, rules, end, BaselinePeriod/5)
	}
	if err != nil {
		return nil, err
	}
	t.Current = latest.current
	if neighbours := q.neighbours(); neighbours != nil && q.Capacity > 0 {
		t.Neighbours, err = m.observer.sample(ctx, neighbours, t.Current.From, t.Current.To, neighbourSamples)
		if ignoreNoFlows(err) != nil {
			return nil, err
		}
	}
	return estimateImpact(q, t, m.legitimate)
}

// previewBaselines returns the baselines of the victim and of the customer's other addresses. It
// reuses the session's baseline for the victim, if there is one.
func (m *Session) previewBaselines(ctx context.Context, v *Victim, end time.Time) (*Traffic, error) {
	if known := m.shared.Load(); known != nil {
		m.observer.onset = known.onset
		return m.observer.sampleBaselines(ctx, v, known.until, known.baseline)
	}
	until, err := m.observer.baselineEnd(ctx, v, end)
	if err != nil {
		return nil, err
	}
	return m.observer.sampleBaselines(ctx, v, until, nil)
}

// sampleBaselines concurrently samples the baselines of the victim and of the customer's other
// addresses, both ending at the given time. If the argument known is not nil, it is used as the
// victim's baseline.
func (o *Observer) sampleBaselines(ctx context.Context, v *Victim, end time.Time, known *Baseline) (*Traffic, error) {
	t := &Traffic{Onset: o.onset, Baseline: known}
	queries, ctx := errgroup.WithContext(ctx)
	queries.Go(func() (err error) {
		if known == nil {
			t.Baseline, err = o.baselineUntil(ctx, v, end, baselineSamples)
		}
		return err
	})
	if neighbours := v.neighbours(); neighbours != nil {
		queries.Go(func() (err error) {
			t.NeighboursBaseline, err = o.baselineUntil(ctx, neighbours, end, neighbourSamples)
			return err
		})
	}
	return t, queries.Wait()
}

// PreviewCapture is like Session.Preview, but reads the traffic from a capture file. A truncated or
// damaged file is used up to the damage, and the result's notes mention that.
func PreviewCapture(q *Query, path string) (*pb.Impact, error) {
	t, err := FromCapture(&q.Victim, path, "")
	switch {
	case errors.Is(err, ErrNoPackets), errors.Is(err, capture.ErrNoDuration):
		return &pb.Impact{Unknown: err.Error()}, nil
	case err != nil:
		return nil, err
	}
	beforeAnyAttack := q.Reported.IsZero() || !q.Reported.Before(t.Current.To)
	if t.Baseline == nil && beforeAnyAttack {
		t.Baseline = newBaseline(t.Current, nil)
		t.NeighboursBaseline = newBaseline(t.Neighbours, nil)
	}
	if period := t.Current.To.Sub(t.Current.From); period < time.Second/2 {
		t.Notes = append(t.Notes, fmt.Sprintf("the rates are measured over only %s, which may be a burst", period.Round(time.Microsecond)))
	}
	return Estimate(q, t)
}

// Estimate is like Session.Preview, but uses traffic that the caller provides.
func Estimate(q *Query, t *Traffic) (*pb.Impact, error) {
	var m Session
	if err := m.buildLegitimateModel(&q.Victim, t.Baseline); err != nil {
		return nil, err
	}
	return estimateImpact(q, t, m.legitimate)
}

// MaxCollateralPercent returns the upper bound of the percentage of the customer's legitimate traffic that
// the rules would drop, assuming that they pass nothing. This is the upper end of a preview's field
// wanted_percent, but it needs no current traffic and therefore fewer queries. If there is no
// baseline, it returns 100, and the second result explains why.
func MaxCollateralPercent(ctx context.Context, store flow.Sampler, q *Query, now time.Time) (percent float64, unknown string, err error) {
	m := NewSession(store)
	// A signal waits for this result, so a flow store on disk has time for only one round of
	// queries. For such a store, the search for the start of the attack is skipped, and the time of
	// the report is used instead.
	until := q.Reported.Add(-rampUpPeriod)
	if _, live := store.(flow.Live); live || q.Reported.IsZero() {
		until, err = m.observer.baselineEnd(ctx, &q.Victim, now)
		if err != nil {
			return 0, "", err
		}
	}
	t, err := m.observer.sampleBaselines(ctx, &q.Victim, until, nil)
	if err != nil {
		return 0, "", err
	}
	if err := m.buildLegitimateModel(&q.Victim, t.Baseline); err != nil {
		return 0, "", err
	}
	t.Current = &flow.Samples{From: now, To: now}
	e, err := newEstimator(q, t, m.legitimate)
	if err != nil {
		return 0, "", err
	}
	if reason := e.noBaselineReason(); reason != "" {
		return 100, reason, nil
	}
	_, share := e.legitimateLoss()
	return share.high, "", nil
}

// estimatorRules converts the query's rules for signature.Measure, and sorts them in the order in
// which routers apply them.
func (q *Query) estimatorRules() []signature.Rule {
	const owner = 1<<64 - 1 // no mitigation has this id
	out := make([]signature.Rule, len(q.Rules))
	for i, r := range q.Rules {
		out[i] = RuleOf(r, owner, q.Routers)
	}
	return sortByPrecedence(out)
}
