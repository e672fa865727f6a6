package api

import (
	"context"
	"net/netip"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/flow"
	"github.com/tidegate/tidegate/internal/incident/analyzer"
	"github.com/tidegate/tidegate/internal/traffic/impact"
	"github.com/tidegate/tidegate/internal/traffic/signature"
	"github.com/tidegate/tidegate/policy"
)

const (
	// rateMargin is the factor applied to the observed rate to get the rate bound of an exception,
	// because legitimate traffic varies from day to day.
	rateMargin = 2
	// sourceMargin is the factor applied to the observed number of senders to get the sender bound
	// of an exception. It is larger than rateMargin because that number varies more. The bound is
	// at least minSourceBound, which leaves room for a small server farm.
	sourceMargin   = 4
	minSourceBound = 16
)

// observedExceptionBounds returns the rate and sender limits for an exception that marks the
// traffic of m as legitimate. It derives them from detector reports and flow samples. If neither
// provides a rate, the rate limit is the customer's capacity.
func (s *Server) observedExceptionBounds(ctx context.Context, m *policy.Mitigation) policy.ExceptionBounds {
	st := s.ctrl.State()
	seen := s.measureMatchingTraffic(ctx, m.Targets, m.AttackMatches())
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

// measureMatchingTraffic queries the flow store for the traffic to targets that satisfies the given
// matches. It gives up after impactTimeout and returns the zero value, because the withdrawal of a
// wrong rule is waiting for the result.
func (s *Server) measureMatchingTraffic(ctx context.Context, targets []netip.Prefix, matches []flowspec.Match) impact.Matching {
	store, ok := s.deps.Flows.(flow.Sampler)
	if !ok {
		return impact.Matching{}
	}
	ctx, cancel := context.WithTimeout(ctx, impactTimeout)
	defer cancel()
	// Withdrawals are rare, so each gets a new limiter. The query is then attempted even if other
	// queries have just failed.
	seen, unknown := analyzer.RunQuery(ctx, analyzer.NewLimiter(s.deps.Now, s.log), func() (*impact.Matching, error) {
		return impact.MeasureMatching(ctx, store, targets, matches, s.deps.Now())
	})
	if unknown != "" {
		return impact.Matching{}
	}
	return *seen
}
