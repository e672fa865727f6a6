package bgp

import (
	"cmp"
	"maps"
	"slices"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/internal/guard"
	"github.com/tidegate/tidegate/bgp/internal/plan"
	"github.com/tidegate/tidegate/bgp/wanted"
)

// withRoutesCounted returns a copy of c in which, for each route in js, delta is added to the
// counts of that route's classes. A delta of -1 removes the routes.
func withRoutesCounted(c plan.ClassCounts, js []*guard.CheckedRoute, delta int) plan.ClassCounts {
	out := maps.Clone(c)
	if out == nil {
		out = make(plan.ClassCounts)
	}
	for _, j := range js {
		for _, g := range j.Route.Groups {
			out[plan.RouteClass{Kind: j.Route.Kind, Family: j.Family(), Group: g}] += delta
		}
	}
	return out
}

// countFor returns the number of routes that are meant for r.
func countFor(c plan.ClassCounts, r *wanted.Router) int {
	n := 0
	if r.IPv4 {
		n += c[plan.RouteClass{Kind: r.Carries, Family: flowspec.IPv4, Group: r.Group}]
	}
	if r.IPv6 {
		n += c[plan.RouteClass{Kind: r.Carries, Family: flowspec.IPv6, Group: r.Group}]
	}
	return n
}

// cachedCounts holds the last result of countAllRoutes for a session, and the inputs from which it
// was computed.
type cachedCounts struct {
	key    countCacheKey
	counts wanted.SessionStatus
}

// countCacheKey summarises the inputs of countAllRoutes. While it is unchanged and no update is in
// progress, the counts are unchanged too.
type countCacheKey struct {
	// first is the address of the first element of checkedRoutes. It identifies the slice, which is
	// reallocated on every change.
	first                         **guard.CheckedRoute
	plan                          *plan.Plan
	state                         wanted.SessionState
	since                         wanted.Instant
	announced, withdrawn          uint64
	table, pending, withheld, all int
}

// fillRouteCounts fills in the session's route counts, and the explanation of a learned max-prefix
// limit if routes are over the budget.
func (r *sessionReporter) fillRouteCounts() {
	if !r.countRoutesIncrementally() {
		r.countAllRoutes()
	}
	for _, s := range r.worker.rib.budget.Shares {
		if s.Excluded.Size > 0 && r.out.OverBudget > 0 {
			r.out.Limited = cmp.Or(r.out.Limited, r.limitTexts[s.Family])
		}
	}
}

// unappliedDelta returns the changes between the worker's current plan and the plan being reported.
// It returns false if incremental counting is not possible, for example because the worker is too
// far behind, or because some routes of a class may be refused for this router while others are
// not.
func (r *sessionReporter) unappliedDelta() (plan.Delta, bool) {
	n, p := r.worker, r.Plan
	to := &r.out.Router
	if n.assigned == nil || p == nil || p.WithdrawAll {
		return plan.Delta{}, false
	}
	otherRoutes := !isSameSlice(p.CheckedRoutes, r.CheckedRoutes) || n.assigned.router.Group != to.Group
	// Upstream routes may be refused at a single router, and RTBH routes are refused without a next
	// hop.
	lacksIPv4NextHop := to.IPv4 && !to.DiscardIPv4.IsValid()
	lacksIPv6NextHop := to.IPv6 && !to.DiscardIPv6.IsValid()
	lacksNextHop := to.Carries == wanted.RTBH && (lacksIPv4NextHop || lacksIPv6NextHop)
	if otherRoutes || to.Carries == wanted.Upstream || lacksNextHop {
		return plan.Delta{}, false
	}
	return p.DeltaSince(n.assigned.plan)
}

// countRoutesIncrementally computes the same counts as countAllRoutes, but examines only the routes
// that are changing, refused or expired, so its cost does not grow with the number of settled
// routes. It returns false, without filling in the counts, if that is not possible.
func (r *sessionReporter) countRoutesIncrementally() bool {
	delta, known := r.unappliedDelta()
	if !known {
		return false
	}
	n, p := r.worker, r.Plan
	individual := make(map[flowspec.Key]bool, len(r.transitional)+len(p.Unusable))
	for _, j := range slices.Concat(delta.Removed, delta.Added) {
		individual[j.Route.Key] = true
	}
	if n.peer.established { // Without a session, no update is in progress.
		for k := range r.transitional {
			individual[k] = true
		}
	}
	for k := range p.Unusable {
		individual[k] = true
	}
	numbers := wanted.SessionStatus{Wanted: countFor(p.Classes, &r.out.Router)}
	remaining, unchanged := numbers.Wanted, len(n.rib.table)
	counted := make(map[*ribEntry]bool, len(individual))
	for k := range individual {
		e, forRouter := n.rib.table[k], false
		w := r.progressOf(k, e)
		if e != nil {
			unchanged--
			counted[e] = true
		}
		for _, j := range r.RoutesFor(k) {
			if r.isForRouter(j) {
				forRouter = true
				remaining--
				rs := r.routeStatus(j, w)
				countRoute(&numbers, &rs)
			}
		}
		if !forRouter && w.isAnnounced() {
			countRoute(&numbers, &wanted.RouteStatus{State: w.withdrawalState(), Since: r.WallTime(w.sentAt)})
		}
	}
	remaining -= r.countExcludedRoutes(&numbers, individual)
	if n.peer.established {
		if unchanged > remaining {
			return false
		}
		sent := unchanged
		for _, e := range n.rib.unacked {
			// Just after a session has started, rib.unacked holds the whole table.
			if !counted[e] && e.isUnacked(n.peer) {
				sent--
			}
		}
		numbers.Sent += sent
		numbers.Heard += unchanged
		remaining -= sent
	}
	numbers.Queued += remaining
	copyRouteCounts(r.out, &numbers)
	return true
}

// countExcludedRoutes adds the routes that are withheld or over the budget to the counts in the
// argument numbers, and returns how many it added. It skips the keys in the set individual, which
// the caller has already counted.
func (r *sessionReporter) countExcludedRoutes(numbers *wanted.SessionStatus, individual map[flowspec.Key]bool) int {
	n := r.worker
	withheld, over := n.rib.withheld.plannedCount, n.rib.budget.ExcludedCount()
	if withheld+over == 0 {
		return 0
	}
	for k := range individual {
		switch j := n.rib.plannedRoute(k); {
		case j != nil && n.rib.withheld.reasons[k] != nil:
			withheld--
		case n.rib.budget.Excludes(j):
			over--
		}
	}
	numbers.Refused += withheld
	numbers.OverBudget += over
	return withheld + over
}

func isSameSlice(a, b []*guard.CheckedRoute) bool {
	return len(a) == len(b) && (len(a) == 0 || &a[0] == &b[0])
}

// countAllRoutes fills in the route counts by examining every route. That takes milliseconds for
// 20,000 routes, so the result is cached while nothing changes.
func (r *sessionReporter) countAllRoutes() {
	n, out := r.worker, r.out
	from := countCacheKey{
		plan: r.Plan, state: n.peer.state, since: n.peer.since, announced: n.counters.announced, withdrawn: n.counters.withdrawn,
		table: len(n.rib.table), pending: len(r.transitional) + n.rib.toAnnounce.Size + n.rib.budget.ExcludedCount(), withheld: len(n.rib.withheld.reasons), all: len(r.CheckedRoutes),
	}
	if len(r.CheckedRoutes) > 0 {
		from.first = &r.CheckedRoutes[0]
	}
	if n.countCache != nil && n.countCache.key == from {
		copyRouteCounts(out, &n.countCache.counts)
		return
	}
	moving, inTable := false, 0
	add := func(rs wanted.RouteStatus) {
		countRoute(out, &rs)
		switch rs.State { //nolint:exhaustive // The other states do not change by themselves.
		case wanted.RouteQueued, wanted.RoutePaced, wanted.RouteSending, wanted.RouteSuperseded, wanted.RouteWithdrawing:
			moving = true
		}
	}
	for _, j := range r.CheckedRoutes {
		if !r.isForRouter(j) {
			continue
		}
		out.Wanted++
		e := n.rib.table[j.Route.Key]
		if e != nil {
			inTable++
		}
		add(r.routeStatus(j, r.progressOf(j.Route.Key, e)))
	}
	if inTable < len(n.rib.table) || len(r.transitional) > 0 {
		r.forEachObsoleteRoute(wanted.AllRoutes(), func(_ flowspec.Key, w routeProgress) {
			add(wanted.RouteStatus{State: w.withdrawalState(), Since: r.WallTime(w.sentAt)})
		})
	}
	n.countCache = nil
	if !moving {
		n.countCache = &cachedCounts{key: from}
		copyRouteCounts(&n.countCache.counts, out)
	}
}

func copyRouteCounts(to, from *wanted.SessionStatus) {
	to.Wanted = from.Wanted
	to.Sent = from.Sent
	to.Queued = from.Queued
	to.Withdrawing = from.Withdrawing
	to.OverBudget = from.OverBudget
	to.Refused = from.Refused
	to.Expired = from.Expired
	to.Out = from.Out
	to.Heard = from.Heard
}

// countRoute adds one route to the counts in out: to the count for its state and, if the route is
// announced to the router, to out.Heard.
func countRoute(out *wanted.SessionStatus, rs *wanted.RouteStatus) {
	countRouteState(out, rs.State)
	if rs.Heard() {
		out.Heard++
	}
}

// countRouteState increments the count in out that corresponds to state.
func countRouteState(out *wanted.SessionStatus, state wanted.RouteState) {
	switch state {
	case wanted.RouteSent:
		out.Sent++
	case wanted.RouteSuperseded, wanted.RouteWithdrawing:
		out.Withdrawing++
	case wanted.RouteOverBudget:
		out.OverBudget++
	case wanted.RouteRefused:
		out.Refused++
	case wanted.RouteExpired:
		out.Expired++
	case wanted.RouteOut:
		out.Out++
	case wanted.RouteQueued, wanted.RoutePaced, wanted.RouteSending, wanted.RouteNoSession, wanted.RouteNoFamily:
		out.Queued++
	}
}
