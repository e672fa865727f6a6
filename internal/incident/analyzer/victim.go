package analyzer

import (
	"cmp"
	"net/netip"
	"slices"
	"time"
	"weak"

	"github.com/tidegate/tidegate/internal/incident"
	"github.com/tidegate/tidegate/internal/traffic/impact"
	"github.com/tidegate/tidegate/internal/traffic/signature"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/record"
	"github.com/tidegate/tidegate/policy/space"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// maxBaselineAge is the age from which the baseline of a long-running rule is too old to use for a
// new attack.
const maxBaselineAge = time.Hour

// victim holds the watcher's state for an incident.Victim between measurements.
type victim struct {
	*incident.Victim
	rank int
	// since is the time before which the baseline is sampled.
	since   time.Time
	session *impact.Session
	rules   *impact.ActiveRules
	// limitedSince is the time since which the rules have included a rate limit. It is zero if they
	// include none.
	limitedSince time.Time
	due          time.Time
	queried      bool
	// outdatedSince is the time at which the rules changed, so that the field effect describes
	// earlier rules. It is zero if that estimate is current.
	outdatedSince time.Time
	effect        *incident.Effect

	description attackDescription

	line           signature.Bottleneck
	largeThreshold float64 // see incident.LargeAttackThreshold
	reported       signature.Rate
	// peak is the attack's highest reported or estimated rate.
	peak signature.Rate
	// samplesBeforeFilter is true once the routers are known to sample the packets that they drop.
	samplesBeforeFilter bool
	// rulesMatchedAttack is true once the rules have matched most of an attack.
	rulesMatchedAttack bool
	sawAttack          bool
	leaks, harms       latch

	// wellSampled is true if the attack had so many samples that their absence cannot be chance.
	wellSampled bool
	// samplesPerSecond is the highest rate at which the attack has yielded samples.
	samplesPerSecond float64
	// quietSince is the time since which the samples have shown no attack, and quiet is true once
	// that has lasted for latchDelay. Only samples of the attack reset them, not missing data.
	quietSince time.Time
	quiet      bool
	// lastWell is the last time at which the customer was online or the attack was quiet.
	lastWell   time.Time
	settling   bool
	lastHarmed time.Time
	pulses     bool // see updatePulseState

	// lastEstimated is the last time at which samples showed the effect of the rules. This field
	// and the following ones are reset when the rules change.
	lastEstimated            time.Time
	contradicted, overblocks latch
	// doubtful is the highest rate of possibly legitimate traffic that the current rules have
	// dropped.
	doubtful float64
	// matched is the highest wire rate that the current rules have matched in the samples.
	matched float64
}

func (v *victim) isAttacked() bool { return len(v.Rows) > 0 || v.Automatic || v.rulesMatchedAttack }

// unknownEffect returns the Effect for a period without usable samples. It carries over a leak or
// harm of the current rules for up to maxUnconfirmedAge, so that its page does not resolve for lack
// of evidence.
func (v *victim) unknownEffect(why string, now time.Time) *incident.Effect {
	out := incident.UnknownEffect(why)
	if now.Sub(v.lastEstimated) > maxUnconfirmedAge {
		v.leaks.updateDebounced(false, now)
		v.harms.updateDebounced(false, now)
		return out
	}
	// A leak that did not page because the customer was online must not start paging merely because
	// the customer's health is no longer known.
	tolerated := v.effect.Health == incident.Online || v.effect.Health == incident.Crowded
	out.Leaks = v.effect.Leaks && !tolerated
	toleratedLimit := tolerated && !v.limitedSince.IsZero() && v.effect.ServiceLost <= incident.OutageLossShare
	if v.effect.Harms && v.harms.on && !toleratedLimit {
		out.Harms = true
		out.HarmedBy = v.effect.HarmedBy
		out.Service = v.effect.Service
		out.ServiceLost = v.effect.ServiceLost
	}
	return out
}

// setEffectUnknown replaces the victim's estimate with the result of unknownEffect. A recent
// finding of overblocking is kept. The field Unconfirmed is kept for rate-limited or unmitigated
// traffic, because missing data does not show that the customer is online.
func (v *victim) setEffectUnknown(cause incident.MissingCause, why string, now time.Time) {
	none := v.unknownEffect(why, now)
	none.Cause = cause
	none.QuietSince = v.effect.QuietSince
	if !v.limitedSince.IsZero() || len(v.Mitigations) == 0 {
		none.Unconfirmed = v.effect.Unconfirmed
	}
	if v.effect.Overblocks && now.Sub(v.lastEstimated) <= maxUnconfirmedAge {
		none.Overblocks = true
		none.Harms = true
		none.HarmedBy = v.effect.HarmedBy
		none.Contradiction = v.effect.Contradiction
	}
	v.effect = none
}

// isDueBefore reports whether v should be measured before o. Victims that were never queried come
// first, then the order is by due time and by rank.
func (v *victim) isDueBefore(o *victim) bool {
	if v.queried != o.queried {
		return o.queried
	}
	return cmp.Or(v.due.Compare(o.due), cmp.Compare(v.rank, o.rank)) < 0
}

// syncVictims updates the watcher's victims from the incident store, and keeps the state of those
// that remain.
func (w *watcher) syncVictims(s *policy.State, now time.Time) {
	var listed []*incident.Victim
	listed, w.overflow = w.deps.Incidents.Victims(s, now)
	next := map[string]*victim{}
	for rank, one := range listed {
		if !w.deps.Scheduler.hasStore() {
			const why = "this node has no flow store, so the composition, the usual traffic and the services are unknown"
			w.deps.Incidents.SetMeasurement(s, one, incident.Measurement{Description: &pb.AttackSummary{Missing: []string{why}}})
			continue
		}
		key := incident.VictimKey(one.Targets)
		v := w.victims[key]
		attackBegins := v != nil && len(v.Rows) == 0 && len(one.Rows) > 0
		if v == nil || (attackBegins && one.Since.Sub(v.since) > maxBaselineAge) {
			v = &victim{Victim: one, since: one.Since, session: w.deps.Scheduler.Session(one.Targets, one.Since)}
			v.inheritEffect(w.deps.Incidents, now)
		}
		w.deps.Scheduler.touchSession(key, now)
		v.Victim = one
		v.rank = rank
		v.largeThreshold = incident.LargeAttackThreshold(s, one.Customer)
		v.reported = signature.Rate{}
		for _, row := range one.Rows {
			v.reported = maxRate(v.reported, signature.Rate{Bits: row.Bits, Packets: row.Packets})
			if row.First.After(v.description.began) {
				v.description = attackDescription{began: row.First, summary: &pb.AttackSummary{}}
				v.due = now
			}
		}
		next[key] = v
	}
	w.victims = next
	w.syncRules(s, now)
	w.lastState = weak.Make(s)
	w.lastSync = now
}

// inheritEffect initialises the victim from the published estimate, so that its alerts do not flap.
// That estimate comes from the previous leader, or from the attack's previous targets.
func (v *victim) inheritEffect(store *incident.Store, now time.Time) {
	effects := store.Effects()
	var known *incident.Effect
	for _, row := range v.Rows {
		known = cmp.Or(known, effects.Attacks[row.Key])
	}
	for _, id := range v.Mitigations {
		known = cmp.Or(known, effects.Mitigations[id])
	}
	// An estimate with a leak or harm but no sample time was carried over by setEffectUnknown.
	unconfirmed := known != nil && known.At.IsZero() && (known.Leaks || known.Harms)
	if known == nil || (now.Sub(known.At) >= staleAfter && !unconfirmed) {
		known = incident.PendingEffect()
		known.Settling = now.Sub(v.since) < settleTime
		known.QuietSince = store.RecordedQuietSince(v.Victim)
	}
	v.quietSince = known.QuietSince
	v.quiet = !known.QuietSince.IsZero()
	v.wellSampled = v.quiet
	if known.Health == incident.Online {
		v.lastWell = now
	}
	v.effect = known
	v.lastEstimated = now
	v.due = now
	v.outdatedSince = time.Time{}
	v.leaks = latch{on: known.Leaks}
	v.harms = latch{on: known.Harms && !known.Overblocks}
	v.overblocks = latch{on: known.Overblocks}
}

// syncRules updates the active rules of each victim. A victim whose rules have changed becomes due
// for measurement immediately.
func (w *watcher) syncRules(s *policy.State, now time.Time) {
	changed := weak.Make(s) != w.lastState
	reached := map[inventory.CustomerID][]*record.Mitigation{}
	for _, v := range w.victims {
		if !changed && v.rules != nil && v.due.After(now) {
			continue
		}
		if _, known := reached[v.Customer]; !known {
			reached[v.Customer] = w.deps.deliveredMitigations(s, v.Customer)
		}
		next := w.deps.activeRulesFor(s, reached[v.Customer], v.Targets)
		if v.rules != nil && next.Equal(v.rules) {
			continue
		}
		if v.rules != nil {
			v.outdatedSince = cmp.Or(v.outdatedSince, now)
			v.lastEstimated = time.Time{}
		}
		if v.rules != nil && !v.rules.First.IsZero() && v.rules.First.Before(next.First) {
			// One mitigation has replaced another, so keep the earlier start.
			next.First = v.rules.First
		}
		next.Since = now
		v.rules = next
		v.limitedSince = cmp.Or(v.limitedSince, now)
		if !slices.ContainsFunc(next.Rules.Rules, impact.IsRateLimit) {
			v.limitedSince = time.Time{}
		}
		v.contradicted = latch{}
		v.overblocks = latch{}
		v.doubtful = 0
		v.matched = 0
		if v.due.After(now) {
			v.due = now
		}
	}
}

// resolveTargets returns the victim in the form that package impact measures, and whether its
// targets are official addresses of one customer. It also accepts targets on which no mitigation
// can act, such as a link, but then keeps only those of the first target's address family.
func (v *victim) resolveTargets(s *policy.State) (about *impact.Victim, official bool) {
	about, err := impact.VictimOf(s, v.Targets)
	if err == nil {
		return about, true
	}
	about = &impact.Victim{}
	if c, ok := s.Customer(v.Customer); ok { // Traffic to a link shares the customer's line.
		about = impact.CustomerVictim(s, c)
	}
	about.Targets = slices.DeleteFunc(slices.Clone(v.Targets), func(t netip.Prefix) bool {
		return space.FamilyOf(t) != space.FamilyOf(v.Targets[0])
	})
	return about, false
}

func maxRate(a, b signature.Rate) signature.Rate {
	return signature.Rate{Bits: max(a.Bits, b.Bits), Packets: max(a.Packets, b.Packets)}
}
