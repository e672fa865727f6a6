package detect

import (
	"slices"
	"time"

	"github.com/tidegate/tidegate/internal/line/congestion"
	"github.com/tidegate/tidegate/internal/traffic/signature"
)

// During the learning time, new traffic is normally learned, because nothing shows that it is
// unusual. A flood that congests the line is the exception: it would become a service that no rule
// may touch.

// isLearning reports whether any of the customer's zones is still within the learning time.
func (n *networkState) isLearning(s *customerState) bool {
	return slices.ContainsFunc(s.zones, func(z *zone) bool { return !n.isLearned(z.owner) })
}

// needsEarlyProbes reports whether the customer's link should be probed even without an anomaly,
// because its traffic may include a flood that began before the first flows.
func (n *networkState) needsEarlyProbes(s *customerState) bool {
	return s.recent.Reaches(s.threshold) && n.isLearning(s)
}

// probesShowFlood reports whether the probes show more loss than transfers in either direction
// cause. A policer has no queue, so heavy loss counts without one.
func probesShowFlood(probes congestion.Probes) bool {
	stats := probes.RecentStats(probeWindow * time.Second)
	queued := stats.Queue && stats.Loss() > floodedLineLoss
	policed := !stats.Silent && stats.Loss() > heavyLineLoss
	return stats.Lossy && (queued || policed)
}

// openAnomalyWhileLearning opens an anomaly for a customer within the learning time if its traffic has
// grown, or if measurements show a flooded line. It marks no excess, so learning continues unless
// the analysis finds congestion. The argument all holds the sums of the customer's meters.
func (d *Detector) openAnomalyWhileLearning(s *customerState, all *[classCount]meter) {
	excess := totalExcess(all)
	hasReference := slices.ContainsFunc(s.zones, func(z *zone) bool { return z.age > minReferenceTime+shortWindow })
	grown := hasReference && excess.Reaches(s.threshold.Times(triggerShare))
	portFlooded := s.port.Discards > heavyLineLoss && !s.port.implausible
	flooded := (s.floodedByProbes || portFlooded) && s.recent.Reaches(s.threshold)
	if !grown && !flooded {
		return
	}
	if !grown {
		excess = s.recent
	}
	d.openAnomaly(s)
	s.anomaly.recordExcess(excess)
	s.anomaly.meters = *all
	s.anomaly.lineFull = !grown
}

// earlyTraffic returns the traffic that the customer's zones without a usable baseline had before
// the anomaly. It is empty unless the anomaly has just begun with a rise of the traffic, because
// the earlier samples may otherwise contain the flood.
func (d *Detector) earlyTraffic(s *customerState) (early sampleWindow) {
	e := s.anomaly
	if e.age > 0 || !totalExcess(&e.meters).Reaches(s.threshold.Times(triggerShare)) {
		return early
	}
	for _, z := range s.zones {
		if !d.isLearned(z.owner) && d.isBaselineTooShort(z.baseline) {
			early.add(d.trafficBeforeExcess(z))
		}
	}
	early.Samples = slices.Clone(e.downsample(early.Samples, maxPerZone))
	return early
}

// isFloodedWhileLearning reports whether a customer whose baseline is incomplete has a congested
// line, and not merely because of transfers.
func (a *analysis) isFloodedWhileLearning() bool {
	lacksBaseline := func(z *zone) bool { return !a.network.isLearned(z.owner) || a.network.isBaselineTooShort(z.baseline) }
	congested := a.assessment.CongestionObserved() && slices.ContainsFunc(a.customer.zones, lacksBaseline)
	harmful := a.assessment.health == signature.Collapsed || a.hasStarvingTraffic()
	return congested && (harmful || !a.isMostlyTransfers())
}
