package impact

import (
	"context"
	"errors"
	"fmt"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/detect/signature"
	"github.com/tidegate/tidegate/internal/flow"
	"github.com/tidegate/tidegate/internal/flow/capture"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// neighbourSamples gives the total of the customer's other traffic to within a few percent.
const neighbourSamples = 2000

// Query asks about rules that are not announced yet.
type Query struct {
	Victim
	Rules   []flowspec.Rule // with a destination; without an action it is a blackhole
	Routers int             // that receive them: each passes the rate of a limit
	// Before are the rules in force on the customer's space, and Beside those of them that would stay.
	Before, Beside []signature.Rule
}

// Traffic is what an estimate rests on.
type Traffic struct {
	Current, Neighbours          *flow.Samples // to the targets, and to the customer's space; Neighbours may be nil
	Baseline, NeighboursBaseline *Baseline     // nil if there is none
	Onset                        time.Time     // of the attack; zero if the traffic shows none
	Notes                        []string
}

// Preview estimates what the rules would take, from the samples that Measure uses once they are announced.
func (m *Session) Preview(ctx context.Context, q *Query, now time.Time) (*pb.Impact, error) {
	end, period, err := m.observer.Latest(ctx, &q.Victim, now)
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
	if err := m.learn(&q.Victim, t.Baseline); err != nil {
		return nil, err
	}
	rules := Rules{Rules: q.reduced(), Since: now}
	latest, err := m.measureLatest(ctx, &q.Victim, rules, end, period)
	if errors.Is(err, flow.ErrNoFlows) { // older traffic still says what the rules would take, and the answer names its time
		latest, err = m.measureLatest(ctx, &q.Victim, rules, end, BaselinePeriod/5)
	}
	if err != nil {
		return nil, err
	}
	t.Current = latest.current
	if neighbours := q.neighbours(); neighbours != nil && q.Capacity > 0 {
		t.Neighbours, err = m.observer.sample(ctx, neighbours, t.Current.From, t.Current.To, neighbourSamples)
		if unlessNoFlows(err) != nil {
			return nil, err
		}
	}
	return estimate(q, t, m.legitimate)
}

// previewBaselines reuses the session's baseline, if it has one.
func (m *Session) previewBaselines(ctx context.Context, v *Victim, end time.Time) (*Traffic, error) {
	if known := m.shared.Load(); known != nil {
		m.observer.onset = known.onset
		return m.observer.baselines(ctx, v, known.until, known.baseline)
	}
	until, err := m.observer.baselineEnd(ctx, v, end)
	if err != nil {
		return nil, err
	}
	return m.observer.baselines(ctx, v, until, nil)
}

// baselines samples the victim, unless its baseline is known, and its neighbours up to a time, both at once.
func (o *Observer) baselines(ctx context.Context, v *Victim, end time.Time, known *Baseline) (*Traffic, error) {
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

// PreviewCapture is Preview for a capture file. One that is cut off or damaged counts up to there, and the notes say so.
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

// Estimate is Preview for traffic that the caller has.
func Estimate(q *Query, t *Traffic) (*pb.Impact, error) {
	var m Session
	if err := m.learn(&q.Victim, t.Baseline); err != nil {
		return nil, err
	}
	return estimate(q, t, m.legitimate)
}

// Collateral is the upper end of a preview's wanted_percent for rules that pass nothing. It needs no current traffic, and so fewer queries.
// Unknown says why there is no figure.
func Collateral(ctx context.Context, store flow.Sampler, q *Query, now time.Time) (percent float64, unknown string, err error) {
	m := NewSession(store)
	// A signal waits for this, and a store on disk has time for one round of queries. There the report stands for the attack's start.
	until := q.Reported.Add(-ramp)
	if _, live := store.(flow.Live); live || q.Reported.IsZero() {
		until, err = m.observer.baselineEnd(ctx, &q.Victim, now)
		if err != nil {
			return 0, "", err
		}
	}
	t, err := m.observer.baselines(ctx, &q.Victim, until, nil)
	if err != nil {
		return 0, "", err
	}
	if err := m.learn(&q.Victim, t.Baseline); err != nil {
		return 0, "", err
	}
	t.Current = &flow.Samples{From: now, To: now}
	e, err := newEstimator(q, t, m.legitimate)
	if err != nil {
		return 0, "", err
	}
	if why := e.noBaseline(); why != "" {
		return 100, why, nil
	}
	_, share := e.wanted()
	return share.high, "", nil
}

// reduced returns the rules in the order in which they act.
func (q *Query) reduced() []signature.Rule {
	const owner = 1<<64 - 1 // no mitigation has this id
	out := make([]signature.Rule, len(q.Rules))
	for i, r := range q.Rules {
		out[i] = RuleOf(r, owner, q.Routers)
	}
	return ordered(out)
}
