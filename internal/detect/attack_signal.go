package detect

import (
	"cmp"
	"math"
	"slices"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/detect/lifecycle"
	"github.com/tidegate/tidegate/internal/traffic/signature"
	"github.com/tidegate/tidegate/policy/attack"
)

// freeCapacityChanged is the default reason that is reported when a rate limit changes.
const freeCapacityChanged = "the free capacity has changed"

// attackSignal is the state of one signal of an attack: its signatures, its remainder or its rate
// limit.
type attackSignal struct {
	AttackUpdate
	// matches are the matches of the rules that the signal requests. They are empty if the traffic
	// is only listed.
	matches []flowspec.Match

	// matched is a moving average of all traffic that the rules match. behindFilter averages the
	// part that was sampled although the filter was in place. The field forwarded averages the part
	// of behindFilter that routers reported as forwarded.
	matched, behindFilter, forwarded signature.Rate
	// peak is the highest rate that the signal's signatures have matched.
	peak signature.Rate

	watches []*discardWatch // one for each signature

	overreaching []string // copied from clusterVerdict

	life lifecycle.State // assigned only by handleEvent after creation
}

// handleEvent passes an event to the signal's lifecycle, and returns the requested action. It
// carries out the action ResetMeters itself.
func (p *attackSignal) handleEvent(e lifecycle.Event) lifecycle.Action {
	var action lifecycle.Action
	p.life, action = p.life.Next(e)
	if action == lifecycle.ResetMeters {
		p.behindFilter = signature.Rate{}
		p.forwarded = signature.Rate{}
	}
	return action
}

// isMitigated reports whether the cluster has a mitigation for the signal.
func (p *attackSignal) isMitigated() bool { return p.life.Verdict == lifecycle.Mitigated }

// limit returns the signal's rate limit in bits per second, or 0 if it has none.
func (p *attackSignal) limit() float64 {
	if len(p.Result.Proposals) == 0 {
		return 0
	}
	return p.Result.Proposals[0].Limit
}

// effectiveLimit returns the rate that actually passes the signal's rate limit during a flood, in
// bits per second. The signal must have a proposal.
func (p *attackSignal) effectiveLimit() float64 {
	return cmp.Or(p.Result.Proposals[0].Passes, p.limit())
}

// adjustLimit sets the signal's rate limit to the free capacity, for use while the samples show no
// flood from which to derive a limit. Otherwise a limit that was set low because of other load
// would continue to throttle the service that the flood imitated. It does nothing if p is nil, the
// argument free is 0, or the change is within signature.LimitTolerance.
func (p *attackSignal) adjustLimit(free float64, reason string) {
	if p == nil || free == 0 || math.Abs(free-p.limit()) <= signature.LimitTolerance*p.limit() {
		return
	}
	proposal := p.Result.Proposals[0]
	proposal.Passes *= free / proposal.Limit
	proposal.Limit = free
	p.Result.Proposals = []signature.Proposal{proposal}
	p.Revision = cmp.Or(reason, freeCapacityChanged)
	p.handleEvent(lifecycle.Amended{})
}

// isRateLimit reports whether the signal has a rate limit. It returns false if p is nil.
func (p *attackSignal) isRateLimit() bool { return p != nil && p.limit() > 0 }

// isDoubtful reports whether the signal's traffic is only listed because it may be legitimate. It
// returns false if p is nil.
func (p *attackSignal) isDoubtful() bool { return p != nil && p.Result.Verdict == signature.Doubtful }

// isMitigatedWithoutRules reports whether a policy mitigates the signal, for example by diverting
// its traffic, although the detector requests no rule. It returns false if p is nil.
func (p *attackSignal) isMitigatedWithoutRules() bool {
	return p != nil && p.isMitigated() && len(p.matches) == 0
}

// affectsLine reports whether the signal has rules that are active or about to be. It returns false
// if p is nil, the traffic goes to a link, or the cluster has refused the rules. In observe mode it
// assumes that the rules are active, so that the reports show what would happen.
func (p *attackSignal) affectsLine(link bool) bool {
	if p == nil || link || len(p.matches) == 0 {
		return false
	}
	return p.life.Verdict != lifecycle.Unmitigated || p.Observe
}

// passingShare returns the share of the matched traffic that reaches the line. It returns 1 if p is
// nil.
func (p *attackSignal) passingShare(link bool) float64 {
	switch {
	case !p.affectsLine(link):
		return 1
	case p.isRateLimit():
		return p.effectiveLimit() / max(p.matched.Bits, p.effectiveLimit())
	}
	return 0
}

// decay reduces the signal's moving averages for a tick of elapsed seconds.
func (p *attackSignal) decay(elapsed float64) {
	left := recentTime / (elapsed + recentTime)
	p.matched = p.matched.Times(left)
	p.behindFilter = p.behindFilter.Times(left)
	p.forwarded = p.forwarded.Times(left)
	for _, w := range p.watches {
		w.matched = w.matched.Times(left)
	}
}

// countSample adds r, the contribution of a matching sample s, to the signal's moving averages.
func (p *attackSignal) countSample(s *sample, r signature.Rate) {
	p.matched = p.matched.Plus(r)
	for _, w := range p.watches {
		if len(p.watches) == 1 || s.matches([]flowspec.Match{w.match}) {
			w.countSample(s, r)
		}
	}
	inPlace := p.life.FilteredFor > lifecycle.FilterDelay+float64(s.span)
	if s.dropped || inPlace {
		p.behindFilter = p.behindFilter.Plus(r)
	}
	if s.forwarded && inPlace {
		p.forwarded = p.forwarded.Plus(r)
	}
}

// isStillForwarded reports whether most of the traffic that the signal's discards should match is still
// forwarded, according to the routers' flow records.
func (p *attackSignal) isStillForwarded() bool {
	return !p.isRateLimit() && p.life.UnseenFor == 0 && p.forwarded.Packets > dominantShare*p.matched.Packets
}

// storeResult stores the result of an analysis that has seen the signal's traffic. It reports
// whether the result differs significantly from the previous one.
func (p *attackSignal) storeResult(r signature.Result, matches []flowspec.Match) (significant bool) {
	before := p.Result
	limit := p.limit()
	for i, s := range r.Signatures { // A signature stays unwanted even if its traffic has paused.
		wasUnwanted := func(old signature.Signature) bool { return old.Unwanted && old.Match.Equal(s.Match) }
		r.Signatures[i].Unwanted = s.Unwanted || slices.ContainsFunc(before.Signatures, wasUnwanted)
	}
	p.Result = r
	p.matches = matches
	p.syncWatches()
	var matched signature.Rate
	for _, s := range r.Signatures {
		matched = matched.Plus(s.Attack)
	}
	p.peak = signature.Rate{Bits: max(p.peak.Bits, matched.Bits), Packets: max(p.peak.Packets, matched.Packets)}
	if p.isRateLimit() && p.matched.Bits == 0 {
		// Use the excess as an estimate until the moving average has counted samples.
		p.matched = r.Excess
	}
	resultChanged := r.Verdict != before.Verdict || p.limit() != limit
	excessGrew := r.Excess.Reaches(before.Excess.Times(reportedGrowth))
	return resultChanged || excessGrew
}

// harmfulRate returns the matched rate from which traffic that may be legitimate still needs its
// rules. For a rate limit, that is the effective limit. For discards, it is three quarters of the
// line's free capacity, or half of the signal's peak rate if that is less, as it may be on a shared
// circuit.
func (p *attackSignal) harmfulRate(s *customerState) signature.Rate {
	if p.isRateLimit() {
		return signature.Rate{Bits: p.effectiveLimit(), Packets: math.Inf(1)}
	}
	line := s.estimatedBottleneck()
	line = line.WithAssumedCapacity()
	return p.peak.Times(min(harmfulPeakShare, harmfulFreeShare*line.FreeCapacity(line.Usual, p.peak)/max(p.peak.Bits, 1)))
}

// minAttackRate returns the matched rate from which the samples count as showing the attack. The
// argument threshold is the customer's detection threshold.
func (p *attackSignal) minAttackRate(threshold signature.Rate) signature.Rate {
	if p.isRateLimit() {
		return signature.Rate{Bits: usedLimitShare * p.effectiveLimit(), Packets: math.Inf(1)}
	}
	floor := threshold.Times(runningShare)
	if !p.Result.Excess.Reaches(threshold) {
		// An attack below the threshold, such as a part of a campaign, is compared with its own
		// rate.
		floor = p.Result.Excess.Times(runningShare)
	}
	for _, s := range p.Result.Signatures {
		floor = floor.Plus(s.Legitimate.Times(legitimateMargin))
	}
	for _, one := range p.Result.Proposals {
		floor = floor.Plus(one.Legitimate.Times(legitimateMargin))
	}
	return floor
}

// tickEvent returns the event for a tick of elapsed seconds, with the cluster's verdict and the
// signal's current measurements. The argument exportersActive is true if all exporters that saw the
// attack still send flows.
func (p *attackSignal) tickEvent(elapsed float64, s *customerState, verdict clusterVerdict, exportersActive bool) lifecycle.Tick {
	floor := p.minAttackRate(s.threshold)
	visibleFloor := floor
	if p.isRateLimit() {
		visibleFloor = floor.Times(visibleLimitFactor)
	}
	hitsServices := len(p.Result.Proposals) > 0 && p.Result.Proposals[0].ServiceShare > attack.CleanShare
	tick := lifecycle.Tick{
		Elapsed:          elapsed,
		ExportersActive:  exportersActive,
		RateLimit:        p.isRateLimit(),
		Costly:           hitsServices && !p.isRateLimit(),
		Unwanted:         p.Result.Confidence == signature.ConfidenceUnwanted,
		Matched:          p.matched.Reaches(floor),
		Harmful:          p.matched.Reaches(p.harmfulRate(s)),
		SeenBehindFilter: p.behindFilter.Reaches(visibleFloor),
		Revised:          p.Revision != "",
	}
	switch {
	case verdict.mitigated:
		tick.Verdict = lifecycle.Mitigated
	case verdict.known:
		tick.Verdict = lifecycle.Unmitigated
	}
	return tick
}

// finalUpdate returns the update that reports the signal's end, for the action End or Withdraw. It
// keeps the signal's revision only for Withdraw, because a revision makes the cluster withdraw the
// rules at once.
func (p *attackSignal) finalUpdate(action lifecycle.Action) AttackUpdate {
	r := p.AttackUpdate
	r.Ended = true
	if action != lifecycle.Withdraw {
		r.Revision = ""
	}
	return r
}
