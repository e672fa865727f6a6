package bgp

import (
	"cmp"
	"slices"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/internal/guard"
	"github.com/tidegate/tidegate/bgp/internal/plan"
	"github.com/tidegate/tidegate/bgp/wanted"
)

// selectRoutes compares the whole plan with the table, and rebuilds the budget, toAnnounce,
// obsolete and pendingDsts. The caller must hold mu.
func (rib *ribOut) selectRoutes(now time.Time) {
	if rib.assigned == nil {
		return
	}
	p, r := rib.assigned.plan, &rib.assigned.router
	rib.sweep++
	rib.toAnnounce = plan.UrgencyQueue{}
	rib.outdated = nil
	rib.needsSelection = false
	rib.budget = plan.NewRouteBudget(r.MaxRoutes, rib.limits.byFamily)
	rib.pendingDsts.clear()
	rib.rebuildWithheld()
	seen := 0
	for _, j := range p.Routes {
		if !rib.isEligible(j) || !rib.budget.Admit(j) {
			continue
		}
		e := rib.table[j.Route.Key]
		if e != nil {
			seen++
		}
		if rib.markRouteSelected(j, e) {
			rib.toAnnounce.PushBack(j)
		}
	}
	rib.backlog = min(rib.backlog, rib.toAnnounce.Size)
	rib.rebuildObsoleteList(seen, now)
	rib.rebuildInflightList()
}

// markRouteSelected records that the router should have route j, and reports whether j must be
// announced because the table has no identical route. The argument e is the table entry with the
// same key, or nil.
func (rib *ribOut) markRouteSelected(j *guard.CheckedRoute, e *ribEntry) bool {
	if e != nil {
		e.wantedInSweep, e.withdrawNow = rib.sweep, false
		delete(rib.withdrawDeadlines, e)
		if !e.fromEarlierSession && j.SameAttributes(e.checked) && e.announcement.nextHop() == guard.NextHopOf(&rib.assigned.router, j) {
			e.checked = j
			return false
		}
		rib.outdated = append(rib.outdated, e)
	}
	rib.pendingDsts.add(j.Dst)
	return true
}

// isEligible reports whether the router should receive j if its budget allows: j is meant for the
// router, has a usable address family, and is neither withheld nor refused. The caller must hold
// mu.
func (rib *ribOut) isEligible(j *guard.CheckedRoute) bool {
	r := &rib.assigned.router
	if !isRecipient(r, &j.Route) || !rib.isFamilyUsable(j) {
		return false
	}
	return rib.withheld.reasons[j.Route.Key] == nil && guard.RefusalForRouter(r, j) == nil
}

// isRecipient reports whether route is meant for r according to its kind and groups.
func isRecipient(r *wanted.Router, route *wanted.Route) bool {
	return r.Carries == route.Kind && slices.Contains(route.Groups, r.Group)
}

// isRecipientWithFamily reports whether j is meant for r according to its kind and groups, and r is
// configured for the address family of j.
func isRecipientWithFamily(r *wanted.Router, j *guard.CheckedRoute) bool {
	f := j.Family()
	ipv4Disabled := f == flowspec.IPv4 && !r.IPv4
	ipv6Disabled := f == flowspec.IPv6 && !r.IPv6
	return isRecipient(r, &j.Route) && !ipv4Disabled && !ipv6Disabled
}

// isFamilyUsable reports whether the address family of j is usable with this router. It uses the
// negotiated families while the session is established, and the configured families otherwise.
func (rib *ribOut) isFamilyUsable(j *guard.CheckedRoute) bool {
	if rib.peer.established {
		return rib.peer.canCarryRoute(j)
	}
	return slices.Contains(rib.assigned.router.Families(), j.Family())
}

// plannedRoute returns the route with key k that the assigned plan has for this router, or nil if
// there is none. The caller must hold mu.
func (rib *ribOut) plannedRoute(k flowspec.Key) *guard.CheckedRoute {
	for _, j := range rib.assigned.plan.RoutesFor(k) {
		if isRecipientWithFamily(&rib.assigned.router, j) {
			return j
		}
	}
	return nil
}

// selectIncrementally has the same effect as selectRoutes, but processes only the routes that have
// changed since the previous assignment, last. This matters because a busy speaker assigns ten
// plans per second to each router. It returns false, and changes nothing, if the difference is
// unknown or anything other than the routes has changed. The caller must hold mu.
func (rib *ribOut) selectIncrementally(last *assignment, now time.Time) bool {
	a := rib.assigned
	if last == nil || rib.needsSelection {
		return false
	}
	if a.router != last.router || !slices.Equal(a.withheld, last.withheld) {
		return false
	}
	d, known := a.plan.DeltaSince(last.plan)
	if !known {
		return false
	}
	admitted := rib.budget.ApplyDelta(last.plan.Routes, d, rib.isEligible)
	rib.updateWithheldRoutes(d)
	var lost []*ribEntry
	// These slices collect the routes to remove from toAnnounce and those to add to it.
	var dropped, queued []*guard.CheckedRoute
	for _, j := range admitted.Removed {
		if rib.toAnnounce.Contains(j) {
			dropped = append(dropped, j)
			rib.pendingDsts.remove(j.Dst)
		}
		if e := rib.table[j.Route.Key]; e != nil {
			e.wantedInSweep = 0
			rib.removePendingDst(e)
			lost = append(lost, e)
		}
	}
	rib.outdated = slices.DeleteFunc(rib.outdated, func(e *ribEntry) bool { return !rib.isEntrySelected(e) })
	for _, j := range admitted.Added {
		e := rib.table[j.Route.Key]
		if rib.markRouteSelected(j, e) {
			queued = append(queued, j)
		}
		if e != nil && rib.peer.established && e.announcement.state.Load() == announceQueued {
			rib.addPendingDst(e)
		}
	}
	rib.updateAnnounceQueue(dropped, queued)
	rib.updateObsoleteEntries(lost, now)
	return true
}

// updateAnnounceQueue removes the dropped routes from toAnnounce and inserts the queued ones. A
// route that is merely renewed is in both lists; it keeps its position, and so remains part of the
// backlog.
func (rib *ribOut) updateAnnounceQueue(dropped, queued []*guard.CheckedRoute) {
	gone := len(dropped)
	for _, j := range queued {
		if rib.toAnnounce.Contains(j) {
			gone--
		}
	}
	rib.backlog = max(0, rib.backlog-gone)
	for _, j := range dropped {
		rib.toAnnounce.Remove(j)
	}
	for _, j := range queued {
		rib.toAnnounce.Insert(j)
	}
}

// isEntrySelected reports whether e belongs to the current selection, which means that it is in the
// table and is not obsolete.
func (rib *ribOut) isEntrySelected(e *ribEntry) bool { return e.wantedInSweep == rib.sweep }

// updateObsoleteEntries updates the obsolete list after an incremental selection. It removes the
// entries that are desired again. The argument lost holds the entries whose routes were deselected;
// they are added unless a new route with the same key was selected.
func (rib *ribOut) updateObsoleteEntries(lost []*ribEntry, now time.Time) {
	rib.obsolete = slices.DeleteFunc(rib.obsolete, rib.isEntrySelected)
	for _, e := range rib.obsolete {
		e.withdrawNow = rib.assigned.plan.MustWithdrawNow(e.checked.Route.Key, rib.assigned.router.Group)
	}
	lost = slices.DeleteFunc(lost, rib.isEntrySelected)
	if len(lost) == 0 {
		return
	}
	for _, e := range lost {
		rib.addObsolete(e, now)
	}
	rib.sortObsolete()
}

// rebuildObsoleteList rebuilds the obsolete list from the table entries that selectRoutes did not
// select. The argument seen is the number of entries that it did select.
func (rib *ribOut) rebuildObsoleteList(seen int, now time.Time) {
	rib.obsolete = nil
	if len(rib.table) == seen {
		return
	}
	for _, e := range rib.table {
		if !rib.isEntrySelected(e) {
			rib.addObsolete(e, now)
		}
	}
	rib.sortObsolete()
}

// sortObsolete sorts the obsolete entries so that the least urgent come first. Without a session
// the order does not matter, because they are all removed at once.
func (rib *ribOut) sortObsolete() {
	if rib.peer.established {
		slices.SortFunc(rib.obsolete, compareLeastUrgentFirst)
	}
}

// addObsolete adds the table entry e to the obsolete list. If the session is established, it also
// sets the deadline for the withdrawal, which is shorter if the current guard would refuse the
// route.
func (rib *ribOut) addObsolete(e *ribEntry, now time.Time) {
	rib.obsolete = append(rib.obsolete, e)
	if !rib.peer.established {
		return
	}
	p := rib.assigned.plan
	e.withdrawNow = p.MustWithdrawNow(e.checked.Route.Key, rib.assigned.router.Group)
	wait := cmp.Or(rib.cfg.supersededWait, supersededWait)
	if p.Guard.Check(e.checked.Route.Kind, guard.MatchForDestination(e.checked.Dst), e.checked.UpstreamRequestFor(rib.assigned.router.Name)) != nil {
		wait = refusedRouteWait
	}
	if old, waits := rib.withdrawDeadlines[e]; !waits || now.Add(wait).Before(old) {
		rib.withdrawDeadlines[e] = now.Add(wait)
	}
}

// rebuildInflightList rebuilds the list of entries whose announcements are queued but not yet
// written, and adds the destinations of the desired ones to pendingDsts. pendingDsts must not
// contain the destinations of these entries yet.
func (rib *ribOut) rebuildInflightList() {
	for _, e := range rib.inflight {
		e.inPendingDsts = false
	}
	rib.inflight = nil
	for _, e := range rib.unacked {
		if e.announcement.state.Load() != announceQueued {
			continue
		}
		if rib.isEntrySelected(e) {
			rib.addPendingDst(e)
		}
		rib.inflight = append(rib.inflight, e)
	}
}

// addPendingDst adds the destination of e, whose announcement is in the outbox, to pendingDsts.
func (rib *ribOut) addPendingDst(e *ribEntry) {
	e.inPendingDsts = true
	rib.pendingDsts.add(e.checked.Dst)
}

// removePendingDst removes the destination of e from pendingDsts, if it is counted there.
func (rib *ribOut) removePendingDst(e *ribEntry) {
	if e.inPendingDsts {
		e.inPendingDsts = false
		rib.pendingDsts.remove(e.checked.Dst)
	}
}

// selectAdditionalRoutes repeats the route selection after a trial of suspect rules or a max-prefix
// probe has allowed more routes. It wakes the worker so that its next step sends them. The caller
// must hold mu.
func (rib *ribOut) selectAdditionalRoutes(now time.Time) {
	rib.selectRoutes(now)
	rib.moveQueueToBacklog()
	rib.wake()
}

// refreshSelection updates the selection after a session has started or ended. It runs the full
// selectRoutes if needsSelection is set. Usually it only has to rebuild the inflight list. The
// caller must hold mu.
func (rib *ribOut) refreshSelection(now time.Time) {
	if rib.needsSelection {
		rib.selectRoutes(now)
		return
	}
	for _, e := range rib.inflight {
		rib.removePendingDst(e)
	}
	rib.rebuildInflightList()
}

// withheldRoutes holds the routes that one router must not receive: those that this node suspects
// or has quarantined, and those that the Set withholds from the router.
type withheldRoutes struct {
	reasons      map[flowspec.Key]*guard.Refusal
	plannedCount int // plannedCount is the number of withheld routes that the plan has for the router.
}

// rebuildWithheld recomputes rib.withheld from the assignment and the suspect rules. It first stops
// suspecting the rules that are no longer in the plan, and those that the Set itself now withholds.
// The caller must hold mu.
func (rib *ribOut) rebuildWithheld() {
	a := rib.assigned
	why := make(map[flowspec.Key]*guard.Refusal, len(a.withheld))
	for _, k := range a.withheld {
		why[k.Key] = guard.NewRefusal(k.Code, "%s", k.Why)
		if k.Code == wanted.RefusedQuarantined {
			why[k.Key] = quarantineRefusal(k.Why)
		}
	}
	suspects := rib.suspects.keys()
	if slices.ContainsFunc(suspects, func(k flowspec.Key) bool { return why[k] != nil }) {
		// The Set now withholds one of the suspects, probably because another node identified it.
		// That rule may explain the failed trials, so reset their count.
		rib.suspects.failures = 0
	}
	rib.suspects.forget(slices.DeleteFunc(suspects, func(k flowspec.Key) bool { return why[k] == nil && len(a.plan.RoutesFor(k)) > 0 }))
	rib.suspects.addSuspectRefusals(why)
	rib.withheld = withheldRoutes{reasons: why}
	for k := range why {
		if rib.plannedRoute(k) != nil {
			rib.withheld.plannedCount++
		}
	}
}

// updateWithheldRoutes is the incremental form of rebuildWithheld, for a plan that differs from the
// previous one by d. The caller must hold mu.
func (rib *ribOut) updateWithheldRoutes(d plan.Delta) {
	w, a := &rib.withheld, rib.assigned
	if len(w.reasons) == 0 && !rib.suspects.hasSuspects() {
		return
	}
	for _, j := range d.Added {
		if w.reasons[j.Route.Key] != nil && isRecipientWithFamily(&a.router, j) {
			w.plannedCount++
		}
	}
	for _, j := range d.Removed {
		if w.reasons[j.Route.Key] != nil && isRecipientWithFamily(&a.router, j) {
			w.plannedCount--
		}
	}
	var unwanted []flowspec.Key
	for _, j := range d.Removed {
		k := j.Route.Key
		if len(a.plan.RoutesFor(k)) == 0 && !slices.ContainsFunc(a.withheld, func(o wanted.Withheld) bool { return o.Key == k }) {
			delete(w.reasons, k)
			unwanted = append(unwanted, k)
		}
	}
	rib.suspects.forget(unwanted)
}

// compareLeastUrgentFirst defines the order in which routes are withdrawn, which is the reverse of
// CompareMostUrgentFirst.
func compareLeastUrgentFirst(a, b *ribEntry) int {
	return plan.CompareMostUrgentFirst(b.checked, a.checked)
}
