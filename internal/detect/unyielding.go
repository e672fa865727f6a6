package detect

import (
	"cmp"

	"github.com/tidegate/tidegate/internal/line/congestion"
	"github.com/tidegate/tidegate/internal/traffic/signature"
)

// checkYielding records the matches of an attack's rate limit as unyielding if their traffic has
// congested the line, and has kept its rate under the limit for longer than senders take to slow down.
// Package signature may then discard it. Routers that sample behind their filter never show this.
func (a *analysis) checkYielding(attack *attackState) {
	p := attack.signals[limitSignal]
	if !p.affectsLine(attack.link) {
		attack.firstOffered = 0
		return
	}
	attack.firstOffered = cmp.Or(attack.firstOffered, p.Result.Proposals[0].Offered.Bits)
	harmed := p.Result.Displaces || p.Result.Starves || a.assessment.health >= signature.Impaired
	attack.congestedLine = attack.congestedLine || harmed || p.Result.Hostile
	tested := a.customer.secondsSinceRulesSettled() >= a.current.Seconds && a.customer.rulesActiveFor() >= lastingTime
	if attack.unyielding != nil || !attack.congestedLine || !tested || !p.Result.Proposals[0].Separable {
		return
	}
	var bits, variance float64
	for _, x := range a.samplesMatchedBy(attack, p) {
		if float64(x.span) > a.customer.secondsSinceRulesSettled() {
			continue // The record may show the time before the limit.
		}
		one := x.volume().Bits / a.current.Seconds
		bits += one
		variance += one * one / float64(x.Count)
	}
	keptRate := bits >= steadyLoadShare*attack.firstOffered
	if keptRate && signature.LowerBound(bits, variance) > congestion.TransferMargin*p.effectiveLimit() {
		attack.unyielding = p.matches
	}
}

// takeOverUnyieldingRate starts the meter of a new discard at the rate that the limit on unyielding
// traffic has measured. Otherwise the flood would seem to pause, and its flows to be a new service.
func (a *attackState) takeOverUnyieldingRate() {
	discard, limit := a.signals[signatureSignal], a.signals[limitSignal]
	if a.unyielding != nil && limit != nil && discard.matched.Bits == 0 {
		discard.matched = limit.matched
	}
}
