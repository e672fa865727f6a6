package bgp

import (
	"cmp"
	"maps"
	"slices"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
)

// class are routes of which a router hears all or none.
type class struct {
	kind   wanted.Kind
	family flowspec.Family
	group  string
}

// classes are the numbers of routes. They are not changed after they are made.
type classes map[class]int

// with returns c with d more for each class of the routes.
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

// heardBy is how many routes a router should hear.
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

// counted are the numbers of a session's routes when they were counted last, and what they were counted from.
type counted struct {
	of      countedFrom
	numbers wanted.SessionStatus
}

// countedFrom stays the same as long as the numbers do, unless a route is on its way.
type countedFrom struct {
	first                         **judged // of the verdicts, which are in a new place when they change
	plan                          *plan
	state                         wanted.SessionState
	since                         wanted.Instant
	announced, withdrawn          uint64
	table, pending, withheld, all int
}

// count fills in the numbers of routes.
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

// ahead is what the newest plan changes for the router's goroutine. It reports false if that is far behind, or if the router may
// refuse some routes of a class and take others.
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

// countMoving is countAll at a cost that does not grow with what has come to rest, or reports false.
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
	if n.peer.established { // else no route is on its way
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
		for _, e := range n.rib.unread { // a whole table, after a session has begun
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

// countExcluded adds the routes that are withheld or over the budget to numbers, but for those of the single keys. It returns how many they are.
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

// countAll looks at each route. Of 20,000 it takes milliseconds, so the numbers are kept while nothing changes.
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

// addNumber adds a route to the numbers of a session.
func addNumber(out *wanted.SessionStatus, rs *wanted.RouteStatus) {
	count(out, rs.State)
	if rs.Heard() {
		out.Heard++
	}
}

// count adds one route in state to the numbers of out.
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
