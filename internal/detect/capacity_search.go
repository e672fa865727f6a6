package detect

import (
	"maps"
	"slices"

	"github.com/tidegate/tidegate/internal/detect/lifecycle"
	"github.com/tidegate/tidegate/internal/line/congestion"
	"github.com/tidegate/tidegate/internal/traffic/signature"
)

// A rate limit gives a flood the capacity that the baseline traffic leaves free. If the stated
// capacity is missing or does not explain the congestion, the first limit is based on a guess. The
// assessment of the line under each limit then corrects that guess. congestion.Search makes these
// decisions, and this file connects it to the samples and the attacks.

// searchCapacity takes the next step of the search for the line's capacity, and acts on its result.
func (a *analysis) searchCapacity() {
	s := a.customer
	next, reason, measured := s.anomaly.search.Next(a.searchObservation())
	s.anomaly.search = next
	if measured.Bits > 0 {
		s.measuredCapacity = measured
	}
	if reason != "" {
		a.reviseLimits(string(reason))
	}
}

// dropCapacityEstimate makes rate limits assume the stated capacity again.
func (e *anomaly) dropCapacityEstimate() { e.search = e.search.WithoutEstimate() }

// resumeSearch continues the search that the state file holds with an attack.
func (e *anomaly) resumeSearch(saved *savedAttack) {
	e.clearLoad = saved.ProvenCapacity
	e.provenCapacity = saved.ProvenCapacity
	e.search = saved.Search
	if saved.Capacity != saved.Search.Bits { // An earlier build has saved only the estimate.
		e.search = congestion.ResumeSearch(saved.Capacity)
	}
}

// searchObservation returns the input for the next step of the capacity search.
func (a *analysis) searchObservation() *congestion.Observation {
	s := a.customer
	e := s.anomaly
	// Traffic that starves the reference traffic may not back off, so it needs a low first limit.
	// Only on a measured line will a limit that is too low be raised. On other lines, the traffic
	// must therefore come from too few senders to be a flash crowd.
	needsLowLimit := a.hasStarvingTraffic() && (a.assessment.Source.Measured() || a.transfersHaveFewSenders())
	o := &congestion.Observation{
		Line:              a.assessment.Assessment,
		SharedCircuitFull: a.circuitExplainsHarm(),
		Stated:            s.capacity(),
		Remembered:        s.measuredCapacity.Bits,
		Port:              s.port.Port,
		Load:              e.load.passing.WireBits(),
		Offered:           e.load.passing.WireBits(),
		UsualLoad:         e.reference.load.WireBits(),
		Threshold:         s.threshold.Bits,
		RemainingShare:    a.assessment.referenceTrend.remainingShare,
		MostlyTransfers:   !needsLowLimit && a.isMostlyTransfers(),
		HasRules:          slices.ContainsFunc(s.attacks, func(other *attackState) bool { return !other.link && other.hasRules() }),
		HasLimit:          s.isRateLimited(),
	}
	if o.HasLimit {
		o.Offered = max(o.Load, a.matchedRate().Plus(e.reference.load).WireBits())
		o.ActiveFor = s.rulesActiveFor()
		o.SettledFor = s.secondsSinceRulesSettled()
		o.LimitInUse = slices.ContainsFunc(s.attacks, a.nearlyReachesLimit)
		o.MayBeCrowd = slices.ContainsFunc(s.attacks, a.mayBeFlashCrowd)
		o.LimitMayHarm = slices.ContainsFunc(s.attacks, (*attackState).limitMayHarm)
	}
	return o
}

// isSharedCircuitFull reports whether the customer's shared circuit or any transit circuit is full.
func (a *analysis) isSharedCircuitFull() bool {
	return a.customer.circuit.wasRecentlyFull() || a.network.anyTransitFull()
}

// circuitMayExplainDrop reports whether the reference traffic may have been lost on a shared
// circuit or a transit circuit, before it reached the customer's line.
func (a *analysis) circuitMayExplainDrop() bool {
	return a.customer.circuit.wasRecentlyFull() || a.network.fillsTransit(a.customer) || a.transitFilledSinceReference()
}

// transitFilledSinceReference reports whether a transit circuit has filled up since the reference
// period began. A circuit that was already full throughout that period explains no drop.
func (a *analysis) transitFilledSinceReference() bool {
	e := a.customer.anomaly
	return a.network.transitFilledWithin(e.age - e.reference.takenAt + 2*pendingTime)
}

// circuitExplainsHarm reports whether the customer's shared circuit is full, or whether the
// customer's own excess fills a transit circuit. Probes and port counters do not cross a transit
// circuit, so it does not explain what they measure.
func (a *analysis) circuitExplainsHarm() bool {
	byTransit := a.network.fillsTransit(a.customer) && !a.assessment.IsMeasuredAs(congestion.Congested)
	return a.customer.circuit.wasRecentlyFull() || byTransit
}

// matchedRate returns the rate that the customer's rules match in the current window. It does not
// use the moving averages, because they jump with each batch of flow records.
func (a *analysis) matchedRate() (total signature.Rate) {
	for i := range a.current.Samples {
		s := &a.current.Samples[i]
		if _, p := a.customer.matchingAttack(s, s.link); p != nil {
			total = total.Plus(s.volume().Times(1 / a.current.Seconds))
		}
	}
	return total
}

// hasStarvingTraffic reports whether new traffic starves the reference traffic, or has a rate limit
// because it did.
func (a *analysis) hasStarvingTraffic() bool {
	return a.assessment.Starvation >= congestion.Starved || a.customer.limitsStarvingTraffic()
}

// isMostlyTransfers reports whether most of the current load is in full-sized TCP or QUIC packets.
func (a *analysis) isMostlyTransfers() bool {
	var all, transfers float64
	for i := range a.current.Samples {
		s := &a.current.Samples[i]
		all += s.volume().Bits
		if s.mayBeTransfer() {
			transfers += s.volume().Bits
		}
	}
	return transfers > dominantShare*all
}

// transfersHaveFewSenders reports whether most full-sized TCP and QUIC packets of the last
// starvationTime come from no more senders than a transfer has. It ignores packets that rules match.
func (a *analysis) transfersHaveFewSenders() bool {
	packets := map[[16]byte]float64{}
	var all, fromLargest float64
	for _, s := range a.window(starvationTime).Samples {
		if _, p := a.customer.matchingAttack(&s, s.link); p == nil && s.mayBeTransfer() {
			packets[s.Src] += float64(s.Weight)
			all += float64(s.Weight)
		}
	}
	ascending := slices.Sorted(maps.Values(packets))
	for _, own := range ascending[max(len(ascending)-signature.MaxTransferSources, 0):] {
		fromLargest += own
	}
	return fromLargest > dominantShare*all
}

// mayBeFlashCrowd reports whether an attack has a rate limit on traffic that could be the
// connections of legitimate visitors.
func (a *analysis) mayBeFlashCrowd(attack *attackState) bool {
	p := attack.signals[limitSignal]
	bottleneck := a.customer.estimatedBottleneck()
	if !p.affectsLine(attack.link) {
		return false
	}
	if p.Result.Senders == signature.Flowless || bottleneck.Utilization(p.matched) > congestion.UnconfirmedMargin {
		return false
	}
	// Visitors fill a line with full-sized packets, or with packets like those that the service
	// normally receives.
	if p.Result.Proposals[0].Separable && p.matched.Packets > 0 && p.matched.MeanLength() < signature.FullDatagram {
		return false
	}
	limited := a.samplesMatchedBy(attack, p)
	// A crowd of BBR senders can starve the reference traffic too. Unlike most floods that imitate
	// it, it sets the PSH flag.
	manyClients := p.Result.Senders == signature.ManyNetworks || p.Result.ResemblesUploads
	realClients := manyClients && hasRealisticPSHShare(limited)
	if p.Result.Starves && !realClients {
		return false
	}
	all := len(limited)
	return 2*len(slices.DeleteFunc(limited, (*sample).isResponsive)) < all
}

// hasUntestedLimit reports whether the customer has a rate limit that rests on a first guess which
// no measurement can correct, and that spares every service, so that tightening it costs little.
func (s *customerState) hasUntestedLimit() bool {
	search := s.anomaly.search
	hitsService := func(a *attackState) bool {
		return a.signals[limitSignal].isRateLimit() && !a.signals[limitSignal].Result.Proposals[0].Separable
	}
	guessed := search.State == congestion.Guessed && !search.CongestedBy.Measured()
	return guessed && s.isRateLimited() && !slices.ContainsFunc(s.attacks, hitsService)
}

// mayTightenWithoutMeasurement reports whether any drop in the reference traffic counts against the
// customer's rate limit, because no measurement has shown the congestion. If the limit may drop
// legitimate traffic, that holds for one step only: the usual senders may simply have left.
func (s *customerState) mayTightenWithoutMeasurement() bool {
	search := s.anomaly.search
	costly := search.WasLowered() && slices.ContainsFunc(s.attacks, (*attackState).limitMayHarm)
	return s.isRateLimited() && !search.CongestedBy.Measured() && !costly
}

// limitMayHarm reports whether the attack has a rate limit that hits a service, or traffic that may
// be legitimate.
func (a *attackState) limitMayHarm() bool {
	p := a.signals[limitSignal]
	return p.affectsLine(a.link) && (!p.Result.Hostile || !p.Result.Proposals[0].Separable)
}

// nearlyReachesLimit reports whether an attack's traffic nearly reaches its rate limit. If it does not, a
// clear line is no evidence that the limit can be raised.
func (a *analysis) nearlyReachesLimit(attack *attackState) bool {
	p := attack.signals[limitSignal]
	return p.affectsLine(attack.link) && p.life.UnseenFor == 0 && rateOf(a.samplesMatchedBy(attack, p), a.current.Seconds).Bits >= congestion.NearlyFull*p.effectiveLimit()
}

// reviseLimits requests a new analysis of each of the customer's attacks that has a rate limit, so
// that the limit is fitted to a new capacity. It restarts the settling time of those limits.
func (a *analysis) reviseLimits(reason string) {
	for _, attack := range a.customer.attacks {
		if p := attack.signals[limitSignal]; p != nil {
			p.handleEvent(lifecycle.CapacityChanged{})
			attack.requestRevision(reason)
		}
	}
}
