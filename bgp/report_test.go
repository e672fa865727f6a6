package bgp

import (
	"log/slog"
	"net/netip"
	"slices"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/internal/guard"
	"github.com/tidegate/tidegate/bgp/internal/session"
	"github.com/tidegate/tidegate/bgp/wanted"
)

// newSpeakerWithWorker returns a speaker that is not running, and the worker for the first router
// of w. It assembles them by hand, so that a test can put routes into any state.
func newSpeakerWithWorker(t *testing.T, w *wanted.Set, now wanted.Instant) (*Speaker, *peerWorker) {
	t.Helper()
	wall := time.Unix(1000, 0)
	s, err := New(Config{ASN: 1, RouterID: netip.MustParseAddr("192.0.2.1")},
		Deps{Elapsed: func() wanted.Instant { return now }, Now: func() time.Time { return wall }})
	if err != nil {
		t.Fatal(err)
	}
	b := &planner{speaker: s, attrs: session.NewAttributes(s.cfg.ASN)}
	b.loadFullSet(w)
	n := newPeerWorker(w.Routers[0].Name, s.cfg, s.deps, slog.New(slog.DiscardHandler))
	n.assigned = &assignment{plan: b.buildPlan(now), router: w.Routers[0]}
	same := *n.assigned.plan
	// No delta leads to this plan, so entries that tests add by hand are counted in full.
	same.Number++
	s.latestSet, s.currentPlan = w, &same
	s.workers[n.name] = &runningWorker{peerWorker: n}
	return s, n
}

// hostRoute returns a route that discards traffic to 10.0.0.last.
func hostRoute(last byte, groups ...string) *wanted.Route {
	m := guard.MatchForDestination(netip.PrefixFrom(netip.AddrFrom4([4]byte{10, 0, 0, last}), 32))
	return &wanted.Route{
		Kind: wanted.FlowSpec, Key: m.Key(), NotAfter: 1 << 62, Groups: groups,
		Rule: flowspec.Rule{Match: m, Actions: []flowspec.Action{flowspec.Discard()}},
	}
}

// TestStatusReportsStateOfEachRoute puts the routes of one router into many different states by
// hand, and checks the route states and counts that Status and Report return. It covers paginated
// and filtered reports, a rate-limited router, and a session that is down.
func TestStatusReportsStateOfEachRoute(t *testing.T) {
	const second = wanted.Instant(time.Second)
	w := &wanted.Set{
		Revision: 5, LeaseUntil: 100 * second, Official: prefixes("10.0.0.0/8"), Protected: prefixes("10.0.0.7/32"),
		Routers: []wanted.Router{{
			Name: "r1", Address: netip.MustParseAddr("192.0.2.9"), ASN: 65010, Group: "edge", Carries: wanted.FlowSpec, IPv4: true, IPv6: true, Password: "s3cret",
		}},
	}
	for last := byte(1); last <= 9; last++ {
		w.Routes = append(w.Routes, hostRoute(last, "edge"))
	}
	w.Routes[7].NotAfter = 50 * second // 10.0.0.8 has expired
	w.Routes[0], w.Routes[8] = w.Routes[8], w.Routes[0]
	six := guard.MatchForDestination(netip.MustParsePrefix("2001:db8::1/128"))
	w.Routes = append(w.Routes, &wanted.Route{
		Kind: wanted.FlowSpec, Key: six.Key(), NotAfter: 1 << 62, Groups: []string{"edge"},
		Rule: flowspec.Rule{Match: six, Actions: []flowspec.Action{flowspec.Discard()}},
	}, hostRoute(200, "other"))
	w.Official = append(w.Official, netip.MustParsePrefix("2001:db8::/32"))
	s, n := newSpeakerWithWorker(t, w, 60*second)

	of := func(last byte) *guard.CheckedRoute {
		return guard.CheckRoute(n.assigned.plan.Guard, hostRoute(last, "edge"))
	}
	sent := func(last byte, d sendState, at wanted.Instant) *ribEntry {
		e := newRIBEntry(of(last), &n.assigned.router)
		e.announcement.state.Store(d)
		e.announcement.sentAt.Store(int64(at))
		return e
	}
	announced := func(last byte, d sendState, at wanted.Instant) *announcement { return &sent(last, d, at).announcement }
	load := func(last byte, d sendState, at wanted.Instant) *ribEntry {
		e := sent(last, d, at)
		n.rib.table[e.checked.Route.Key] = e
		return e
	}
	n.peer.state, n.peer.since = wanted.SessionEstablished, 20*second
	n.peer.established, n.peer.families = true, []flowspec.Family{flowspec.IPv4}
	n.peer.lastError, n.peer.lastErrorAt = "the connection broke", 10*second
	n.counters = peerCounters{announced: 9, withdrawn: 8, resets: 7}
	n.rib.settledRevision, n.rib.confirm.revision = 4, 5
	// Hosts 1 and 6 are sent, 2 waits in the outbox, 3 and 4 are queued, and 5 is over budget. The
	// first argument of load is the last octet of the host, and the third is when it was sent.
	load(1, announceSent, 30*second)
	load(2, announceQueued, 0)
	n.rib.toAnnounce = urgencyQueueOf(of(3), of(4))
	n.rib.outdated = []*ribEntry{load(4, announceSent, 31*second)} // with an earlier action
	n.rib.budget.FamilyBudgetFor(flowspec.IPv4).Excluded = urgencyQueueOf(of(5))
	load(6, announceSent, 32*second)
	// Host 7 is refused, but its withdrawal has not been written yet. Host 8 has expired and is
	// withdrawn. The worker has not processed host 9.
	n.rib.withdrawing[of(7).Route.Key] = announced(7, withdrawQueued, 33*second)
	n.rib.withdrawing[of(8).Route.Key] = announced(8, withdrawSent, 34*second)
	// Hosts 20 to 23 are no longer desired: 20 waits for its replacement, 21 is being withdrawn, 22
	// is withdrawn, and the worker has not noticed 23 yet.
	n.rib.obsolete = []*ribEntry{load(20, announceSent, 35*second)}
	n.rib.withdrawing[of(21).Route.Key] = announced(21, withdrawQueued, 36*second)
	n.rib.withdrawing[of(22).Route.Key] = announced(22, withdrawSent, 37*second)
	load(23, announceSent, 38*second)

	at := func(elapsed int64) time.Time { return time.Unix(940+elapsed, 0) } // the elapsed clock is at 60 s
	row := func(last byte, state wanted.RouteState, since int64) wanted.RouteStatus {
		r := wanted.RouteStatus{Key: hostRoute(last).Key, State: state}
		if since > 0 {
			r.Since = at(since)
		}
		return r
	}
	refused := row(7, wanted.RouteWithdrawing, 33)
	refused.Refusal, refused.Detail = wanted.RefusedProtected, "destination 10.0.0.7/32 overlaps a protected prefix"
	router := w.Routers[0]
	router.Password = ""
	// Hosts 1 to 9 and the IPv6 route are desired; host 200 belongs to another group. The
	// withdrawing routes are those of hosts 7, 20, 21 and 23.
	want := wanted.Status{
		Revision: 5, Settled: 4, At: 60 * second, LeaseUntil: 100 * second,
		Sessions: []wanted.SessionStatus{{
			Router: router, State: wanted.SessionEstablished, Since: at(20), Families: []flowspec.Family{flowspec.IPv4}, Settled: 4,
			Wanted: 10, Sent: 2, Queued: 5, Withdrawing: 4, OverBudget: 1, Expired: 1, Heard: 8,
			Announced: 9, Withdrawn: 8, Resets: 7, LastError: "the connection broke", LastErrorAt: at(10),
			Routes: []wanted.RouteStatus{
				row(1, wanted.RouteSent, 30), row(2, wanted.RouteSending, 0), row(3, wanted.RouteQueued, 0), row(4, wanted.RouteQueued, 31),
				row(5, wanted.RouteOverBudget, 0), row(6, wanted.RouteSent, 32), refused, row(8, wanted.RouteExpired, 0),
				row(9, wanted.RouteQueued, 0), row(20, wanted.RouteSuperseded, 35), row(21, wanted.RouteWithdrawing, 36),
				row(23, wanted.RouteSuperseded, 38),
				{Key: six.Key(), State: wanted.RouteNoFamily},
			},
		}},
	}
	same := cmpopts.EquateComparable(netip.Addr{})
	if diff := cmp.Diff(want, s.Status(), same); diff != "" {
		t.Errorf("status (-want +got):\n%s", diff)
	}
	if w.Routers[0].Password == "" {
		t.Error("Status() cleared the password in the Set, want the Set unchanged")
	}
	// Announced lists the routes that the router may currently hold.
	var heard []flowspec.Key
	for _, r := range want.Sessions[0].Routes {
		if r.Heard() {
			heard = append(heard, r.Key)
		}
	}
	if diff := cmp.Diff(heard, slices.Sorted(slices.Values(s.Announced()))); diff != "" {
		t.Errorf("keys from Announced() (-want +got):\n%s", diff)
	}

	// The pages of a paginated report add up to the same list, including the routes that are no
	// longer desired.
	var parts []wanted.RouteStatus
	for p := (wanted.Part{Most: 3}); ; {
		st := s.Report(p)
		parts = append(parts, st.Sessions[0].Routes...)
		if st.Sessions[0].Wanted != 10 || st.Sessions[0].Withdrawing != 4 {
			t.Errorf("page after %s: session = %+v, want Wanted = 10 and Withdrawing = 4", p.After, st.Sessions[0])
		}
		if p.After = st.Cut; p.After == "" {
			break
		}
	}
	if diff := cmp.Diff(want.Sessions[0].Routes, parts, same); diff != "" {
		t.Errorf("routes of all report pages together (-want +got):\n%s", diff)
	}
	// A report can be limited to certain keys, or to the routes of one router.
	few := wanted.AllRoutes()
	few.Keys = []flowspec.Key{hostRoute(2).Key, hostRoute(20).Key, hostRoute(99).Key}
	if diff := cmp.Diff([]wanted.RouteStatus{row(2, wanted.RouteSending, 0), row(20, wanted.RouteSuperseded, 35)}, s.Report(few).Sessions[0].Routes, same); diff != "" {
		t.Errorf("routes of two keys (-want +got):\n%s", diff)
	}
	few.Router = "r2"
	if got := s.Report(few).Sessions[0]; got.Routes != nil || got.Wanted != 10 {
		t.Errorf("Report for the routes of r2: session r1 = %+v, want no Routes and Wanted = 10", got)
	}

	// The router is now paced, and the refused route is no longer announced.
	n.rib.pace.rate = 10
	clear(n.rib.withdrawing)
	want.Sessions[0].Routes[2].State, want.Sessions[0].Routes[3].State = wanted.RoutePaced, wanted.RoutePaced
	want.Sessions[0].Routes[6].State, want.Sessions[0].Routes[6].Since = wanted.RouteRefused, time.Time{}
	want.Sessions[0].Routes = append(want.Sessions[0].Routes[:10:10], want.Sessions[0].Routes[11:]...)
	want.Sessions[0].Withdrawing, want.Sessions[0].Refused, want.Sessions[0].Heard = 2, 1, 6
	if diff := cmp.Diff(want, s.Status(), same); diff != "" {
		t.Errorf("status of a paced router (-want +got):\n%s", diff)
	}

	// Without a session nothing is announced, so the routes that are no longer desired disappear
	// from the status.
	n.peer.established, n.peer.state, n.peer.families = false, wanted.SessionConnecting, nil
	got := s.Status().Sessions[0]
	for _, r := range got.Routes {
		expect := wanted.RouteNoSession
		switch r.Key {
		case hostRoute(5).Key:
			expect = wanted.RouteOverBudget
		case hostRoute(7).Key:
			expect = wanted.RouteRefused
		case hostRoute(8).Key:
			expect = wanted.RouteExpired
		}
		if r.State != expect {
			t.Errorf("route %s without a session is %s, want %s", r.Key, r.State, expect)
		}
	}
	if len(got.Routes) != 10 || got.Wanted != 10 || got.Queued != 7 || got.Sent+got.Withdrawing != 0 {
		t.Errorf("without a session: status = %+v, want 10 routes, Wanted = 10, Queued = 7, and none sent or being withdrawn", got)
	}
}

// TestRouteCountsAreCachedOnlyWhenSettled checks that the route counts of a status report are
// cached only once no update is queued, and that the cached counts are not used after the session
// goes down.
func TestRouteCountsAreCachedOnlyWhenSettled(t *testing.T) {
	w := &wanted.Set{
		Revision: 1, LeaseUntil: 1 << 62, Official: prefixes("10.0.0.0/8"), Routes: []*wanted.Route{hostRoute(1, "edge"), hostRoute(2, "edge")},
		Routers: []wanted.Router{{Name: "r1", Group: "edge", Carries: wanted.FlowSpec, IPv4: true}},
	}
	s, n := newSpeakerWithWorker(t, w, 60)
	n.peer.state, n.peer.established, n.peer.families = wanted.SessionEstablished, true, []flowspec.Family{flowspec.IPv4}
	load := func(last byte, d sendState) *announcement {
		j := guard.CheckRoute(n.assigned.plan.Guard, hostRoute(last, "edge"))
		e := newRIBEntry(j, &n.assigned.router)
		e.announcement.state.Store(d)
		e.announcement.sentAt.Store(30)
		n.rib.table[j.Route.Key] = e
		n.counters.announced++
		return &e.announcement
	}
	numbers := func() [3]int {
		out := s.Report(wanted.Part{}).Sessions[0]
		return [3]int{out.Wanted, out.Sent, out.Queued}
	}
	load(1, announceSent)
	second := load(2, announceQueued)
	if got := numbers(); got != [3]int{2, 1, 1} || n.countCache != nil {
		t.Errorf("with a queued route: [Wanted Sent Queued] = %v, cached = %t; want [2 1 1], false", got, n.countCache != nil)
	}
	second.state.Store(announceSent)
	for range 2 {
		if got := numbers(); got != [3]int{2, 2, 0} || n.countCache == nil {
			t.Errorf("with all routes sent: [Wanted Sent Queued] = %v, cached = %t; want [2 2 0], true", got, n.countCache != nil)
		}
	}
	n.peer.state, n.peer.established, n.peer.since = wanted.SessionConnecting, false, 61
	if got := numbers(); got != [3]int{2, 0, 2} {
		t.Errorf("without a session: [Wanted Sent Queued] = %v, want [2 0 2]", got)
	}
}

// TestStatusShowsIdleRoutersBeforeRun checks that routers are reported as idle until Run has loaded
// the Set, and that the status is empty before the first Set.
func TestStatusShowsIdleRoutersBeforeRun(t *testing.T) {
	w := &wanted.Set{Revision: 5, Routers: []wanted.Router{{Name: "b", Password: "x"}, {Name: "a"}}}
	s, _ := newSpeakerWithWorker(t, w, 1)
	clear(s.workers)
	s.currentPlan = nil
	want := []wanted.SessionStatus{
		{Router: wanted.Router{Name: "a"}, State: wanted.SessionIdle}, {Router: wanted.Router{Name: "b"}, State: wanted.SessionIdle},
	}
	if diff := cmp.Diff(want, s.Status().Sessions, cmpopts.EquateComparable(netip.Addr{})); diff != "" {
		t.Errorf("sessions (-want +got):\n%s", diff)
	}
	s.latestSet = nil
	if diff := cmp.Diff(wanted.Status{At: 1}, s.Status()); diff != "" {
		t.Errorf("status before the first Set (-want +got):\n%s", diff)
	}
}

// TestRouteExpiryAffectsOnlyItsOwnGroup checks that when several groups have routes with the same
// key, the expiry of one route affects only its own group.
func TestRouteExpiryAffectsOnlyItsOwnGroup(t *testing.T) {
	edge, core := hostRoute(1, "edge"), hostRoute(1, "core", "transit")
	edge.NotAfter = 10
	w := &wanted.Set{
		Revision: 1, LeaseUntil: 1 << 62, Official: prefixes("10.0.0.0/8"),
		Routes: []*wanted.Route{edge, core}, Routers: []wanted.Router{{Name: "r1"}},
	}
	// The clock is at 20, so the route of group edge has expired.
	_, n := newSpeakerWithWorker(t, w, 20)
	p := n.assigned.plan
	if len(p.Routes) != 1 || p.Routes[0].Route.Groups[0] != "core" {
		t.Errorf("plan has %d routes, want only the route of group core", len(p.Routes))
	}
	for group, want := range map[string]bool{"edge": true, "core": false, "transit": false, "other": false} {
		if got := p.MustWithdrawNow(edge.Key, group); got != want {
			t.Errorf("mustWithdrawNow(key, %q) = %t, want %t", group, got, want)
		}
	}
}
