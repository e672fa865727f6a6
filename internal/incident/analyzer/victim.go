package analyzer

import (
	"cmp"
	"net/netip"
	"slices"
	"time"
	"weak"

	"github.com/tidegate/tidegate/internal/detect/signature"
	"github.com/tidegate/tidegate/internal/impact"
	"github.com/tidegate/tidegate/internal/incident"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/space"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// oldBaseline is the age from which the baseline of a standing rule does not serve a new attack.
const oldBaseline = time.Hour

// victim is what is remembered of an incident.Victim from one measurement to the next.
type victim struct {
	*incident.Victim
	rank     int
	since    time.Time // the baseline is from before
	session  *impact.Session
	rules    *impact.Acting
	limited  time.Time // since when the rules include a rate limit; zero: they do not
	due      time.Time
	asked    bool
	outdated time.Time // since when effect is that of other rules; zero: it is not
	effect   *incident.Effect

	description description

	line         signature.Bottleneck
	large        float64 // see incident.Large
	reported     signature.Rate
	peak         signature.Rate // of the attack, as reported or estimated
	beforeFilter bool           // routers are known to sample what they drop
	answered     bool           // the rules have matched an attack
	sawAttack    bool
	leaks, harms latch

	plainlySeen bool // the attack had so many samples that their absence is no chance
	quietSince  time.Time
	lastWell    time.Time // when the customer was last online, or the attack quiet
	settling    bool
	lastHarmed  time.Time
	pulses      bool // see notePulses

	// These are about the current rules.
	judged                   time.Time // when samples last showed their effect
	contradicted, overblocks latch
	doubtful                 float64 // the highest rate of traffic that they have dropped although it may be legitimate
	matched                  float64 // the highest load that they have matched in the samples
}

func (v *victim) attacked() bool { return len(v.Rows) > 0 || v.Automatic || v.answered }

// withoutFigures returns the estimate for a time without usable samples. A leak or a harm of the current rules stands,
// so that its page does not resolve for lack of evidence.
func (v *victim) withoutFigures(why string, now time.Time) *incident.Effect {
	out := incident.NoEffect(why)
	if now.Sub(v.judged) > unconfirmedFor {
		v.leaks.set(false, now)
		v.harms.set(false, now)
		return out
	}
	tolerated := v.effect.Health == incident.Online || v.effect.Health == incident.Crowded // that must not become a page
	out.Leaks = v.effect.Leaks && !tolerated
	toleratedLimit := tolerated && !v.limited.IsZero()
	if v.effect.Harms && v.harms.on && !toleratedLimit {
		out.Harms = true
		out.HarmedBy = v.effect.HarmedBy
		out.Service = v.effect.Service
		out.ServiceLost = v.effect.ServiceLost
	}
	return out
}

// loseFigures also keeps the doubt about a rate limit or unmitigated traffic: silence is not health.
func (v *victim) loseFigures(cause incident.MissingCause, why string, now time.Time) {
	none := v.withoutFigures(why, now)
	none.Cause = cause
	if !v.limited.IsZero() || len(v.Mitigations) == 0 {
		none.Unconfirmed = v.effect.Unconfirmed
	}
	if v.effect.Overblocks && now.Sub(v.judged) <= unconfirmedFor {
		none.Overblocks = true
		none.Harms = true
		none.HarmedBy = v.effect.HarmedBy
		none.Contradiction = v.effect.Contradiction
	}
	v.effect = none
}

func (v *victim) before(o *victim) bool {
	if v.asked != o.asked {
		return o.asked
	}
	return cmp.Or(v.due.Compare(o.due), cmp.Compare(v.rank, o.rank)) < 0
}

// follow takes the store's list of victims.
func (w *watcher) follow(s *policy.State, now time.Time) {
	var listed []*incident.Victim
	listed, w.overflow = w.deps.Incidents.Victims(s, now)
	next := map[string]*victim{}
	for rank, one := range listed {
		if w.deps.Scheduler.store == nil {
			const why = "this node has no flow store, so the composition, the usual traffic and the services are unknown"
			w.deps.Incidents.SetMeasurement(s, one, incident.Measurement{Description: &pb.AttackSummary{Missing: []string{why}}})
			continue
		}
		key := incident.VictimKey(one.Targets)
		v := w.victims[key]
		attackBegins := v != nil && len(v.Rows) == 0 && len(one.Rows) > 0
		if v == nil || (attackBegins && one.Since.Sub(v.since) > oldBaseline) {
			v = &victim{Victim: one, since: one.Since, session: w.deps.Scheduler.Session(one.Targets, one.Since)}
			v.inherit(w.deps.Incidents.Effects(), now)
		}
		w.deps.Scheduler.keep(key, now)
		v.Victim = one
		v.rank = rank
		v.large = incident.Large(s, one.Customer)
		v.reported = signature.Rate{}
		for _, row := range one.Rows {
			v.reported = larger(v.reported, signature.Rate{Bits: row.Bits, Packets: row.Packets})
			if row.First.After(v.description.began) {
				v.description = description{began: row.First, summary: &pb.AttackSummary{}}
				v.due = now
			}
		}
		next[key] = v
	}
	w.victims = next
	w.followRules(s, now)
	w.seen = weak.Make(s)
	w.followed = now
}

// inherit continues with the estimate of the previous leader, or of the attack's previous targets, so that its alerts do not flap.
func (v *victim) inherit(effects incident.Effects, now time.Time) {
	var known *incident.Effect
	for _, row := range v.Rows {
		known = cmp.Or(known, effects.Attacks[row.Key])
	}
	for _, id := range v.Mitigations {
		known = cmp.Or(known, effects.Mitigations[id])
	}
	// setEffectUnknown produces such an estimate.
	unconfirmed := known != nil && known.At.IsZero() && (known.Leaks || known.Harms)
	if known == nil || (now.Sub(known.At) >= staleAfter && !unconfirmed) {
		known = incident.PendingEffect()
		known.Settling = now.Sub(v.since) < settleTime
	}
	v.quietSince = known.QuietSince
	v.plainlySeen = !known.QuietSince.IsZero()
	if known.Health == incident.Online {
		v.lastWell = now
	}
	v.effect = known
	v.judged = now
	v.due = now
	v.outdated = time.Time{}
	v.leaks = latch{on: known.Leaks}
	v.harms = latch{on: known.Harms && !known.Overblocks}
	v.overblocks = latch{on: known.Overblocks}
}

// followRules makes the victims due whose rules have changed.
func (w *watcher) followRules(s *policy.State, now time.Time) {
	changed := weak.Make(s) != w.seen
	reached := map[inventory.CustomerID][]*policy.Mitigation{}
	for _, v := range w.victims {
		if !changed && v.rules != nil && v.due.After(now) {
			continue
		}
		if _, known := reached[v.Customer]; !known {
			reached[v.Customer] = w.deps.reached(s, v.Customer)
		}
		next := w.deps.actingOn(s, reached[v.Customer], v.Targets)
		if v.rules != nil && next.Equal(v.rules) {
			continue
		}
		if v.rules != nil {
			v.outdated = cmp.Or(v.outdated, now)
			v.judged = time.Time{}
		}
		if v.rules != nil && !v.rules.First.IsZero() && v.rules.First.Before(next.First) { // a mitigation has replaced another
			next.First = v.rules.First
		}
		next.Since = now
		v.rules = next
		v.limited = cmp.Or(v.limited, now)
		if !slices.ContainsFunc(next.Rules.Rules, impact.Limits) {
			v.limited = time.Time{}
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

// lookUp also takes what no mitigation can act on, such as a link. Of such targets it takes those of one family.
func (v *victim) lookUp(s *policy.State) (about *impact.Victim, official bool) {
	about, err := impact.VictimOf(s, v.Targets)
	if err == nil {
		return about, true
	}
	about = &impact.Victim{}
	if c, ok := s.Customer(v.Customer); ok { // a link's traffic shares the customer's line
		about = impact.CustomerVictim(s, c)
	}
	about.Targets = slices.DeleteFunc(slices.Clone(v.Targets), func(t netip.Prefix) bool {
		return space.FamilyOf(t) != space.FamilyOf(v.Targets[0])
	})
	return about, false
}

func larger(a, b signature.Rate) signature.Rate {
	return signature.Rate{Bits: max(a.Bits, b.Bits), Packets: max(a.Packets, b.Packets)}
}
