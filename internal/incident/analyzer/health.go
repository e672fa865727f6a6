package analyzer

import (
	"cmp"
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
	attackShows = 15 * time.Second
	// minSamplesForQuiet is the number of samples that an attack must have had before their absence
	// shows that it has stopped. It is several times the number needed to estimate a rate, so
	// chance cannot hide such an attack.
	plainSamples = 100
	// stoppedShare is the share of its peak rate below which an attack counts as stopped.
	residue = 0.02
)

// recoveryState holds the results of a customer's checks that are needed to recognise the end of a
// harm.
type recovery struct {
	health     incident.Health
	lastHarmed time.Time
	// lastFlooded is the last time at which the rules passed substantial anomalous traffic.
	lastFlooded time.Time
}

// updateHealth sets the customer's health from one check, and reports whether the customer is
// recovering from harm that has paged. A brief improvement counts only after a rule change, because
// it may otherwise be a pause in a pulse wave attack.
func (c *suspect) noteHealth(e *evidence, now time.Time) (recovering bool) {
	switch {
	case c.seemsHarmed:
		c.health = incident.Harmed
		c.lastHarmed = now
	case e.online():
		c.health = incident.Online
	case e.oneJob() && e.substantial() && !c.verification.listed.on:
		c.health = incident.Busy
	case e.mayBeVisitors():
		c.health = incident.Crowded
	default:
		c.health = incident.HealthUnknown
	}
	if e.substantial() {
		c.lastFlooded = now
	}
	// The finding may have been inherited from the previous leader.
	lastHarmed := cmp.Or(c.lastHarmed, c.admitted)
	newRules := c.rules != nil && c.rules.Since.After(c.first) && lastHarmed.Sub(c.rules.Since) < harmLasts
	if c.seemsHarmed { // The samples may still show the drop from before the rules.
		justFiltered := e.rules && !e.substantial() && now.Sub(c.lastFlooded) <= harmLasts+checkInterval/2
		return c.harm != nil && newRules && justFiltered
	}
	return newRules || now.Sub(lastHarmed) >= harmLasts
}

// mayBeFlashCrowd reports whether the anomalous traffic is TCP to the customer's normal services,
// fits the configured capacity, and shows no sign of causing harm.
func (e *evidence) mayBeVisitors() bool {
	doubted := e.seemsLow() || e.unverified() || e.account().Suspected
	resemblesBaseline := e.TCP && e.Familiar
	return resemblesBaseline && e.fitsStated() && !doubted
}

// addHealth adds the customer's health from the harm check to a victim's estimate, and determines
// whether the estimate is still in its grace period (Settling).
func (w *watcher) addHealth(v *victim, now time.Time) {
	e := v.effect
	if c := w.harm.suspects[v.Customer]; c != nil && c.passing != nil && now.Sub(c.checked) < staleAfter {
		e.Health = c.health
		e.LineBits = c.passing.Wire()
		if e.Health == incident.Online && c.checked.Sub(v.since) < attackShows {
			e.Health = incident.HealthUnknown
		}
	}
	if v.notePulses(e.Health, now) {
		if e.Health == incident.Online {
			e.Health = incident.HealthUnknown
		}
		e.QuietSince = time.Time{}
		e.Settling = false
		return
	}
	if e.Health == incident.Online || !e.QuietSince.IsZero() {
		v.lastWell = now
	}
	waited := now.Sub(cmp.Or(v.lastWell, v.since))
	revising := v.settling && now.Sub(v.rules.Since) < steady
	v.settling = waited < settleTime || (revising && waited < maxSettleTime)
	e.Settling = v.settling
}

// updatePulseState records the latest health, and reports whether harm keeps returning under the
// same rules. The pauses of such a pulse wave attack do not count as recovery.
func (v *victim) notePulses(health incident.Health, now time.Time) bool {
	unanswered := v.lastHarmed.After(v.rules.Since) && now.Sub(v.lastHarmed) < incident.LongestPause
	relapse := health == incident.Harmed && v.lastWell.After(v.lastHarmed)
	v.pulses = unanswered && (v.pulses || relapse)
	if health == incident.Harmed {
		v.lastHarmed = now
	}
	return v.pulses
}

// updateQuietSince sets QuietSince in the victim's estimate once the attack has been absent for
// latchDelay from samples or counters that would show it.
func (v *victim) noteQuiet(m *measurement, store *incident.Store, offloaded bool) {
	count, complete := counted(m.rules, store)
	countersIdle := complete && count.Met == 0
	visible := len(m.rules.Rules.Rules) == 0 || v.beforeFilter || countersIdle
	faded := !m.Attack.Reaches(v.peak.Times(residue)) && m.Attack.Wire() < drift*m.Usual.Wire()
	if m.Sampled() && !m.Paused && !faded {
		v.quietSince = time.Time{}
		v.plainlySeen = v.plainlySeen || m.Samples >= plainSamples
		return
	}
	if len(m.Silent) > 0 {
		// The attack may enter at the silent exporter, which is listed as silent for only a few
		// minutes.
		v.plainlySeen = false
	}
	samplesUnreliable := m.Gaps > flow.MaxLost || v.unusable(m.Measurement, m.rules) != ""
	filteredUpstream := m.rules.Upstream != 0 || offloaded
	if !v.plainlySeen || samplesUnreliable || filteredUpstream {
		return
	}
	if visible {
		v.quietSince = cmp.Or(v.quietSince, m.Latest)
	}
	if m.To.Sub(v.quietSince) >= steady {
		v.effect.QuietSince = v.quietSince
	}
}
