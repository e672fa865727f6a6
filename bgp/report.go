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
	st := s.summary()
	s.mu.Lock()
	set, v := s.newest, view{verdicts: s.verdicts, plan: s.current}
	if s.out != nil && (v.plan == nil || !v.plan.out) {
		// The planner has not published the plan for the drain yet, so anticipate it.
		v.plan = &plan{out: true, ended: true}
	}
	s.mu.Unlock()
	if set == nil {
		return st
	}
	now := s.deps.Now()
	v.wall = func(at wanted.Instant) time.Time {
		if at == 0 {
			return time.Time{}
		}
		return now.Add(-time.Duration(st.At - at))
	}
	members := s.members()
	st.Sessions = make([]wanted.SessionStatus, len(set.Routers))
	unwanted := map[flowspec.Key]bool{}
	for i := range set.Routers {
		out := &st.Sessions[i]
		out.Router, out.State = set.Routers[i], wanted.SessionIdle
		out.Router.Password = ""
		v.at(out, members, func(r *records) {
			r.describe()
			if p.Most == 0 {
				r.catchUp()
			}
			r.count()
			if p.Most > 0 && out.Withdrawing > 0 {
				r.unwanted(p, func(k flowspec.Key, _ standing) { unwanted[k] = true })
			}
		})
	}
	if p.Most > 0 {
		p.Until, st.Cut = v.end(p, unwanted)
		for i := range st.Sessions {
			if out := &st.Sessions[i]; p.Router == "" || p.Router == out.Router.Name {
				v.at(out, members, func(r *records) { r.tell(p) })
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
	for _, m := range s.members() {
		m.mu.Lock()
		m.rib.standings(func(k flowspec.Key, w standing) {
			if w.announced() {
				keys[k] = true
			}
		})
		m.mu.Unlock()
	}
	return slices.Collect(maps.Keys(keys))
}

// statusSummary returns the speaker's status without the Sessions field.
func (s *Speaker) summary() wanted.Status {
	st := wanted.Status{At: s.deps.Elapsed(), Late: s.late.text()}
	members := s.members()
	s.mu.Lock()
	if s.newest != nil {
		st.Revision, st.LeaseUntil = s.newest.Revision, s.newest.LeaseUntil
	}
	st.Out = s.out
	if s.current != nil {
		st.Settled = s.current.revision
	} else if s.newest != nil && s.cfg.Restarted {
		// The first plan is not published yet, so no router has been dialled.
		for i := range s.newest.Routers {
			r := &s.newest.Routers[i]
			st.Unconfirmed = append(st.Unconfirmed, wanted.Unconfirmed{Router: r.Name, State: wanted.SessionIdle, Remaining: s.cfg.holdTime(r) + s.cfg.RestartTime})
		}
	}
	s.mu.Unlock()
	for _, m := range members {
		m.mu.Lock()
		st.Settled = min(st.Settled, m.rib.reached)
		if u, is := m.rib.unconfirmed(st.Revision, st.At); is {
			st.Unconfirmed = append(st.Unconfirmed, u)
		}
		m.mu.Unlock()
	}
	slices.SortFunc(st.Unconfirmed, func(a, b wanted.Unconfirmed) int { return cmp.Compare(a.Router, b.Router) })
	return st
}

// workerSnapshot returns a copy of the map of workers, keyed by router name.
func (s *Speaker) members() map[string]*member {
	s.mu.Lock()
	defer s.mu.Unlock()
	return maps.Clone(s.neighbours)
}

// routeProgress is the state of one route at one router.
type standing struct {
	state wanted.RouteState
	// sentAt is when the route was last announced in the current session, or 0 if it was not.
	sentAt wanted.Instant
}

// isAnnounced reports whether the router has the route, or may receive it at any moment.
func (w standing) announced() bool {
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
func (rib *ribOut) standings(f func(flowspec.Key, standing)) {
	pending := rib.pending()
	for k, w := range pending {
		if w.state != "" {
			f(k, w)
		}
	}
	for k, e := range rib.table {
		if _, told := pending[k]; !told {
			f(k, e.standing(rib.peer))
		}
	}
}

// transitionalRoutes returns the progress of the routes whose table entry does not show their
// state: those that wait for a replacement, and those that are still announced although they are no
// longer desired. A zero value marks an obsolete route that is in the table but is not carried by a
// session. The caller must hold mu.
func (rib *ribOut) pending() map[flowspec.Key]standing {
	out := make(map[flowspec.Key]standing, len(rib.outdated)+len(rib.obsolete)+len(rib.leaving))
	tell := func(k flowspec.Key, state wanted.RouteState, a *announcement) {
		if _, told := out[k]; told {
			return
		}
		w := standing{state: state}
		if a != nil {
			w.sentAt = rib.peer.sentAt(a)
		}
		out[k] = w
	}
	for _, e := range rib.outdated {
		if k := e.j.route.Key; rib.table[k] == e {
			tell(k, rib.waitingState(), &e.a)
		}
	}
	for _, e := range rib.obsolete {
		if rib.peer.carries(e.j) {
			tell(e.j.route.Key, wanted.RouteSuperseded, &e.a)
		} else {
			tell(e.j.route.Key, "", nil)
		}
	}
	for k, a := range rib.leaving {
		if rib.withdraws(k, a) && !rib.queues(k) {
			tell(k, wanted.RouteWithdrawing, a)
		}
	}
	return out
}

// isQueued reports whether the planned route with key k is in toAnnounce. The caller must hold mu.
func (rib *ribOut) queues(k flowspec.Key) bool {
	return rib.todo.size > 0 && rib.todo.has(rib.planned(k))
}

// queuedRouteState returns the state to report for the routes in toAnnounce.
func (rib *ribOut) waitingState() wanted.RouteState {
	switch {
	case !rib.peer.established:
		return wanted.RouteNoSession
	case rib.pace.rate > 0:
		return wanted.RoutePaced
	default:
		return wanted.RouteQueued
	}
}

// isWithdrawalPending reports whether the router may still have the route with key k, whose
// withdrawal a is in rib.withdrawing. It returns false if the key is in the table again.
func (rib *ribOut) withdraws(k flowspec.Key, a *announcement) bool {
	d := a.state.Load()
	inProgress := d == withdrawQueued || d == withdrawSent && rib.peer.receipt.known
	return rib.table[k] == nil && inProgress
}

// isUnacked reports whether the entry's announcement is queued, or is written but not yet
// acknowledged by the router.
func (e *entry) unread(s *peer) bool {
	d, at := e.a.state.Load(), wanted.Instant(e.a.sentAt.Load())
	return d == announceQueued || d == announceSent && !s.receipt.has(at)
}

// progress returns the state of a table entry whose route is still desired.
func (e *entry) standing(s *peer) standing {
	w := standing{state: wanted.RouteSending, sentAt: wanted.Instant(e.a.sentAt.Load())}
	switch {
	case !s.established:
		w = standing{state: wanted.RouteNoSession}
	case e.a.state.Load() == announceSent && s.receipt.has(w.sentAt):
		w.state = wanted.RouteSent
	}
	return w
}

// reportView is the snapshot of routes and plan from which a status report is built.
type view struct {
	verdicts []*judged // sorted by key
	plan     *plan
	wall     func(wanted.Instant) time.Time
}

// sessionReporter fills in the status of one session. It reads the state of the router's worker, so
// the worker's mu must be held while it is used.
type records struct {
	*view
	out     *wanted.SessionStatus
	n       *neighbour
	pending map[flowspec.Key]standing
	// limitTexts holds the explanation of the learned max-prefix limit for each family that has
	// one.
	limits map[flowspec.Family]string
}

// withSessionReporter calls f with a sessionReporter for the router of out, while holding the mu of
// that router's worker. If the router has no worker yet, an idle one is used.
func (v *view) at(out *wanted.SessionStatus, members map[string]*member, f func(*records)) {
	n := idleNeighbour(&routerEnv{})
	if m := members[out.Router.Name]; m != nil {
		n = m.neighbour
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	r := &records{view: v, out: out, n: n, pending: n.rib.pending(), limits: make(map[flowspec.Family]string, len(n.limits.byFamily))}
	for f, l := range n.limits.byFamily {
		r.limits[f] = l.why(f, &n.assigned.router)
	}
	f(r)
}

// pageEnd returns the last key of the page that p selects, considering the routes of the Set and
// the keys in unwanted. If more than p.Most keys match, until and cut are both the last key that
// fits. Otherwise it returns p.Until and an empty cut. It may delete keys from unwanted.
func (v *view) end(p wanted.Part, unwanted map[flowspec.Key]bool) (until, cut flowspec.Key) {
	var keys []flowspec.Key
	for _, j := range v.within(p) {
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

// routesInPart returns the checked routes whose keys p selects, without applying the page size
// p.Most.
func (v *view) within(p wanted.Part) []*judged {
	if len(p.Keys) > 0 {
		var out []*judged
		for _, k := range p.Keys {
			if p.Has(k) {
				out = append(out, v.of(k)...)
			}
		}
		return out
	}
	// The search never matches, so it finds the first route with a key greater than k.
	after := func(j *judged, k flowspec.Key) int {
		if j.route.Key > k {
			return 1
		}
		return -1
	}
	from, to := 0, len(v.verdicts)
	if p.After != "" {
		from, _ = slices.BinarySearchFunc(v.verdicts, p.After, after)
	}
	if p.Until != "" {
		to, _ = slices.BinarySearchFunc(v.verdicts, p.Until, after)
	}
	return v.verdicts[from:max(from, to)]
}

// routesFor returns the checked routes with key k, including refused ones.
func (v *view) of(k flowspec.Key) []*judged {
	from, _ := slices.BinarySearchFunc(v.verdicts, k, func(j *judged, k flowspec.Key) int { return cmp.Compare(j.route.Key, k) })
	to := from
	for to < len(v.verdicts) && v.verdicts[to].route.Key == k {
		to++
	}
	return v.verdicts[from:to]
}

// useLatestPlan switches the reporter to the worker's latest plan. The worker may already be past
// the plan with which the report began, and every route would then have to be counted individually.
func (r *records) catchUp() {
	if a := r.n.mailbox.Load(); a != nil && r.plan != nil && !r.plan.out {
		r.view = &view{verdicts: a.plan.verdicts, plan: a.plan, wall: r.wall}
	}
}

// fillSessionState fills in the session's state, last error and counters.
func (r *records) describe() {
	out, n := r.out, r.n
	s, c := n.peer, &n.counts
	out.State = s.state
	out.Since = r.wall(s.since)
	out.Families = slices.Clone(n.peer.families)
	out.Settled = n.rib.reached
	out.LastError = s.lastError
	out.LastErrorAt = r.wall(s.lastErrorAt)
	out.EndedInOrder = s.ceased
	out.Announced = c.announced
	out.Withdrawn = c.withdrawn
	out.Resets = c.resets
	for _, why := range r.limits {
		if s.established {
			out.LastError = why
		}
	}
}

// isForRouter reports whether j is meant for the reporter's router.
func (r *records) mine(j *judged) bool { return isFor(&r.out.Router, j) }

// progressOf returns the progress of the route with key k in this session. e is the table entry for
// k, or nil. The result is zero if the worker does not track the route.
func (r *records) standing(k flowspec.Key, e *entry) standing {
	if len(r.pending) > 0 {
		w, told := r.pending[k]
		if w.state != "" {
			return w
		}
		if told {
			e = nil // The entry is obsolete and is not carried by a session.
		}
	}
	switch n := r.n; {
	case e != nil:
		return e.standing(n.peer)
	case n.rib.queues(k):
		return standing{state: n.rib.waitingState()}
	case n.rib.budget.over() > 0 && n.rib.budget.excludes(n.rib.planned(k)):
		return standing{state: wanted.RouteOverBudget}
	default:
		return standing{}
	}
}

// routeStatus returns the status of j, a route of the Set that is meant for this router and has the
// progress w.
func (r *records) status(j *judged, w standing) wanted.RouteStatus {
	no := cmp.Or(refusalAt(&r.out.Router, j), r.n.rib.withheld.why[j.route.Key])
	rs := wanted.RouteStatus{Key: j.route.Key, State: j.state(w, r.out, r.plan.heldBack(j, no)), Since: r.wall(w.sentAt)}
	if no != nil {
		rs.Refusal, rs.Detail = no.code, no.sentence
	}
	if rs.State == wanted.RouteOverBudget {
		rs.Detail = r.limits[j.family()]
	}
	return rs
}

// forEachUnwantedRoute calls f for each route selected by p that is still announced to the router,
// although the Set no longer has it for that router.
func (r *records) unwanted(p wanted.Part, f func(flowspec.Key, standing)) {
	r.n.rib.standings(func(k flowspec.Key, w standing) {
		if p.Has(k) && w.announced() && !slices.ContainsFunc(r.of(k), r.mine) {
			f(k, w)
		}
	})
}

// appendRouteStatuses appends the status of each route that p selects to out.Routes, sorted by key.
// It includes routes that are being withdrawn.
func (r *records) tell(p wanted.Part) {
	out := r.out
	for _, j := range r.within(p) {
		if r.mine(j) {
			out.Routes = append(out.Routes, r.status(j, r.standing(j.route.Key, r.n.rib.table[j.route.Key])))
		}
	}
	inOrder := len(out.Routes)
	if out.Withdrawing == 0 {
		return
	}
	r.unwanted(p, func(k flowspec.Key, w standing) {
		out.Routes = append(out.Routes, wanted.RouteStatus{Key: k, State: w.leaving(), Since: r.wall(w.sentAt)})
	})
	if len(out.Routes) > inOrder {
		slices.SortFunc(out.Routes, func(a, b wanted.RouteStatus) int { return cmp.Compare(a.Key, b.Key) })
	}
}

// reportedState returns the state to report for j on session s. w is the route's progress, which is
// zero if the worker does not track the route. held is the result of routePlan.blockedState, and is
// empty if the route may be sent.
func (j *judged) state(w standing, s *wanted.SessionStatus, held wanted.RouteState) wanted.RouteState {
	switch {
	case held != "" && w.announced():
		return w.leaving()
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
func (w standing) leaving() wanted.RouteState {
	if w.state == wanted.RouteWithdrawing {
		return w.state
	}
	return wanted.RouteSuperseded
}
