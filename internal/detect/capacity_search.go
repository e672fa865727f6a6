package detect

import (
	"cmp"
	"math"
	"slices"

	"github.com/tidegate/tidegate/internal/congestion"
	"github.com/tidegate/tidegate/internal/detect/signature"
)

// A rate limit gives a flood the capacity that the baseline traffic leaves free. If the stated
// capacity is missing or does not explain the congestion, the first limit is based on a guess. The
// assessment of the line under each limit then corrects that guess.

// searchCapacity makes the first guess of the line's capacity, or takes the next step of the
// search. It resets the search while the customer has no rules.
func (a *analysis) searchCapacity() {
	s := a.customer
	e := s.anomaly
	if !s.hasRules() {
		e.search = congestion.Search{}
		e.congested = false
		e.congestionMeasured = false
	}
	if s.circuit.wasRecentlyFull() || a.network.anyTransitFull() {
		// A full shared or transit circuit explains the harm, so the line is not blamed for it.
		return
	}
	e.congested = e.congested || a.assessment.CongestionObserved()
	e.congestionMeasured = e.congestionMeasured || a.assessment.MeasuredAs(congestion.Congested)
	// The first samples understate a flood, so the stated capacity may explain the congestion after
	// all.
	offered := e.load.passing.Wire()
	if s.hasRateLimit() {
		offered = max(offered, a.matchedRate().Plus(e.reference.load).Wire())
	}
	explained := s.capacity() > 0 && offered >= congestion.NearlyFull*s.capacity()
	guessedTooLow := !e.search.Lowered && e.search.Bits > 0 && e.search.Bits < s.capacity()
	switch {
	case explained && guessedTooLow:
		e.search = congestion.Search{}
		a.reviseLimits(freeCapacityChanged)
	case s.hasRateLimit():
		a.adjustCapacityEstimate()
	case !explained && (a.assessment.Suspected || a.assessment.Surged):
		e.search = congestion.Search{Bits: a.guessCapacity()}
	}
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

// guessCapacity estimates the capacity of a line that the current load congests, in bits per
// second. It returns 0 if too little of that load is new to be the cause of the congestion.
func (a *analysis) guessCapacity() float64 {
	s := a.customer
	load := s.anomaly.load.passing.Wire()
	usual := s.anomaly.reference.load.Wire()
	least := congestion.Step * max(usual, minGuessShare*s.threshold.Bits)
	if load < congestion.Step*least {
		return 0
	}
	for _, known := range []float64{s.port.Saturated, s.measuredCapacity.Bits, s.port.Speed} {
		if known > usual && load > known {
			return known
		}
	}
	guess := congestion.InitialGuess(usual, load)
	inferred := a.assessment.Source == congestion.ByUsualTraffic && a.assessment.CongestionObserved()
	// Senders with congestion control offer little more than the line carries. If the senders do
	// not back off, heavy loss or the first rate limit reveals that.
	notDisprovedByLimit := !s.hasRateLimit() || a.assessment.Source.Measured()
	moderateCongestion := a.assessment.CongestionObserved() && !a.assessment.HeavyLoss
	mayBackOff := notDisprovedByLimit && moderateCongestion && a.isMostlyTransfers()
	switch {
	case mayBackOff && inferred:
		// Without probes or port counters a limit is never raised, so the guess starts high.
		guess = load / congestion.Step
	case mayBackOff:
		guess = max(guess, load/congestion.TransferMargin)
	case inferred:
		// The guess starts low because each step takes long. Senders never stop completely, so a
		// deep drop understates the overload.
		left := a.assessment.referenceTrend.remainingShare
		guess = min(guess, load*left*min(left/congestion.CollapsedShare, 1))
	}
	return max(guess, least)
}

// isMostlyTransfers reports whether most of the current load is in full-sized TCP or QUIC packets.
func (a *analysis) isMostlyTransfers() bool {
	var all, transfers float64
	for i := range a.current.Samples {
		s := &a.current.Samples[i]
		all += s.volume().Bits
		if s.Length >= signature.FullDatagram && s.isResponsive() {
			transfers += s.volume().Bits
		}
	}
	return transfers > dominantShare*all
}

// adjustCapacityEstimate lowers the estimated capacity while the line is congested under a rate
// limit, and raises it while probes or port counters show that the line is clear.
func (a *analysis) adjustCapacityEstimate() {
	s := a.customer
	e := s.anomaly
	capacity := s.estimatedBottleneck().Capacity.Bits
	crowd := slices.ContainsFunc(s.attacks, a.mayBeFlashCrowd)
	if a.isCongestedDespiteLimit(crowd) {
		guess := a.guessCapacity()
		if guess > 0 && (capacity == 0 || guess < capacity) {
			e.search.Lower(guess)
			if e.search.Found && !crowd {
				e.search.LeaveHeadroom()
			}
			e.search.Confirmed = a.assessment.MeasuredAs(congestion.Congested) || a.assessment.Probes.Queue
			a.reviseLimits("the line stayed congested under the rate limit")
		}
		return
	}
	if !crowd && a.lacksHeadroom() {
		e.search = congestion.Search{Bits: capacity, Lowered: true, Found: true, Confirmed: true}
		e.search.LeaveHeadroom()
		a.reviseLimits("the line is nearly full under the rate limit")
		return
	}
	// Probes that did not show this congestion may be spared by the line's queueing, so they
	// cannot prove that the line is clear.
	trusted := e.congestionMeasured || (a.assessment.Source == congestion.ByCounters && a.assessment.Unharmed())
	provenClear := a.assessment.MeasuredAs(congestion.Clear) && trusted && a.assessment.Lasting
	if !provenClear || !slices.ContainsFunc(s.attacks, a.fillsLimit) {
		return
	}
	if e.search.Found && e.search.Confirmed {
		s.measuredCapacity = congestion.Capacity{Bits: capacity + e.search.Headroom, Source: a.assessment.Source}
	}
	// One step too many congests the line for some seconds. Going above the stated capacity, which
	// may be right, is worth that risk only for a flash crowd.
	ceiling := math.Inf(1)
	if !crowd {
		ceiling = cmp.Or(s.capacity(), ceiling)
	}
	tooSoon := e.search.Found && s.rulesActiveFor() < foundRetryTime
	if capacity > 0 && capacity < ceiling && !tooSoon {
		e.search.Raise(capacity, ceiling)
		a.reviseLimits("the line has room under the rate limit")
	}
}

// lacksHeadroom reports whether probes show that the line is nearly full, either after the estimate
// was raised or at the capacity that was measured during an earlier attack.
func (a *analysis) lacksHeadroom() bool {
	search := &a.customer.anomaly.search
	remembered := search.Bits > 0 && search.Bits == a.customer.measuredCapacity.Bits
	nearlyFull := a.assessment.Probes.Busy && a.assessment.Lasting
	return nearlyFull && (search.Raised() || remembered)
}

// isCongestedDespiteLimit reports whether the line is congested under the current rate limits. The
// argument crowd is true if the limited traffic may be a flash crowd, which requires stronger
// evidence.
func (a *analysis) isCongestedDespiteLimit(crowd bool) bool {
	s := a.customer
	stated := s.anomaly.search.Bits == 0 && s.capacity() > 0
	needsMoreTime := crowd || !a.assessment.Source.Measured()
	switch {
	case stated && s.rulesActiveFor() < filterDelay && needsMoreTime:
		// A slow router may not have installed the limit yet.
		return false
	case stated && a.assessment.Usual == congestion.Well:
		// The probes may be lost because the outbound direction is full.
		return false
	case crowd:
		// The bursts of a flash crowd disturb the baseline traffic even under the right limit, and
		// the crowd must keep all the free capacity.
		lastingCongestion := a.assessment.MeasuredAs(congestion.Congested) && a.assessment.Lasting
		severeAfterSettling := a.assessment.Severe && !stated && s.settledFor() > crowdRecoveryTime
		return lastingCongestion || severeAfterSettling
	}
	lossAfterRaise := a.assessment.Probes.Lossy && s.anomaly.search.Raised()
	return a.assessment.CongestionObserved() || a.assessment.Probes.Queue || lossAfterRaise
}

// mayBeFlashCrowd reports whether an attack has a rate limit on traffic that could be the
// connections of legitimate visitors.
func (a *analysis) mayBeFlashCrowd(attack *attackState) bool {
	p := attack.signals[limitSignal]
	bottleneck := a.customer.estimatedBottleneck()
	if p == nil || p.Result.Senders == signature.Flowless || bottleneck.Utilization(p.matched) > congestion.UnconfirmedMargin {
		return false
	}
	// Visitors fill a line with full-sized packets, or with packets like those that the service
	// normally receives.
	if p.Result.Proposals[0].Separable && p.matched.Packets > 0 && p.matched.MeanLength() < signature.FullDatagram {
		return false
	}
	limited := a.samplesMatchedBy(attack, p)
	all := len(limited)
	return 2*len(slices.DeleteFunc(limited, (*sample).isResponsive)) < all
}

// fillsLimit reports whether an attack's traffic nearly reaches its rate limit. If it does not, a
// clear line is no evidence that the limit can be raised.
func (a *analysis) fillsLimit(attack *attackState) bool {
	p := attack.signals[limitSignal]
	return p != nil && p.unseenFor == 0 && rateOf(a.samplesMatchedBy(attack, p), a.current.Seconds).Bits >= congestion.NearlyFull*p.effectiveLimit()
}

// reviseLimits requests a new analysis of each of the customer's attacks that has a rate limit, so
// that the limit is fitted to a new capacity. It restarts the settling time of those limits.
func (a *analysis) reviseLimits(reason string) {
	for _, attack := range a.customer.attacks {
		if p := attack.signals[limitSignal]; p != nil {
			p.filteredFor = 0
			attack.requestRevision(reason)
		}
	}
}
