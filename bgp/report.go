package bgp

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
)

// Status is Report of all routes.
func (s *Speaker) Status() wanted.Status { return s.Report(wanted.AllRoutes()) }

// Report says what is wanted, what was sent, and how the sessions are, with the routes of p. Without routes it
// costs little however many there are, as long as none is on its way. A route of a Set that Set
// has just accepted shows a moment later.
func (s *Speaker) Report(p wanted.Part) wanted.Status {
	st := s.summary()
	s.mu.Lock()
	set, v := s.newest, view{verdicts: s.verdicts, plan: s.current}
	if s.out != nil && (v.plan == nil || !v.plan.out) {
		v.plan = &plan{out: true, ended: true} // what is being made of it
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

// Announced returns each route that some router may act on, once. Its memory does not grow with the routers.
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

// summary is Status without sessions.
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
	} else if s.newest != nil && s.cfg.Restarted { // no router is dialled yet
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

// members are the neighbours by name.
func (s *Speaker) members() map[string]*member {
	s.mu.Lock()
	defer s.mu.Unlock()
	return maps.Clone(s.neighbours)
}

// standing is how far a route has come at one router.
type standing struct {
	state  wanted.RouteState
	sentAt wanted.Instant // when it was last announced in this session; 0 if it was not
}

// announced reports whether the router hears the route, or may at any moment.
func (w standing) announced() bool {
	switch w.state {
	case wanted.RouteSending, wanted.RouteSent, wanted.RouteSuperseded, wanted.RouteWithdrawing:
		return true
	case wanted.RouteQueued, wanted.RoutePaced:
		return w.sentAt != 0 // with an earlier action
	default:
		return false
	}
}

// standings calls f once for each rule that is in the table or leaving. It runs under mu.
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

// pending are the rules whose entries do not show where they stand: those that wait to be replaced, and those that are announced though
// no longer wanted. A zero standing is that of one which was only loaded. It runs under mu.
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

// queues reports whether a route of that key is in todo. It runs under mu.
func (rib *ribOut) queues(k flowspec.Key) bool {
	return rib.todo.size > 0 && rib.todo.has(rib.planned(k))
}

// waitingState is that of the routes in todo.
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

// withdraws reports whether the router may still have the rule of a withdrawal, which is one of leaving.
func (rib *ribOut) withdraws(k flowspec.Key, a *announcement) bool {
	d := a.state.Load()
	inProgress := d == withdrawQueued || d == withdrawSent && rib.peer.receipt.known
	return rib.table[k] == nil && inProgress
}

// unread reports whether the rule is announced and not known to be at the router.
func (e *entry) unread(s *peer) bool {
	d, at := e.a.state.Load(), wanted.Instant(e.a.sentAt.Load())
	return d == announceQueued || d == announceSent && !s.receipt.has(at)
}

// standing is that of a rule that is wanted.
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

// view is what a report is made from.
type view struct {
	verdicts []*judged // in order of key
	plan     *plan
	wall     func(wanted.Instant) time.Time
}

// records are what is known of one session. They are those of the router's goroutine, so they are read under its mu.
type records struct {
	*view
	out     *wanted.SessionStatus
	n       *neighbour
	pending map[flowspec.Key]standing
	limits  map[flowspec.Family]string // why the router hears no more routes of a family than it does
}

// at calls f with the records of the session that out is about.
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

// end returns where a part ends: at its own end, or at the last key that Most leaves in, which is cut then.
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

// within are the verdicts on the routes of p, whatever Most says.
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
	after := func(j *judged, k flowspec.Key) int { // finds the first of a greater key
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

// of are the verdicts on the routes of one key.
func (v *view) of(k flowspec.Key) []*judged {
	from, _ := slices.BinarySearchFunc(v.verdicts, k, func(j *judged, k flowspec.Key) int { return cmp.Compare(j.route.Key, k) })
	to := from
	for to < len(v.verdicts) && v.verdicts[to].route.Key == k {
		to++
	}
	return v.verdicts[from:to]
}

// catchUp takes the newest plan in place of the one with which the report began. The router's goroutine may be past that one, and
// then each route would have to be counted.
func (r *records) catchUp() {
	if a := r.n.mailbox.Load(); a != nil && r.plan != nil && !r.plan.out {
		r.view = &view{verdicts: a.plan.verdicts, plan: a.plan, wall: r.wall}
	}
}

// describe fills in what is known of the session itself.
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

// mine reports whether the router should hear j.
func (r *records) mine(j *judged) bool { return isFor(&r.out.Router, j) }

// standing is where the session has a route of that key, and e is what the table has of it; zero: nowhere.
func (r *records) standing(k flowspec.Key, e *entry) standing {
	if len(r.pending) > 0 {
		w, told := r.pending[k]
		if w.state != "" {
			return w
		}
		if told {
			e = nil // it was only loaded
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

// status is that of a route of the Set that the router should hear, and that stands at w.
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

// unwanted calls f with the routes of p that the router hears and should not.
func (r *records) unwanted(p wanted.Part, f func(flowspec.Key, standing)) {
	r.n.rib.standings(func(k flowspec.Key, w standing) {
		if p.Has(k) && w.announced() && !slices.ContainsFunc(r.of(k), r.mine) {
			f(k, w)
		}
	})
}

// tell adds the routes of p.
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

// state is that of a route of the Set which stands at w on session s; a zero w is one that the session does not have. The
// route is kept off the wire if held is not empty.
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

// leaving is the state of an announced route that is not wanted any more: the router's goroutine may not know yet.
func (w standing) leaving() wanted.RouteState {
	if w.state == wanted.RouteWithdrawing {
		return w.state
	}
	return wanted.RouteSuperseded
}
