// Package plan holds the immutable plan of the routes that a speaker may announce, the differences
// between successive plans, and the choice of the most urgent routes that fit a router's budget.
// Package bgp builds the plans from routes that package guard has checked, and sends them.
package plan

import (
	"cmp"
	"slices"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/internal/guard"
	"github.com/tidegate/tidegate/bgp/wanted"
)

// Plan holds the routes that may be announced at one point in time, for all routers. It is
// shared by the workers and is immutable once published.
type Plan struct {
	Number   uint64 // sequence number, starting at 1
	Revision uint64
	Guard    *guard.Guard
	// Routes holds the routes that may be announced, sorted by decreasing urgency and then by key.
	Routes []*guard.CheckedRoute
	// Unusable holds the routes of the Set that were refused or are past NotAfter. They are
	// withdrawn without waiting for a replacement.
	Unusable    map[flowspec.Key][]*guard.CheckedRoute
	NoneExpired bool // no route is past its NotAfter
	// WithdrawAll is true if the lease has expired or the speaker is drained. All routes are then
	// withdrawn without delay.
	WithdrawAll   bool
	Drained       bool                  // an operator has drained the speaker
	CheckedRoutes []*guard.CheckedRoute // all routes of the Set, sorted by key
	Classes       ClassCounts           // counts of checkedRoutes per class

	IncompleteUntil wanted.Instant // see wanted.Set.IncompleteUntil

	// Deltas holds the changes that lead from earlier plans with the same guard to this plan,
	// oldest first. The last element is the change from the previous plan.
	Deltas []Delta
}

// Delta lists the routes that a plan removes and adds relative to an earlier plan.
type Delta struct{ Removed, Added []*guard.CheckedRoute }

// maxDeltas is the number of plans that a worker may miss and still update its table incrementally.
const maxDeltas = 512

// RecordDelta sets p.deltas to the deltas of the previous plan followed by the new delta s. It must
// be called at most once for each previous plan, because the two plans share the backing array. Old
// deltas are dropped once their total size clearly exceeds the number of routes, since a full
// comparison is then cheaper.
func (p *Plan) RecordDelta(last *Plan, s Delta) {
	p.Deltas = append(last.Deltas[max(0, len(last.Deltas)+1-maxDeltas):], s)
	size := 0
	for i, s := range slices.Backward(p.Deltas) {
		size += len(s.Removed) + len(s.Added)
		if size > len(p.Routes)+maxDeltas {
			p.Deltas = slices.Clone(p.Deltas[i+1:])
			return
		}
	}
}

// DeltaSince returns how the routes of p differ from those of an earlier plan. It returns false if
// p does not hold all deltas since that plan.
func (p *Plan) DeltaSince(last *Plan) (d Delta, known bool) {
	if last.Number > p.Number || p.Number-last.Number > uint64(len(p.Deltas)) {
		return d, false
	}
	missed := p.Deltas[len(p.Deltas)-int(p.Number-last.Number):]
	if len(missed) == 1 {
		return missed[0], true
	}
	changed := make(netChanges)
	for _, s := range missed {
		for _, j := range s.Removed {
			changed[j]--
		}
		for _, j := range s.Added {
			changed[j]++
		}
	}
	return changed.toDelta(), true
}

// netChanges maps each route to the number of times that it was added, minus the number of times
// that it was removed.
type netChanges map[*guard.CheckedRoute]int

// toDelta returns the routes that were added or removed on balance.
func (c netChanges) toDelta() (d Delta) {
	for j, n := range c {
		switch {
		case n < 0:
			d.Removed = append(d.Removed, j)
		case n > 0:
			d.Added = append(d.Added, j)
		}
	}
	return d
}

// RoutesFor returns the routes with key k that may be advertised. It omits routes that were refused
// or are past NotAfter, and returns nil if the lease has expired or the node is drained. The caller
// must not modify the result.
func (p *Plan) RoutesFor(k flowspec.Key) []*guard.CheckedRoute {
	if p.WithdrawAll {
		return nil
	}
	all := (&ReportView{CheckedRoutes: p.CheckedRoutes}).RoutesFor(k)
	if len(p.Unusable[k]) == 0 {
		return all
	}
	return RoutesNotIn(p.Unusable[k], all)
}

// MustWithdrawNow reports whether the route with the given key must be withdrawn from group without
// waiting for a replacement. That is the case if the plan withdraws all routes, or if the group's
// route was refused or has expired.
func (p *Plan) MustWithdrawNow(key flowspec.Key, group string) bool {
	return p.WithdrawAll || slices.ContainsFunc(p.Unusable[key], func(j *guard.CheckedRoute) bool { return slices.Contains(j.Route.Groups, group) })
}

// UnsendableRouteState returns the state that explains why route j is not sent to a router:
// refused, drained or expired. It returns "" if none of these applies. The argument refused is the
// refusal of j at that router, or nil. The receiver is nil before the first plan.
func (p *Plan) UnsendableRouteState(j *guard.CheckedRoute, refused *guard.Refusal) wanted.RouteState {
	switch {
	case refused != nil:
		return wanted.RouteRefused
	case p != nil && p.Drained:
		return wanted.RouteOut
	case p == nil:
		return ""
	case p.WithdrawAll || j.Refusal == nil && slices.Contains(p.Unusable[j.Route.Key], j):
		return wanted.RouteExpired
	default:
		return ""
	}
}

// RoutesNotIn returns the routes of list that are not in exclude, compared by pointer.
func RoutesNotIn(exclude, list []*guard.CheckedRoute) []*guard.CheckedRoute {
	has := make(map[*guard.CheckedRoute]bool, len(exclude))
	for _, j := range exclude {
		has[j] = true
	}
	return slices.DeleteFunc(slices.Clone(list), func(j *guard.CheckedRoute) bool { return has[j] })
}

// EarliestNotAfter returns the earliest NotAfter of routes, or the maximum Instant if there are no
// routes.
func EarliestNotAfter(routes []*wanted.Route) wanted.Instant {
	first := wanted.Instant(1<<63 - 1)
	for _, r := range routes {
		first = min(first, r.NotAfter)
	}
	return first
}

// ReportView is the snapshot of routes and plan from which a status report is built.
type ReportView struct {
	CheckedRoutes []*guard.CheckedRoute // sorted by key
	Plan          *Plan
	WallTime      func(wanted.Instant) time.Time
}

// RoutesFor returns the checked routes with key k, including refused ones.
func (v *ReportView) RoutesFor(k flowspec.Key) []*guard.CheckedRoute {
	from, _ := slices.BinarySearchFunc(v.CheckedRoutes, k, func(j *guard.CheckedRoute, k flowspec.Key) int { return cmp.Compare(j.Route.Key, k) })
	to := from
	for to < len(v.CheckedRoutes) && v.CheckedRoutes[to].Route.Key == k {
		to++
	}
	return v.CheckedRoutes[from:to]
}

// RouteClass identifies the routes with the same kind, address family and group. Either all or none
// of the routes of a class are meant for a given router.
type RouteClass struct {
	Kind   wanted.Kind
	Family flowspec.Family
	Group  string
}

// ClassCounts holds the number of routes in each class. It is immutable once built.
type ClassCounts map[RouteClass]int
