package effect

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"time"
	"weak"

	"github.com/tidegate/tidegate/internal/detect/signature"
	"github.com/tidegate/tidegate/internal/impact"
	"github.com/tidegate/tidegate/internal/monitor/traffic"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/space"
)

// victim is the targets that some attacks and mitigations have in common.
type victim struct {
	customer inventory.CustomerID
	targets  []netip.Prefix
	since    time.Time // the baseline is from before
	meter    *impact.Meter
	rules    *rules
	due      time.Time
	asked    bool
	outdated time.Time // since when effect is that of other rules; zero: it is not
	effect   *traffic.Effect
	concern

	peak         signature.Rate // of the attack, as reported or estimated
	beforeFilter bool           // routers are known to sample what they drop
	answered     bool           // the rules have matched an attack
	sawAttack    bool
	idle         bool // no attack was reported at the last look
	leaks, harms latch
	contradicted latch
	doubtful     float64 // the highest rate of such traffic that the current rules have dropped
}

// concern is why a victim is estimated.
type concern struct {
	rank        int
	attacks     []traffic.Key
	mitigations []policy.MitigationID
	reported    signature.Rate
	automatic   bool // a policy's mitigation is active, although its attack may be forgotten, as after a restart
	large       float64
	capacity    float64
}

func (v *victim) attacked() bool { return len(v.attacks) > 0 || v.automatic || v.answered }

func (v *victim) before(o *victim) bool {
	if v.asked != o.asked {
		return o.asked
	}
	return cmp.Or(v.due.Compare(o.due), cmp.Compare(v.rank, o.rank)) < 0
}

// roster collects the victims of one look.
type roster struct {
	*Estimator
	state *policy.State
	now   time.Time
	next  map[string]*victim
}

// follow finds the victims: those of the largest attacks, then those of the newest mitigations without one.
func (e *Estimator) follow(now time.Time) {
	if e.overflow && e.victims != nil && now.Sub(e.followed) < traffic.Step { // sorting 20,000 attacks each second would delay decisions
		return
	}
	s := e.deps.State()
	r := roster{e, s, now, map[string]*victim{}}
	e.overflow = false
	heard, taken := e.deps.Traffic.Effects(), map[policy.MitigationID]bool{}
	attacks := slices.Clone(e.deps.Traffic.List(s, "", now))
	slices.SortStableFunc(attacks, func(a, b traffic.Listed) int { return cmp.Compare(b.Peak, a.Peak) })
	for _, a := range attacks {
		targets := a.Targets
		if stored, ok := s.Attack(a.Source, a.ID); a.TargetCount > len(targets) && ok && len(stored.Targets) > 0 {
			targets = stored.Targets
		}
		m, announced := s.Mitigation(a.Mitigation)
		since := a.First
		if announced = announced && m.Announced(); announced && m.Policy != "" && began(m).Before(since) {
			since = began(m) // First is lost in a restart
		}
		v := r.victim(a.Customer, targets, since, heard.Attacks[a.Key])
		if v == nil {
			break
		}
		if len(v.attacks) == 0 && since.Sub(v.since) > time.Hour && v.idle { // a standing rule's baseline is too old for a new attack
			*v = victim{customer: v.customer, targets: v.targets, concern: v.concern}
			r.begin(v, since, nil)
		}
		v.attacks, v.reported = append(v.attacks, a.Key), larger(v.reported, signature.Rate{Bits: a.Bits, Packets: a.Packets})
		// A mitigation that only happens to stop the attack keeps its own targets.
		if announced && !taken[m.ID] && (m.Policy != "" || space.Covered(m.Targets, v.targets)) {
			v.mitigations, taken[m.ID] = append(v.mitigations, m.ID), true
		}
	}
	if !e.overflow {
		r.addMitigations(taken, heard)
	}
	r.followRules()
	e.victims, e.seen, e.followed = r.next, weak.Make(s), now
}

// addMitigations adds the victims of the mitigations that no attack has taken, the newest first.
func (r roster) addMitigations(taken map[policy.MitigationID]bool, heard traffic.Effects) {
	for _, m := range slices.Backward(slices.Collect(r.state.Active())) {
		if taken[m.ID] || !m.Announced() {
			continue
		}
		v := r.victim(m.Customer, m.Targets, began(m), heard.Mitigations[m.ID])
		if v == nil {
			break
		}
		v.mitigations, v.automatic = append(v.mitigations, m.ID), v.automatic || m.Policy != "" && m.Phase == policy.Active
	}
}

// began is when the first attack of a mitigation was reported, or else when it was started.
func began(m *policy.Mitigation) time.Time {
	if len(m.Causes) > 0 && m.Causes[0].Since.Before(m.Created) {
		return m.Causes[0].Since
	}
	return m.Created
}

// followRules makes the victims due whose rules have changed.
func (r roster) followRules() {
	s, now, changed := r.state, r.now, weak.Make(r.state) != r.seen
	reached := map[inventory.CustomerID][]*policy.Mitigation{}
	for _, v := range r.next {
		if v.idle = len(v.attacks) == 0; !changed && v.rules != nil && v.due.After(now) {
			continue
		}
		if _, known := reached[v.customer]; !known {
			reached[v.customer] = slices.DeleteFunc(slices.Collect(s.ActiveOf(v.customer)), func(m *policy.Mitigation) bool {
				return !m.Announced() || !r.deps.Traffic.Reached(m.ID)
			})
		}
		if next := rulesFor(s, reached[v.customer], v); v.rules == nil || !next.equal(v.rules) {
			if v.rules != nil && v.outdated.IsZero() {
				v.outdated = now
			}
			next.Since = now
			v.rules = next
			v.contradicted = latch{}
			v.doubtful = 0
			if v.due.After(now) {
				v.due = now
			}
		}
	}
}

// victim returns nil if there are too many.
func (r roster) victim(customer inventory.CustomerID, targets []netip.Prefix, since time.Time, heard *traffic.Effect) *victim {
	targets = space.Fewest(targets)
	key := fmt.Sprint(targets)
	if v := r.next[key]; v != nil {
		return v
	}
	if len(r.next) >= maxVictims {
		r.overflow = true
		return nil
	}
	v := r.victims[key]
	if v == nil {
		v = &victim{targets: targets}
		r.begin(v, since, heard)
	}
	v.customer, v.concern = customer, concern{rank: len(r.next), large: traffic.Large(r.state, customer)}
	if c, ok := r.state.Customer(customer); ok {
		v.capacity = 8 * float64(c.Capacity)
	}
	r.next[key] = v
	return v
}

// begin continues with the estimate of the previous leader, or of the attack's previous targets, so that its alerts do not flap.
func (r roster) begin(v *victim, since time.Time, heard *traffic.Effect) {
	v.since, v.meter, v.due, v.effect = since, impact.NewMeter(r.deps.Store), r.now, traffic.NoEffect(traffic.NotYet)
	if heard != nil && r.now.Sub(heard.At) < staleAfter {
		v.effect, v.leaks.on, v.harms.on = heard, heard.Leaks, heard.Harms
	}
}

func larger(a, b signature.Rate) signature.Rate {
	return signature.Rate{Bits: max(a.Bits, b.Bits), Packets: max(a.Packets, b.Packets)}
}
