package bgp_test

import (
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/tidegate/tidegate/bgp"
	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/receiver"
	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/internal/testing/faketime"
)

// searchTimeout allows for several trials of 5 s each on a busy machine.
const searchTimeout = 5 * time.Minute

// TestRuleThatEndsSessionIsQuarantined uses a router that ends the session when it receives either
// of two rules out of twelve. The two must be quarantined and reported, the router must get the
// other ten, and another router must get all twelve.
func TestRuleThatEndsSessionIsQuarantined(t *testing.T) {
	faketime.Test(t, testRuleThatEndsSessionIsQuarantined)
}

func testRuleThatEndsSessionIsQuarantined(t *testing.T) {
	routes := hosts(12)
	bad := []flowspec.Key{routes[3].Key, routes[8].Key}
	var mended atomic.Bool
	choking := &bgp.FakeRouter{Name: "choking", Rejects: func(k flowspec.Key) bool { return slices.Contains(bad, k) && !mended.Load() }}
	sane := &bgp.FakeRouter{Name: "sane"}
	b := startFakeSpeaker(t, choking, sane)
	w := baseSet(1, choking.Config(1), sane.Config(2))
	w.Routes = routes
	b.set(w)
	checkKeysAfter(t, time.Second, sane, keysOf(routes...)...)
	good := keysOf(slices.DeleteFunc(slices.Clone(routes), func(r *wanted.Route) bool { return slices.Contains(bad, r.Key) })...)
	checkKeysAfter(t, 2*time.Minute, choking, good...)
	if s := b.session("choking"); s.Refused != 2 {
		t.Errorf("session of the choking router = %+v, want Refused = 2", s)
	}
	for _, r := range b.session("choking").Routes {
		quarantined := r.State == wanted.RouteRefused && r.Refusal == wanted.RefusedQuarantined && strings.Contains(r.Detail, "ended the session after receiving this rule")
		if quarantined != slices.Contains(bad, r.Key) {
			t.Errorf("route %s = %+v, want quarantined = %t", r.Key, r, !quarantined)
		}
	}
	if s := b.session("sane"); s.Refused != 0 || s.Sent != len(routes) {
		t.Errorf("session of the healthy router = %+v, want Refused = 0 and Sent = %d", s, len(routes))
	}
	sessions := choking.Sessions()
	t.Logf("%d sessions to find 2 rules of %d", sessions, len(routes))
	// A new rule is sent in the existing session, and a rule's quarantine ends when it is removed
	// from the Set.
	more := discard(t, "203.0.113.9/32")
	w.Revision, w.Routes = 2, append(slices.Clone(routes[:8]), more)
	b.set(w)
	good = append(slices.DeleteFunc(keysOf(routes[:8]...), func(k flowspec.Key) bool { return slices.Contains(bad, k) }), more.Key)
	checkKeysAfter(t, time.Second, choking, good...)
	waitStatus(t, b, "one in quarantine", func() bool { return b.session("choking").Refused == 1 })
	if now := choking.Sessions(); now != sessions {
		t.Errorf("the new Set caused %d more sessions, want 0", now-sessions)
	}
	// An operator fixes the router and releases its rules.
	mended.Store(true)
	if n := b.ReleaseRules("sane"); n != 0 {
		t.Errorf("ReleaseRules(sane) = %d, want 0", n)
	}
	if n := b.ReleaseRules("choking"); n != 1 {
		t.Errorf("ReleaseRules(choking) = %d, want 1", n)
	}
	checkKeysAfter(t, time.Second, choking, keysOf(w.Routes...)...)
}

// TestUnrelatedPeerResetDoesNotWithholdRules checks that no rule is withheld after a session ends
// with a Cease, an expired hold timer or a lost connection.
func TestUnrelatedPeerResetDoesNotWithholdRules(t *testing.T) {
	r := startRouter(t)
	b := startParallelSpeaker(t)
	w := baseSet(1, routerConfig("r1", r))
	w.Routes = hosts(3)
	b.set(w)
	// The sessions end with Cease (out of resources), Hold Timer Expired and a lost connection.
	for i, end := range []func(receiver.SessionID) error{
		func(id receiver.SessionID) error { return r.Reset(id, receiver.Notification{Code: 6, Subcode: 8}) },
		func(id receiver.SessionID) error { return r.Reset(id, receiver.Notification{Code: 4}) },
		r.DropConnection,
	} {
		waitRoutes(t, r, "all rules", has(keysOf(w.Routes...)...))
		waitStatus(t, b, "all sent", func() bool { return b.session("r1").Sent == 3 })
		if err := end(receiver.SessionID(i + 1)); err != nil {
			t.Fatal(err)
		}
		waitSessionDown(t, r, i+1)
		waitStatus(t, b, "a new session, with EndedInOrder only after the Cease", func() bool {
			s := b.session("r1")
			return s.State == wanted.SessionEstablished && s.EndedInOrder == (i == 0)
		})
		if got := b.session("r1").Refused; got != 0 {
			t.Errorf("after session end %d: Refused = %d, want 0", i, got)
		}
	}
}

// TestWithheldRuleIsNotSentToItsRouter checks that a rule in Set.Withheld is not sent to that
// router, not even for a trial, that other routers still get it, and that it is announced once the
// entry is removed. OwnQuarantined reports a rule that the speaker quarantined itself, until the
// Set withholds it.
func TestWithheldRuleIsNotSentToItsRouter(t *testing.T) {
	routes := hosts(4)
	bad := routes[2].Key
	var mended atomic.Bool
	choking := startRouter(t, func(c *receiver.Config) { c.Rejects = func(k flowspec.Key) bool { return k == bad && !mended.Load() } })
	sane := startRouter(t)
	metrics := prometheus.NewRegistry()
	b := startParallelSpeaker(t, func(c *bgp.Config, d *bgp.Deps) {
		c.ProvenAfter(time.Second)
		d.Registerer = metrics
	})
	w := baseSet(1, routerConfig("choking", choking), routerConfig("sane", sane))
	w.Routes, w.Withheld = routes, []wanted.Withheld{{Router: "choking", Key: bad, Code: wanted.RefusedQuarantined, Why: "code 3(update message error)"}}
	b.set(w)
	good := keysOf(slices.DeleteFunc(slices.Clone(routes), func(r *wanted.Route) bool { return r.Key == bad })...)
	waitRoutes(t, choking, "all but the one", has(good...))
	waitRoutes(t, sane, "all", has(keysOf(routes...)...))
	if n := len(choking.Sessions()); n != 1 {
		t.Errorf("router had %d sessions, want 1 because a withheld rule gets no trial", n)
	}
	waitStatus(t, b, "the withheld rule in the status", func() bool {
		return slices.ContainsFunc(b.session("choking").Routes, func(r wanted.RouteStatus) bool {
			return r.Key == bad && r.State == wanted.RouteRefused && r.Refusal == wanted.RefusedQuarantined && strings.Contains(r.Detail, "code 3(")
		})
	})
	if got := b.OwnQuarantined(); len(got) != 0 {
		t.Errorf("OwnQuarantined() = %v, want none because the Set already withholds the rule", got)
	}
	if got := metricSum(t, metrics, "tidegate_bgp_routes"); got != 3+1+4 {
		t.Errorf("the metrics have %v routes, want 3 sent and 1 quarantined at one router, 4 sent at the other", got)
	}
	// The rule is released before the router is fixed. The router ends the session, the rule fails
	// a trial on its own, and this speaker quarantines it.
	w.Revision, w.Withheld = 2, nil
	b.set(w)
	if err := choking.WaitRoutes(timeoutContext(t, searchTimeout), func(receiver.Table) bool { return len(b.OwnQuarantined()) == 1 }); err != nil {
		t.Fatal(err)
	}
	if got := b.OwnQuarantined()[0]; got.Router != "choking" || got.Key != bad || !strings.Contains(got.Why, "code 3(") {
		t.Errorf("OwnQuarantined()[0] = %+v, want rule %s at router choking, for NOTIFICATION code 3", got, bad)
	}
	if n := len(choking.Sessions()); n < 3 {
		t.Errorf("router had %d sessions, want at least 3 because a rule gets a trial before it is quarantined", n)
	}
	// The cluster adopts the quarantine, and lifts it once the router is fixed.
	w.Revision, w.Withheld = 3, []wanted.Withheld{{Router: "choking", Key: bad, Code: wanted.RefusedQuarantined, Why: "so it said"}}
	b.set(w)
	waitStatus(t, b, "an empty OwnQuarantined", func() bool { return len(b.OwnQuarantined()) == 0 })
	mended.Store(true)
	w.Revision, w.Withheld = 4, nil
	b.set(w)
	waitRoutes(t, choking, "all", has(keysOf(routes...)...))
}
