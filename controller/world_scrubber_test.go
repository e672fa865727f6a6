package controller

import (
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/record"
	"github.com/tidegate/tidegate/policy/schedule"
)

const (
	scrubberCapacity = flowspec.BytesPerSecond(8e9)
	scrubberSlack    = 2 * worldSlack // allows for three failed checks and the leader's next pass
	// scrubberHoldDown is the longest hold-down time: a minute, doubled three times.
	scrubberHoldDown = 8 * time.Minute
)

// The invariants of scrubbers.
const (
	leavesFailed  = "no redirect stays on a failed scrubber"
	keepsFallback = "a mitigation that leaves its scrubber keeps its fallback"
	notOverloaded = "no scrubber stays overloaded"
	usesRecovered = "a scrubber that recovers is used again"
)

// appliance is the true state of a scrubber.
type appliance struct {
	name   string
	target inventory.ScrubberTarget
	down   bool
	since  time.Duration
	// withinAt is the last time at which the load was within the capacity.
	withinAt time.Duration
	rates    map[record.MitigationID]flowspec.BytesPerSecond // attack rate of each diversion
}

func (a *appliance) document() *inventory.Scrubber {
	d := &inventory.Scrubber{Name: a.name, IPv4: a.target, Capacity: scrubberCapacity, HealthCheck: inventory.HealthCheck{URL: healthURL}}
	if !a.target.NextHop.IsValid() {
		d.IPv6 = a.target
	}
	return d
}

// receives reports whether a rule redirects to the scrubber.
func (a *appliance) receives(r flowspec.Rule) bool {
	return slices.ContainsFunc(r.Actions, func(x flowspec.Action) bool {
		return x.Type == flowspec.RTRedirect && x.Target == a.target.RouteTarget || x.Type == flowspec.RedirectToIP && x.Address == a.target.NextHop
	})
}

// addScrubbers adds two scrubbers that fail, fill, are drained and recover, and policies and
// operators that use them.
func (w *world) addScrubbers() {
	r := w.r
	w.scrubbers = []*appliance{
		{name: "vrf", target: inventory.ScrubberTarget{RouteTarget: flowspec.RouteTarget{Form: flowspec.RTFormAS2, ASN: 64500, Local: 7000}}},
		{name: "hop", target: inventory.ScrubberTarget{NextHop: netip.MustParseAddr("192.0.2.100")}},
	}
	for i, a := range w.scrubbers {
		a.rates = map[record.MitigationID]flowspec.BytesPerSecond{}
		w.applyDocuments(a.document())
		ladder := []inventory.Step{{Action: w.action()}, {Action: attack.Scrub(a.name), After: time.Minute}, {Action: attack.Action{Kind: attack.RTBH}, After: 20 * time.Minute}}
		p := &inventory.Policy{Name: "scrub-" + a.name, Priority: 100 + i, Ladder: ladder[:2+r.IntN(2)], Quiet: w.quiet(), Lifetime: w.lifetime()}
		if r.IntN(3) == 0 {
			p.Ladder, p.Action = nil, attack.Scrub(a.name)
		} else if p.Quiet > 0 && r.IntN(2) == 0 {
			p.Relax = inventory.RelaxAuto
		}
		if i > 0 {
			p.Sources = []string{"fastnet"}
		}
		w.applyDocuments(p)
		w.repeat(15*time.Minute, func() {
			if a.down || r.IntN(2) == 0 {
				a.down, a.since = !a.down, w.now
				w.note("scrubber %s is down: %v", a.name, a.down)
			}
		})
		w.repeat(10*time.Minute, func() { clear(a.rates) })
		w.repeat(time.Hour, func() {
			d := a.document()
			d.Disabled = r.IntN(4) == 0
			w.applyDocuments(d)
		})
	}
	w.repeat(15*time.Minute, func() {
		action, a := attack.Scrub(pick(r, w.scrubbers...).name), &realAttack{}
		if m := w.anyActive(); m != nil && r.IntN(2) == 0 {
			w.submit(operator, &decide.ChangeRequest{ID: m.ID, Action: action, AtOnce: "no canary reports here"})
			return
		}
		if w.chooseTargets(a); r.IntN(2) == 0 { // around a link
			for _, c := range w.model.customers() {
				if i := slices.IndexFunc(c.Links, func(l inventory.Link) bool { return w.model.owner(l.Prefix.Addr()) == c.ID }); i >= 0 {
					a.targets = []netip.Prefix{netip.PrefixFrom(c.Links[i].Prefix.Addr(), c.Links[i].Prefix.Bits()-1).Masked()}
				}
			}
		}
		w.submit(operator, &decide.StartRequest{Targets: a.targets, Action: action, Lifetime: w.lifetime(), Match: w.match(a.targets[0])})
	})
}

// probe gives the leader the current health check results and diversion rates.
func (w *world) probe() {
	if w.scrubbers == nil {
		return
	}
	now := w.logTime()
	report := &scrubberReport{at: now}
	for _, a := range w.scrubbers {
		lasts := w.observedFor(a.since)
		check := record.ScrubberCheck{Name: a.name, URL: healthURL, Count: 1 + int(lasts/(2*time.Second)), Since: now.Add(-lasts), At: now}
		if a.down {
			check.Problem = "timeout"
		}
		report.checks = append(report.checks, check)
		for m := range w.leader.state().Diversions() {
			if m.Diversion.Scrubber != a.name {
				continue
			}
			if a.rates[m.ID] == 0 {
				a.rates[m.ID] = scrubberCapacity * pick[flowspec.BytesPerSecond](w.r, 0.01, 0.01, 0.1, 0.1, 0.3, 0.6, 1.2)
			}
			report.rates = append(report.rates, record.DiversionRate{ID: m.ID, Rate: a.rates[m.ID]})
		}
	}
	if w.fault.probe != nil {
		w.fault.probe(report)
	}
	w.loads.scrubbers.Store(report)
}

// recordReplayedSignals updates the oracle with the signals that the leader replayed because their
// mitigation ended when its scrubber became unavailable.
func (w *world) recordReplayedSignals(b *batch) error {
	for was := range b.base.Diversions() {
		for _, c := range b.base.AllCauses(was) {
			k := schedule.AttackKey{Source: c.Source, AttackID: c.AttackID}
			last, ok := b.batchCache.Get(k)
			said := w.oracle.signals[k]
			if id := last.Verdict.Mitigation; !ok || id == 0 || id == w.oracle.byAttack[k] || len(said) == 0 {
				continue
			}
			w.count["answered again"]++
			if err := w.oracle.recordVerdict(w, &said[len(said)-1].Signal, last.Verdict); w.fault.isFatal(err) {
				return err
			}
		}
	}
	return nil
}

// observedFor returns how long the current leader has been able to observe a condition that began
// at the given time.
func (w *world) observedFor(since time.Duration) time.Duration {
	return min(w.now-since, w.logTime().Sub(w.ledFrom))
}

// checkScrubbers compares the redirects with the true state of each scrubber. No redirect may
// remain on a failed scrubber, no overload may persist, and a recovered scrubber must not stay
// marked as down.
func (sc *scene) checkScrubbers() error {
	for _, a := range sc.w.scrubbers {
		d, _ := sc.model.docs[a.document().Ref()].(*inventory.Scrubber)
		lasts := sc.w.observedFor(a.since)
		failed := d == nil || d.Disabled || sc.hasLeader && a.down && lasts > scrubberSlack
		for _, r := range sc.s.Routes() {
			if failed && a.receives(r.Rule) {
				return broken(leavesFailed, "%s of M%v is advertised, and scrubber %s is down, disabled or deleted", r.Rule, r.Owners, a.name)
			}
		}
		var load flowspec.BytesPerSecond
		for m := range sc.s.Active() {
			for step := range m.InForce {
				if !slices.ContainsFunc(step.Rules, a.receives) {
					continue
				}
				if load += a.rates[m.ID]; failed {
					return broken(leavesFailed, "M%d redirects to scrubber %s, which is down, disabled or deleted", m.ID, a.name)
				}
			}
		}
		if load <= scrubberCapacity*1.0001 {
			a.withinAt = sc.w.now
		} else if sc.hasLeader && sc.w.observedFor(a.withinAt) > scrubberSlack {
			return broken(notOverloaded, "scrubber %s receives %s and has been above its capacity since %s", a.name, load, a.withinAt)
		}
		if d != nil && sc.hasLeader && !a.down && lasts > scrubberHoldDown+scrubberSlack && sc.s.ScrubberReport(d, sc.now).State == record.ScrubberDown {
			return broken(usesRecovered, "scrubber %s counts as down after %s of successful checks", a.name, lasts)
		}
	}
	return nil
}

// leaderMoved reports whether the leader, rather than a document change, took a mitigation off its
// scrubber.
func leaderMoved(old, m *record.Mitigation) bool {
	if old.Diversion.Scrubber == "" || m == old {
		return false
	}
	return m.EndedBy == "node/leader" || slices.ContainsFunc(m.History, func(ev record.Event) bool {
		return ev.Index > old.Changed && ev.What == record.EventFellBack && ev.By == "node/leader"
	})
}

// checkFallback checks that a mitigation that leaves its scrubber applies its earlier step or the
// action that it replaced, unless it states why that is refused.
func (sc *scene) checkFallback() error {
	for m := range sc.s.Mitigations() {
		old := sc.before[m.ID]
		if old == nil || old.Diversion.Scrubber == "" {
			continue
		}
		was, is := old.Diversion.Standby.Code, m.Diversion.Standby.Code
		if was != "" && m.DivertedTo(old.Diversion.Scrubber) {
			sc.w.count["returned"]++
		}
		if was != "" || is == "" && m.End != record.EndNothingLeft || sc.documentsChanged {
			continue
		}
		want := old.Diversion.Fallback
		if len(old.Ladder) > 1 {
			want = old.Ladder[0].Action
		}
		has := false
		for step := range m.InForce {
			has = has || m.Announced() && step.Action == want && len(step.Rules) > 0
		}
		switch said := m.FallbackText() + m.EndNote; {
		case has:
			sc.w.count["fell back: "+string(is)]++
		case want.Kind != 0 && !strings.Contains(said, "is refused"):
			return broken(keepsFallback, "M%d left scrubber %s and does not apply %s: %s", m.ID, old.Diversion.Scrubber, want, said)
		}
	}
	return nil
}

// TestPropertyInvariantsHoldWithScrubbers checks the invariants in simulations with scrubbers. It
// runs several seeds from -world.first on, or only -world.seed.
func TestPropertyInvariantsHoldWithScrubbers(t *testing.T) {
	first, worlds := flagValue[uint64](flagFirst), uint64(10)
	if testing.Short() {
		worlds = 2
	}
	if seed := flagValue[uint64](flagSeed); seed != 0 {
		first, worlds = seed, 1
	}
	total := map[string]int{}
	for seed := first; seed < first+worlds; seed++ {
		w, err := runWorld(seed, 0, faults{scrubbers: true})
		if err != nil {
			t.Errorf("seed %d, step %d: %v\n\n%s", seed, w.steps, err, w.story(30))
		}
		for k, n := range w.count {
			total[k] += n
		}
	}
	for _, k := range []string{"fell back: scrubber_unavailable", "fell back: scrubber_full", "returned"} {
		if worlds > 1 && total[k] == 0 {
			t.Errorf("event %q never occurred in the simulations, want at least once", k)
		}
		t.Logf("%6d %s", total[k], k)
	}
}
