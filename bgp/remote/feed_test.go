package remote

import (
	"context"
	"errors"
	"log/slog"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/internal/testing/faketime"
	speakerv1 "github.com/tidegate/tidegate/proto/tidegate/speaker/v1"
)

// slowAnnouncer blocks each Report that lists routes until unblock is closed.
type slowAnnouncer struct {
	fakeAnnouncer
	unblock chan struct{}
	lists   atomic.Int32
}

func (s *slowAnnouncer) Report(p wanted.Part) wanted.Status {
	if p.Most > 0 {
		s.lists.Add(1)
		<-s.unblock
	}
	return wanted.Status{}
}

// TestFeedBuildsOneRouteListAtATime checks that while Report builds a route list, a second request
// for one times out without starting, and a request for a summary does not wait.
func TestFeedBuildsOneRouteListAtATime(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		a := &slowAnnouncer{unblock: make(chan struct{})}
		f := NewFeed(FeedDeps{Announcer: a})
		ask := func(p wanted.Part) error {
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			_, err := f.Report(ctx, &speakerv1.ReportRequest{Part: packPart(p)})
			return err
		}
		first := make(chan error)
		go func() { first <- ask(wanted.AllRoutes()) }()
		synctest.Wait()
		if err := ask(wanted.AllRoutes()); err == nil {
			t.Error("second request for a route list succeeded while the first was running, want a timeout")
		}
		if err := ask(wanted.Part{}); err != nil {
			t.Errorf("request for a summary = %v, want nil", err)
		}
		close(a.unblock)
		if err := <-first; err != nil || a.lists.Load() != 1 {
			t.Errorf("%d route lists were built and the first request returned %v, want 1 and nil", a.lists.Load(), err)
		}
	})
}

// fakeAnnouncer records the sets that it receives. Like bgp.Speaker, it rejects a set with an older
// revision.
type fakeAnnouncer struct {
	mu   sync.Mutex
	sets []wanted.Set
	out  *wanted.Out
}

func (f *fakeAnnouncer) Set(_ context.Context, w wanted.Set) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	if n := len(f.sets); n > 0 && w.Revision < f.sets[n-1].Revision {
		return errors.New("rule set is older than the current one")
	}
	f.sets = append(f.sets, w)
	return nil
}

func (f *fakeAnnouncer) Report(wanted.Part) wanted.Status {
	f.mu.Lock()
	defer f.mu.Unlock()
	st := wanted.Status{At: 5, Out: f.out}
	if n := len(f.sets); n > 0 {
		st.Revision = f.sets[n-1].Revision
	}
	return st
}

func (f *fakeAnnouncer) OwnQuarantined() []wanted.Withheld { return nil }

func (f *fakeAnnouncer) Announced() []flowspec.Key { return nil }

func (f *fakeAnnouncer) Out() (wanted.Out, bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.out == nil {
		return wanted.Out{}, false
	}
	return *f.out, true
}

func (f *fakeAnnouncer) StayOut(o wanted.Out) (wanted.Out, bool) { return o, false }
func (f *fakeAnnouncer) Resume() (wanted.Out, bool, error)       { return wanted.Out{}, false, nil }

func (f *fakeAnnouncer) newest() wanted.Set {
	f.mu.Lock()
	defer f.mu.Unlock()
	if len(f.sets) == 0 {
		return wanted.Set{}
	}
	return f.sets[len(f.sets)-1]
}

func (f *fakeAnnouncer) count() int {
	f.mu.Lock()
	defer f.mu.Unlock()
	return len(f.sets)
}

// speakerServer simulates a speaker process that serves a Feed on a socket.
type speakerServer struct {
	*fakeAnnouncer
	stop func()
}

// startSpeakerServer starts a speakerServer at path, whose announcer already has the restored sets.
func startSpeakerServer(t *testing.T, path string, restored ...wanted.Set) *speakerServer {
	t.Helper()
	a := &fakeAnnouncer{sets: restored}
	ctx, cancel := context.WithCancel(context.Background())
	feed := NewFeed(FeedDeps{
		Announcer: a, Log: slog.New(slog.DiscardHandler), Version: "test",
		Revision: func() uint64 { return a.newest().Revision },
		Metrics:  func() ([][]byte, error) { return [][]byte{[]byte("m")}, nil },
		Shutdown: cancel,
	})
	l, err := Listen(path)
	if err != nil {
		t.Fatal(err)
	}
	var wg sync.WaitGroup
	wg.Go(func() {
		if err := New(Config{Node: "n1"}, a, feed, slog.New(slog.DiscardHandler)).Serve(ctx, l); err != nil {
			t.Error(err)
		}
	})
	f := &speakerServer{fakeAnnouncer: a, stop: func() {
		cancel()
		wg.Wait()
	}}
	t.Cleanup(f.stop)
	return f
}

func socketPath(t *testing.T) string {
	t.Helper()
	dir, err := os.MkdirTemp("", "feed") //nolint:usetesting // t.TempDir is too long for a socket
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(dir) }) //nolint:errcheck // it is a temporary one
	return filepath.Join(dir, SocketName)
}

func newProxy(t *testing.T, path string) *Proxy {
	t.Helper()
	p, err := NewProxy(path, slog.New(slog.DiscardHandler), nil)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { p.Close() })
	return p
}

// waitUntil polls cond until it is true, and fails the test after a minute.
func waitUntil(t *testing.T, what string, cond func() bool) {
	t.Helper()
	tick := time.NewTicker(5 * time.Millisecond)
	defer tick.Stop()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	for !cond() {
		select {
		case <-tick.C:
		case <-ctx.Done():
			t.Fatalf("timed out after a minute waiting until %s", what)
		}
	}
}

// TestProxyDeliversSetsAndResyncsSpeaker checks that sets arrive unchanged, whether they are sent
// in full or as a change, that the Proxy reports the speaker's status, and that it sends the
// current set to a restarted speaker.
func TestProxyDeliversSetsAndResyncsSpeaker(t *testing.T) {
	path := socketPath(t)
	one := startSpeakerServer(t, path)
	p := newProxy(t, path)
	if err := p.Set(t.Context(), wanted.Set{}); err == nil || one.count() > 0 {
		t.Errorf("Set(zero Set) = %v and the speaker has %d sets, want an error and 0", err, one.count())
	}
	set := wanted.Set{Revision: 1, LeaseUntil: 1 << 40, Routers: []wanted.Router{{Name: "r", Password: "s3cret"}}, Protected: []netip.Prefix{netip.MustParsePrefix("192.0.2.0/24")}}
	for i := range 2500 {
		set.Routes = append(set.Routes, hostRoute(2*i, 1))
	}
	// tell sends the current set through p, and checks that the speaker has received it unchanged.
	tell := func(to *speakerServer) {
		t.Helper()
		if err := p.Set(t.Context(), set); err != nil {
			t.Fatal(err)
		}
		if diff := cmp.Diff(set, to.newest(), cmpOptions()...); diff != "" {
			t.Fatalf("set received by the speaker (-want +got):\n%s", diff)
		}
	}
	tell(one)
	// An added route is sent as a change, so the speaker keeps its other routes.
	first := one.newest().Routes[0]
	set.Revision, set.Routes = 2, append(slices.Clone(set.Routes), hostRoute(9001, 1))
	tell(one)
	if one.newest().Routes[0] != first {
		t.Error("after adding one route, the speaker has a new copy of an unchanged route, want the same pointer")
	}
	// A second Proxy does not know the previous set, so it sends the full set.
	q := newProxy(t, path)
	set.Revision = 3
	if err := q.Set(t.Context(), set); err != nil {
		t.Fatal(err)
	}
	set.Revision, set.LeaseUntil = 4, 1<<41
	tell(one) // the base of p's change no longer matches, so p sends the full set
	// The speaker's rejection of an older set reaches the caller, and the next set still arrives.
	old := set
	old.Revision = 2
	if err := p.Set(t.Context(), old); err == nil || !strings.Contains(err.Error(), "older than the current one") {
		t.Errorf("Set(older revision) = %v, want an error containing %q", err, "older than the current one")
	}
	tell(one)

	// A running Proxy polls the speaker, and reports its drain request, status and metrics.
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan error, 1)
	go func() { done <- p.Run(ctx) }()
	waitUntil(t, "the speaker answers", func() bool { return p.Lost() == "" })
	one.mu.Lock()
	one.out = &wanted.Out{By: "root", Reason: "x"}
	one.mu.Unlock()
	waitUntil(t, "the proxy reports the drain", func() bool { o, out := p.Out(); return out && o.Reason == "x" })
	if st := p.Report(wanted.Part{}); st.Revision != 4 || st.Lost != "" || st.Out == nil {
		t.Errorf("Report() = %+v, want revision 4, an empty Lost and a drain request", st)
	}
	if m, err := p.Metrics(t.Context()); err != nil || len(m) != 1 {
		t.Errorf("Metrics() = %q, %v; want one entry, nil", m, err)
	}
	// A stopped speaker is reported as lost.
	one.stop()
	waitUntil(t, "the proxy reports the speaker as lost", func() bool { return strings.Contains(p.Lost(), "does not respond") })
	if st := p.Report(wanted.Part{}); !strings.Contains(st.Lost, "does not respond") {
		t.Errorf("Report() after the speaker stopped = %+v, want Lost to contain %q", st, "does not respond")
	}
	// A speaker that restarts with its saved set accepts the next set.
	two := startSpeakerServer(t, path, set)
	set.Revision, set.Routes = 5, set.Routes[1:]
	tell(two)
	// A speaker that restarts empty gets the current set without a call of Set.
	two.stop()
	three := startSpeakerServer(t, path)
	waitUntil(t, "the empty speaker has received the set", func() bool { return three.newest().Revision == 5 })
	if diff := cmp.Diff(set, three.newest(), cmpOptions()...); diff != "" {
		t.Errorf("set after the speaker's restart (-want +got):\n%s", diff)
	}
	if err := p.Shutdown(t.Context()); err != nil {
		t.Logf("the answer to a shutdown may get lost: %v", err)
	}
	waitUntil(t, "the speaker has shut down", func() bool { return p.Lost() != "" })
	cancel()
	if err := <-done; err != nil {
		t.Error(err)
	}
}

// BenchmarkProxySet measures the round trip of a set with one changed route among 10,000. Both ends
// of the socket are in this process.
func BenchmarkProxySet(b *testing.B) {
	path := filepath.Join(b.TempDir(), "s")
	a := &fakeAnnouncer{}
	feed := NewFeed(FeedDeps{Announcer: a, Log: slog.New(slog.DiscardHandler)})
	l, err := Listen(path)
	if err != nil {
		b.Fatal(err)
	}
	ctx, cancel := context.WithCancel(b.Context())
	ended := make(chan error, 1)
	go func() { ended <- New(Config{Node: "n1"}, a, feed, slog.New(slog.DiscardHandler)).Serve(ctx, l) }()
	p, err := NewProxy(path, slog.New(slog.DiscardHandler), nil)
	if err != nil {
		b.Fatal(err)
	}
	set := wanted.Set{Revision: 1}
	for i := range 10_000 {
		set.Routes = append(set.Routes, hostRoute(i, 1))
	}
	for b.Loop() {
		set.Routes = slices.Clone(set.Routes)
		set.Routes[5000] = hostRoute(5000, uint32(set.Revision))
		set.Revision++
		if err := p.Set(b.Context(), set); err != nil {
			b.Fatal(err)
		}
	}
	if err := p.Close(); err != nil {
		b.Error(err)
	}
	cancel()
	if err := <-ended; err != nil {
		b.Error(err)
	}
}

// BenchmarkPollSpeaker measures the round trip of one status poll from a Proxy to a speaker in the
// same process.
func BenchmarkPollSpeaker(b *testing.B) {
	path := filepath.Join(b.TempDir(), "s")
	feed := NewFeed(FeedDeps{Announcer: &fakeAnnouncer{}, Log: slog.New(slog.DiscardHandler)})
	l, err := Listen(path)
	if err != nil {
		b.Fatal(err)
	}
	ctx, cancel := context.WithCancel(b.Context())
	ended := make(chan error, 1)
	go func() {
		ended <- New(Config{Node: "n1"}, &fakeAnnouncer{}, feed, slog.New(slog.DiscardHandler)).Serve(ctx, l)
	}()
	p, err := NewProxy(path, slog.New(slog.DiscardHandler), nil)
	if err != nil {
		b.Fatal(err)
	}
	for b.Loop() {
		if _, err := p.pollSpeaker(b.Context()); err != nil {
			b.Fatal(err)
		}
	}
	p.Close()
	cancel()
	<-ended
}

// TestOnlyLastingFailuresAreLoggedPeriodically checks that a short failure, such as during a
// speaker's start, is not logged, and that a lasting failure is logged every ten seconds.
func TestOnlyLastingFailuresAreLoggedPeriodically(t *testing.T) {
	gone := errors.New("there is no such socket")
	for _, row := range []struct {
		name string
		fail func(second int) error
		want []int // the seconds in which it is logged
	}{
		// A failure is logged once it has lasted two seconds, and at most every ten seconds.
		{"speaker is starting", func(s int) error { return map[bool]error{s < 2: gone}[true] }, nil},
		{"speaker stays down", func(int) error { return gone }, []int{2, 12, 22}},
		{"speaker responds every fifth second", func(s int) error { return map[bool]error{s%5 != 0: gone}[true] }, []int{3, 13, 23}},
	} {
		var c failureLogThrottle
		var got []int
		for s, start := 0, time.Now(); s < 25; s++ {
			if c.shouldLog(row.fail(s), start.Add(time.Duration(s)*time.Second)) {
				got = append(got, s)
			}
		}
		if !slices.Equal(got, row.want) {
			t.Errorf("%s: logged in seconds %v, want %v", row.name, got, row.want)
		}
	}
}

// TestStaleSetIsNotSentAgain checks that a Proxy sends its set to a restarted speaker only if the
// set is known to be current. A speaker that restarts without its file may have withdrawn rules
// that a partitioned controller still has.
func TestStaleSetIsNotSentAgain(t *testing.T) {
	path, current := socketPath(t), false
	one, p := startSpeakerServer(t, path), newProxy(t, path)
	p.isCurrent = func(uint64) bool { return current }
	set := wanted.Set{Revision: 5, Routes: []*wanted.Route{hostRoute(1, 1)}}
	if err := errors.Join(p.Set(t.Context(), set), p.Ping(t.Context())); err != nil || one.count() != 1 {
		t.Fatalf("first speaker received %d sets, error %v; want 1, nil", one.count(), err)
	}
	one.stop()
	two := startSpeakerServer(t, path)
	waitUntil(t, "the new speaker answers", func() bool { return p.syncSpeaker(t.Context()) == nil })
	if err := p.Set(t.Context(), set); err != nil || two.count() != 0 {
		t.Errorf("while the set is stale: speaker received %d sets, error %v; want 0, nil", two.count(), err)
	}
	current = true
	if err := p.syncSpeaker(t.Context()); err != nil || two.count() != 1 {
		t.Errorf("once the set is current: speaker received %d sets, error %v; want 1, nil", two.count(), err)
	}
}
