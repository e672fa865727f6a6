package bgp

import (
	"cmp"
	"slices"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
)

// chooseRules compares all that is wanted with the table, and fills budget, todo, obsolete and coverage. It runs under mu.
func (rib *ribOut) chooseRules(now time.Time) {
	if rib.assigned == nil {
		return
	}
	p, r := rib.assigned.plan, &rib.assigned.router
	rib.sweep++
	rib.todo = ranked{}
	rib.outdated = nil
	rib.stale = false
	rib.budget = newBudget(r.MaxRoutes, rib.limits.byFamily)
	rib.coverage.clear()
	rib.withhold()
	seen := 0
	for _, j := range p.routes {
		if !rib.mayHear(j) || !rib.budget.admit(j) {
			continue
		}
		e := rib.table[j.route.Key]
		if e != nil {
			seen++
		}
		if rib.want(j, e) {
			rib.todo.push(j)
		}
	}
	rib.backlog = min(rib.backlog, rib.todo.size)
	rib.collectObsolete(seen, now)
	rib.collectInflight()
}

// want notes that the router should have j, of whose key the table has e or nil. It reports whether j belongs into todo.
func (rib *ribOut) want(j *judged, e *entry) bool {
	if e != nil {
		e.seen, e.hurry = rib.sweep, false
		delete(rib.deadlines, e)
		if !e.kept && j.sameOnWire(e.j) && e.a.nextHop() == nextHopOf(&rib.assigned.router, j) {
			e.j = j
			return false
		}
		rib.outdated = append(rib.outdated, e)
	}
	rib.coverage.add(j.dst)
	return true
}

// mayHear reports whether the router should hear j, whatever its budget. It runs under mu.
func (rib *ribOut) mayHear(j *judged) bool {
	r := &rib.assigned.router
	if !hears(r, &j.route) || !rib.wantsFamily(j) {
		return false
	}
	return rib.withheld.why[j.route.Key] == nil && refusalAt(r, j) == nil
}

// hears reports whether route is for r, as far as kind and group say.
func hears(r *wanted.Router, route *wanted.Route) bool {
	return r.Carries == route.Kind && slices.Contains(route.Groups, r.Group)
}

// isFor reports whether j is for r, as far as its document says.
func isFor(r *wanted.Router, j *judged) bool {
	f := j.family()
	ipv4Disabled := f == flowspec.IPv4 && !r.IPv4
	ipv6Disabled := f == flowspec.IPv6 && !r.IPv6
	return hears(r, &j.route) && !ipv4Disabled && !ipv6Disabled
}

// wantsFamily reports whether routes of the family of j are for this router: in a session those that both sides want.
func (rib *ribOut) wantsFamily(j *judged) bool {
	if rib.peer.established {
		return rib.peer.carries(j)
	}
	return slices.Contains(rib.assigned.router.Families(), j.family())
}

// planned is the route of a key that the assigned plan has for the router; nil if it has none. It runs under mu.
func (rib *ribOut) planned(k flowspec.Key) *judged {
	for _, j := range rib.assigned.plan.of(k) {
		if isFor(&rib.assigned.router, j) {
			return j
		}
	}
	return nil
}

// adjust does what chooseRules does, from how the plan differs from that of last. It reports false if that is not known, or if more than the
// routes changed. A busy speaker gives each router ten plans a second, so this looks up only the routes that change. It runs under mu.
func (rib *ribOut) adjust(last *assignment, now time.Time) bool {
	a := rib.assigned
	if last == nil || rib.stale {
		return false
	}
	if a.router != last.router || !slices.Equal(a.keptOff, last.keptOff) {
		return false
	}
	d, known := a.plan.since(last.plan)
	if !known {
		return false
	}
	admitted := rib.budget.follow(last.plan.routes, d, rib.mayHear)
	rib.adjustWithheld(d)
	var lost []*entry
	var dropped, queued []*judged // these leave todo, and those join it
	for _, j := range admitted.removed {
		if rib.todo.has(j) {
			dropped = append(dropped, j)
			rib.coverage.remove(j.dst)
		}
		if e := rib.table[j.route.Key]; e != nil {
			e.seen = 0
			rib.uncover(e)
			lost = append(lost, e)
		}
	}
	rib.outdated = slices.DeleteFunc(rib.outdated, func(e *entry) bool { return !rib.wants(e) })
	for _, j := range admitted.added {
		e := rib.table[j.route.Key]
		if rib.want(j, e) {
			queued = append(queued, j)
		}
		if e != nil && rib.peer.established && e.a.state.Load() == announceQueued {
			rib.cover(e)
		}
	}
	rib.requeue(dropped, queued)
	rib.adjustObsolete(lost, now)
	return true
}

// requeue changes todo. A route that is only renewed keeps its place, so it stays a part of the backlog.
func (rib *ribOut) requeue(dropped, queued []*judged) {
	gone := len(dropped)
	for _, j := range queued {
		if rib.todo.has(j) {
			gone--
		}
	}
	rib.backlog = max(0, rib.backlog-gone)
	for _, j := range dropped {
		rib.todo.remove(j)
	}
	for _, j := range queued {
		rib.todo.add(j)
	}
}

// wants reports whether e is in the table and not obsolete.
func (rib *ribOut) wants(e *entry) bool { return e.seen == rib.sweep }

// adjustObsolete takes out of obsolete what is wanted again, and adds those of lost that are not.
func (rib *ribOut) adjustObsolete(lost []*entry, now time.Time) {
	rib.obsolete = slices.DeleteFunc(rib.obsolete, rib.wants)
	for _, e := range rib.obsolete {
		e.hurry = rib.assigned.plan.goneFor(e.j.route.Key, rib.assigned.router.Group)
	}
	if lost = slices.DeleteFunc(lost, rib.wants); len(lost) == 0 {
		return
	}
	for _, e := range lost {
		rib.addObsolete(e, now)
	}
	rib.sortObsolete()
}

// collectObsolete lists what is in the table and was not seen by chooseRules.
func (rib *ribOut) collectObsolete(seen int, now time.Time) {
	rib.obsolete = nil
	if len(rib.table) == seen {
		return
	}
	for _, e := range rib.table {
		if !rib.wants(e) {
			rib.addObsolete(e, now)
		}
	}
	rib.sortObsolete()
}

// sortObsolete puts the least urgent first. Without a session they all leave at once.
func (rib *ribOut) sortObsolete() {
	if rib.peer.established {
		slices.SortFunc(rib.obsolete, leastUrgent)
	}
}

// addObsolete adds e, which is in the table, to what is no longer wanted.
func (rib *ribOut) addObsolete(e *entry, now time.Time) {
	rib.obsolete = append(rib.obsolete, e)
	if !rib.peer.established {
		return
	}
	p := rib.assigned.plan
	e.hurry = p.goneFor(e.j.route.Key, rib.assigned.router.Group)
	wait := cmp.Or(rib.cfg.supersededWait, supersededWait)
	if p.guard.judge(e.j.route.Kind, destinationOnly(e.j.dst), e.j.request(rib.assigned.router.Name)) != nil {
		wait = violatorWait
	}
	if old, waits := rib.deadlines[e]; !waits || now.Add(wait).Before(old) {
		rib.deadlines[e] = now.Add(wait)
	}
}

// collectInflight lists what was handed over in this session and has not left, and counts it as covering. coverage must not count any of it yet.
func (rib *ribOut) collectInflight() {
	for _, e := range rib.inflight {
		e.covers = false
	}
	rib.inflight = nil
	for _, e := range rib.unread {
		if e.a.state.Load() != announceQueued {
			continue
		}
		if rib.wants(e) {
			rib.cover(e)
		}
		rib.inflight = append(rib.inflight, e)
	}
}

// cover counts the destination of e, which is in flight, in coverage.
func (rib *ribOut) cover(e *entry) {
	e.covers = true
	rib.coverage.add(e.j.dst)
}

// uncover undoes cover, if that was done.
func (rib *ribOut) uncover(e *entry) {
	if e.covers {
		e.covers = false
		rib.coverage.remove(e.j.dst)
	}
}

// chooseMore is chooseRules when a trial or a probe lets the router hear more. The next step hands that over. It runs under mu.
func (rib *ribOut) chooseMore(now time.Time) {
	rib.chooseRules(now)
	rib.postpone()
	rib.wake()
}

// chooseAgain is chooseRules when a session has begun or ended. Mostly the choice stays, and only what is in flight changes. It runs under mu.
func (rib *ribOut) chooseAgain(now time.Time) {
	if rib.stale {
		rib.chooseRules(now)
		return
	}
	for _, e := range rib.inflight {
		rib.uncover(e)
	}
	rib.collectInflight()
}

// withheld are the rules that one router must not hear: those that this node suspects, and those that the Set names.
type withheld struct {
	why     map[flowspec.Key]*refusal
	planned int // how many of them the plan has for the router
}

// withhold makes withheld anew. It first forgets suspicions of what the plan does not want any more, or of what is known to be true by now.
// It runs under mu.
func (rib *ribOut) withhold() {
	a := rib.assigned
	why := make(map[flowspec.Key]*refusal, len(a.keptOff))
	for _, k := range a.keptOff {
		why[k.Key] = refuse(k.Code, "%s", k.Why)
		if k.Code == wanted.RefusedQuarantined {
			why[k.Key] = quarantined(k.Why)
		}
	}
	suspects := rib.suspicion.keys()
	if slices.ContainsFunc(suspects, func(k flowspec.Key) bool { return why[k] != nil }) {
		rib.suspicion.failures = 0 // the rule that another node has found may explain them
	}
	rib.suspicion.forget(slices.DeleteFunc(suspects, func(k flowspec.Key) bool { return why[k] == nil && len(a.plan.of(k)) > 0 }))
	rib.suspicion.withhold(why)
	rib.withheld = withheld{why: why}
	for k := range why {
		if rib.planned(k) != nil {
			rib.withheld.planned++
		}
	}
}

// adjustWithheld is withhold for a plan that differs from the last one by d. It runs under mu.
func (rib *ribOut) adjustWithheld(d planStep) {
	w, a := &rib.withheld, rib.assigned
	if len(w.why) == 0 && !rib.suspicion.any() {
		return
	}
	for _, j := range d.added {
		if w.why[j.route.Key] != nil && isFor(&a.router, j) {
			w.planned++
		}
	}
	for _, j := range d.removed {
		if w.why[j.route.Key] != nil && isFor(&a.router, j) {
			w.planned--
		}
	}
	var unwanted []flowspec.Key
	for _, j := range d.removed {
		k := j.route.Key
		if len(a.plan.of(k)) == 0 && !slices.ContainsFunc(a.keptOff, func(o wanted.Withheld) bool { return o.Key == k }) {
			delete(w.why, k)
			unwanted = append(unwanted, k)
		}
	}
	rib.suspicion.forget(unwanted)
}
