package api

import (
	"context"
	"net/netip"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/detect/signature"
	"github.com/tidegate/tidegate/internal/flow"
	"github.com/tidegate/tidegate/internal/impact"
	"github.com/tidegate/tidegate/internal/incident/watch"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/space"
)

const (
	// rateMargin is how many times the observed rate an exception covers. Legitimate traffic varies from one day to the next.
	rateMargin = 2
	// sourceMargin is the same for the number of senders, which varies more, and minSourceBound leaves room for a small server farm.
	sourceMargin   = 4
	minSourceBound = 16
)

// observedBounds returns the bounds of an exception for traffic that an operator is looking at. They follow from the detectors' reports
// and from flow samples. If neither gives a rate, the bound is the customer's capacity.
func (s *Server) observedBounds(ctx context.Context, customer inventory.CustomerID, targets []netip.Prefix, matches []flowspec.Match) policy.ExceptionBounds {
	st := s.ctrl.State()
	seen := s.matchingTraffic(ctx, targets, matches)
	for _, a := range s.deps.Traffic.Attacks(st, s.deps.Now()) {
		if len(space.Intersect(space.Fewest(a.Targets), space.Fewest(targets))) == 0 {
			continue
		}
		if a.Peak > seen.Rate.Bits {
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
	if c, ok := st.Customer(customer); ok && bounds.BitsPerSecond == 0 {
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
	seen, unknown := watch.Ask(ctx, s.loads.limiter, func() (*impact.Matching, error) {
		return impact.MeasureMatching(ctx, store, targets, matches, s.deps.Now())
	})
	if unknown != "" {
		return impact.Matching{}
	}
	return *seen
}
