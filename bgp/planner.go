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
	"github.com/tidegate/tidegate/bgp/internal/guard"
	"github.com/tidegate/tidegate/bgp/internal/plan"
	"github.com/tidegate/tidegate/bgp/internal/session"
	"github.com/tidegate/tidegate/bgp/wanted"
)

// applyDiff incrementally updates checkedRoutes and byUrgency from the Set d.from to the Set d.to.
// The guard must be the same for both Sets.
func (b *planner) applyDiff(d *plan.SetDiff) {
	verdicts := make([]*guard.CheckedRoute, 0, len(d.To.Routes))
	var removed, added []*guard.CheckedRoute
	at, earliestRemoved := 0, false
	for _, h := range d.Hunks {
		verdicts = append(verdicts, b.checkedRoutes[at:h.Before.From]...)
		old, first := b.checkedRoutes[h.Before.From:h.Before.To], len(verdicts)
		for i := h.After.From; i < h.After.To; i++ {
			verdicts = append(verdicts, b.prepareRoute(d.To.Routes[i], old))
			b.earliestExpiry = min(b.earliestExpiry, d.To.Routes[i].NotAfter)
		}
		for _, j := range old {
			if !slices.Contains(verdicts[first:], j) {
				removed = append(removed, j)
				earliestRemoved = earliestRemoved || j.Route.NotAfter <= b.earliestExpiry
			}
		}
		for _, j := range verdicts[first:] {
			if !slices.Contains(old, j) {
				added = append(added, j)
			}
		}
		at = h.Before.To
	}
	// Allocate new slices each time, because Status may still read the old checkedRoutes, and older
	// plans still refer to the old byUrgency.
	b.checkedRoutes = append(verdicts, b.checkedRoutes[at:]...)
	if earliestRemoved { // The route with the earliest expiry was removed.
		b.earliestExpiry = plan.EarliestNotAfter(d.To.Routes)
	}
	b.classes = withRoutesCounted(withRoutesCounted(b.classes, removed, -1), added, 1)
	b.removed, b.added = plan.DropRefusedRoutes(removed), plan.DropRefusedRoutes(added)
	if len(b.removed)+len(b.added) > 0 {
		b.byUrgency = plan.MergeByUrgency(b.byUrgency, b.removed, b.added)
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
	guard         *guard.Guard
	checkedRoutes []*guard.CheckedRoute // one per route of set, sorted by key
	// byUrgency holds the routes that were not refused, sorted by decreasing urgency and then by
	// key.
	byUrgency []*guard.CheckedRoute
	classes   plan.ClassCounts // counts of checkedRoutes per class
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
	removed, added []*guard.CheckedRoute
	deltaUnknown   bool
	lastPlan       *plan.Plan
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
func (b *planner) loadSet(set *wanted.Set, d *plan.SetDiff) {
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
func (b *planner) incrementalDiff(set *wanted.Set, d *plan.SetDiff) *plan.SetDiff {
	inOrder := b.ordered
	b.ordered = d != nil && d.To == set && d.Ordered
	switch {
	case !inOrder || !b.ordered || b.set == nil:
		return nil
	case d.From == b.set:
		return d
	}
	hunks, few := wanted.Diff(b.set.Routes, set.Routes, plan.MaxIncrementalChanges)
	if !few {
		return nil
	}
	return &plan.SetDiff{From: b.set, To: set, Hunks: hunks, Ordered: true}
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
	var old []*guard.CheckedRoute
	if same {
		old = b.checkedRoutes
	}
	before := old
	routes := slices.Clone(set.Routes)
	slices.SortStableFunc(routes, func(a, b *wanted.Route) int { return cmp.Compare(a.Key, b.Key) })
	// Allocate a new slice each time, because Status may still read the old one.
	b.checkedRoutes = make([]*guard.CheckedRoute, 0, len(routes))
	b.byUrgency = make([]*guard.CheckedRoute, 0, len(routes))
	for _, r := range routes {
		for len(before) > 0 && before[0].Route.Key < r.Key {
			before = before[1:]
		}
		j := b.prepareRoute(r, before)
		b.checkedRoutes = append(b.checkedRoutes, j)
		if j.Refusal == nil {
			b.byUrgency = append(b.byUrgency, j)
		}
	}
	slices.SortFunc(b.byUrgency, plan.CompareMostUrgentFirst)
	b.classes = withRoutesCounted(plan.ClassCounts(nil), b.checkedRoutes, 1)
	b.earliestExpiry = plan.EarliestNotAfter(routes)
	b.removed = plan.DropRefusedRoutes(plan.RoutesNotIn(b.checkedRoutes, old))
	b.added = plan.DropRefusedRoutes(plan.RoutesNotIn(old, b.checkedRoutes))
	b.deltaUnknown = !same
	b.commitSet(set)
}

// prepareRoute returns the checked route for r (see checkOrReuseRoute). Unless the route was
// refused, the result includes the path attributes that all routers share.
func (b *planner) prepareRoute(r *wanted.Route, before []*guard.CheckedRoute) *guard.CheckedRoute {
	j := b.checkOrReuseRoute(r, before)
	if j.Refusal == nil && j.Path == nil {
		j.Path = b.attrs.Path(&j.Route, j.NLRI, j.Actions, j.Tags)
	}
	return j
}

// checkOrReuseRoute returns the checked route for r. The argument before holds earlier results,
// sorted by key. If those at its start that have the key of r include an equivalent route, that
// result is reused. Otherwise checkOrReuseRoute checks r, and logs and counts any refusals.
func (b *planner) checkOrReuseRoute(r *wanted.Route, before []*guard.CheckedRoute) *guard.CheckedRoute {
	for _, o := range before {
		if o.Route.Key != r.Key {
			break
		}
		if j := o.ReuseCheckResultFor(r); j != nil {
			return j
		}
	}
	j := guard.CheckRoute(b.guard, r)
	s := b.speaker
	if j.Refusal != nil {
		s.refusalCount.Add(1)
		s.log.Error("route refused by the safety check", "key", r.Key.String(), "code", string(j.Refusal.Code), "why", j.Refusal.Text)
		return j
	}
	for router, no := range j.RefusedAt {
		s.refusalCount.Add(1)
		s.log.Error("route refused for one router by the safety check",
			"router", router, "key", r.Key.String(), "code", string(no.Code), "why", no.Text)
	}
	return j
}

// buildGuard creates the guard for set and verifies it against the Set's protected prefixes. If
// that fails, it logs the error and returns a nil guard, which refuses every route.
func (s *Speaker) buildGuard(set *wanted.Set) *guard.Guard {
	g, err := guard.New(set.Official, set.Protected, set.ShortestRTBH, set.Upstreams...)
	if err == nil {
		for _, p := range set.Unassigned {
			g.Unassigned.Insert(p.Masked())
		}
		err = g.VerifyRefusesProtected(set.Protected)
	}
	if err != nil {
		s.log.Error("cannot set up the safety check; all routes are refused", "err", err)
		return nil
	}
	return g
}

// buildPlan returns a plan with the routes that may be announced at now. It sets b.deadline to the
// time at which that plan becomes outdated.
func (b *planner) buildPlan(now wanted.Instant) *plan.Plan {
	b.planCount++
	leaseExpired := now >= b.set.LeaseUntil
	p := &plan.Plan{Number: b.planCount, Revision: b.set.Revision, Guard: b.guard, Drained: b.drain != nil, WithdrawAll: leaseExpired || b.drain != nil, CheckedRoutes: b.checkedRoutes, Classes: b.classes}
	last := b.lastPlan
	b.lastPlan = p
	b.deadline = wanted.Instant(1<<63 - 1)
	if p.WithdrawAll {
		if leaseExpired && len(b.set.Routes) > 0 {
			b.speaker.log.Error("lease expired because the controller did not renew the rule set; all routes are withdrawn",
				"revision", p.Revision)
		}
		return p
	}
	p.IncompleteUntil = b.set.IncompleteUntil
	p.Unusable = make(map[flowspec.Key][]*guard.CheckedRoute)
	if len(b.byUrgency) < len(b.checkedRoutes) {
		for _, j := range b.checkedRoutes {
			if j.Refusal != nil {
				p.Unusable[j.Route.Key] = append(p.Unusable[j.Route.Key], j)
			}
		}
	}
	if b.earliestExpiry > now {
		p.Routes, p.NoneExpired = b.byUrgency, true
		b.deadline = min(b.set.LeaseUntil, b.earliestExpiry)
	} else {
		b.selectUnexpiredRoutes(p, now)
	}
	switch {
	case last == nil || last.WithdrawAll || b.deltaUnknown:
	case last.NoneExpired && p.NoneExpired:
		p.RecordDelta(last, plan.Delta{Removed: b.removed, Added: b.added})
	default: // Routes may have expired too, which b.removed and b.added do not reflect.
		p.RecordDelta(last, plan.Delta{Removed: plan.RoutesNotIn(p.Routes, last.Routes), Added: plan.RoutesNotIn(last.Routes, p.Routes)})
	}
	b.removed = nil
	b.added = nil
	b.deltaUnknown = false
	return p
}

// selectUnexpiredRoutes fills p.routes with the routes that have not expired at now, and adds the
// expired ones to p.unusable. It sets b.deadline to the next expiry of a route or of the lease.
func (b *planner) selectUnexpiredRoutes(p *plan.Plan, now wanted.Instant) {
	b.deadline = b.set.LeaseUntil
	p.Routes = make([]*guard.CheckedRoute, 0, len(b.byUrgency))
	for _, j := range b.byUrgency {
		if j.Route.NotAfter <= now {
			p.Unusable[j.Route.Key] = append(p.Unusable[j.Route.Key], j)
			continue
		}
		b.deadline = min(b.deadline, j.Route.NotAfter)
		p.Routes = append(p.Routes, j)
	}
}

// publish assigns p to the worker of each router in the Set. It starts workers for new routers, and
// stops the workers of routers that were removed.
func (b *planner) publish(ctx context.Context, p *plan.Plan) {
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
			if s.cfg.Restarted && p.Number == 1 {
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
