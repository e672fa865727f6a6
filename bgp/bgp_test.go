package bgp_test

import (
	"context"
	"flag"
	"fmt"
	"log/slog"
	"maps"
	"net/netip"
	"os"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tidegate/tidegate/bgp"
	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/receiver"
	"github.com/tidegate/tidegate/bgp/wanted"
)

// clock is a monotonic clock that runs in real time and can also be moved forward.
type clock struct {
	start time.Time
	skip  atomic.Int64
}

func newClock() *clock { return &clock{start: time.Now()} }

func (c *clock) now() wanted.Instant {
	return wanted.Instant(time.Since(c.start)) + wanted.Instant(c.skip.Load()) + 1
}

func (c *clock) in(d time.Duration) wanted.Instant { return c.now() + wanted.Instant(d) }

// advance moves the clock forward by d.
func (c *clock) advance(d time.Duration) { c.skip.Add(int64(d)) }

const ourASN = 65001

// waitTimeout ends tests that hang. It is far longer than a passing test needs, even on a busy
// machine.
const waitTimeout = 2 * time.Minute

// testSpeaker is a Speaker under test, with its clock and the functions that start and stop it.
type testSpeaker struct {
	*bgp.Speaker
	t        testing.TB
	clock    *clock
	startRun func() // starts the speaker
	stop     func() // stops the speaker and waits for Run to return
}

// startSpeaker creates and runs a speaker. It does not mark the test as parallel.
func startSpeaker(t testing.TB, change ...func(*bgp.Config, *bgp.Deps)) *testSpeaker {
	t.Helper()
	b := newSpeaker(t, change...)
	b.startRun()
	return b
}

// TestMain lets up to 32 tests run in parallel, because they mostly wait for routers and use little
// CPU.
func TestMain(m *testing.M) {
	if err := flag.Set("test.parallel", "32"); err != nil {
		panic(err)
	}
	m.Run()
}

// startParallelSpeaker marks t as parallel, and then creates and runs a speaker.
func startParallelSpeaker(t *testing.T, change ...func(*bgp.Config, *bgp.Deps)) *testSpeaker {
	t.Helper()
	t.Parallel()
	return startSpeaker(t, change...)
}

// newSpeaker creates a speaker without running it.
func newSpeaker(t testing.TB, change ...func(*bgp.Config, *bgp.Deps)) *testSpeaker {
	t.Helper()
	c := newClock()
	cfg := bgp.Config{ASN: ourASN, RouterID: netip.MustParseAddr("192.0.2.101"), LocalAddress: netip.MustParseAddr("127.0.0.1")}
	deps := bgp.Deps{Elapsed: c.now}
	if os.Getenv("TIDEGATE_TEST_LOG") != "" {
		deps.Logger = slog.New(slog.NewTextHandler(os.Stderr, nil))
	}
	for _, f := range change {
		f(&cfg, &deps)
	}
	s, err := bgp.New(cfg, deps)
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error, 1)
	b := &testSpeaker{Speaker: s, t: t, clock: c}
	running := false
	b.startRun = func() {
		running = true
		go func() { done <- s.Run(ctx) }()
	}
	b.stop = func() {
		cancel()
		if !running {
			return
		}
		running = false
		select {
		case err := <-done:
			if err != nil {
				t.Errorf("Run: %v", err)
			}
		case <-time.After(waitTimeout):
			t.Errorf("Run did not return within %s after cancellation", waitTimeout)
		}
	}
	t.Cleanup(b.stop)
	return b
}

// session returns the status of the session with the named router.
func (b *testSpeaker) session(name string) wanted.SessionStatus {
	b.t.Helper()
	st := b.Status()
	i := slices.IndexFunc(st.Sessions, func(s wanted.SessionStatus) bool { return s.Router.Name == name })
	if i < 0 {
		b.t.Fatalf("status has no session with %q", name)
	}
	return st.Sessions[i]
}

// states returns the state of each route at the named router.
func (b *testSpeaker) states(name string) map[flowspec.Key]wanted.RouteState {
	b.t.Helper()
	out := make(map[flowspec.Key]wanted.RouteState)
	for _, r := range b.session(name).Routes {
		out[r.Key] = r.State
	}
	return out
}

// waitStates waits until the states of the routes at the named router equal want.
func (b *testSpeaker) waitStates(name string, want map[flowspec.Key]wanted.RouteState) {
	b.t.Helper()
	waitStatus(b.t, b, fmt.Sprintf("routes at %s: %v", name, want), func() bool { return maps.Equal(b.states(name), want) })
}

func (b *testSpeaker) set(w wanted.Set) {
	b.t.Helper()
	if err := b.Set(context.Background(), w); err != nil {
		b.t.Fatal(err)
	}
}

// startFakeSpeaker runs a speaker that connects to fake routers. It must be called on the fake
// clock.
func startFakeSpeaker(t *testing.T, routers ...*bgp.FakeRouter) *testSpeaker {
	t.Helper()
	return startSpeaker(t, func(c *bgp.Config, _ *bgp.Deps) { c.ConnectTo(routers...) })
}

// checkKeysAfter lets the time d pass on the fake clock, and checks that r then has exactly the
// given keys.
func checkKeysAfter(t *testing.T, d time.Duration, r *bgp.FakeRouter, keys ...flowspec.Key) {
	t.Helper()
	time.Sleep(d)
	synctest.Wait()
	if got, want := r.Keys(), slices.Sorted(slices.Values(keys)); !slices.Equal(got, want) {
		t.Fatalf("after %s: router %s has the rules %v, want %v", d, r.Name, got, want)
	}
}

// startRouter starts an in-process BGP router that records the routes that it receives.
func startRouter(t testing.TB, change ...func(*receiver.Config)) *receiver.Router {
	t.Helper()
	cfg := receiver.Config{ASN: 65010, RouterID: netip.MustParseAddr("192.0.2.1")}
	for _, f := range change {
		f(&cfg)
	}
	r, err := receiver.NewRouter(cfg)
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error, 1)
	go func() { done <- r.Run(ctx) }()
	t.Cleanup(func() {
		cancel()
		if err := <-done; err != nil {
			t.Errorf("the test router failed: %v", err)
		}
	})
	return r
}

// routerConfig returns the entry for r in a Set.
func routerConfig(name string, r *receiver.Router, change ...func(*wanted.Router)) wanted.Router {
	w := wanted.Router{
		Name: name, Address: r.Addr().Addr(), Port: r.Addr().Port(), ASN: 65010, Group: "edge", Carries: wanted.FlowSpec,
		IPv4: true, IPv6: true, MaxRoutes: 100_000,
	}
	for _, f := range change {
		f(&w)
	}
	return w
}

// discard returns a FlowSpec route that discards all traffic to dst.
func discard(t testing.TB, dst string) *wanted.Route {
	t.Helper()
	return route(netip.MustParsePrefix(dst), flowspec.Discard())
}

func route(p netip.Prefix, a flowspec.Action) *wanted.Route {
	f := flowspec.IPv6
	if p.Addr().Is4() {
		f = flowspec.IPv4
	}
	m := flowspec.Match{Family: f, Components: []flowspec.Component{flowspec.Destination(p)}}
	return &wanted.Route{
		Kind: wanted.FlowSpec, Rule: flowspec.Rule{Match: m, Actions: []flowspec.Action{a}}, Key: m.Key(),
		MED: 1<<32 - 2, NotAfter: 1 << 62, Groups: []string{"edge"},
	}
}

// hosts returns n discard routes for consecutive host addresses, starting at 10.0.0.0.
func hosts(n int) []*wanted.Route {
	out := make([]*wanted.Route, n)
	for i := range out {
		a := netip.AddrFrom4([4]byte{10, byte(i >> 16), byte(i >> 8), byte(i)})
		out[i] = route(netip.PrefixFrom(a, 32), flowspec.Discard())
	}
	return out
}

// baseSet returns a Set with the given routers, the official prefixes of these tests, and no
// routes.
func baseSet(revision uint64, routers ...wanted.Router) wanted.Set {
	return wanted.Set{
		Revision: revision, LeaseUntil: 1 << 62, Routers: routers,
		Official: []netip.Prefix{
			netip.MustParsePrefix("10.0.0.0/8"), netip.MustParsePrefix("203.0.113.0/24"),
			netip.MustParsePrefix("198.51.100.0/24"), netip.MustParsePrefix("2001:db8::/32"),
		},
	}
}

func timeoutContext(t testing.TB, d time.Duration) context.Context {
	t.Helper()
	ctx, cancel := context.WithTimeoutCause(context.Background(), d, fmt.Errorf("%s: not within %s", t.Name(), d))
	t.Cleanup(cancel)
	return ctx
}

// waitRoutes waits until the table of r satisfies cond, and fails the test after waitTimeout.
func waitRoutes(t testing.TB, r *receiver.Router, what string, cond func(receiver.Table) bool) {
	t.Helper()
	if err := r.WaitRoutes(timeoutContext(t, waitTimeout), cond); err != nil {
		t.Fatalf("waiting for %s: %v; the router has %d keys", what, err, r.Table().Len())
	}
}

// waitSessionDown waits until the router's session with the given number, counted from 1, has
// ended. Waiting for an empty table would be racy, because the next session may already have
// restored the rules.
func waitSessionDown(t testing.TB, r *receiver.Router, number int) {
	t.Helper()
	if err := r.Wait(timeoutContext(t, waitTimeout), func(_ receiver.Table, s []receiver.Session) bool { return !s[number-1].Down.IsZero() }); err != nil {
		t.Fatalf("waiting for the end of session %d: %v", number, err)
	}
}

// has returns a condition that is true if a table contains exactly the given keys.
func has(keys ...flowspec.Key) func(receiver.Table) bool {
	return func(t receiver.Table) bool {
		for _, k := range keys {
			if !t.Has(k) {
				return false
			}
		}
		return t.Len() == len(keys)
	}
}

func keysOf(routes ...*wanted.Route) []flowspec.Key {
	out := make([]flowspec.Key, len(routes))
	for i := range routes {
		out[i] = routes[i].Key
	}
	return out
}

// TestAnnounceAndWithdraw checks that a router receives the IPv4 and IPv6 rules of a Set, and that
// each rule is withdrawn when a later Set omits it.
func TestAnnounceAndWithdraw(t *testing.T) {
	r := startRouter(t)
	b := startParallelSpeaker(t)
	w := baseSet(1, routerConfig("r1", r))
	w.Routes = []*wanted.Route{discard(t, "203.0.113.0/25"), discard(t, "2001:db8:1::/48")}
	b.set(w)
	waitRoutes(t, r, "two rules", has(keysOf(w.Routes...)...))

	w.Revision, w.Routes = 2, w.Routes[:1]
	b.set(w)
	waitRoutes(t, r, "one rule", has(keysOf(w.Routes...)...))

	b.set(baseSet(3, routerConfig("r1", r)))
	waitRoutes(t, r, "an empty set", has())
}
