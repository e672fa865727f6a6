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
type plan struct {
	number   uint64 // sequence number, starting at 1
	revision uint64
	guard    *guard
	// routes holds the routes that may be announced, sorted by decreasing urgency and then by key.
	routes []*judged
	// unusable holds the routes of the Set that were refused or are past NotAfter. They are
	// withdrawn without waiting for a replacement.
	gone  map[flowspec.Key][]*judged
	whole bool // no route is past its NotAfter
	// withdrawAll is true if the lease has expired or the speaker is drained. All routes are then
	// withdrawn without delay.
	ended    bool
	out      bool      // an operator has drained the speaker
	verdicts []*judged // all routes of the Set, sorted by key
	classes  classes   // counts of checkedRoutes per class

	incompleteUntil wanted.Instant // see wanted.Set.IncompleteUntil

	// deltas holds the changes that lead from earlier plans with the same guard to this plan,
	// oldest first. The last element is the change from the previous plan.
	steps []planStep
}

// planDelta lists the routes that a plan removes and adds relative to an earlier plan.
type planStep struct{ removed, added []*judged }

// maxDeltas is the number of plans that a worker may miss and still update its table incrementally.
const mostSteps = 512

// recordDelta sets p.deltas to the deltas of the previous plan, last, followed by s. It must be
// called at most once with the same last, because the two plans share the backing array. Old deltas
// are dropped once their total size clearly exceeds the number of routes, since a full comparison
// is then cheaper.
func (p *plan) follow(last *plan, s planStep) {
	p.steps = append(last.steps[max(0, len(last.steps)+1-mostSteps):], s)
	size := 0
	for i, s := range slices.Backward(p.steps) {
		if size += len(s.removed) + len(s.added); size > len(p.routes)+mostSteps {
			p.steps = slices.Clone(p.steps[i+1:])
			return
		}
	}
}

// deltaSince returns how the routes of p differ from those of the earlier plan last. It returns
// false if p does not hold all deltas since last.
func (p *plan) since(last *plan) (d planStep, known bool) {
	if last.number > p.number || p.number-last.number > uint64(len(p.steps)) {
		return d, false
	}
	missed := p.steps[len(p.steps)-int(p.number-last.number):]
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
	return changed.step(), true
}

// netChanges maps each route to the number of times that it was added, minus the number of times
// that it was removed.
type netChanges map[*judged]int

// toDelta returns the routes that were added or removed on balance.
func (c netChanges) step() (d planStep) {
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
func (p *plan) of(k flowspec.Key) []*judged {
	if p.ended {
		return nil
	}
	all := (&view{verdicts: p.verdicts}).of(k)
	if len(p.gone[k]) == 0 {
		return all
	}
	return missing(p.gone[k], all)
}

// mustWithdrawNow reports whether the route with the given key must be withdrawn from group without
// waiting for a replacement. That is the case if the plan withdraws all routes, or if the group's
// route was refused or has expired.
func (p *plan) goneFor(key flowspec.Key, group string) bool {
	return p.ended || slices.ContainsFunc(p.gone[key], func(j *judged) bool { return slices.Contains(j.route.Groups, group) })
}

// blockedState returns the state that explains why j is not sent to a router: refused, drained or
// expired. It returns "" if none of these applies. refused is the refusal of j at that router, or
// nil. p is nil before the first plan.
func (p *plan) heldBack(j *judged, no *refusal) wanted.RouteState {
	switch {
	case no != nil:
		return wanted.RouteRefused
	case p != nil && p.out:
		return wanted.RouteOut
	case p == nil:
		return ""
	case p.ended || j.refusal == nil && slices.Contains(p.gone[j.route.Key], j):
		return wanted.RouteExpired
	default:
		return ""
	}
}

// planner checks the routes of each Set, turns the Set into routePlans and publishes them to the
// workers. It is used only by the goroutine of Speaker.Run.
type board struct {
	speaker *Speaker
	wg      *sync.WaitGroup
	attrs   *session.Attributes
	// workersStarted counts all workers started so far, which gives each one a unique pprof label.
	routers int

	// set is the Set from which checkedRoutes and byUrgency were built.
	set      *wanted.Set
	ordered  bool // set.Routes is sorted by key
	guard    *guard
	verdicts []*judged // one per route of set, sorted by key
	// byUrgency holds the routes that were not refused, sorted by decreasing urgency and then by
	// key.
	sorted  []*judged
	classes classes // counts of checkedRoutes per class
	// earliestExpiry is the earliest NotAfter of the routes in set, including refused ones.
	first    wanted.Instant
	deadline wanted.Instant // when the current plan must be rebuilt
	inForce  bool
	// drain is the drain request that the current plan implements, or nil if there is none.
	out *wanted.Out
	// lastReminderAt is when the drain reminder was last logged, or 0 if it has not been logged
	// yet.
	reminded wanted.Instant

	// removed and added are the changes to byUrgency since lastPlan was built. They are not valid
	// if deltaUnknown is set.
	removed, added []*judged
	unknown        bool
	planned        *plan
	plans          uint64
}

// update publishes a new plan if the Set or the drain request has changed, or if a route or the
// lease has expired. It returns the delay until it must be called again.
func (b *board) update(ctx context.Context) time.Duration {
	s := b.speaker
	s.mu.Lock()
	set := s.newest
	change := s.change
	out := s.out
	s.mu.Unlock()
	now := s.deps.Elapsed()
	b.obey(out, now)
	if set == nil {
		return recheck
	}
	if set != b.set {
		b.follow(set, change)
		b.inForce = false
	}
	if !b.inForce || now >= b.deadline {
		b.publish(ctx, b.plan(now))
		b.inForce = true
	}
	return min(recheck, max(time.Millisecond, time.Duration(b.deadline-now)))
}

// loadSet switches the planner to set. It applies only the changes if they are few and the guard
// stays the same, and processes the whole Set otherwise.
func (b *board) follow(set *wanted.Set, d *difference) {
	if d = b.since(set, d); d == nil || !b.sameGuard(set) {
		b.take(set)
		return
	}
	b.change(d)
	b.use(set)
}

// incrementalDiff returns how set differs from the planner's current Set, or nil if the difference
// is large or either Set is not sorted by key. It recomputes d if the planner has skipped the Set
// that d is based on. It also records in b.ordered whether set is sorted.
func (b *board) since(set *wanted.Set, d *difference) *difference {
	inOrder := b.ordered
	b.ordered = d != nil && d.to == set && d.ordered
	switch {
	case !inOrder || !b.ordered || b.set == nil:
		return nil
	case d.from == b.set:
		return d
	}
	hunks, few := wanted.Diff(b.set.Routes, set.Routes, fewChanges)
	if !few {
		return nil
	}
	return &difference{from: b.set, to: set, hunks: hunks, ordered: true}
}

// canReuseGuard reports whether the planner has a guard that was built from the same prefixes, RTBH
// lengths and upstreams as set has.
func (b *board) sameGuard(set *wanted.Set) bool {
	if b.set == nil || b.guard == nil {
		return false
	}
	samePrefixes := wanted.SamePrefixes(b.set.Protected, set.Protected) && wanted.SamePrefixes(b.set.Official, set.Official)
	return samePrefixes && b.set.ShortestRTBH == set.ShortestRTBH && wanted.SameServices(b.set.Upstreams, set.Upstreams)
}

// commitSet records set as the planner's current Set, and makes its checked routes visible to
// Report.
func (b *board) use(set *wanted.Set) {
	b.set = set
	b.speaker.mu.Lock()
	b.speaker.verdicts = b.verdicts
	b.speaker.mu.Unlock()
}

// loadFullSet checks and sorts all routes of set. If the guard is unchanged, it reuses the results
// for routes that were in the previous Set.
func (b *board) take(set *wanted.Set) {
	s := b.speaker
	same := b.sameGuard(set)
	if !same {
		b.guard = s.guardOf(set)
	}
	var old []*judged
	if same {
		old = b.verdicts
	}
	before := old
	routes := slices.Clone(set.Routes)
	slices.SortStableFunc(routes, func(a, b *wanted.Route) int { return cmp.Compare(a.Key, b.Key) })
	// Allocate a new slice each time, because Status may still read the old one.
	b.verdicts = make([]*judged, 0, len(routes))
	b.sorted = make([]*judged, 0, len(routes))
	for _, r := range routes {
		for len(before) > 0 && before[0].route.Key < r.Key {
			before = before[1:]
		}
		j := b.verdict(r, before)
		b.verdicts = append(b.verdicts, j)
		if j.refusal == nil {
			b.sorted = append(b.sorted, j)
		}
	}
	slices.SortFunc(b.sorted, mostUrgent)
	b.classes = classes(nil).with(b.verdicts, 1)
	b.first = firstEnd(routes)
	b.removed = allowed(missing(b.verdicts, old))
	b.added = allowed(missing(old, b.verdicts))
	b.unknown = !same
	b.use(set)
}

// routesNotIn returns the routes of list that are not in exclude, compared by pointer.
func missing(from, list []*judged) []*judged {
	has := make(map[*judged]bool, len(from))
	for _, j := range from {
		has[j] = true
	}
	return slices.DeleteFunc(slices.Clone(list), func(j *judged) bool { return has[j] })
}

// prepareRoute returns the checked route for r (see checkOrReuseRoute). Unless the route was
// refused, the result includes the path attributes that all routers share.
func (b *board) verdict(r *wanted.Route, before []*judged) *judged {
	j := b.judge(r, before)
	if j.refusal == nil && j.path == nil {
		j.path = b.attrs.Path(&j.route, j.nlri, j.actions, j.tags)
	}
	return j
}

// checkOrReuseRoute returns the checked route for r. It reuses an earlier result if one of the
// leading routes of before, which is sorted by key, is equivalent to r. Otherwise it checks r, and
// logs and counts any refusals.
func (b *board) judge(r *wanted.Route, before []*judged) *judged {
	for _, o := range before {
		if o.route.Key != r.Key {
			break
		}
		if j := o.reuse(r); j != nil {
			return j
		}
	}
	j := judge(b.guard, r)
	s := b.speaker
	if j.refusal != nil {
		s.refused.Add(1)
		s.log.Error("route refused", "key", r.Key.String(), "code", string(j.refusal.code), "why", j.refusal.sentence)
		return j
	}
	for router, no := range j.refusedAt {
		s.refused.Add(1)
		s.log.Error("route refused at a router", "router", router, "key", r.Key.String(), "code", string(no.code), "why", no.sentence)
	}
	return j
}

// buildGuard creates the guard for set and verifies it against the Set's protected prefixes. If
// that fails, it logs the error and returns a nil guard, which refuses every route.
func (s *Speaker) guardOf(set *wanted.Set) *guard {
	g, err := newGuard(set.Official, set.Protected, set.ShortestRTBH, set.Upstreams...)
	if err == nil {
		err = g.prove(set.Protected)
	}
	if err != nil {
		s.log.Error("guard cannot be used, every route is refused", "err", err)
		return nil
	}
	return g
}

// buildPlan returns a plan with the routes that may be announced at now. It sets b.deadline to the
// time at which that plan becomes outdated.
func (b *board) plan(now wanted.Instant) *plan {
	b.plans++
	late := now >= b.set.LeaseUntil
	p := &plan{number: b.plans, revision: b.set.Revision, guard: b.guard, out: b.out != nil, ended: late || b.out != nil, verdicts: b.verdicts, classes: b.classes}
	last := b.planned
	b.planned = p
	b.deadline = wanted.Instant(1<<63 - 1)
	if p.ended {
		if late && len(b.set.Routes) > 0 {
			b.speaker.log.Error("lease has ended, all routes are withdrawn", "revision", p.revision)
		}
		return p
	}
	p.incompleteUntil = b.set.IncompleteUntil
	p.gone = make(map[flowspec.Key][]*judged)
	if len(b.sorted) < len(b.verdicts) {
		for _, j := range b.verdicts {
			if j.refusal != nil {
				p.gone[j.route.Key] = append(p.gone[j.route.Key], j)
			}
		}
	}
	if b.first > now {
		p.routes, p.whole = b.sorted, true
		b.deadline = min(b.set.LeaseUntil, b.first)
	} else {
		b.leaveOut(p, now)
	}
	switch {
	case last == nil || last.ended || b.unknown:
	case last.whole && p.whole:
		p.follow(last, planStep{b.removed, b.added})
	default: // Routes have also expired, which removed and added do not reflect.
		p.follow(last, planStep{missing(p.routes, last.routes), missing(last.routes, p.routes)})
	}
	b.removed = nil
	b.added = nil
	b.unknown = false
	return p
}

// earliestNotAfter returns the earliest NotAfter of routes, or the maximum Instant if there are no
// routes.
func firstEnd(routes []*wanted.Route) wanted.Instant {
	first := wanted.Instant(1<<63 - 1)
	for _, r := range routes {
		first = min(first, r.NotAfter)
	}
	return first
}

// selectUnexpiredRoutes fills p.routes with the routes that have not expired at now, and adds the
// expired ones to p.unusable. It sets b.deadline to the next expiry of a route or of the lease.
func (b *board) leaveOut(p *plan, now wanted.Instant) {
	b.deadline = b.set.LeaseUntil
	p.routes = make([]*judged, 0, len(b.sorted))
	for _, j := range b.sorted {
		if j.route.NotAfter <= now {
			p.gone[j.route.Key] = append(p.gone[j.route.Key], j)
			continue
		}
		b.deadline = min(b.deadline, j.route.NotAfter)
		p.routes = append(p.routes, j)
	}
}

// publish assigns p to the worker of each router in the Set. It starts workers for new routers, and
// stops the workers of routers that were removed.
func (b *board) publish(ctx context.Context, p *plan) {
	s := b.speaker
	s.mu.Lock()
	defer s.mu.Unlock()
	s.current = p
	names := make(map[string]bool, len(b.set.Routers))
	keptOff := make(map[string][]wanted.Withheld)
	for _, k := range b.set.Withheld {
		keptOff[k.Router] = append(keptOff[k.Router], k)
	}
	for i := range b.set.Routers {
		r := &b.set.Routers[i]
		names[r.Name] = true
		m := s.neighbours[r.Name]
		if m == nil {
			m = &member{neighbour: newNeighbour(r.Name, s.cfg, s.deps, s.log)}
			b.routers++
			m.peer.label = strconv.Itoa(b.routers)
			m.turns = s.turns
			m.peer.updates = &s.updates
			if s.cfg.Restarted && p.number == 1 {
				m.rib.confirm.lost(s.deps.Elapsed()+wanted.Instant(s.cfg.holdTime(r)+s.cfg.RestartTime), true)
			}
			memberCtx, cancel := context.WithCancel(ctx)
			m.cancel = cancel
			s.neighbours[r.Name] = m
			b.wg.Go(func() { m.run(memberCtx) })
		}
		m.assign(&assignment{plan: p, router: *r, keptOff: keptOff[r.Name]})
	}
	maps.DeleteFunc(s.neighbours, func(name string, m *member) bool {
		if names[name] {
			return false
		}
		m.cancel()
		return true
	})
}
