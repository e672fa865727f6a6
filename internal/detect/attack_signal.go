package detect

import (
	"cmp"
	"math"
	"slices"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/detect/signature"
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
	// part that was sampled although the filter was in place, and forwarded the part of it that
	// routers reported as forwarded.
	matched, behindFilter, forwarded signature.Rate
	// peak is the highest rate that the signal's signatures have matched.
	peak signature.Rate

	overreaching []string // copied from clusterVerdict

	// mitigated is true if the cluster has a mitigation for the signal.
	mitigated bool
	// refused is true if the cluster has responded and has no mitigation for the signal.
	refused bool
	// visible is true if the exporters sample the attack despite the filter.
	visible bool
	// restored is true if the signal was loaded from the state file and no samples have confirmed
	// it since.
	restored bool
	logged   bool

	// The remaining fields are in seconds.
	age       float64
	revisedAt float64 // age at which the rules last changed
	// filteredFor is the time since the cluster accepted the current rules. It is 0 while the
	// signal is not mitigated.
	filteredFor float64
	// quietFor is the time without attack traffic, counted only while the attack's exporters are
	// active.
	quietFor     float64
	unseenFor    float64 // time since attack traffic was seen
	nextReportIn float64
}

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
// would continue to throttle the service that the flood imitated. It does nothing if p is nil, free
// is 0, or the change is within the tolerance.
func (p *attackSignal) adjustLimit(free float64, reason string) {
	if p == nil || free == 0 || math.Abs(free-p.limit()) <= signature.LimitTolerance*p.limit() {
		return
	}
	proposal := p.Result.Proposals[0]
	proposal.Passes *= free / proposal.Limit
	proposal.Limit = free
	p.Result.Proposals = []signature.Proposal{proposal}
	p.Revision = cmp.Or(reason, freeCapacityChanged)
	p.nextReportIn = 0
}

// isInCooldown reports whether the signal's rules changed too recently for another change that is
// not urgent. The cooldown grows with the signal's age at the last change, from minCooldown up to
// maxCooldown.
func (p *attackSignal) isInCooldown() bool {
	return p.age-p.revisedAt < min(max(p.revisedAt, minCooldown), maxCooldown)
}

// isRateLimit reports whether the signal has a rate limit. It returns false if p is nil.
func (p *attackSignal) isRateLimit() bool { return p != nil && p.limit() > 0 }

// isDoubtful reports whether the signal's traffic is only listed because it may be legitimate. It
// returns false if p is nil.
func (p *attackSignal) isDoubtful() bool { return p != nil && p.Result.Verdict == signature.Doubtful }

// isMitigatedWithoutRules reports whether a policy mitigates the signal, for example by diverting
// its traffic, although the detector requests no rule. It returns false if p is nil.
func (p *attackSignal) isMitigatedWithoutRules() bool {
	return p != nil && p.mitigated && len(p.matches) == 0
}

// passingShare returns the share of the matched traffic that reaches the line. It returns 1 if p is
// nil or the traffic goes to a link. In observe mode it assumes that the rules are active, so that
// the reports show what would happen.
func (p *attackSignal) passingShare(link bool) float64 {
	switch {
	case p == nil, link, p.refused && !p.Observe:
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
}

// countSample adds r, the contribution of a matching sample s, to the signal's moving averages.
func (p *attackSignal) countSample(s *sample, r signature.Rate) {
	p.matched = p.matched.Plus(r)
	inPlace := p.filteredFor > filterDelay+float64(s.span)
	if s.dropped || inPlace {
		p.behindFilter = p.behindFilter.Plus(r)
	}
	if s.forwarded && inPlace {
		p.forwarded = p.forwarded.Plus(r)
	}
}

// leaks reports whether routers report that they forward most of the traffic that the signal's
// discards should match.
func (p *attackSignal) leaks() bool {
	return !p.isRateLimit() && p.unseenFor == 0 && p.forwarded.Packets > dominantShare*p.matched.Packets
}

// markRulesChanged resets the measurements of the filter's effect, and schedules an immediate
// report.
func (p *attackSignal) markRulesChanged() {
	p.nextReportIn = 0
	p.filteredFor = 0
	p.visible = false
	p.behindFilter = signature.Rate{}
	p.forwarded = signature.Rate{}
}

// update stores the result of an analysis that has seen the signal's traffic. It schedules an
// immediate report if the result differs significantly from the previous one.
func (p *attackSignal) update(r signature.Result, matches []flowspec.Match) {
	before := p.Result
	limit := p.limit()
	p.visible = p.visible || (p.filteredFor > filterDelay+typicalActiveTimeout && !p.isRateLimit())
	for i, s := range r.Signatures { // A signature stays unwanted even if its traffic has paused.
		wasUnwanted := func(old signature.Signature) bool { return old.Unwanted && old.Match.Equal(s.Match) }
		r.Signatures[i].Unwanted = s.Unwanted || slices.ContainsFunc(before.Signatures, wasUnwanted)
	}
	p.Result = r
	p.matches = matches
	var matched signature.Rate
	for _, s := range r.Signatures {
		matched = matched.Plus(s.Attack)
	}
	p.peak = signature.Rate{Bits: max(p.peak.Bits, matched.Bits), Packets: max(p.peak.Packets, matched.Packets)}
	resultChanged := r.Verdict != before.Verdict || p.limit() != limit
	excessGrew := r.Excess.Reaches(before.Excess.Times(reportedGrowth))
	if p.restored || resultChanged || excessGrew {
		p.nextReportIn = 0
	}
	p.restored = false
	if p.isRateLimit() && p.matched.Bits == 0 {
		// Use the excess as an estimate until the moving average has counted samples.
		p.matched = r.Excess
	}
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
	return p.peak.Times(min(harmfulPeakShare, harmfulFreeShare*line.Free(line.Usual, p.peak)/max(p.peak.Bits, 1)))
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

// advance applies the cluster's verdict, advances the signal's timers by elapsed seconds, and
// checks whether the attack is still running. The argument exportersActive is true if all exporters
// that saw the attack still send flows.
func (p *attackSignal) advance(elapsed float64, s *customerState, verdict clusterVerdict, exportersActive bool) {
	floor := p.minAttackRate(s.threshold)
	p.mitigated = verdict.mitigated
	p.refused = verdict.known && !verdict.mitigated
	p.age += elapsed
	p.nextReportIn -= elapsed
	p.filteredFor += elapsed
	if !p.mitigated {
		p.filteredFor = 0
	}
	running := len(p.matches) > 0 && p.matched.Reaches(floor)
	if p.isRateLimit() {
		p.visible = p.visible || p.behindFilter.Reaches(floor.Times(visibleLimitFactor))
	} else {
		p.visible = p.visible || p.behindFilter.Reaches(floor)
	}
	// Unwanted traffic is discarded even at a harmless rate. Other traffic keeps its rules only as
	// long as it would do harm without them.
	if p.Result.Confidence != signature.ConfidenceUnwanted && (p.visible || !p.isRateLimit()) {
		running = running && p.matched.Reaches(p.harmfulRate(s))
	}
	p.unseenFor += elapsed
	switch {
	case running:
		p.quietFor = 0
		p.unseenFor = 0
		if p.restored {
			p.restored = false
			p.nextReportIn = 0
		}
	case exportersActive:
		p.quietFor += elapsed
	}
}

// mayBeHidden reports whether the attack may be continuing unseen, because its rules are active and
// the exporters have not sampled it despite them.
func (p *attackSignal) mayBeHidden() bool { return p.mitigated && !p.visible }

// hasEnded reports whether the signal's traffic has been absent for long enough to end the signal.
func (p *attackSignal) hasEnded() bool {
	costly := !p.isRateLimit() && len(p.Result.Proposals) > 0 && p.Result.Proposals[0].ServiceShare > attack.CleanShare
	wait := endAfter
	switch {
	case len(p.matches) == 0, p.restored && !p.mitigated:
		wait = listedEndAfter
	case costly && p.mayBeHidden():
		wait = costlyHiddenEndAfter
	case costly:
		wait = costlyEndAfter
	case p.mayBeHidden():
		wait = hiddenEndAfter
	}
	unseenTooLong := p.unseenFor > silentEndAfter || (costly && p.unseenFor > costlyHiddenEndAfter)
	return p.quietFor > float64(wait) || unseenTooLong
}
