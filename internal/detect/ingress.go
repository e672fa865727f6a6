package detect

import (
	"maps"
	"math"
	"slices"

	"github.com/tidegate/tidegate/internal/congestion"
	"github.com/tidegate/tidegate/internal/detect/signature"
)

// routerShare returns the share of a total rate that each router may pass. All routers get the same rule, and one that is offered less
// leaves the rest to the others (max-min fairness). It returns 0 if they are offered no more than the total.
func routerShare(offered []float64, total float64) float64 {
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

// divideLimit fits an attack's rate limit to the routers at which its traffic enters. During a pause the division stays.
func (a *analysis) divideLimit(attack *incident) {
	p := attack.parts[limitPart]
	if p == nil {
		return
	}
	offered := map[uint16]float64{}
	for _, s := range a.matchedBy(attack, p) {
		offered[s.exporter] += s.volume().Bits / a.current.Seconds
	}
	for exporter, rate := range offered { // a full policer may hide more, or have made the senders slow down
		if p.RouterShare > 0 && rate > congestion.NearlyFull*p.RouterShare*p.used() {
			offered[exporter] = math.Inf(1)
		}
	}
	share := routerShare(slices.Collect(maps.Values(offered)), p.used())
	if share == 0 || math.Abs(share-p.RouterShare) <= signature.LimitTolerance*p.RouterShare {
		return
	}
	if p.RouterShare > 0 && p.rests() && share*congestion.TransferMargin > p.RouterShare {
		return
	}
	if p.RouterShare > 0 && p.Revision == "" {
		p.Revision = "the traffic has shifted between the ingress routers"
	}
	p.RouterShare = share
	p.nextReport = 0
}

// perRouter returns a limit and a number of routers for a signal. The nodes give each router the quotient.
func (r *AttackUpdate) perRouter(limit float64) (total float64, routers uint32) {
	if r.RouterShare == 0 {
		return limit, uint32(r.Ingress)
	}
	saturated := math.Round(1 / r.RouterShare)
	return limit * r.RouterShare * saturated, uint32(saturated)
}
