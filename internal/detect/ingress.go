package detect

import (
	"maps"
	"math"
	"slices"

	"github.com/tidegate/tidegate/internal/detect/lifecycle"
	"github.com/tidegate/tidegate/internal/line/congestion"
	"github.com/tidegate/tidegate/internal/traffic/signature"
)

// fairRouterShare returns the share of a total rate that each router may pass, given the rate
// offered to each router. All routers get the same rule, and a router that is offered less leaves
// the remainder to the others (max-min fairness). It returns 0 if the offered rates add up to no
// more than the total.
func fairRouterShare(offered []float64, total float64) float64 {
	left := total
	for i, rate := range slices.Sorted(slices.Values(offered)) {
		each := left / float64(len(offered)-i)
		if rate > each {
			return each / total
		}
		left -= rate
	}
	return 0
}

// divideLimitAmongRouters sets the share of an attack's rate limit that each ingress router may
// pass. The share stays unchanged while the attack pauses.
func (a *analysis) divideLimitAmongRouters(attack *attackState) {
	p := attack.signals[limitSignal]
	if p == nil {
		return
	}
	offered := map[uint16]float64{}
	for _, s := range a.samplesMatchedBy(attack, p) {
		offered[s.exporter] += s.volume().Bits / a.current.Seconds
	}
	for exporter, rate := range offered {
		// A router whose policer is full may hide more traffic, or may have made the senders slow
		// down.
		if p.RouterShare > 0 && rate > congestion.NearlyFull*p.RouterShare*p.effectiveLimit() {
			offered[exporter] = math.Inf(1)
		}
	}
	share := fairRouterShare(slices.Collect(maps.Values(offered)), p.effectiveLimit())
	if share == 0 || math.Abs(share-p.RouterShare) <= signature.LimitTolerance*p.RouterShare {
		return
	}
	if p.RouterShare > 0 && p.life.IsInCooldown() && share*congestion.TransferMargin > p.RouterShare {
		return
	}
	if p.RouterShare > 0 && p.Revision == "" {
		p.Revision = "the traffic has shifted between the ingress routers"
	}
	p.RouterShare = share
	p.handleEvent(lifecycle.Amended{})
}

// limitAndRouters returns the total limit and the number of routers to put into a signal. The
// cluster divides the first by the second to get each router's limit. If RouterShare is set, the
// results are chosen so that this quotient is RouterShare times limit.
func (r *AttackUpdate) limitAndRouters(limit float64) (total float64, routers uint32) {
	if r.RouterShare == 0 {
		return limit, uint32(r.Ingress)
	}
	saturated := math.Round(1 / r.RouterShare)
	return limit * r.RouterShare * saturated, uint32(saturated)
}
