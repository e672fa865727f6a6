package impact

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/tidegate/tidegate/internal/flow"
	"github.com/tidegate/tidegate/internal/traffic/signature"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// Description extends a Measurement with the composition of the traffic and the delivered share of
// each service.
type Description struct {
	*Measurement
	From        time.Time
	Composition []*pb.Breakdown
	// Deliveries lists the services that the rules harm most, followed by the largest ones. It is
	// empty without a sufficient baseline.
	Deliveries []*pb.Delivery
	// The field Elsewhere is the rate of the traffic to the customer's other addresses that passes
	// the rules.
	Elsewhere signature.Rate
}

// Describe measures the latest traffic to the victim, and describes its composition and how much of
// each service is delivered. The argument beside holds the rules for the customer's other
// addresses, which share the victim's line.
func (m *Session) Describe(ctx context.Context, v *Victim, rules Rules, beside []signature.Rule, now time.Time) (*Description, error) {
	measured, err := m.Measure(ctx, v, rules, now)
	if err != nil {
		return nil, err
	}
	if before := m.shared.Load(); m.usual == nil && before != nil {
		m.usual = v.compositionOf(before.baseline.Records, before.baseline.Duration)
	}
	out := &Description{Measurement: measured, From: measured.current.From}
	out.Composition = v.compositionOf(measured.current.Records, out.To.Sub(out.From)).breakdowns(m.usual)
	if !out.Baseline || out.Thin {
		return out, nil
	}
	line := v.Line()
	line.Elsewhere, err = m.neighbourLoad(ctx, v, beside, measured.current)
	if err != nil {
		return nil, err
	}
	out.Elsewhere = line.Elsewhere
	for _, s := range out.Outcome(line).Services {
		out.Deliveries = append(out.Deliveries, &pb.Delivery{
			Service: ServiceName(s.Service), BitsPerSecond: s.Usual.Bits, WithRules: s.With, WithoutRules: s.Without,
			Congested: line.Utilization(out.Passing, line.Elsewhere) > 1, CongestedWithoutRules: line.Utilization(out.Total, line.Elsewhere) > 1,
		})
	}
	harm := func(s *pb.Delivery) float64 { return max(s.GetWithoutRules()-s.GetWithRules(), 0) }
	slices.SortStableFunc(out.Deliveries, func(a, b *pb.Delivery) int {
		return cmp.Or(cmp.Compare(harm(b), harm(a)), cmp.Compare(b.GetBitsPerSecond(), a.GetBitsPerSecond()))
	})
	out.Deliveries = out.Deliveries[:min(len(out.Deliveries), maxDeliveries)]
	return out, nil
}

// neighbourLoad returns the traffic to the customer's other addresses that passes the rules, during
// the period of the given samples.
func (m *Session) neighbourLoad(ctx context.Context, v *Victim, rules []signature.Rule, period *flow.Samples) (signature.Rate, error) {
	neighbours := v.neighbours()
	if neighbours == nil {
		return signature.Rate{}, nil
	}
	s, err := m.observer.sample(ctx, neighbours, period.From, period.To, measurementSamples)
	if err != nil {
		return signature.Rate{}, ignoreNoFlows(err)
	}
	w, err := neighbours.windowWithoutStatus(s)
	return signature.Measure(nil, w, signature.Window{}, rules).Passing, err
}
