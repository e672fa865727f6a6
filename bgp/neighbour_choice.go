package bgp

import (
	"cmp"
	"slices"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
)

// chooseRules compares all that is wanted with the table, and fills budget, todo, obsolete and coverage. It runs under mu.
func (n *neighbour) chooseRules(now time.Time) {
	if n.assigned == nil {
		return
	}
	p, r := n.assigned.plan, &n.assigned.router
	n.sweep++
	n.todo, n.outdated, n.stale = ranked{}, nil, false
	n.budget = newBudget(r.MaxRoutes, n.limits)
	n.coverage.clear()
	n.withhold()
	seen := 0
	for _, j := range p.routes {
		if !n.mayHear(j) || !n.budget.admit(j) {
			continue
		}
		e := n.table[j.route.Key]
		if e != nil {
			seen++
		}
		if n.want(j, e) {
			n.todo.push(j)
		}
	}
	n.backlog = min(n.backlog, n.todo.size)
	n.collectObsolete(seen, now)
	n.collectInflight()
}

// want notes that the router should have j, of whose key the table has e or nil. It reports whether j belongs into todo.
func (n *neighbour) want(j *judged, e *entry) bool {
	if e != nil {
		e.seen, e.hurry = n.sweep, false
		delete(n.deadlines, e)
		if j.sameOnWire(e.j) && e.a.nextHop() == nextHopOf(&n.assigned.router, j) {
			e.j = j
			return false
		}
		n.outdated = append(n.outdated, e)
	}
	n.coverage.add(j.dst)
	return true
}

// mayHear reports whether the router should hear j, whatever its budget. It runs under mu.
func (n *neighbour) mayHear(j *judged) bool {
	r := &n.assigned.router
	return hears(r, &j.route) && n.wantsFamily(j) && n.withheld.why[j.route.Key] == nil && refusalAt(r, j) == nil
}

// hears reports whether route is for r, as far as kind and group say.
func hears(r *wanted.Router, route *wanted.Route) bool {
	return r.Carries == route.Kind && slices.Contains(route.Groups, r.Group)
}

// isFor reports whether j is for r, as far as its document says.
func isFor(r *wanted.Router, j *judged) bool {
	f := j.family()
	return hears(r, &j.route) && (f != flowspec.IPv4 || r.IPv4) && (f != flowspec.IPv6 || r.IPv6)
}

// wantsFamily reports whether routes of the family of j are for this router: in a session those that both sides want.
func (n *neighbour) wantsFamily(j *judged) bool {
	if n.session.established {
		return n.carries(j)
	}
	return slices.Contains(n.assigned.router.Families(), j.family())
}

// planned is the route of a key that the assigned plan has for the router; nil if it has none. It runs under mu.
func (n *neighbour) planned(k flowspec.Key) *judged {
	for _, j := range n.assigned.plan.of(k) {
		if isFor(&n.assigned.router, j) {
			return j
		}
	}
	return nil
}

// adjust does what chooseRules does, from how the plan differs from that of last. It reports false if that is not known, or if more than the
// routes changed. A busy speaker gives each router ten plans a second, so this looks up only the routes that change. It runs under mu.
func (n *neighbour) adjust(last *assignment, now time.Time) bool {
	a := n.assigned
	if last == nil || n.stale || a.router != last.router || !slices.Equal(a.keptOff, last.keptOff) {
		return false
	}
	d, known := a.plan.since(last.plan)
	if !known {
		return false
	}
	admitted := n.budget.follow(last.plan.routes, d, n.mayHear)
	n.adjustWithheld(d)
	var lost []*entry
	var dropped, queued []*judged // these leave todo, and those join it
	for _, j := range admitted.removed {
		if n.todo.has(j) {
			dropped = append(dropped, j)
			n.coverage.remove(j.dst)
		}
		if e := n.table[j.route.Key]; e != nil {
			e.seen = 0
			n.uncover(e)
			lost = append(lost, e)
		}
	}
	n.outdated = slices.DeleteFunc(n.outdated, func(e *entry) bool { return !n.wants(e) })
	for _, j := range admitted.added {
		e := n.table[j.route.Key]
		if n.want(j, e) {
			queued = append(queued, j)
		}
		if e != nil && n.session.established && e.a.duty.Load() == dutyAnnounce {
			n.cover(e)
		}
	}
	n.requeue(dropped, queued)
	n.adjustObsolete(lost, now)
	return true
}

// requeue changes todo. A route that is only renewed keeps its place, so it stays a part of the backlog.
func (n *neighbour) requeue(dropped, queued []*judged) {
	gone := len(dropped)
	for _, j := range queued {
		if n.todo.has(j) {
			gone--
		}
	}
	n.backlog = max(0, n.backlog-gone)
	for _, j := range dropped {
		n.todo.remove(j)
	}
	for _, j := range queued {
		n.todo.add(j)
	}
}

// wants reports whether e is in the table and not obsolete.
func (n *neighbour) wants(e *entry) bool { return e.seen == n.sweep }

// adjustObsolete takes out of obsolete what is wanted again, and adds those of lost that are not.
func (n *neighbour) adjustObsolete(lost []*entry, now time.Time) {
	n.obsolete = slices.DeleteFunc(n.obsolete, n.wants)
	for _, e := range n.obsolete {
		e.hurry = n.assigned.plan.goneFor(e.j.route.Key, n.assigned.router.Group)
	}
	if lost = slices.DeleteFunc(lost, n.wants); len(lost) == 0 {
		return
	}
	for _, e := range lost {
		n.addObsolete(e, now)
	}
	n.sortObsolete()
}

// collectObsolete lists what is in the table and was not seen by chooseRules.
func (n *neighbour) collectObsolete(seen int, now time.Time) {
	n.obsolete = nil
	if len(n.table) == seen {
		return
	}
	for _, e := range n.table {
		if !n.wants(e) {
			n.addObsolete(e, now)
		}
	}
	n.sortObsolete()
}

// sortObsolete puts the least urgent first. Without a session they all leave at once.
func (n *neighbour) sortObsolete() {
	if n.session.established {
		slices.SortFunc(n.obsolete, leastUrgent)
	}
}

// addObsolete adds e, which is in the table, to what is no longer wanted.
func (n *neighbour) addObsolete(e *entry, now time.Time) {
	n.obsolete = append(n.obsolete, e)
	if !n.session.established {
		return
	}
	p := n.assigned.plan
	e.hurry = p.goneFor(e.j.route.Key, n.assigned.router.Group)
	wait := cmp.Or(n.cfg.supersededWait, supersededWait)
	if p.guard.judge(e.j.route.Kind, destinationOnly(e.j.dst), e.j.request(n.assigned.router.Name)) != nil {
		wait = violatorWait
	}
	if old, waits := n.deadlines[e]; !waits || now.Add(wait).Before(old) {
		n.deadlines[e] = now.Add(wait)
	}
}

// collectInflight lists what was handed over in this session and has not left, and counts it as covering. coverage must not count any of it yet.
func (n *neighbour) collectInflight() {
	for _, e := range n.inflight {
		e.covers = false
	}
	n.inflight = nil
	for _, e := range n.unread {
		if e.a.duty.Load() != dutyAnnounce {
			continue
		}
		if n.wants(e) {
			n.cover(e)
		}
		n.inflight = append(n.inflight, e)
	}
}

// cover counts the destination of e, which is in flight, in coverage.
func (n *neighbour) cover(e *entry) {
	e.covers = true
	n.coverage.add(e.j.dst)
}

// uncover undoes cover, if that was done.
func (n *neighbour) uncover(e *entry) {
	if e.covers {
		e.covers = false
		n.coverage.remove(e.j.dst)
	}
}

// chooseMore is chooseRules when a trial or a probe lets the router hear more. The next step hands that over. It runs under mu.
func (n *neighbour) chooseMore(now time.Time) {
	n.chooseRules(now)
	n.postpone()
	n.wake()
}

// chooseAgain is chooseRules when a session has begun or ended. Mostly the choice stays, and only what is in flight changes. It runs under mu.
func (n *neighbour) chooseAgain(now time.Time) {
	if n.stale {
		n.chooseRules(now)
		return
	}
	for _, e := range n.inflight {
		n.uncover(e)
	}
	n.collectInflight()
}
