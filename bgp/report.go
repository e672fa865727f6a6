package bgp

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
)

// Status returns the speaker's status including all routes. It is Report with wanted.AllRoutes.
func (s *Speaker) Status() wanted.Status { return s.Report(wanted.AllRoutes()) }

// Report returns the speaker's status: the state and route counts of each session, and the state of
// each route that p selects. If p selects no routes, the call is cheap regardless of the number of
// routes, as long as no updates are in progress. The routes of a Set that was just accepted appear
// after a short delay.
func (s *Speaker) Report(p wanted.Part) wanted.Status {
	st := s.statusSummary()
	s.mu.Lock()
	set, v := s.latestSet, reportView{checkedRoutes: s.checkedRoutes, plan: s.currentPlan}
	if s.drain != nil && (v.plan == nil || !v.plan.drained) {
		// The planner has not published the plan for the drain yet, so anticipate it.
		v.plan = &routePlan{drained: true, withdrawAll: true}
	}
	s.mu.Unlock()
	if set == nil {
		return st
	}
	now := s.deps.Now()
	v.wallTime = func(at wanted.Instant) time.Time {
		if at == 0 {
			return time.Time{}
		}
		return now.Add(-time.Duration(st.At - at))
	}
	members := s.workerSnapshot()
	st.Sessions = make([]wanted.SessionStatus, len(set.Routers))
	unwanted := map[flowspec.Key]bool{}
	for i := range set.Routers {
		out := &st.Sessions[i]
		out.Router, out.State = set.Routers[i], wanted.SessionIdle
		out.Router.Password = ""
		v.withSessionReporter(out, members, func(r *sessionReporter) {
			r.fillSessionState()
			if p.Most == 0 {
				r.switchToWorkersLatestPlan()
			}
			r.fillRouteCounts()
			if p.Most > 0 && out.Withdrawing > 0 {
				r.forEachObsoleteRoute(p, func(k flowspec.Key, _ routeProgress) { unwanted[k] = true })
			}
		})
	}
	if p.Most > 0 {
		p.Until, st.Cut = v.pageEnd(p, unwanted)
		for i := range st.Sessions {
			if out := &st.Sessions[i]; p.Router == "" || p.Router == out.Router.Name {
				v.withSessionReporter(out, members, func(r *sessionReporter) { r.appendRouteStatuses(p) })
			}
		}
	}
	slices.SortFunc(st.Sessions, func(a, b wanted.SessionStatus) int { return cmp.Compare(a.Router.Name, b.Router.Name) })
	return st
}

// Announced returns the keys of the routes that at least one router may currently enforce, without
// duplicates. Its memory use does not grow with the number of routers.
func (s *Speaker) Announced() []flowspec.Key {
	keys := make(map[flowspec.Key]bool)
	for _, m := range s.workerSnapshot() {
		m.mu.Lock()
		m.rib.forEachRouteProgress(func(k flowspec.Key, w routeProgress) {
			if w.isAnnounced() {
				keys[k] = true
			}
		})
		m.mu.Unlock()
	}
	return slices.Collect(maps.Keys(keys))
}

// statusSummary returns the speaker's status without the Sessions field.
func (s *Speaker) statusSummary() wanted.Status {
	st := wanted.Status{At: s.deps.Elapsed(), Late: s.starvation.statusText()}
	members := s.workerSnapshot()
	s.mu.Lock()
	if s.latestSet != nil {
		st.Revision, st.LeaseUntil = s.latestSet.Revision, s.latestSet.LeaseUntil
	}
	st.Out = s.drain
	if s.currentPlan != nil {
		st.Settled = s.currentPlan.revision
	} else if s.latestSet != nil && s.cfg.Restarted {
		// The first plan is not published yet, so no router has been dialled.
		for i := range s.latestSet.Routers {
			r := &s.latestSet.Routers[i]
			st.Unconfirmed = append(st.Unconfirmed, wanted.Unconfirmed{Router: r.Name, State: wanted.SessionIdle, Remaining: s.cfg.holdTimeFor(r) + s.cfg.RestartTime})
		}
	}
	s.mu.Unlock()
	for _, m := range members {
		m.mu.Lock()
		st.Settled = min(st.Settled, m.rib.settledRevision)
		if u, is := m.rib.unconfirmedStatus(st.Revision, st.At); is {
			st.Unconfirmed = append(st.Unconfirmed, u)
		}
		m.mu.Unlock()
	}
	slices.SortFunc(st.Unconfirmed, func(a, b wanted.Unconfirmed) int { return cmp.Compare(a.Router, b.Router) })
	return st
}

// workerSnapshot returns a copy of the map of workers, keyed by router name.
func (s *Speaker) workerSnapshot() map[string]*runningWorker {
	s.mu.Lock()
	defer s.mu.Unlock()
	return maps.Clone(s.workers)
}

// routeProgress is the state of one route at one router.
type routeProgress struct {
	state wanted.RouteState
	// sentAt is when the route was last announced in the current session, or 0 if it was not.
	sentAt wanted.Instant
}

// isAnnounced reports whether the router has the route, or may receive it at any moment.
func (w routeProgress) isAnnounced() bool {
	switch w.state {
	case wanted.RouteSending, wanted.RouteSent, wanted.RouteSuperseded, wanted.RouteWithdrawing:
		return true
	case wanted.RouteQueued, wanted.RoutePaced:
		return w.sentAt != 0 // The route was sent before with an earlier action.
	default:
		return false
	}
}

// forEachRouteProgress calls f once for each route that is in the table or is being withdrawn. The
// caller must hold mu.
func (rib *ribOut) forEachRouteProgress(f func(flowspec.Key, routeProgress)) {
	pending := rib.transitionalRoutes()
	for k, w := range pending {
		if w.state != "" {
			f(k, w)
		}
	}
	for k, e := range rib.table {
		if _, isPending := pending[k]; !isPending {
			f(k, e.progress(rib.peer))
		}
	}
}

// transitionalRoutes returns the progress of the routes whose table entry does not show their
// state: those that wait for a replacement, and those that are still announced although they are no
// longer desired. An obsolete table entry that no session carries is mapped to the zero value. The
// caller must hold mu.
func (rib *ribOut) transitionalRoutes() map[flowspec.Key]routeProgress {
	out := make(map[flowspec.Key]routeProgress, len(rib.outdated)+len(rib.obsolete)+len(rib.withdrawing))
	record := func(k flowspec.Key, state wanted.RouteState, a *announcement) {
		if _, exists := out[k]; exists {
			return
		}
		w := routeProgress{state: state}
		if a != nil {
			w.sentAt = rib.peer.sentAt(a)
		}
		out[k] = w
	}
	for _, e := range rib.outdated {
		if k := e.checked.route.Key; rib.table[k] == e {
			record(k, rib.queuedRouteState(), &e.announcement)
		}
	}
	for _, e := range rib.obsolete {
		if rib.peer.canCarryRoute(e.checked) {
			record(e.checked.route.Key, wanted.RouteSuperseded, &e.announcement)
		} else {
			record(e.checked.route.Key, "", nil)
		}
	}
	for k, a := range rib.withdrawing {
		if rib.isWithdrawalPending(k, a) && !rib.isQueued(k) {
			record(k, wanted.RouteWithdrawing, a)
		}
	}
	return out
}

// isQueued reports whether the planned route with key k is in toAnnounce. The caller must hold mu.
func (rib *ribOut) isQueued(k flowspec.Key) bool {
	return rib.toAnnounce.size > 0 && rib.toAnnounce.contains(rib.plannedRoute(k))
}

// queuedRouteState returns the state to report for the routes in toAnnounce.
func (rib *ribOut) queuedRouteState() wanted.RouteState {
	switch {
	case !rib.peer.established:
		return wanted.RouteNoSession
	case rib.pace.rate > 0:
		return wanted.RoutePaced
	default:
		return wanted.RouteQueued
	}
}

// isWithdrawalPending reports whether the router may still have the withdrawn route with key k,
// because the withdrawal is queued or not yet acknowledged. The argument a is the route's entry in
// rib.withdrawing. The result is false if the key is in the table again.
func (rib *ribOut) isWithdrawalPending(k flowspec.Key, a *announcement) bool {
	d := a.state.Load()
	inProgress := d == withdrawQueued || d == withdrawSent && rib.peer.acks.known
	return rib.table[k] == nil && inProgress
}

// isUnacked reports whether the entry's announcement is queued, or is written but not yet
// acknowledged by the router.
func (e *ribEntry) isUnacked(s *peer) bool {
	d, at := e.announcement.state.Load(), wanted.Instant(e.announcement.sentAt.Load())
	return d == announceQueued || d == announceSent && !s.acks.isAcked(at)
}

// progress returns the state of a table entry whose route is still desired.
func (e *ribEntry) progress(s *peer) routeProgress {
	w := routeProgress{state: wanted.RouteSending, sentAt: wanted.Instant(e.announcement.sentAt.Load())}
	switch {
	case !s.established:
		w = routeProgress{state: wanted.RouteNoSession}
	case e.announcement.state.Load() == announceSent && s.acks.isAcked(w.sentAt):
		w.state = wanted.RouteSent
	}
	return w
}

// reportView is the snapshot of routes and plan from which a status report is built.
type reportView struct {
	checkedRoutes []*checkedRoute // sorted by key
	plan          *routePlan
	wallTime      func(wanted.Instant) time.Time
}

// sessionReporter fills in the status of one session. It reads the state of the router's worker, so
// the worker's mu must be held while it is used.
type sessionReporter struct {
	*reportView
	out          *wanted.SessionStatus
	worker       *peerWorker
	transitional map[flowspec.Key]routeProgress
	// limitTexts holds the explanation of the learned max-prefix limit for each family that has
	// one.
	limitTexts map[flowspec.Family]string
}

// withSessionReporter calls f with a sessionReporter that fills in the status out, while holding
// the mutex of that router's worker. If the router has no worker yet, an idle one is used.
func (v *reportView) withSessionReporter(out *wanted.SessionStatus, workers map[string]*runningWorker, f func(*sessionReporter)) {
	n := newIdleWorker(&routerEnv{})
	if m := workers[out.Router.Name]; m != nil {
		n = m.peerWorker
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	r := &sessionReporter{reportView: v, out: out, worker: n, transitional: n.rib.transitionalRoutes(), limitTexts: make(map[flowspec.Family]string, len(n.limits.byFamily))}
	for f, l := range n.limits.byFamily {
		r.limitTexts[f] = l.explainForOperator(f, &n.assigned.router)
	}
	f(r)
}

// pageEnd returns the last key of the report page that p selects. It considers the routes of the
// Set, and the routes still being withdrawn, whose keys are in the argument unwanted. If more than
// p.Most keys match, both results are the last key that fits. Otherwise the results are p.Until and
// "". It may delete keys from unwanted.
func (v *reportView) pageEnd(p wanted.Part, unwanted map[flowspec.Key]bool) (until, cut flowspec.Key) {
	var keys []flowspec.Key
	for _, j := range v.routesInKeyRange(p) {
		k := j.route.Key
		delete(unwanted, k)
		if len(keys) == 0 || keys[len(keys)-1] != k {
			keys = append(keys, k)
		}
		if len(keys) > p.Most {
			break
		}
	}
	for k := range unwanted {
		if p.Has(k) {
			keys = append(keys, k)
		}
	}
	if len(keys) <= p.Most {
		return p.Until, ""
	}
	slices.Sort(keys)
	return keys[p.Most-1], keys[p.Most-1]
}

// routesInKeyRange returns the checked routes whose keys p selects, without applying the page size
// p.Most.
func (v *reportView) routesInKeyRange(p wanted.Part) []*checkedRoute {
	if len(p.Keys) > 0 {
		var out []*checkedRoute
		for _, k := range p.Keys {
			if p.Has(k) {
				out = append(out, v.routesFor(k)...)
			}
		}
		return out
	}
	// The search never matches, so it finds the first route with a key greater than k.
	after := func(j *checkedRoute, k flowspec.Key) int {
		if j.route.Key > k {
			return 1
		}
		return -1
	}
	from, to := 0, len(v.checkedRoutes)
	if p.After != "" {
		from, _ = slices.BinarySearchFunc(v.checkedRoutes, p.After, after)
	}
	if p.Until != "" {
		to, _ = slices.BinarySearchFunc(v.checkedRoutes, p.Until, after)
	}
	return v.checkedRoutes[from:max(from, to)]
}

// routesFor returns the checked routes with key k, including refused ones.
func (v *reportView) routesFor(k flowspec.Key) []*checkedRoute {
	from, _ := slices.BinarySearchFunc(v.checkedRoutes, k, func(j *checkedRoute, k flowspec.Key) int { return cmp.Compare(j.route.Key, k) })
	to := from
	for to < len(v.checkedRoutes) && v.checkedRoutes[to].route.Key == k {
		to++
	}
	return v.checkedRoutes[from:to]
}

// switchToWorkersLatestPlan makes the reporter use the plan that was last assigned to the worker.
// The worker may already have applied a newer plan than the one with which the report began.
// Reporting the older plan would then require counting every route individually.
func (r *sessionReporter) switchToWorkersLatestPlan() {
	if a := r.worker.latestAssignment.Load(); a != nil && r.plan != nil && !r.plan.drained {
		r.reportView = &reportView{checkedRoutes: a.plan.checkedRoutes, plan: a.plan, wallTime: r.wallTime}
	}
}

// fillSessionState fills in the session's state, last error and counters.
func (r *sessionReporter) fillSessionState() {
	out, n := r.out, r.worker
	s, c := n.peer, &n.counters
	out.State = s.state
	out.Since = r.wallTime(s.since)
	out.Families = slices.Clone(n.peer.families)
	out.Settled = n.rib.settledRevision
	out.LastError = s.lastError
	out.LastErrorAt = r.wallTime(s.lastErrorAt)
	out.EndedInOrder = s.ceased
	out.Announced = c.announced
	out.Withdrawn = c.withdrawn
	out.Resets = c.resets
	for _, why := range r.limitTexts {
		if s.established {
			out.LastError = why
		}
	}
}

// isForRouter reports whether j is meant for the reporter's router.
func (r *sessionReporter) isForRouter(j *checkedRoute) bool {
	return isRecipientWithFamily(&r.out.Router, j)
}

// progressOf returns the progress of the route with key k in this session. e is the table entry for
// k, or nil. The result is zero if the worker does not track the route.
func (r *sessionReporter) progressOf(k flowspec.Key, e *ribEntry) routeProgress {
	if len(r.transitional) > 0 {
		w, found := r.transitional[k]
		if w.state != "" {
			return w
		}
		if found {
			e = nil // The entry is obsolete and is not carried by a session.
		}
	}
	switch n := r.worker; {
	case e != nil:
		return e.progress(n.peer)
	case n.rib.isQueued(k):
		return routeProgress{state: n.rib.queuedRouteState()}
	case n.rib.budget.excludedCount() > 0 && n.rib.budget.excludes(n.rib.plannedRoute(k)):
		return routeProgress{state: wanted.RouteOverBudget}
	default:
		return routeProgress{}
	}
}

// routeStatus returns the status of route j at this router, given its send progress w. The route
// must be in the Set and meant for this router.
func (r *sessionReporter) routeStatus(j *checkedRoute, w routeProgress) wanted.RouteStatus {
	refused := cmp.Or(refusalForRouter(&r.out.Router, j), r.worker.rib.withheld.reasons[j.route.Key])
	rs := wanted.RouteStatus{Key: j.route.Key, State: j.reportedState(w, r.out, r.plan.unsendableRouteState(j, refused)), Since: r.wallTime(w.sentAt)}
	if refused != nil {
		rs.Refusal, rs.Detail = refused.code, refused.text
	}
	if rs.State == wanted.RouteOverBudget {
		rs.Detail = r.limitTexts[j.family()]
	}
	return rs
}

// forEachObsoleteRoute calls f for each route selected by p that is still announced to the router,
// although the Set no longer has it for that router.
func (r *sessionReporter) forEachObsoleteRoute(p wanted.Part, f func(flowspec.Key, routeProgress)) {
	r.worker.rib.forEachRouteProgress(func(k flowspec.Key, w routeProgress) {
		if p.Has(k) && w.isAnnounced() && !slices.ContainsFunc(r.routesFor(k), r.isForRouter) {
			f(k, w)
		}
	})
}

// appendRouteStatuses appends the status of each route that p selects to out.Routes, sorted by key.
// It includes routes that are being withdrawn.
func (r *sessionReporter) appendRouteStatuses(p wanted.Part) {
	out := r.out
	for _, j := range r.routesInKeyRange(p) {
		if r.isForRouter(j) {
			out.Routes = append(out.Routes, r.routeStatus(j, r.progressOf(j.route.Key, r.worker.rib.table[j.route.Key])))
		}
	}
	inOrder := len(out.Routes)
	if out.Withdrawing == 0 {
		return
	}
	r.forEachObsoleteRoute(p, func(k flowspec.Key, w routeProgress) {
		out.Routes = append(out.Routes, wanted.RouteStatus{Key: k, State: w.withdrawalState(), Since: r.wallTime(w.sentAt)})
	})
	if len(out.Routes) > inOrder {
		slices.SortFunc(out.Routes, func(a, b wanted.RouteStatus) int { return cmp.Compare(a.Key, b.Key) })
	}
}

// reportedState returns the state to report for route j on session s. The argument w is the route's
// progress, which is zero if the worker does not track the route. The argument held is the result
// of routePlan.unsendableRouteState, and is empty if the route may be sent.
func (j *checkedRoute) reportedState(w routeProgress, s *wanted.SessionStatus, held wanted.RouteState) wanted.RouteState {
	switch {
	case held != "" && w.isAnnounced():
		return w.withdrawalState()
	case held != "":
		return held
	case w.state != "":
		return w.state
	case !s.State.Up():
		return wanted.RouteNoSession
	case !slices.Contains(s.Families, j.family()):
		return wanted.RouteNoFamily
	default:
		return wanted.RouteQueued
	}
}

// withdrawalState returns the state to report for an announced route that is no longer desired. It
// returns RouteSuperseded unless the withdrawal is queued, since the worker may not have seen the
// change yet.
func (w routeProgress) withdrawalState() wanted.RouteState {
	if w.state == wanted.RouteWithdrawing {
		return w.state
	}
	return wanted.RouteSuperseded
}
