package api

import (
	"context"
	"net/netip"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/detect/signature"
	"github.com/tidegate/tidegate/internal/flow"
	"github.com/tidegate/tidegate/internal/impact"
	"github.com/tidegate/tidegate/internal/incident/analyzer"
	"github.com/tidegate/tidegate/policy"
)

const (
	// rateMargin is how many times the observed rate an exception covers. Legitimate traffic varies from one day to the next.
	rateMargin = 2
	// sourceMargin is the same for the number of senders, which varies more, and minSourceBound leaves room for a small server farm.
	sourceMargin   = 4
	minSourceBound = 16
)

// observedBounds returns the bounds of an exception for the traffic of a mitigation. They follow from the detectors' reports
// and from flow samples. If neither gives a rate, the bound is the customer's capacity.
func (s *Server) observedBounds(ctx context.Context, m *policy.Mitigation) policy.ExceptionBounds {
	st := s.ctrl.State()
	seen := s.matchingTraffic(ctx, m.Targets, m.AttackMatches())
	for _, a := range s.deps.Traffic.Attacks(st, s.deps.Now()) {
		if a.Verdict.Mitigation == m.ID && a.Peak > seen.Rate.Bits {
			seen.Rate = signature.Rate{Bits: a.Peak}
			if a.Bits > 0 {
				seen.Rate.Packets = a.Packets * a.Peak / a.Bits
			}
		}
	}
	bounds := policy.ExceptionBounds{BitsPerSecond: rateMargin * seen.Rate.Bits, PacketsPerSecond: rateMargin * seen.Rate.Packets}
	if seen.Sources > 0 {
		bounds.Sources = uint32(max(sourceMargin*seen.Sources, minSourceBound))
	}
	if c, ok := st.Customer(m.Customer); ok && bounds.BitsPerSecond == 0 {
		bounds.BitsPerSecond = 8 * float64(c.Bottleneck())
	}
	return bounds
}

// matchingTraffic is zero if the flow store does not answer quickly: the withdrawal of a wrong rule waits for it.
func (s *Server) matchingTraffic(ctx context.Context, targets []netip.Prefix, matches []flowspec.Match) impact.Matching {
	store, ok := s.deps.Flows.(flow.Sampler)
	if !ok {
		return impact.Matching{}
	}
	ctx, cancel := context.WithTimeout(ctx, impactTimeout)
	defer cancel()
	// Withdrawals are rare, so each has a limiter of its own, and is tried even if other queries have just failed.
	seen, unknown := analyzer.Ask(ctx, analyzer.NewLimiter(s.deps.Now, s.log), func() (*impact.Matching, error) {
		return impact.MeasureMatching(ctx, store, targets, matches, s.deps.Now())
	})
	if unknown != "" {
		return impact.Matching{}
	}
	return *seen
}
