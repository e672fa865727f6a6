package analyzer

import (
	"slices"
	"time"

	"github.com/tidegate/tidegate/internal/flow"
	"github.com/tidegate/tidegate/internal/incident"
	"github.com/tidegate/tidegate/internal/traffic/impact"
	"github.com/tidegate/tidegate/internal/traffic/signature"
	"github.com/tidegate/tidegate/policy/record"
)

// latchDelay is how long a condition, such as a leak or harm, must be present before it counts, and
// absent before it stops counting.
const latchDelay = 20 * time.Second

// maxRateLimitedShare is the share of an attack that a rate limit may pass by design while the
// attack still counts as stopped.
const maxRateLimitedShare = 0.2

// latch debounces a condition. It changes state only after the condition has differed from that
// state for latchDelay.
type latch struct {
	on bool
	// since is the time since which the condition has differed from the field on. It is zero if
	// they agree.
	since time.Time
}

// updateDebounced records the current value of the condition, and returns the debounced value.
func (l *latch) updateDebounced(on bool, now time.Time) bool {
	switch {
	case on == l.on:
		l.since = time.Time{}
	case l.since.IsZero():
		l.since = now
	case now.Sub(l.since) >= latchDelay:
		*l = latch{on: on}
	}
	return l.on
}

// estimateEffect derives an Effect from a measurement. Values that the samples cannot establish are
// Unknown. It also updates the victim's debounced leak and harm states.
func (v *victim) estimateEffect(cfg Config, m *impact.Measurement, r *impact.ActiveRules, now time.Time) *incident.Effect {
	v.peak = maxRate(v.peak, v.reported)
	// Routers that sample after filtering export only the traffic that passes.
	mayHide := len(r.Rules.Rules) > 0 && !v.samplesBeforeFilter && !m.BeforeFilter
	if why := v.unusableReason(m, r); why != "" {
		out := v.unknownEffect(why, now)
		out.At = m.To
		samplesComplete := len(m.Silent) == 0 && m.Gaps <= flow.MaxLost
		if !m.Baseline && samplesComplete && m.BeforeFilter {
			out.DroppedBits = m.Dropped.Bits
		}
		return out
	}
	if r == v.rules {
		v.lastEstimated = now
	}
	out := incident.UnknownEffect("")
	out.At = m.To
	out.ForwardingStatus = m.Status
	out.Bypassed = m.Bypasses && m.EscapesMoreThan(cfg.MaxThrough)
	if !mayHide && m.Gaps <= flow.MaxLost {
		out.DroppedBits = m.Dropped.Bits
	}
	out.Paused = m.Paused && v.sawAttack && !mayHide
	// A legitimate transfer soon stops sending when rules discard it, so the highest dropped rate
	// is kept until the rules change.
	v.doubtful = max(v.doubtful, impact.DoubtfulDropRate(&m.Effect))
	out.Doubtful = v.doubtful
	leaks := v.estimateAttackTraffic(out, cfg, m, r, mayHide)
	harms := v.estimateLegitimateLoss(out, cfg, m, r, mayHide)
	// Without a reported attack, harm counts only if the victim's own mitigations cause it.
	attributable := len(v.Rows) > 0 || slices.Contains(v.Mitigations, out.HarmedBy)
	harms = harms && !r.Deliberate[out.HarmedBy] && attributable
	out.Leaks = v.leaks.updateDebounced(leaks && v.isAttacked(), now) && out.PassedBits >= 0
	out.Harms = v.harms.updateDebounced(harms, now) && out.HarmedBy != 0
	out.Stopped = out.Stopped && !out.Leaks
	return out
}

// unusableReason explains why no estimate can be derived from a measurement. It returns "" if the
// measurement is usable.
func (v *victim) unusableReason(m *impact.Measurement, r *impact.ActiveRules) string {
	switch {
	case len(m.Silent) > 0:
		// The exporter is not named, because customers read this text.
		return "an exporter is silent"
	case m.To.Before(v.since):
		return "the flow store has no flows since the attack began"
	case !m.Baseline:
		return "the flow store has no flows from before the attack"
	case m.Missing && r.Upstream == 0:
		return "the target's usual traffic is missing from the flows: an exporter may be silent"
	}
	return ""
}

// estimateAttackTraffic sets the rates and shares of the attack traffic in the given Effect, and
// reports whether too much of the attack passes the rules.
func (v *victim) estimateAttackTraffic(out *incident.Effect, cfg Config, m *impact.Measurement, r *impact.ActiveRules, mayHide bool) (leaks bool) {
	const afterFilter = "the routers may sample after filtering"
	if !m.HasEnoughSamples() {
		out.NoAttack = "too few samples of attack traffic"
		if mayHide {
			out.NoAttack += ": it has paused, or " + afterFilter
		}
		return false
	}
	v.sawAttack = true
	v.peak = maxRate(v.peak, m.Attack)
	out.PassedBits = m.Passed.Bits
	out.PassedVector = m.PassedVector
	out.StoppedBy = record.MitigationID(m.StoppedBy)
	// The remainder of a faded attack, or a small rise in legitimate traffic, is not a leak.
	matters := m.Passed.Reaches(v.peak.Times(cfg.MaxThrough)) || m.Passed.Bits >= v.largeThreshold/5
	overloads := v.line.Utilization(m.Passed, m.Kept) > busyLoad && m.PassedShare > cfg.MaxThrough
	escapes := m.EscapesMoreThan(cfg.MaxThrough)
	passesTooMuch := escapes || overloads
	leaks = len(r.Rules.Rules) > 0 && matters && passesTooMuch
	switch {
	case r.Upstream != 0:
		out.NoAttack = hiddenTrafficReason(r)
		return false
	case m.Gaps > flow.MaxLost:
		// Datagrams were lost, but a leak that the remaining samples show is real.
		out.NoAttack = describeLostDatagrams(m)
		return leaks
	case mayHide && (m.AtLimit || !m.Attack.Reaches(v.peak.Times(0.5))):
		out.NoAttack = afterFilter
		return leaks
	}
	out.Bits = m.Attack.Bits
	out.Packets = m.Attack.Packets
	v.rulesMatchedAttack = v.rulesMatchedAttack || m.Matched > 0.5
	switch {
	case !m.Conclusive():
		out.NoAttack = "too few samples of attack traffic"
	case m.Redirected > cfg.MaxThrough:
		out.Matched = m.Matched
		out.NoAttack = "traffic that the scrubber returns is not measured"
	default:
		out.Matched = m.Matched
		out.Passed = m.PassedShare
		passesLittle := !escapes && !overloads && m.PassedShare <= max(maxRateLimitedShare, cfg.MaxThrough)
		out.Stopped = passesLittle && out.StoppedBy != 0
	}
	return leaks
}

// estimateLegitimateLoss sets the rate and the lost shares of the legitimate traffic in the given
// Effect. It reports whether the rules certainly cost one of the customer's services too much
// traffic.
func (v *victim) estimateLegitimateLoss(out *incident.Effect, cfg Config, m *impact.Measurement, r *impact.ActiveRules, mayHide bool) (harms bool) {
	switch {
	case r.Offline:
		out.Lost = 1
		out.ServiceLost = 1
		out.HarmedBy = r.Upstream
		out.Service = "traffic through the provider"
	case r.Upstream != 0:
		out.NoLegitimate = hiddenTrafficReason(r)
	case m.Thin && len(r.Rules.Rules) > 0:
		out.NoLegitimate = "too few samples from before the attack"
	case mayHide && m.AtLimit:
		out.NoLegitimate = "a rate limit is reached, and the routers may sample after filtering"
	case !v.sawAttack && v.reported.Bits > 0 && m.Lost.Bits > v.reported.Bits/2:
		out.NoLegitimate = "the flows from before the first detection may already contain the attack"
	default:
		out.LegitimateBits = m.Usual.Bits
		out.HarmedBy = record.MitigationID(m.HarmedBy)
		if m.Worst.Share > 0 {
			out.Service = impact.ServiceName(m.Service)
		}
		// If datagrams were lost, a rate limit is fuller than the samples show, so it may drop
		// more. Only the upper bounds change, because any harm that the samples show is real.
		skewed := m.Gaps > flow.MaxLost && slices.ContainsFunc(r.Rules.Rules, impact.IsRateLimit)
		if skewed {
			m.Loss.High += (1 - m.Loss.High) * m.Gaps
			m.Worst.High += (1 - m.Worst.High) * m.Gaps
		}
		if m.Loss.IsPrecise() {
			out.Lost = m.Loss.Share
		}
		if m.Worst.IsPrecise() {
			out.ServiceLost = m.Worst.Share
		}
		if out.Lost < 0 || out.ServiceLost < 0 {
			out.NoLegitimate = "a service has too few samples, or they lack packet lengths"
			if slices.ContainsFunc(r.Rules.Rules, func(r signature.Rule) bool { return r.Redirect }) {
				out.NoLegitimate = "traffic that the scrubber returns is not measured"
			} else if skewed {
				out.NoLegitimate = describeLostDatagrams(m)
			}
		}
		service, lost := largestBrokenService(m)
		if lost > 0 && len(r.Deliberate) == 1 {
			// Among several mitigations, the culprit is known only for the worst-affected service.
			out.Service = impact.ServiceName(service)
			out.ServiceLost = lost
		}
		return lost > 0 || v.isWorseThanNoRule(cfg, m, r)
	}
	return false
}

// mainServiceShare is the share of the targets' baseline bytes or packets from which a service is
// one of their main services. Background traffic, such as DNS and NTP, stays below it.
const mainServiceShare = 0.1

// largestBrokenService returns the largest main service of which the rules drop more than
// incident.OutageLossShare, and its lost share. That share is 0 if there is no such service. The
// service's users are not served, even if they would fare no better without the rules.
func largestBrokenService(m *impact.Measurement) (service signature.Service, lost float64) {
	if m.Worst.Low <= incident.OutageLossShare {
		return service, 0 // The samples do not prove such a loss for any service.
	}
	largest := 0.0
	for _, s := range m.Services {
		share := max(s.Usual.Bits/m.Usual.Bits, s.Usual.Packets/m.Usual.Packets)
		loss := 1 - min(s.Kept.Bits/s.Usual.Bits, s.Kept.Packets/s.Usual.Packets)
		if share >= max(mainServiceShare, largest) && loss > incident.OutageLossShare {
			largest = share
			service = s.Service
			lost = loss
		}
	}
	return service, lost
}

// fullUseUtilization is the line utilization from which a rate limit leaves no capacity unused,
// apart from its safety margin.
const fullUseUtilization = 0.75

// isWorseThanNoRule reports whether the worst-affected service certainly receives much less traffic
// under the rules than it would on the congested line without any rule.
func (v *victim) isWorseThanNoRule(cfg Config, m *impact.Measurement, r *impact.ActiveRules) bool {
	loadWith := v.line.Utilization(m.Passing, v.line.Elsewhere)
	loadWithout := v.line.Utilization(m.Total, v.line.Elsewhere)
	with := (1 - m.Worst.Low) / max(loadWith, 1)
	without := 1 / max(loadWithout, 1)
	// A rate limit set to the free capacity drops no more than the full line would. It only shifts
	// the loss away from the other services.
	discards := slices.ContainsFunc(r.Rules.Rules, func(rule signature.Rule) bool { return rule.Owner == m.HarmedBy && rule.Limit == 0 })
	necessary := !discards && loadWithout > 1 && loadWith >= fullUseUtilization
	return with < (1-cfg.MaxLoss)*without && !necessary
}

func describeLostDatagrams(m *impact.Measurement) string {
	return incident.Percent(m.Gaps) + " of the flow datagrams were lost"
}
