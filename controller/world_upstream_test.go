package controller

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/record"
)

const (
	worldCapacity  = flowspec.BytesPerSecond(1e9) // total capacity of the links to a provider
	worldLoadFresh = 30 * time.Second             // how long a load report is valid
	// worldHold is how long an upstream blackhole stays before it is lifted to test whether the
	// attack continues. worldProbe is the length of that test.
	worldHold  = 30 * time.Minute
	worldProbe = 5 * time.Minute
)

// addUpstreams adds upstream providers and their routers, and schedules link floods and operator
// requests for upstream blackholes.
func (w *world) addUpstreams() {
	for i := range 2 {
		w.applyDocuments(w.router(fmt.Sprint("up", i), 16+i, wanted.Upstream))
	}
	for _, name := range []string{"ua", "ub", "uc"} {
		w.applyDocuments(w.upstream(name))
	}
	for _, name := range []string{"ua", "ub", "uc"} {
		w.repeat(90*time.Minute, func() { w.flood(name) })
	}
	w.repeat(15*time.Minute, func() { w.askProvider() })
	if w.r.IntN(3) > 0 { // most other policies reach an upstream step late or never
		w.applyDocuments(&inventory.Policy{Name: "pipes", Priority: 98, Ladder: []inventory.Step{{Action: w.action()}, {Action: w.randomUpstreamAction(), After: time.Minute}}, Quiet: w.quiet(), Lifetime: w.lifetime()})
	}
}

// upstream returns a random provider that is connected to one or both of the upstream routers.
func (w *world) upstream(name string) *inventory.Upstream {
	r, i := w.r, uint32(name[1])
	d := &inventory.Upstream{
		Name: name, ASN: 64510, Capacity: worldCapacity, Tag: fmt.Sprint("64500:", 9000+i), Communities: []string{"65535:666"}, MaxRoutes: pick(r, 0, 0, 1, 3, 10),
		Effect: pick(r, inventory.EffectFull, inventory.EffectFull, inventory.EffectPartial),
	}
	for _, router := range pick(r, []string{"up0"}, []string{"up1"}, []string{"up0", "up1"}) {
		d.Routers = append(d.Routers, inventory.UpstreamRouter{Router: router})
	}
	if name == "ub" {
		d.Classes = []inventory.UpstreamClass{{
			Name: "ntp", Protocol: 17, SourcePorts: []flowspec.Range{{Lo: 123, Hi: 123}}, Tag: "64500:9999", Communities: []string{"64510:123"},
		}}
	}
	return d
}

// flood fills, or nearly fills, the link to a provider for a while, and reports its load every 20
// seconds.
func (w *world) flood(name string) {
	end, least := w.now+pick(w.r, 5*time.Minute, 20*time.Minute, 3*time.Hour), pick(w.r, 0.7, 0.9, 0.9)
	w.note("%v of the link to %s are taken until %s", least, name, end)
	var say func()
	say = func() {
		if w.reportLinkLoad(name, least+w.r.Float64()*0.099); w.now < end {
			w.after(20*time.Second, say)
		}
	}
	say()
}

// reportLinkLoad reports the load of a provider's link to the leader, as a share of its capacity.
func (w *world) reportLinkLoad(name string, share float64) {
	if w.leader == nil {
		return
	}
	load := record.LinkLoad{Upstream: name, Rate: worldCapacity * flowspec.BytesPerSecond(share), At: w.logTime(), Source: "flows"}
	if w.fault.load != nil {
		w.fault.load(&load)
	}
	if share < 0.9 {
		load.Relieved = load.At
	}
	w.loads.record(load)
	if share >= 0.9 {
		w.oracle.lastFull[name] = w.logTime()
	}
}

// askProvider submits a request that starts or withdraws an upstream blackhole. A start often has
// the same targets as an existing one. It reports whether a start was submitted to a leader.
func (w *world) askProvider() bool {
	r := w.r
	var asked []*record.Mitigation
	for m := range w.newest().Active() {
		if m.Action.Upstreams != "" {
			asked = append(asked, m)
		}
	}
	if len(asked) > 0 && r.IntN(3) == 0 {
		w.submit(operator, &decide.WithdrawRequest{ID: pick(r, asked...).ID})
		return false
	}
	a := &realAttack{}
	if w.chooseTargets(a); r.IntN(3) > 0 {
		a.targets = []netip.Prefix{netip.PrefixFrom(a.targets[0].Addr(), a.targets[0].Addr().BitLen())}
	}
	if len(asked) > 0 && r.IntN(2) == 0 {
		a.targets = pick(r, asked...).Targets
	}
	return w.submit(pick(r, people()...), &decide.StartRequest{Targets: a.targets, Action: w.randomUpstreamAction(), Lifetime: w.lifetime(), BreakGlass: r.IntN(6) == 0}) != nil
}

// randomUpstreamAction returns a blackhole action for one or two providers, or for one provider's
// traffic class.
func (w *world) randomUpstreamAction() attack.Action {
	return attack.AskUpstream(pick(w.r, []string{"ua"}, []string{"ua"}, []string{"ub"}, []string{"uc"}, []string{"ua", "uc"}, []string{"ub/ntp"})...)
}

// routeGroupOf returns the group whose routes a router receives. Each upstream router has its own
// group, because each receives different routes.
func routeGroupOf(d *inventory.Router) string {
	if d.Kind() == wanted.Upstream {
		return d.Name
	}
	return d.Group
}

// routerReceives reports whether router d receives the routes of m.
func (l *inventoryModel) routerReceives(d *inventory.Router, m *record.Mitigation) bool {
	switch {
	case m.Action.Upstreams != "":
		return slices.ContainsFunc(m.Action.Upstream(), func(service string) bool { return l.reaches(d.Name, service) })
	case m.Action.Kind == attack.RTBH:
		return d.Kind() == wanted.RTBH && (len(m.Groups) == 0 || slices.Contains(m.Groups, d.Group))
	}
	return d.Kind() == wanted.FlowSpec && (len(m.Groups) == 0 || slices.Contains(m.Groups, d.Group))
}

// reaches reports whether a router has a link to the provider of a service.
func (l *inventoryModel) reaches(router, service string) bool {
	d := l.provider(service)
	return d != nil && slices.ContainsFunc(d.Routers, func(r inventory.UpstreamRouter) bool { return r.Router == router })
}

// provider returns the Upstream document of a service, or nil if there is none.
func (l *inventoryModel) provider(service string) *inventory.Upstream {
	name, class, isClass := strings.Cut(service, "/")
	d, _ := l.docs[inventory.DocumentRef{Kind: inventory.KindUpstream, Name: name}].(*inventory.Upstream)
	if d == nil || isClass && !slices.ContainsFunc(d.Classes, func(c inventory.UpstreamClass) bool { return c.Name == class }) {
		return nil
	}
	return d
}

// checkUpstreamHostRoutes checks that every upstream blackhole is a host route for a customer's
// address.
func (sc *scene) checkUpstreamHostRoutes() error {
	for _, r := range sc.set.Routes {
		if r.Kind != wanted.Upstream {
			continue
		}
		sc.w.count["routes for providers"]++
		if dst, _ := r.Rule.Match.Destination(); !dst.IsSingleIP() || sc.model.owner(dst.Addr()) == "" {
			return broken("a provider is asked for single addresses of customers", "%v get a blackhole for %s of customer %q, want a single address of a customer", r.Upstreams, dst, sc.model.owner(dst.Addr()))
		}
	}
	return nil
}

// request is a blackhole for one address that a router forwards to one service of a provider.
type request struct {
	router, service string
	address         netip.Prefix
}

// checkUpstreamRequests checks that each router receives exactly the blackholes that active
// mitigations request from its providers. In particular, a request remains when another mitigation
// for the same address ends.
func (sc *scene) checkUpstreamRequests() error {
	const name = "a provider hears what somebody asks of it, and nothing else"
	heard := map[request]bool{}
	for _, r := range sc.set.Routes {
		if r.Kind != wanted.Upstream {
			continue
		}
		dst, _ := r.Rule.Match.Destination()
		for _, router := range r.Groups {
			for _, service := range r.Upstreams {
				if !sc.model.reaches(router, service) {
					return broken(name, "router %s receives a request to %s for %s, but is not connected to that provider", router, service, dst)
				}
				if heard[request{router, service, dst}] {
					return broken(name, "router %s receives the request to %s for %s twice", router, service, dst)
				}
				heard[request{router, service, dst}] = true
			}
		}
	}
	want := map[request]record.MitigationID{}
	for m := range sc.s.Active() {
		for _, service := range m.Action.Upstream() {
			for _, d := range sc.model.routers {
				for _, p := range m.Cut.Pieces {
					if sc.model.reaches(d.Name, service) && len(m.Rules) > 0 {
						want[request{d.Name, service, p}] = m.ID
					}
				}
			}
		}
	}
	for x, id := range want {
		provider, _, isClass := strings.Cut(x.service, "/")
		if _, all := want[request{x.router, provider, x.address}]; isClass && all {
			// A full blackhole covers the class.
			continue
		}
		if !heard[x] {
			return broken(name, "M%d requests a blackhole from %s for %s, but router %s does not receive it", id, x.service, x.address, x.router)
		}
		delete(heard, x)
	}
	for x := range heard {
		return broken(name, "router %s receives a request to %s for %s that no mitigation makes", x.router, x.service, x.address)
	}
	return nil
}

// upstreamAddresses returns the blackholed addresses of each provider.
func (sc *scene) upstreamAddresses() map[string]map[netip.Prefix]bool {
	out := map[string]map[netip.Prefix]bool{}
	for _, r := range sc.set.Routes {
		dst, _ := r.Rule.Match.Destination()
		for _, service := range r.Upstreams {
			name, _, _ := strings.Cut(service, "/")
			if out[name] == nil {
				out[name] = map[netip.Prefix]bool{}
			}
			out[name][dst] = true
		}
	}
	return out
}

// checkUpstreamRouteLimit checks that no provider gets more blackholed addresses than its
// MaxRoutes.
func (sc *scene) checkUpstreamRouteLimit() error {
	for name, all := range sc.upstreamAddresses() {
		if d := sc.model.provider(name); d != nil && d.MaxRoutes > 0 && len(all) > d.MaxRoutes {
			return broken("a provider is asked for no more than it takes", "%s gets blackholes for %d addresses, want at most %d", name, len(all), d.MaxRoutes)
		}
	}
	return nil
}

// checkUpstreamNeedsFullLink checks that a policy requests an upstream blackhole without approval
// only if the provider's link was recently reported as full.
func (sc *scene) checkUpstreamNeedsFullLink() error {
	for m := range sc.s.Active() {
		old, rec := sc.before[m.ID], sc.oracle.records[m.ID]
		if m.Origin != record.FromPolicy || m.Action.Upstreams == "" || old != nil && old.Action.Upstreams != "" || rec != nil && rec.approved.Equal(sc.now) {
			continue
		}
		sc.w.count["asked upstream"]++
		if !slices.ContainsFunc(m.Action.Upstream(), func(service string) bool {
			name, _, _ := strings.Cut(service, "/")
			at, told := sc.oracle.lastFull[name]
			return told && sc.now.Sub(at) <= worldLoadFresh
		}) {
			return broken("a provider is asked by itself only while its link is full", "M%d asks %s at %s; full links were reported at %v", m.ID, m.Action.Upstreams, sc.now, sc.oracle.lastFull)
		}
	}
	return nil
}

// checkUpstreamStep is the part of checkNoFlapping for steps to and from an upstream blackhole. The
// blackhole is held for 30 minutes and then lifted for a 5-minute probe. If the link fills during
// the probe, the next hold is twice as long.
func (sc *scene) checkUpstreamStep(m, old *record.Mitigation, rec *mitigationRecord) error {
	const name = "a provider is asked for as long as it takes"
	waited, again := sc.now.Sub(rec.stepAt), sc.now.Sub(rec.liftedAt) < worldProbe
	switch {
	case m.Step < old.Step && sc.now.Sub(rec.askedAt) < rec.hold:
		return broken(name, "M%d lifted its blackhole at %s after %s, want at least %s", m.ID, old.Action.Upstreams, sc.now.Sub(rec.askedAt), rec.hold)
	case m.Step < old.Step:
		return nil
	case sc.oracle.restrictions.isFrozen(sc.now) && sc.oracle.restrictions.frozenAt.Before(sc.now) && !rec.approved.Equal(sc.now):
		return broken("what is held back does not start", "M%d takes step %d, and the cluster is frozen", m.ID, m.Step+1)
	case again:
		return nil
	case waited < m.Ladder[m.Step].After-m.Ladder[old.Step].After && rec.stepAt.Sub(rec.liftedAt) >= worldProbe:
		// Otherwise a probe put it on the previous step.
		return broken(name, "M%d escalated to %s after %s, before the delay in its ladder", m.ID, m.Action.Upstreams, waited)
	}
	if err := sc.checkStepApproved(m, old, rec); err != nil {
		return err
	}
	return sc.checkStepConfidence(m, rec)
}

// checkHoldSurvivesAttackMove checks that an upstream blackhole is still held if the detectors
// report that the attack has moved. They cannot see the traffic that the provider discards.
func (sc *scene) checkHoldSurvivesAttackMove() error {
	for id, old := range sc.before {
		m, ok := sc.s.Mitigation(id)
		rec := sc.oracle.records[id]
		if !ok || rec == nil || old.Step < 0 || !old.Expires.After(sc.now) || old.Action.Upstreams == "" || !strings.HasPrefix(m.EndNote, "the attack moved") {
			continue
		}
		if asked := sc.now.Sub(rec.askedAt); asked < rec.hold {
			return broken("a provider is asked for as long as it takes", "M%d ended its blackhole at %s after %s, want at least %s: %s", id, old.Action.Upstreams, asked, rec.hold, m.EndNote)
		}
	}
	return nil
}

// recordUpstreamStep records a step to or from an upstream blackhole. The hold extends the
// mitigation beyond the lifetime that its reports give it.
func (k *mitigationRecord) recordUpstreamStep(w *world, old, m *record.Mitigation) {
	switch {
	case w.checks.documentsChanged && m.Action.Upstreams == "" && m.Hold.For == 0:
		// Not a probe: a document change removed the upstream.
	case m.Action.Upstreams == "" && old.Action.Upstreams != "" || m.Step < 0:
		k.liftedAt = w.logTime()
	case m.Action.Upstreams != "":
		k.askedAt = w.logTime()
		if k.hold *= 2; w.logTime().Sub(k.liftedAt) >= worldProbe {
			k.hold = worldHold
		}
		k.hold = max(min(k.hold, w.model.safeguards.MaxLifetime-worldProbe), worldProbe)
		k.extendForHold(w, k.hold)
		w.count["asked again"] += map[bool]int{true: 1}[k.hold > worldHold]
	}
}

// extendForHold moves the deadline to the end of the hold, counted from the step, plus the longer
// of a lifetime and a probe. MaxLifetime limits the total.
func (k *mitigationRecord) extendForHold(w *world, hold time.Duration) {
	after := min(hold+max(k.lifetime, worldProbe), w.model.safeguards.MaxLifetime) - w.logTime().Sub(k.stepAt)
	if end := w.logTime().Add(after); end.After(k.deadline) {
		k.deadline = end
	}
	k.trueEnd = max(k.trueEnd, w.now+after)
	k.longest = max(k.longest, k.trueEnd)
}

// checkLastNodeWithdraws kills all nodes but one, and checks that this node stops announcing its
// routes in time although it has no quorum.
func (w *world) checkLastNodeWithdraws() error {
	w.depose()
	last := pick(w.r, w.replicas...)
	w.replicas = []*replica{last}
	for end := w.now + worldLease + worldSlack; w.now < end; w.now += time.Minute {
		last.updateSpeaker()
		if err := w.checks.checkNodeDeadlines(); w.fault.isFatal(err) {
			return err
		}
	}
	now := wanted.Instant(w.now)
	for _, r := range last.announced.Routes {
		if err := broken("the last node ends everything", "%s is alone for %s, and announces %s", last.name, worldLease, r.Rule); r.NotAfter > now && last.announced.LeaseUntil > now && w.fault.isFatal(err) {
			return err
		}
	}
	return nil
}
