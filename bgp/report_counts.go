package bgp

import (
	"cmp"
	"maps"
	"slices"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
)

// routeClass identifies the routes with the same kind, address family and group. Either all or none
// of the routes of a class are meant for a given router.
type class struct {
	kind   wanted.Kind
	family flowspec.Family
	group  string
}

// classCounts holds the number of routes in each class. It is immutable once built.
type classes map[class]int

// withAdded returns a copy of c in which delta is added to the classes of each route in js.
func (c classes) with(js []*judged, d int) classes {
	out := maps.Clone(c)
	if out == nil {
		out = make(classes)
	}
	for _, j := range js {
		for _, g := range j.route.Groups {
			out[class{j.route.Kind, j.family(), g}] += d
		}
	}
	return out
}

// countFor returns the number of routes that are meant for r.
func (c classes) heardBy(r *wanted.Router) int {
	n := 0
	if r.IPv4 {
		n += c[class{r.Carries, flowspec.IPv4, r.Group}]
	}
	if r.IPv6 {
		n += c[class{r.Carries, flowspec.IPv6, r.Group}]
	}
	return n
}

// cachedCounts holds the last result of countAll for a session, and the inputs from which it was
// computed.
type counted struct {
	of      countedFrom
	numbers wanted.SessionStatus
}

// countCacheKey summarises the inputs of countAll. While it is unchanged and no update is in
// progress, the counts are unchanged too.
type countedFrom struct {
	// first is the address of the first element of checkedRoutes. It identifies the slice, which is
	// reallocated on every change.
	first                         **judged
	plan                          *plan
	state                         wanted.SessionState
	since                         wanted.Instant
	announced, withdrawn          uint64
	table, pending, withheld, all int
}

// fillRouteCounts fills in the session's route counts, and the explanation of a learned max-prefix
// limit if routes are over the budget.
func (r *records) count() {
	if !r.countMoving() {
		r.countAll()
	}
	for _, s := range r.n.rib.budget.shares {
		if s.over.size > 0 && r.out.OverBudget > 0 {
			r.out.Limited = cmp.Or(r.out.Limited, r.limits[s.family])
		}
	}
}

// unappliedDelta returns the changes between the worker's current plan and the plan being reported.
// It returns false if incremental counting is not possible, for example because the worker is too
// far behind, or because some routes of a class may be refused for this router while others are
// not.
func (r *records) ahead() (planStep, bool) {
	n, p := r.n, r.plan
	to := &r.out.Router
	if n.assigned == nil || p == nil || p.ended {
		return planStep{}, false
	}
	otherRoutes := !sameList(p.verdicts, r.verdicts) || n.assigned.router.Group != to.Group
	// Upstream routes may be refused at a single router, and RTBH routes are refused without a next
	// hop.
	lacksIPv4NextHop := to.IPv4 && !to.DiscardIPv4.IsValid()
	lacksIPv6NextHop := to.IPv6 && !to.DiscardIPv6.IsValid()
	lacksNextHop := to.Carries == wanted.RTBH && (lacksIPv4NextHop || lacksIPv6NextHop)
	if otherRoutes || to.Carries == wanted.Upstream || lacksNextHop {
		return planStep{}, false
	}
	return p.since(n.assigned.plan)
}

// countIncrementally computes the same counts as countAll, but examines only the routes that are
// changing, refused or expired, so its cost does not grow with the number of settled routes. It
// returns false, without filling in the counts, if that is not possible.
func (r *records) countMoving() bool {
	ahead, known := r.ahead()
	if !known {
		return false
	}
	n, p := r.n, r.plan
	single := make(map[flowspec.Key]bool, len(r.pending)+len(p.gone))
	for _, j := range slices.Concat(ahead.removed, ahead.added) {
		single[j.route.Key] = true
	}
	if n.peer.established { // Without a session, no update is in progress.
		for k := range r.pending {
			single[k] = true
		}
	}
	for k := range p.gone {
		single[k] = true
	}
	numbers := wanted.SessionStatus{Wanted: p.classes.heardBy(&r.out.Router)}
	rest, resting := numbers.Wanted, len(n.rib.table)
	counted := make(map[*entry]bool, len(single))
	for k := range single {
		e, mine := n.rib.table[k], false
		w := r.standing(k, e)
		if e != nil {
			resting--
			counted[e] = true
		}
		for _, j := range r.of(k) {
			if r.mine(j) {
				mine = true
				rest--
				rs := r.status(j, w)
				addNumber(&numbers, &rs)
			}
		}
		if !mine && w.announced() {
			addNumber(&numbers, &wanted.RouteStatus{State: w.leaving(), Since: r.wall(w.sentAt)})
		}
	}
	rest -= r.countExcluded(&numbers, single)
	if n.peer.established {
		if resting > rest {
			return false
		}
		sent := resting
		for _, e := range n.rib.unread {
			// This list holds the whole table just after a session has started.
			if !counted[e] && e.unread(n.peer) {
				sent--
			}
		}
		numbers.Sent += sent
		numbers.Heard += resting
		rest -= sent
	}
	numbers.Queued += rest
	copyNumbers(r.out, &numbers)
	return true
}

// countExcluded adds the routes that are withheld or over the budget to numbers, and returns how
// many it added. It skips the keys in individual, which the caller has already counted.
func (r *records) countExcluded(numbers *wanted.SessionStatus, single map[flowspec.Key]bool) int {
	n := r.n
	withheld, over := n.rib.withheld.planned, n.rib.budget.over()
	if withheld+over == 0 {
		return 0
	}
	for k := range single {
		switch j := n.rib.planned(k); {
		case j != nil && n.rib.withheld.why[k] != nil:
			withheld--
		case n.rib.budget.excludes(j):
			over--
		}
	}
	numbers.Refused += withheld
	numbers.OverBudget += over
	return withheld + over
}

func sameList(a, b []*judged) bool { return len(a) == len(b) && (len(a) == 0 || &a[0] == &b[0]) }

// countAll fills in the route counts by examining every route. That takes milliseconds for 20,000
// routes, so the result is cached while nothing changes.
func (r *records) countAll() {
	n, out := r.n, r.out
	from := countedFrom{
		plan: r.plan, state: n.peer.state, since: n.peer.since, announced: n.counts.announced, withdrawn: n.counts.withdrawn,
		table: len(n.rib.table), pending: len(r.pending) + n.rib.todo.size + n.rib.budget.over(), withheld: len(n.rib.withheld.why), all: len(r.verdicts),
	}
	if len(r.verdicts) > 0 {
		from.first = &r.verdicts[0]
	}
	if n.counted != nil && n.counted.of == from {
		copyNumbers(out, &n.counted.numbers)
		return
	}
	moving, inTable := false, 0
	add := func(rs wanted.RouteStatus) {
		addNumber(out, &rs)
		switch rs.State { //nolint:exhaustive // the others stay as they are
		case wanted.RouteQueued, wanted.RoutePaced, wanted.RouteSending, wanted.RouteSuperseded, wanted.RouteWithdrawing:
			moving = true
		}
	}
	for _, j := range r.verdicts {
		if !r.mine(j) {
			continue
		}
		out.Wanted++
		e := n.rib.table[j.route.Key]
		if e != nil {
			inTable++
		}
		add(r.status(j, r.standing(j.route.Key, e)))
	}
	if inTable < len(n.rib.table) || len(r.pending) > 0 {
		r.unwanted(wanted.AllRoutes(), func(_ flowspec.Key, w standing) {
			add(wanted.RouteStatus{State: w.leaving(), Since: r.wall(w.sentAt)})
		})
	}
	if n.counted = nil; !moving {
		n.counted = &counted{of: from}
		copyNumbers(&n.counted.numbers, out)
	}
}

func copyNumbers(to, from *wanted.SessionStatus) {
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

// countRoute adds one route to the route counts in out, including the Heard count.
func addNumber(out *wanted.SessionStatus, rs *wanted.RouteStatus) {
	count(out, rs.State)
	if rs.Heard() {
		out.Heard++
	}
}

// countRouteState increments the count in out that corresponds to state.
func count(out *wanted.SessionStatus, state wanted.RouteState) {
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
