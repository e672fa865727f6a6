package analyzer

import (
	"cmp"
	"time"

	"github.com/tidegate/tidegate/internal/flow"
	"github.com/tidegate/tidegate/internal/incident"
)

const (
	// settleTime is how long a new attack, or a customer that was online, waits for evidence before a leak or a missing rule pages.
	// It allows for four checks.
	settleTime = 45 * time.Second
	// maxSettleTime bounds that wait while the detector revises its rules, so that the page comes within 90 seconds.
	maxSettleTime = 65 * time.Second
	// attackShows is how old an attack must be before most samples of a check are from its time.
	attackShows = 15 * time.Second
	// plainSamples is several times what it takes to tell a rate, so chance does not hide such an attack.
	plainSamples = 100
	// residue is the share of its peak below which an attack has stopped.
	residue = 0.02
)

// recovery follows a customer's checks to tell when a harm has ended.
type recovery struct {
	health      incident.Health
	lastHarmed  time.Time
	lastFlooded time.Time // the rules passed much unusual traffic
}

// noteHealth takes the result of a check, and reports whether the customer is recovering from a harm that has paged.
// A short relief counts only after a change of the rules, since it may be the pause of a pulse wave.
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
	lastHarmed := cmp.Or(c.lastHarmed, c.admitted) // the harm may be inherited
	newRules := c.rules != nil && c.rules.Since.After(c.first) && lastHarmed.Sub(c.rules.Since) < harmLasts
	if c.seemsHarmed { // the samples still hold the fall from before the rules
		justFiltered := e.rules && !e.substantial() && now.Sub(c.lastFlooded) <= harmLasts+checkInterval/2
		return c.harm != nil && newRules && justFiltered
	}
	return newRules || now.Sub(lastHarmed) >= harmLasts
}

// mayBeVisitors reports whether the unusual traffic looks like more of the usual, and nothing suggests that it does harm.
func (e *evidence) mayBeVisitors() bool {
	doubted := e.seemsLow() || e.unverified() || e.account().Suspected
	resemblesBaseline := e.TCP && e.Familiar
	return resemblesBaseline && e.fitsStated() && !doubted
}

// addHealth adds to a victim's estimate what the harm check knows of its customer.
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

// notePulses reports whether harm keeps returning under the same rules. The pauses of such a pulse wave are no recovery.
func (v *victim) notePulses(health incident.Health, now time.Time) bool {
	unanswered := v.lastHarmed.After(v.rules.Since) && now.Sub(v.lastHarmed) < incident.LongestPause
	relapse := health == incident.Harmed && v.lastWell.After(v.lastHarmed)
	v.pulses = unanswered && (v.pulses || relapse)
	if health == incident.Harmed {
		v.lastHarmed = now
	}
	return v.pulses
}

// noteQuiet adds to the estimate since when the attack is absent from samples or counters that would show it.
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
	if len(m.Silent) > 0 { // the attack may enter at that exporter, which is listed as silent for some minutes only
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
