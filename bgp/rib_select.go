package bgp

import (
	"cmp"
	"slices"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
)

// selectRoutes compares the whole plan with the table, and rebuilds the budget, toAnnounce,
// obsolete and pendingDsts. The caller must hold mu.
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

// markWanted records that the router should have j, and reports whether j must be announced because
// the table has no identical route. e is the table entry with the same key, or nil.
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

// isEligible reports whether the router should receive j if its budget allows: j is meant for the
// router, has a usable address family, and is neither withheld nor refused. The caller must hold
// mu.
func (rib *ribOut) mayHear(j *judged) bool {
	r := &rib.assigned.router
	if !hears(r, &j.route) || !rib.wantsFamily(j) {
		return false
	}
	return rib.withheld.why[j.route.Key] == nil && refusalAt(r, j) == nil
}

// isRecipient reports whether route is meant for r according to its kind and groups.
func hears(r *wanted.Router, route *wanted.Route) bool {
	return r.Carries == route.Kind && slices.Contains(route.Groups, r.Group)
}

// isRecipientWithFamily reports whether j is meant for r according to its kind and groups, and r is
// configured for the address family of j.
func isFor(r *wanted.Router, j *judged) bool {
	f := j.family()
	ipv4Disabled := f == flowspec.IPv4 && !r.IPv4
	ipv6Disabled := f == flowspec.IPv6 && !r.IPv6
	return hears(r, &j.route) && !ipv4Disabled && !ipv6Disabled
}

// wantsFamily reports whether the address family of j is usable with this router. It uses the
// negotiated families while the session is established, and the configured families otherwise.
func (rib *ribOut) wantsFamily(j *judged) bool {
	if rib.peer.established {
		return rib.peer.carries(j)
	}
	return slices.Contains(rib.assigned.router.Families(), j.family())
}

// plannedRoute returns the route with key k that the assigned plan has for this router, or nil if
// there is none. The caller must hold mu.
func (rib *ribOut) planned(k flowspec.Key) *judged {
	for _, j := range rib.assigned.plan.of(k) {
		if isFor(&rib.assigned.router, j) {
			return j
		}
	}
	return nil
}

// selectIncrementally has the same effect as selectRoutes, but processes only the routes that
// changed since the assignment last. This matters because a busy speaker assigns ten plans per
// second to each router. It returns false, and changes nothing, if the difference is unknown or
// anything other than the routes has changed. The caller must hold mu.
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
	// The routes in dropped leave toAnnounce, and those in queued are added to it.
	var dropped, queued []*judged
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

// requeue removes the routes in dropped from toAnnounce and inserts those in queued. A route that
// is merely renewed keeps its position, so it remains part of the backlog.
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

// isWanted reports whether e belongs to the current selection, which means that it is in the table
// and is not obsolete.
func (rib *ribOut) wants(e *entry) bool { return e.seen == rib.sweep }

// adjustObsolete updates the obsolete list after an incremental selection. It removes the entries
// that are desired again, and adds the entries of lost that are no longer desired.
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

// collectObsolete rebuilds the obsolete list from the table entries that selectRoutes did not
// select. seen is the number of entries that it did select.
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

// sortObsolete sorts the obsolete entries so that the least urgent come first. Without a session
// the order does not matter, because they are all removed at once.
func (rib *ribOut) sortObsolete() {
	if rib.peer.established {
		slices.SortFunc(rib.obsolete, leastUrgent)
	}
}

// addObsolete adds the table entry e to the obsolete list. If the session is established, it also
// sets the deadline for the withdrawal, which is shorter if the current guard would refuse the
// route.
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

// collectInflight rebuilds the list of entries whose announcements are queued but not yet written,
// and adds the destinations of the desired ones to pendingDsts. pendingDsts must not contain the
// destinations of these entries yet.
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

// addPendingDst adds the destination of e, whose announcement is in the outbox, to pendingDsts.
func (rib *ribOut) cover(e *entry) {
	e.covers = true
	rib.coverage.add(e.j.dst)
}

// removePendingDst removes the destination of e from pendingDsts, if it is counted there.
func (rib *ribOut) uncover(e *entry) {
	if e.covers {
		e.covers = false
		rib.coverage.remove(e.j.dst)
	}
}

// selectAdditionalRoutes repeats the selection after a trial or a max-prefix probe has allowed more
// routes, and wakes the worker so that its next step sends them. The caller must hold mu.
func (rib *ribOut) chooseMore(now time.Time) {
	rib.chooseRules(now)
	rib.postpone()
	rib.wake()
}

// refreshSelection updates the selection after a session has started or ended. It runs the full
// selectRoutes if needsSelection is set. Usually it only has to rebuild the inflight list. The
// caller must hold mu.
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

// withheldRoutes holds the routes that one router must not receive: those that this node suspects
// or has quarantined, and those that the Set withholds from the router.
type withheld struct {
	why     map[flowspec.Key]*refusal
	planned int // plannedCount is the number of withheld routes that the plan has for the router.
}

// rebuildWithheld recomputes rib.withheld from the assignment and the suspect rules. It first stops
// suspecting the rules that are no longer in the plan, and those that the Set itself now withholds.
// The caller must hold mu.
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
		// The rule that another node has identified may explain the failed trials.
		rib.suspicion.failures = 0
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

// adjustWithheld is the incremental form of rebuildWithheld, for a plan that differs from the
// previous one by d. The caller must hold mu.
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
