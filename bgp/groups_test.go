package bgp_test

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/receiver"
	"github.com/tidegate/tidegate/bgp/wanted"
)

// waitAction waits until the router's best path for k has the given action, in text form. If
// action is empty, it waits until the router has no path for k.
func waitAction(t *testing.T, r *receiver.Router, k flowspec.Key, action string) {
	t.Helper()
	waitRoutes(t, r, "action "+action, func(t receiver.Table) bool {
		best, ok := t.Best(k)
		if !ok || action == "" {
			return !ok && action == ""
		}
		_, text, _ := strings.Cut(best.Rule.String(), " => ")
		return text == action
	})
}

// TestEachRouterGroupGetsItsOwnActionForSameMatch announces one match with a different action for
// each of two groups. Each router must have only the route of its own group, as actions, groups and
// expiry times change, and when one of the routes is refused.
func TestEachRouterGroupGetsItsOwnActionForSameMatch(t *testing.T) {
	ra, rb := startRouter(t), startRouter(t)
	to := []wanted.Router{
		routerConfig("a", ra, func(w *wanted.Router) { w.Group = "a"; w.MaxRoutes = 1 }),
		routerConfig("b", rb, func(w *wanted.Router) { w.Group = "b"; w.MaxRoutes = 2 }),
	}
	p := netip.MustParsePrefix("203.0.113.0/25")
	// version returns a route for p, so all versions have the same key.
	version := func(med uint32, a flowspec.Action, groups ...string) *wanted.Route {
		r := route(p, a)
		r.MED, r.Groups = med, groups
		return r
	}
	b := startParallelSpeaker(t)
	revision, key := uint64(0), route(p, flowspec.Discard()).Key
	set := func(routes ...*wanted.Route) {
		t.Helper()
		revision++
		w := baseSet(revision, to...)
		w.Routes = routes
		b.set(w)
	}
	// The rate limit below is in bytes per second: 125,000 bytes/s are 1 Mbps.
	const discarded, limited = "discard", "rate 1Mbps"
	limit := flowspec.RateLimit(125_000)

	set(version(9, flowspec.Discard(), "a"), version(9, limit, "b"))
	waitAction(t, ra, key, discarded)
	waitAction(t, rb, key, limited)

	// Swap the actions and the order of the routes. The key must not be withdrawn in between.
	set(version(8, flowspec.Discard(), "b", "c"), version(8, limit, "a"))
	waitAction(t, ra, key, limited)
	waitAction(t, rb, key, discarded)
	waitSettled(t, b, revision)

	// One group's route expires, and the other group's route stays.
	ends := version(8, limit, "a")
	ends.NotAfter = b.clock.in(200 * time.Millisecond)
	set(ends, version(8, flowspec.Discard(), "b"))
	waitAction(t, ra, key, "")
	waitAction(t, rb, key, discarded)
	b.waitStates("a", map[flowspec.Key]wanted.RouteState{key: wanted.RouteExpired})
	b.waitStates("b", map[flowspec.Key]wanted.RouteState{key: wanted.RouteSent})

	// The key moves from one group to the other, and back.
	set(version(7, flowspec.Discard(), "a"))
	waitAction(t, ra, key, discarded)
	waitAction(t, rb, key, "")
	b.waitStates("b", nil)
	set(version(6, flowspec.Discard(), "b"))
	waitAction(t, ra, key, "")
	waitAction(t, rb, key, discarded)

	// One group's route is refused; the other's is announced.
	bare := version(5, limit, "b")
	bare.Rule.Actions = nil
	set(version(5, limit, "a"), bare)
	waitAction(t, ra, key, limited)
	waitAction(t, rb, key, "")
	b.waitStates("a", map[flowspec.Key]wanted.RouteState{key: wanted.RouteSent})
	b.waitStates("b", map[flowspec.Key]wanted.RouteState{key: wanted.RouteRefused})
	if got := b.session("b").Routes[0].Refusal; got != wanted.RefusedNoAction {
		t.Errorf("route without an action: Refusal = %q, want %q", got, wanted.RefusedNoAction)
	}

	// A route counts only toward the budget of its recipients, so the shared key uses one slot at
	// each router.
	more := discard(t, "203.0.113.128/25")
	more.Groups = []string{"a", "b"}
	first := []*wanted.Route{version(4, limit, "a"), version(4, flowspec.Discard(), "b")}
	first[0].Urgency, first[1].Urgency = 1, 1
	set(append(first, more)...)
	waitRoutes(t, rb, "two rules", has(key, more.Key))
	waitRoutes(t, ra, "one rule", has(key))
	b.waitStates("a", map[flowspec.Key]wanted.RouteState{key: wanted.RouteSent, more.Key: wanted.RouteOverBudget})
	b.waitStates("b", map[flowspec.Key]wanted.RouteState{key: wanted.RouteSent, more.Key: wanted.RouteSent})
	waitAction(t, ra, key, limited)
	waitAction(t, rb, key, discarded)
	// Router a lacked the key after the expiry and while only group b had it. Router b lacked it
	// while only group a had it and after the refusal.
	if gaps := rb.AbsentIntervals(key); len(gaps) != 2 || len(ra.AbsentIntervals(key)) != 2 {
		t.Errorf("the key was absent at router a during %v and at router b during %v, want only the two intended gaps each", ra.AbsentIntervals(key), gaps)
	}
}

// TestStatusShowsSupersededRuleUntilWithdrawn checks that the status lists a rule that is no longer
// desired for as long as it is still announced.
func TestStatusShowsSupersededRuleUntilWithdrawn(t *testing.T) {
	r := startRouter(t)
	b := startParallelSpeaker(t)
	to := routerConfig("r1", r, func(w *wanted.Router) { w.RulesPerSecond = 1 })
	old := discard(t, "203.0.113.0/24")
	w := baseSet(1, to)
	w.Routes = []*wanted.Route{old}
	b.set(w)
	waitRoutes(t, r, "the rule", has(old.Key))
	b.waitStates("r1", map[flowspec.Key]wanted.RouteState{old.Key: wanted.RouteSent})

	// Six narrower rules replace it at one per second, so for some seconds it is announced together
	// with the first of them.
	w = baseSet(2, to)
	for i := range 6 {
		w.Routes = append(w.Routes, discard(t, fmt.Sprintf("203.0.113.%d/27", 32*i)))
	}
	w.Routes[0].Urgency = 1
	b.set(w)
	waitStatus(t, b, "the old rule beside a new one", func() bool {
		states := b.states("r1")
		return states[w.Routes[0].Key] == wanted.RouteSent && states[w.Routes[5].Key] == wanted.RoutePaced && states[old.Key] == wanted.RouteSuperseded
	})
	session := b.session("r1")
	if session.Wanted != 6 || !slices.ContainsFunc(session.Routes, func(r wanted.RouteStatus) bool { return r.Key == old.Key && !r.Since.IsZero() }) {
		t.Errorf("session = %+v, want Wanted = 6 and the old rule with a non-zero Since", session)
	}
	waitStatus(t, b, "all sent", func() bool { return b.session("r1").Sent == 6 })
	waitRoutes(t, r, "the pieces", has(keysOf(w.Routes...)...))
	waitSettled(t, b, 2)
	if got := b.session("r1"); got.Settled != 2 || got.Announced != 7 || got.Withdrawn != 1 {
		t.Errorf("session has Settled = %d, Announced = %d, Withdrawn = %d; want revision 2, 7 announcements, 1 withdrawal", got.Settled, got.Announced, got.Withdrawn)
	}
}
