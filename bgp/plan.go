package bgp

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/internal/session"
	"github.com/tidegate/tidegate/bgp/wanted"
)

// routePlan holds the routes that may be announced at one point in time, for all routers. It is
// shared by the workers and is immutable once published.
type routePlan struct {
	number   uint64 // sequence number, starting at 1
	revision uint64
	guard    *guard
	// routes holds the routes that may be announced, sorted by decreasing urgency and then by key.
	routes []*checkedRoute
	// unusable holds the routes of the Set that were refused or are past NotAfter. They are
	// withdrawn without waiting for a replacement.
	unusable    map[flowspec.Key][]*checkedRoute
	noneExpired bool // no route is past its NotAfter
	// withdrawAll is true if the lease has expired or the speaker is drained. All routes are then
	// withdrawn without delay.
	withdrawAll   bool
	drained       bool            // an operator has drained the speaker
	checkedRoutes []*checkedRoute // all routes of the Set, sorted by key
	classes       classCounts     // counts of checkedRoutes per class

	incompleteUntil wanted.Instant // see wanted.Set.IncompleteUntil

	// deltas holds the changes that lead from earlier plans with the same guard to this plan,
	// oldest first. The last element is the change from the previous plan.
	deltas []planDelta
}

// planDelta lists the routes that a plan removes and adds relative to an earlier plan.
type planDelta struct{ removed, added []*checkedRoute }

// maxDeltas is the number of plans that a worker may miss and still update its table incrementally.
const maxDeltas = 512

// recordDelta sets p.deltas to the deltas of the previous plan followed by the new delta s. It must
// be called at most once for each previous plan, because the two plans share the backing array. Old
// deltas are dropped once their total size clearly exceeds the number of routes, since a full
// comparison is then cheaper.
func (p *routePlan) recordDelta(last *routePlan, s planDelta) {
	p.deltas = append(last.deltas[max(0, len(last.deltas)+1-maxDeltas):], s)
	size := 0
	for i, s := range slices.Backward(p.deltas) {
		size += len(s.removed) + len(s.added)
		if size > len(p.routes)+maxDeltas {
			p.deltas = slices.Clone(p.deltas[i+1:])
			return
		}
	}
}

// deltaSince returns how the routes of p differ from those of an earlier plan. It returns false if
// p does not hold all deltas since that plan.
func (p *routePlan) deltaSince(last *routePlan) (d planDelta, known bool) {
	if last.number > p.number || p.number-last.number > uint64(len(p.deltas)) {
		return d, false
	}
	missed := p.deltas[len(p.deltas)-int(p.number-last.number):]
	if len(missed) == 1 {
		return missed[0], true
	}
	changed := make(netChanges)
	for _, s := range missed {
		for _, j := range s.removed {
			changed[j]--
		}
		for _, j := range s.added {
			changed[j]++
		}
	}
	return changed.toDelta(), true
}

// netChanges maps each route to the number of times that it was added, minus the number of times
// that it was removed.
type netChanges map[*checkedRoute]int

// toDelta returns the routes that were added or removed on balance.
func (c netChanges) toDelta() (d planDelta) {
	for j, n := range c {
		switch {
		case n < 0:
			d.removed = append(d.removed, j)
		case n > 0:
			d.added = append(d.added, j)
		}
	}
	return d
}

// routesFor returns the routes with key k that may be advertised. It omits routes that were refused
// or are past NotAfter, and returns nil if the lease has expired or the node is drained. The caller
// must not modify the result.
func (p *routePlan) routesFor(k flowspec.Key) []*checkedRoute {
	if p.withdrawAll {
		return nil
	}
	all := (&reportView{checkedRoutes: p.checkedRoutes}).routesFor(k)
	if len(p.unusable[k]) == 0 {
		return all
	}
	return routesNotIn(p.unusable[k], all)
}

// mustWithdrawNow reports whether the route with the given key must be withdrawn from group without
// waiting for a replacement. That is the case if the plan withdraws all routes, or if the group's
// route was refused or has expired.
func (p *routePlan) mustWithdrawNow(key flowspec.Key, group string) bool {
	return p.withdrawAll || slices.ContainsFunc(p.unusable[key], func(j *checkedRoute) bool { return slices.Contains(j.route.Groups, group) })
}

// unsendableRouteState returns the state that explains why route j is not sent to a router:
// refused, drained or expired. It returns "" if none of these applies. The argument refused is the
// refusal of j at that router, or nil. The receiver is nil before the first plan.
func (p *routePlan) unsendableRouteState(j *checkedRoute, refused *refusal) wanted.RouteState {
	switch {
	case refused != nil:
		return wanted.RouteRefused
	case p != nil && p.drained:
		return wanted.RouteOut
	case p == nil:
		return ""
	case p.withdrawAll || j.refusal == nil && slices.Contains(p.unusable[j.route.Key], j):
		return wanted.RouteExpired
	default:
		return ""
	}
}

// planner checks the routes of each Set, turns the Set into routePlans and publishes them to the
// workers. It is used only by the goroutine of Speaker.Run.
type planner struct {
	speaker *Speaker
	wg      *sync.WaitGroup
	attrs   *session.Attributes
	// workersStarted counts all workers started so far, which gives each one a unique pprof label.
	workersStarted int

	// set is the Set from which checkedRoutes and byUrgency were built.
	set           *wanted.Set
	ordered       bool // set.Routes is sorted by key
	guard         *guard
	checkedRoutes []*checkedRoute // one per route of set, sorted by key
	// byUrgency holds the routes that were not refused, sorted by decreasing urgency and then by
	// key.
	byUrgency []*checkedRoute
	classes   classCounts // counts of checkedRoutes per class
	// earliestExpiry is the earliest NotAfter of the routes in set, including refused ones.
	earliestExpiry wanted.Instant
	deadline       wanted.Instant // when the current plan must be rebuilt
	planValid      bool
	// drain is the drain request that the current plan implements, or nil if there is none.
	drain *wanted.Out
	// lastReminderAt is when the drain reminder was last logged, or 0 if it has not been logged
	// yet.
	lastReminderAt wanted.Instant

	// The fields removed and added hold the changes to byUrgency since lastPlan was built. They are
	// not valid if deltaUnknown is set.
	removed, added []*checkedRoute
	deltaUnknown   bool
	lastPlan       *routePlan
	planCount      uint64
}

// update publishes a new plan if the Set or the drain request has changed, or if a route or the
// lease has expired. It returns the delay until it must be called again.
func (b *planner) update(ctx context.Context) time.Duration {
	s := b.speaker
	s.mu.Lock()
	set := s.latestSet
	change := s.latestDiff
	out := s.drain
	s.mu.Unlock()
	now := s.deps.Elapsed()
	b.applyDrainRequest(out, now)
	if set == nil {
		return clockCheckInterval
	}
	if set != b.set {
		b.loadSet(set, change)
		b.planValid = false
	}
	if !b.planValid || now >= b.deadline {
		b.publish(ctx, b.buildPlan(now))
		b.planValid = true
	}
	return min(clockCheckInterval, max(time.Millisecond, time.Duration(b.deadline-now)))
}

// loadSet switches the planner to set. It applies only the changes if they are few and the guard
// stays the same, and processes the whole Set otherwise.
func (b *planner) loadSet(set *wanted.Set, d *setDiff) {
	d = b.incrementalDiff(set, d)
	if d == nil || !b.canReuseGuard(set) {
		b.loadFullSet(set)
		return
	}
	b.applyDiff(d)
	b.commitSet(set)
}

// incrementalDiff returns how the new Set differs from the planner's current one, or nil if the
// difference is large or either Set is not sorted by key. It returns the precomputed diff d if that
// is based on the current Set, and computes a new diff otherwise. It also records in b.ordered
// whether the new Set is sorted.
func (b *planner) incrementalDiff(set *wanted.Set, d *setDiff) *setDiff {
	inOrder := b.ordered
	b.ordered = d != nil && d.to == set && d.ordered
	switch {
	case !inOrder || !b.ordered || b.set == nil:
		return nil
	case d.from == b.set:
		return d
	}
	hunks, few := wanted.Diff(b.set.Routes, set.Routes, maxIncrementalChanges)
	if !few {
		return nil
	}
	return &setDiff{from: b.set, to: set, hunks: hunks, ordered: true}
}

// canReuseGuard reports whether the planner's guard is also valid for the given Set, because the
// prefixes, RTBH lengths and upstreams are unchanged.
func (b *planner) canReuseGuard(set *wanted.Set) bool {
	if b.set == nil || b.guard == nil {
		return false
	}
	samePrefixes := wanted.SamePrefixes(b.set.Protected, set.Protected) && wanted.SamePrefixes(b.set.Official, set.Official) &&
		wanted.SamePrefixes(b.set.Unassigned, set.Unassigned)
	return samePrefixes && b.set.ShortestRTBH == set.ShortestRTBH && wanted.SameServices(b.set.Upstreams, set.Upstreams)
}

// commitSet records set as the planner's current Set, and makes its checked routes visible to
// Report.
func (b *planner) commitSet(set *wanted.Set) {
	b.set = set
	b.speaker.mu.Lock()
	b.speaker.checkedRoutes = b.checkedRoutes
	b.speaker.mu.Unlock()
}

// loadFullSet checks and sorts all routes of set. If the guard is unchanged, it reuses the results
// for routes that were in the previous Set.
func (b *planner) loadFullSet(set *wanted.Set) {
	s := b.speaker
	same := b.canReuseGuard(set)
	if !same {
		b.guard = s.buildGuard(set)
	}
	var old []*checkedRoute
	if same {
		old = b.checkedRoutes
	}
	before := old
	routes := slices.Clone(set.Routes)
	slices.SortStableFunc(routes, func(a, b *wanted.Route) int { return cmp.Compare(a.Key, b.Key) })
	// Allocate a new slice each time, because Status may still read the old one.
	b.checkedRoutes = make([]*checkedRoute, 0, len(routes))
	b.byUrgency = make([]*checkedRoute, 0, len(routes))
	for _, r := range routes {
		for len(before) > 0 && before[0].route.Key < r.Key {
			before = before[1:]
		}
		j := b.prepareRoute(r, before)
		b.checkedRoutes = append(b.checkedRoutes, j)
		if j.refusal == nil {
			b.byUrgency = append(b.byUrgency, j)
		}
	}
	slices.SortFunc(b.byUrgency, compareMostUrgentFirst)
	b.classes = classCounts(nil).withRoutesCounted(b.checkedRoutes, 1)
	b.earliestExpiry = earliestNotAfter(routes)
	b.removed = dropRefusedRoutes(routesNotIn(b.checkedRoutes, old))
	b.added = dropRefusedRoutes(routesNotIn(old, b.checkedRoutes))
	b.deltaUnknown = !same
	b.commitSet(set)
}

// routesNotIn returns the routes of list that are not in exclude, compared by pointer.
func routesNotIn(exclude, list []*checkedRoute) []*checkedRoute {
	has := make(map[*checkedRoute]bool, len(exclude))
	for _, j := range exclude {
		has[j] = true
	}
	return slices.DeleteFunc(slices.Clone(list), func(j *checkedRoute) bool { return has[j] })
}

// prepareRoute returns the checked route for r (see checkOrReuseRoute). Unless the route was
// refused, the result includes the path attributes that all routers share.
func (b *planner) prepareRoute(r *wanted.Route, before []*checkedRoute) *checkedRoute {
	j := b.checkOrReuseRoute(r, before)
	if j.refusal == nil && j.path == nil {
		j.path = b.attrs.Path(&j.route, j.nlri, j.actions, j.tags)
	}
	return j
}

// checkOrReuseRoute returns the checked route for r. The argument before holds earlier results,
// sorted by key. If those at its start that have the key of r include an equivalent route, that
// result is reused. Otherwise checkOrReuseRoute checks r, and logs and counts any refusals.
func (b *planner) checkOrReuseRoute(r *wanted.Route, before []*checkedRoute) *checkedRoute {
	for _, o := range before {
		if o.route.Key != r.Key {
			break
		}
		if j := o.reuseCheckResultFor(r); j != nil {
			return j
		}
	}
	j := checkRoute(b.guard, r)
	s := b.speaker
	if j.refusal != nil {
		s.refusalCount.Add(1)
		s.log.Error("route refused by the safety check", "key", r.Key.String(), "code", string(j.refusal.code), "why", j.refusal.text)
		return j
	}
	for router, no := range j.refusedAt {
		s.refusalCount.Add(1)
		s.log.Error("route refused for one router by the safety check",
			"router", router, "key", r.Key.String(), "code", string(no.code), "why", no.text)
	}
	return j
}

// buildGuard creates the guard for set and verifies it against the Set's protected prefixes. If
// that fails, it logs the error and returns a nil guard, which refuses every route.
func (s *Speaker) buildGuard(set *wanted.Set) *guard {
	g, err := newGuard(set.Official, set.Protected, set.ShortestRTBH, set.Upstreams...)
	if err == nil {
		for _, p := range set.Unassigned {
			g.unassigned.Insert(p.Masked())
		}
		err = g.verifyRefusesProtected(set.Protected)
	}
	if err != nil {
		s.log.Error("cannot set up the safety check; all routes are refused", "err", err)
		return nil
	}
	return g
}

// buildPlan returns a plan with the routes that may be announced at now. It sets b.deadline to the
// time at which that plan becomes outdated.
func (b *planner) buildPlan(now wanted.Instant) *routePlan {
	b.planCount++
	leaseExpired := now >= b.set.LeaseUntil
	p := &routePlan{number: b.planCount, revision: b.set.Revision, guard: b.guard, drained: b.drain != nil, withdrawAll: leaseExpired || b.drain != nil, checkedRoutes: b.checkedRoutes, classes: b.classes}
	last := b.lastPlan
	b.lastPlan = p
	b.deadline = wanted.Instant(1<<63 - 1)
	if p.withdrawAll {
		if leaseExpired && len(b.set.Routes) > 0 {
			b.speaker.log.Error("lease expired because the controller did not renew the rule set; all routes are withdrawn",
				"revision", p.revision)
		}
		return p
	}
	p.incompleteUntil = b.set.IncompleteUntil
	p.unusable = make(map[flowspec.Key][]*checkedRoute)
	if len(b.byUrgency) < len(b.checkedRoutes) {
		for _, j := range b.checkedRoutes {
			if j.refusal != nil {
				p.unusable[j.route.Key] = append(p.unusable[j.route.Key], j)
			}
		}
	}
	if b.earliestExpiry > now {
		p.routes, p.noneExpired = b.byUrgency, true
		b.deadline = min(b.set.LeaseUntil, b.earliestExpiry)
	} else {
		b.selectUnexpiredRoutes(p, now)
	}
	switch {
	case last == nil || last.withdrawAll || b.deltaUnknown:
	case last.noneExpired && p.noneExpired:
		p.recordDelta(last, planDelta{b.removed, b.added})
	default: // Routes may have expired too, which b.removed and b.added do not reflect.
		p.recordDelta(last, planDelta{routesNotIn(p.routes, last.routes), routesNotIn(last.routes, p.routes)})
	}
	b.removed = nil
	b.added = nil
	b.deltaUnknown = false
	return p
}

// earliestNotAfter returns the earliest NotAfter of routes, or the maximum Instant if there are no
// routes.
func earliestNotAfter(routes []*wanted.Route) wanted.Instant {
	first := wanted.Instant(1<<63 - 1)
	for _, r := range routes {
		first = min(first, r.NotAfter)
	}
	return first
}

// selectUnexpiredRoutes fills p.routes with the routes that have not expired at now, and adds the
// expired ones to p.unusable. It sets b.deadline to the next expiry of a route or of the lease.
func (b *planner) selectUnexpiredRoutes(p *routePlan, now wanted.Instant) {
	b.deadline = b.set.LeaseUntil
	p.routes = make([]*checkedRoute, 0, len(b.byUrgency))
	for _, j := range b.byUrgency {
		if j.route.NotAfter <= now {
			p.unusable[j.route.Key] = append(p.unusable[j.route.Key], j)
			continue
		}
		b.deadline = min(b.deadline, j.route.NotAfter)
		p.routes = append(p.routes, j)
	}
}

// publish assigns p to the worker of each router in the Set. It starts workers for new routers, and
// stops the workers of routers that were removed.
func (b *planner) publish(ctx context.Context, p *routePlan) {
	s := b.speaker
	s.mu.Lock()
	defer s.mu.Unlock()
	s.currentPlan = p
	names := make(map[string]bool, len(b.set.Routers))
	withheldByRouter := make(map[string][]wanted.Withheld)
	for _, k := range b.set.Withheld {
		withheldByRouter[k.Router] = append(withheldByRouter[k.Router], k)
	}
	for i := range b.set.Routers {
		r := &b.set.Routers[i]
		names[r.Name] = true
		m := s.workers[r.Name]
		if m == nil {
			m = &runningWorker{peerWorker: newPeerWorker(r.Name, s.cfg, s.deps, s.log)}
			b.workersStarted++
			m.peer.label = strconv.Itoa(b.workersStarted)
			m.turns = s.turns
			m.peer.updateCache = &s.updateCache
			if s.cfg.Restarted && p.number == 1 {
				m.rib.confirm.recordSessionLoss(s.deps.Elapsed()+wanted.Instant(s.cfg.holdTimeFor(r)+s.cfg.RestartTime), true)
			}
			memberCtx, cancel := context.WithCancel(ctx)
			m.cancel = cancel
			s.workers[r.Name] = m
			b.wg.Go(func() { m.run(memberCtx) })
		}
		m.assign(&assignment{plan: p, router: *r, withheld: withheldByRouter[r.Name]})
	}
	maps.DeleteFunc(s.workers, func(name string, m *runningWorker) bool {
		if names[name] {
			return false
		}
		m.cancel()
		return true
	})
}
