package analyzer

import (
	"cmp"
	"slices"
	"time"

	"github.com/tidegate/tidegate/internal/flow"
	"github.com/tidegate/tidegate/internal/incident"
)

const (
	// settleTime is the grace period in which a leak or a missing rule does not page yet. It begins
	// with a new attack, or when the customer was last online, and allows for four checks.
	settleTime = 45 * time.Second
	// maxSettleTime is the longest grace period while the detector is revising its rules. It
	// ensures that the page is sent within 90 seconds.
	maxSettleTime = 65 * time.Second
	// minAttackAgeForCheck is the age that an attack must have before most of a check's samples
	// were taken during the attack.
	minAttackAgeForCheck = 15 * time.Second
	// minSamplesForQuiet is the number of samples that an attack must have had before their absence
	// shows that it has stopped. It is several times the number needed to estimate a rate, so
	// chance cannot hide such an attack. An attack with fewer samples in one measurement must be
	// absent for as long as it would take to yield that many.
	minSamplesForQuiet = 100
	// stoppedShare is the share of its peak rate below which an attack counts as stopped.
	stoppedShare = 0.02
)

// recoveryState holds the results of a customer's checks that are needed to recognise the end of a
// harm.
type recoveryState struct {
	health     incident.Health
	lastHarmed time.Time
	// lastFlooded is the last time at which the rules passed substantial anomalous traffic.
	lastFlooded time.Time
}

// updateHealth sets the customer's health from one check, and reports whether the customer is
// recovering from harm that caused a page. A brief improvement counts only after a rule change,
// because it may otherwise be a pause in a pulse wave attack.
func (c *suspect) updateHealth(e *harmEvidence, now time.Time) (recovering bool) {
	switch {
	case c.seemsHarmed:
		c.health = incident.Harmed
		c.lastHarmed = now
	case e.isOnline():
		c.health = incident.Online
	case e.isBusyWithBulkTransfers() && !c.verification.listed.on:
		c.health = incident.Busy
	case e.mayBeFlashCrowd():
		c.health = incident.Crowded
	default:
		c.health = incident.HealthUnknown
	}
	if e.hasSubstantialAnomalousTraffic() {
		c.lastFlooded = now
	}
	// The finding may have been inherited from the previous leader.
	lastHarmed := cmp.Or(c.lastHarmed, c.admitted)
	newRules := c.rules != nil && c.rules.Since.After(c.harmSince) && lastHarmed.Sub(c.rules.Since) < minHarmDuration
	if c.seemsHarmed { // The samples may still show the drop from before the rules.
		justFiltered := e.defended && !e.hasSubstantialAnomalousTraffic() && now.Sub(c.lastFlooded) <= minHarmDuration+checkInterval/2
		return c.harm != nil && newRules && justFiltered
	}
	return newRules || now.Sub(lastHarmed) >= minHarmDuration
}

// isBusyWithBulkTransfers reports whether bulk transfers load the line, and the baseline traffic still works
// beside them.
func (e *harmEvidence) isBusyWithBulkTransfers() bool {
	return e.isBulkTransfer() && e.hasSubstantialAnomalousTraffic() && !e.isBaselineStarved(collapsedShare)
}

// mayBeFlashCrowd reports whether the anomalous traffic is TCP to the customer's normal services,
// fits the configured capacity, and shows no sign of causing harm.
func (e *harmEvidence) mayBeFlashCrowd() bool {
	doubted := e.legitimateTrafficSeemsReduced() || e.isUnverified() || e.assessLine().Suspected
	resemblesBaseline := e.TCP && e.Familiar
	return resemblesBaseline && e.fitsStatedCapacity() && !doubted
}

// addHealth adds the customer's health from the harm check to a victim's estimate, and determines
// whether the estimate is still in its grace period (Settling).
func (w *watcher) addHealth(v *victim, now time.Time) {
	e := v.effect
	if c := w.harm.suspects[v.Customer]; c != nil && c.passing != nil && now.Sub(c.lastChecked) < staleAfter {
		e.Health = c.health
		if c.passingIsCurrent {
			e.LineBits = c.passing.WireBits()
		}
		if e.Health == incident.Online && c.lastChecked.Sub(v.since) < minAttackAgeForCheck {
			e.Health = incident.HealthUnknown
		}
	}
	if v.updatePulseState(e.Health, now) {
		if e.Health == incident.Online {
			e.Health = incident.HealthUnknown
		}
		e.QuietSince = time.Time{}
		e.Settling = false
		return
	}
	stillMeasured := slices.ContainsFunc(v.Rows, func(row *incident.MergedAttack) bool { return !row.MayHaveStopped(e.QuietSince) })
	if e.Health == incident.Online || (!e.QuietSince.IsZero() && !stillMeasured) {
		v.lastWell = now
	}
	waited := now.Sub(cmp.Or(v.lastWell, v.since))
	revising := v.settling && now.Sub(v.rules.Since) < latchDelay
	v.settling = waited < settleTime || (revising && waited < maxSettleTime)
	e.Settling = v.settling
}

// updatePulseState records the latest health, and reports whether harm keeps returning under the
// same rules. The pauses of such a pulse wave attack do not count as recovery.
func (v *victim) updatePulseState(health incident.Health, now time.Time) bool {
	harmedUnderSameRules := v.lastHarmed.After(v.rules.Since) && now.Sub(v.lastHarmed) < incident.LongestPause
	relapse := health == incident.Harmed && v.lastWell.After(v.lastHarmed)
	v.pulses = harmedUnderSameRules && (v.pulses || relapse)
	if health == incident.Harmed {
		v.lastHarmed = now
	}
	return v.pulses
}

// updateQuietSince records since when the attack has been absent. The absence counts only if the
// flow samples or router counters would show the attack.
func (v *victim) updateQuietSince(m *measurement, store *incident.Store, offloaded bool) {
	count, complete := sumRouterCounts(m.rules, store)
	countersIdle := complete && count.Met == 0
	visible := len(m.rules.Rules.Rules) == 0 || v.samplesBeforeFilter || countersIdle
	// The last second of a flood is too weak in the mean of a whole period to show as a pause.
	includesLastSeconds := m.From.Before(v.quietSince)
	negligible := includesLastSeconds || m.Attack.WireBits() < baselineTolerance*m.Usual.WireBits()
	faded := !m.Attack.Reaches(v.peak.Times(stoppedShare)) && negligible
	if m.HasEnoughSamples() && len(m.Silent) == 0 && m.To.After(m.From) {
		v.samplesPerSecond = max(v.samplesPerSecond, m.Samples/m.To.Sub(m.From).Seconds())
	}
	if m.HasEnoughSamples() && !m.Paused && !faded {
		v.quietSince = time.Time{}
		v.quiet = false
		v.wellSampled = v.wellSampled || m.Samples >= minSamplesForQuiet
		return
	}
	if len(m.Silent) > 0 && m.To.Sub(v.lastEstimated) > maxUnconfirmedAge/2 {
		// The attack may enter at the silent exporter, which is soon no longer listed as silent.
		v.wellSampled = false
		v.samplesPerSecond = 0
	}
	samplesUnreliable := m.Gaps > flow.MaxLost || v.unusableReason(m.Measurement, m.rules) != ""
	filteredUpstream := m.rules.Upstream != 0 || offloaded
	neverSampled := !v.wellSampled && v.samplesPerSecond == 0
	if neverSampled || samplesUnreliable || filteredUpstream {
		return
	}
	if visible {
		v.quietSince = cmp.Or(v.quietSince, m.Latest)
	}
	absence := m.To.Sub(cmp.Or(v.quietSince, m.To))
	beyondChance := v.wellSampled || v.samplesPerSecond*absence.Seconds() >= minSamplesForQuiet
	v.quiet = v.quiet || (absence >= latchDelay && beyondChance)
}
