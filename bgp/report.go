package bgp

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/internal/guard"
	"github.com/tidegate/tidegate/bgp/internal/plan"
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
	set, v := s.latestSet, plan.ReportView{CheckedRoutes: s.checkedRoutes, Plan: s.currentPlan}
	if s.drain != nil && (v.Plan == nil || !v.Plan.Drained) {
		// The planner has not published the plan for the drain yet, so anticipate it.
		v.Plan = &plan.Plan{Drained: true, WithdrawAll: true}
	}
	s.mu.Unlock()
	if set == nil {
		return st
	}
	now := s.deps.Now()
	v.WallTime = func(at wanted.Instant) time.Time {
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
		withSessionReporter(&v, out, members, func(r *sessionReporter) {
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
		p.Until, st.Cut = pageEnd(&v, p, unwanted)
		for i := range st.Sessions {
			if out := &st.Sessions[i]; p.Router == "" || p.Router == out.Router.Name {
				withSessionReporter(&v, out, members, func(r *sessionReporter) { r.appendRouteStatuses(p) })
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
		st.Settled = s.currentPlan.Revision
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
		if k := e.checked.Route.Key; rib.table[k] == e {
			record(k, rib.queuedRouteState(), &e.announcement)
		}
	}
	for _, e := range rib.obsolete {
		if rib.peer.canCarryRoute(e.checked) {
			record(e.checked.Route.Key, wanted.RouteSuperseded, &e.announcement)
		} else {
			record(e.checked.Route.Key, "", nil)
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
	return rib.toAnnounce.Size > 0 && rib.toAnnounce.Contains(rib.plannedRoute(k))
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

// sessionReporter fills in the status of one session. It reads the state of the router's worker, so
// the worker's mu must be held while it is used.
type sessionReporter struct {
	*plan.ReportView
	out          *wanted.SessionStatus
	worker       *peerWorker
	transitional map[flowspec.Key]routeProgress
	// limitTexts holds the explanation of the learned max-prefix limit for each family that has
	// one.
	limitTexts map[flowspec.Family]string
}

// withSessionReporter calls f with a sessionReporter that fills in the status out, while holding
// the mutex of that router's worker. If the router has no worker yet, an idle one is used.
func withSessionReporter(v *plan.ReportView, out *wanted.SessionStatus, workers map[string]*runningWorker, f func(*sessionReporter)) {
	n := newIdleWorker(&routerEnv{})
	if m := workers[out.Router.Name]; m != nil {
		n = m.peerWorker
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	r := &sessionReporter{ReportView: v, out: out, worker: n, transitional: n.rib.transitionalRoutes(), limitTexts: make(map[flowspec.Family]string, len(n.limits.byFamily))}
	for f, l := range n.limits.byFamily {
		r.limitTexts[f] = explainForOperator(l, f, &n.assigned.router)
	}
	f(r)
}

// pageEnd returns the last key of the report page that p selects. It considers the routes of the
// Set, and the routes still being withdrawn, whose keys are in the argument unwanted. If more than
// p.Most keys match, both results are the last key that fits. Otherwise the results are p.Until and
// "". It may delete keys from unwanted.
func pageEnd(v *plan.ReportView, p wanted.Part, unwanted map[flowspec.Key]bool) (until, cut flowspec.Key) {
	var keys []flowspec.Key
	for _, j := range routesInKeyRange(v, p) {
		k := j.Route.Key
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
func routesInKeyRange(v *plan.ReportView, p wanted.Part) []*guard.CheckedRoute {
	if len(p.Keys) > 0 {
		var out []*guard.CheckedRoute
		for _, k := range p.Keys {
			if p.Has(k) {
				out = append(out, v.RoutesFor(k)...)
			}
		}
		return out
	}
	// The search never matches, so it finds the first route with a key greater than k.
	after := func(j *guard.CheckedRoute, k flowspec.Key) int {
		if j.Route.Key > k {
			return 1
		}
		return -1
	}
	from, to := 0, len(v.CheckedRoutes)
	if p.After != "" {
		from, _ = slices.BinarySearchFunc(v.CheckedRoutes, p.After, after)
	}
	if p.Until != "" {
		to, _ = slices.BinarySearchFunc(v.CheckedRoutes, p.Until, after)
	}
	return v.CheckedRoutes[from:max(from, to)]
}

// switchToWorkersLatestPlan makes the reporter use the plan that was last assigned to the worker.
// The worker may already have applied a newer plan than the one with which the report began.
// Reporting the older plan would then require counting every route individually.
func (r *sessionReporter) switchToWorkersLatestPlan() {
	if a := r.worker.latestAssignment.Load(); a != nil && r.Plan != nil && !r.Plan.Drained {
		r.ReportView = &plan.ReportView{CheckedRoutes: a.plan.CheckedRoutes, Plan: a.plan, WallTime: r.WallTime}
	}
}

// fillSessionState fills in the session's state, last error and counters.
func (r *sessionReporter) fillSessionState() {
	out, n := r.out, r.worker
	s, c := n.peer, &n.counters
	out.State = s.state
	out.Since = r.WallTime(s.since)
	out.Families = slices.Clone(n.peer.families)
	out.Settled = n.rib.settledRevision
	out.LastError = s.lastError
	out.LastErrorAt = r.WallTime(s.lastErrorAt)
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
func (r *sessionReporter) isForRouter(j *guard.CheckedRoute) bool {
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
	case n.rib.budget.ExcludedCount() > 0 && n.rib.budget.Excludes(n.rib.plannedRoute(k)):
		return routeProgress{state: wanted.RouteOverBudget}
	default:
		return routeProgress{}
	}
}

// routeStatus returns the status of route j at this router, given its send progress w. The route
// must be in the Set and meant for this router.
func (r *sessionReporter) routeStatus(j *guard.CheckedRoute, w routeProgress) wanted.RouteStatus {
	refused := cmp.Or(guard.RefusalForRouter(&r.out.Router, j), r.worker.rib.withheld.reasons[j.Route.Key])
	rs := wanted.RouteStatus{Key: j.Route.Key, State: reportedState(j, w, r.out, r.Plan.UnsendableRouteState(j, refused)), Since: r.WallTime(w.sentAt)}
	if refused != nil {
		rs.Refusal, rs.Detail = refused.Code, refused.Text
	}
	if rs.State == wanted.RouteOverBudget {
		rs.Detail = r.limitTexts[j.Family()]
	}
	return rs
}

// forEachObsoleteRoute calls f for each route selected by p that is still announced to the router,
// although the Set no longer has it for that router.
func (r *sessionReporter) forEachObsoleteRoute(p wanted.Part, f func(flowspec.Key, routeProgress)) {
	r.worker.rib.forEachRouteProgress(func(k flowspec.Key, w routeProgress) {
		if p.Has(k) && w.isAnnounced() && !slices.ContainsFunc(r.RoutesFor(k), r.isForRouter) {
			f(k, w)
		}
	})
}

// appendRouteStatuses appends the status of each route that p selects to out.Routes, sorted by key.
// It includes routes that are being withdrawn.
func (r *sessionReporter) appendRouteStatuses(p wanted.Part) {
	out := r.out
	for _, j := range routesInKeyRange(r.ReportView, p) {
		if r.isForRouter(j) {
			out.Routes = append(out.Routes, r.routeStatus(j, r.progressOf(j.Route.Key, r.worker.rib.table[j.Route.Key])))
		}
	}
	inOrder := len(out.Routes)
	if out.Withdrawing == 0 {
		return
	}
	r.forEachObsoleteRoute(p, func(k flowspec.Key, w routeProgress) {
		out.Routes = append(out.Routes, wanted.RouteStatus{Key: k, State: w.withdrawalState(), Since: r.WallTime(w.sentAt)})
	})
	if len(out.Routes) > inOrder {
		slices.SortFunc(out.Routes, func(a, b wanted.RouteStatus) int { return cmp.Compare(a.Key, b.Key) })
	}
}

// reportedState returns the state to report for route j on session s. The argument w is the route's
// progress, which is zero if the worker does not track the route. The argument held is the result
// of Plan.UnsendableRouteState, and is empty if the route may be sent.
func reportedState(j *guard.CheckedRoute, w routeProgress, s *wanted.SessionStatus, held wanted.RouteState) wanted.RouteState {
	switch {
	case held != "" && w.isAnnounced():
		return w.withdrawalState()
	case held != "":
		return held
	case w.state != "":
		return w.state
	case !s.State.Up():
		return wanted.RouteNoSession
	case !slices.Contains(s.Families, j.Family()):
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
