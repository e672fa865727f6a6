package collector

import (
	"context"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tidegate/tidegate/api/auth"
	"github.com/tidegate/tidegate/api/auth/pki"
	"github.com/tidegate/tidegate/internal/flow"
	"github.com/tidegate/tidegate/internal/lab/sim"
	"github.com/tidegate/tidegate/internal/lib/tunnel"
)

// collectorWithFlow returns a collector with one flow in the second before its clock's time, and a
// query for that flow.
func collectorWithFlow(t *testing.T, id string, at time.Time) (*testCollector, flow.SampleQuery) {
	t.Helper()
	b := newTestCollector(t, t.TempDir(), at)
	b.cfg.ID = id
	b.sendV5(100, sim.Flow{Source: web, Destination: server, Packets: 1, Bytes: 100})
	b.advanceTo(at.Add(time.Second))
	return b, flow.SampleQuery{From: at.Add(-time.Minute), To: b.clock, Targets: []netip.Prefix{netip.PrefixFrom(server, 32)}, Limit: 10}
}

// attach connects a collector to a pool. It returns when the pool has the collector or has refused it.
func attach(t *testing.T, p *Pool, b *testCollector, keys *auth.Keys) error {
	t.Helper()
	atNode, atCollector := net.Pipe()
	l := tunnel.NewListener()
	cluster, host := "", ""
	if keys != nil {
		cluster, host = "lab", "127.0.0.1"
	}
	go func() { _ = b.ServeTunnels(t.Context(), l, cluster, keys) }()
	l.Add(atCollector)
	refused := make(chan error, 1)
	go func() { refused <- p.Attach(t.Context(), b.cfg.ID, host, atNode) }()
	for {
		select {
		case err := <-refused:
			return err
		case <-time.After(time.Millisecond):
		}
		p.mu.Lock()
		attached := slices.Contains(idsOf(p.attached), b.cfg.ID)
		p.mu.Unlock()
		if attached {
			return nil
		}
	}
}

func memberKeys(t *testing.T, authority, name string) *auth.Keys {
	t.Helper()
	dir := t.TempDir()
	if err := pki.Provide(authority, "lab", pki.Holder{Dir: dir, Role: auth.Member, Name: name, Hosts: []string{"127.0.0.1"}}); err != nil {
		t.Fatal(err)
	}
	keys, err := auth.LoadKeys(auth.FilesIn(dir), "lab", name, slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	return keys
}

// TestPoolQueriesOnlyAuthenticatedCollectors checks which collectors that connect to a node may stand
// in for the dead one in its config file.
func TestPoolQueriesOnlyAuthenticatedCollectors(t *testing.T) {
	authority := t.TempDir()
	node := memberKeys(t, authority, "n1")
	stopped := httptest.NewServer(nil)
	stopped.Close()
	address := stopped.Listener.Addr().String()
	for _, row := range []struct {
		name, scheme     string
		keys             *auth.Keys
		trusted, answers bool
	}{
		{"no certificate, and an http URL", "http", nil, true, false},
		{"a member's certificate, and an http URL", "http", memberKeys(t, authority, "n2"), true, true},
		{"a member's certificate", "https", memberKeys(t, authority, "n2"), true, true},
		{"an untrusted detector", "https", memberKeys(t, authority, "n2"), false, false},
		{"no certificate", "https", nil, true, false},
		{"a certificate of another authority", "https", memberKeys(t, t.TempDir(), "n2"), true, false},
	} {
		t.Run(row.name, func(t *testing.T) {
			t.Parallel()
			b, q := collectorWithFlow(t, "flows/b", noon)
			p := NewPool(PoolConfig{URLs: []string{row.scheme + "://" + address}, Keys: node.Client, Trusts: func(string) bool { return row.trusted }})
			refusal := attach(t, p, b, row.keys)
			if got, err := p.Sample(t.Context(), q); (err == nil) != row.answers {
				t.Errorf("Sample() = %v, %v after Attach() = %v; want an answer = %t", got, err, refusal, row.answers)
			}
		})
	}
}

// TestPoolTurnsToNextCollector checks that one query succeeds although the preferred collector hangs
// or has just restarted.
func TestPoolTurnsToNextCollector(t *testing.T) {
	good, q := collectorWithFlow(t, "flows/good", noon)
	goodURL := serveQueries(t, good.handler("")).URL
	for name, first := range map[string]http.Handler{
		"hangs":         http.HandlerFunc(func(http.ResponseWriter, *http.Request) { <-t.Context().Done() }),
		"has restarted": newTestCollector(t, t.TempDir(), good.clock).handler(""),
	} {
		ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
		got, err := NewPool(PoolConfig{URLs: []string{serveQueries(t, first).URL, goodURL}}).Sample(ctx, q)
		cancel()
		if err != nil || len(got.Records) != 1 {
			t.Errorf("the first collector %s: Sample() = %v, %v; want the second one's record", name, got, err)
		}
	}
}

func serveQueries(t *testing.T, h http.Handler) *httptest.Server {
	s := httptest.NewServer(h)
	t.Cleanup(s.Close)
	return s
}

// newPoolOf returns a pool whose config file lists the first of the given collectors, and the server
// at that URL. The other collectors attach. Each is named by its routers, one letter for each, and
// one whose name begins with "?" is not trusted.
func newPoolOf(t *testing.T, wrap func(http.Handler) http.Handler, names ...string) (*Pool, *httptest.Server) {
	t.Helper()
	keys := memberKeys(t, t.TempDir(), "n1")
	newCollector := func(name string) *testCollector {
		b, _ := collectorWithFlow(t, name, noon)
		b.cfg.Learned = func([]netip.Prefix) (*flow.Samples, error) {
			return &flow.Samples{Records: make([]flow.Record, len(name))}, nil
		}
		return b
	}
	configured := serveQueries(t, wrap(newCollector(names[0]).handler("")))
	p := NewPool(PoolConfig{
		URLs: []string{configured.URL}, Keys: keys.Client,
		Trusts: func(id string) bool { return !strings.HasPrefix(id, "?") },
		Assess: func(id string, others []string) (bool, []string) {
			routers := slices.Compact(slices.Sorted(strings.SplitSeq(strings.Join(others, ""), "")))
			return false, slices.DeleteFunc(routers, func(router string) bool { return id == "" || strings.Contains(id, router) })
		},
	})
	for _, name := range names[1:] {
		if err := attach(t, p, newCollector(name), keys); err != nil {
			t.Fatal(err)
		}
	}
	return p, configured
}

// answerer returns the ID of the collector that answers a query, or the error.
func answerer(t *testing.T, p *Pool) string {
	t.Helper()
	id, err := queryAny(t.Context(), p, false, func(ctx context.Context, s *Store) (string, error) {
		_, err := s.Learned(ctx, []netip.Prefix{netip.PrefixFrom(server, 32)})
		return s.id(), err
	})
	if err != nil {
		return err.Error()
	}
	return id
}

// TestPoolWithDividedRouters checks which collector answers if not all have the same routers, before
// and after the death of the one in the config file. See newPoolOf for the names.
func TestPoolWithDividedRouters(t *testing.T) {
	for _, row := range []struct {
		name          string
		collectors    []string
		before, after string
	}{
		{"a trial collector with a router of its own", []string{"ab", "x", "ba"}, "ab", "ba"},
		{"an untrusted collector with a further router", []string{"ab", "?abx", "ba"}, "ab", "ba"},
		{"a collector with a further router", []string{"ab", "abc"}, "abc", "abc"},
		{"collectors with different further routers", []string{"a", "ab", "acd"}, "a", "acd"},
		{"routers divided between two collectors", []string{"a", "bc"}, "a", "collector bc cannot stand in, because it lacks the flows from a"},
	} {
		t.Run(row.name, func(t *testing.T) {
			t.Parallel()
			p, configured := newPoolOf(t, func(h http.Handler) http.Handler { return h }, row.collectors...)
			answerer(t, p) // The first response reveals which collector is behind the URL.
			if got := answerer(t, p); got != row.before {
				t.Errorf("%q: answer from %q, want %q", row.collectors, got, row.before)
			}
			configured.Close()
			if got := answerer(t, p); got != row.after && !strings.HasSuffix(got, "; "+row.after) {
				t.Errorf("%q without the first: answer from %q, want %q", row.collectors, got, row.after)
			}
		})
	}
}

// TestPoolMarksSamplesOfDividedCollector checks that samples count as incomplete unless their collector
// has all routers. See newPoolOf for the names.
func TestPoolMarksSamplesOfDividedCollector(t *testing.T) {
	_, q := collectorWithFlow(t, "any", noon)
	for _, row := range []struct{ collectors, silent []string }{
		{[]string{"ab", "ba"}, nil},
		{[]string{"ab", "abc"}, nil},
		{[]string{"ab", "?abx"}, nil},
		{[]string{"a", "bc"}, []string{"b", "c"}},
	} {
		p, _ := newPoolOf(t, func(h http.Handler) http.Handler { return h }, row.collectors...)
		answerer(t, p) // The first response reveals which collector is behind the URL.
		got, err := p.Sample(t.Context(), q)
		if err != nil || !slices.Equal(got.Silent, row.silent) {
			t.Errorf("%q: Sample() = %v, %v; want the silent exporters %q", row.collectors, got, err, row.silent)
		}
	}
}

// TestPoolOffersEveryBaselineButPrefersConfigured checks that Learned waits for the collector in the
// config file although another is faster, and that Learners offers the baselines of both.
func TestPoolOffersEveryBaselineButPrefersConfigured(t *testing.T) {
	t.Parallel()
	slowly := func(h http.Handler) http.Handler {
		return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			<-time.After(100 * time.Millisecond)
			h.ServeHTTP(w, r)
		})
	}
	// A collector's baseline has one record for each letter of its name.
	p, _ := newPoolOf(t, slowly, "a", "aa")
	var got []int
	for _, learner := range append([]flow.Learner{p}, Learners(p)...) {
		baseline, err := learner.Learned(t.Context(), []netip.Prefix{netip.PrefixFrom(server, 32)})
		if err != nil {
			t.Fatal(err)
		}
		got = append(got, len(baseline.Records))
	}
	if want := []int{1, 1, 2}; !slices.Equal(got, want) {
		t.Errorf("records in the baselines of the pool and of its learners = %v, want %v", got, want)
	}
}

// TestStoreConvertsBetweenClocks checks that a node whose clock is an hour behind the collector's
// finds the recent flows, with times on its own clock.
func TestStoreConvertsBetweenClocks(t *testing.T) {
	b, q := collectorWithFlow(t, "", time.Now().Add(-10*time.Second))
	s := httptest.NewServer(b.handler(""))
	defer s.Close()
	now := func() time.Time { return time.Now().Add(-time.Hour) }
	q.To = now()
	q.From = q.To.Add(-time.Minute)
	got, err := NewPool(PoolConfig{URLs: []string{s.URL}, Now: now}).Sample(t.Context(), q)
	if err != nil || len(got.Records) != 1 || got.Records[0].Time.After(q.To) || got.To.After(q.To) {
		t.Errorf("Sample() = %+v, %v; want one record, and no time after %v", got, err, q.To)
	}
}

func TestSecondCollectorCannotLockDir(t *testing.T) {
	dir := t.TempDir() + "/flows"
	log := slog.New(slog.DiscardHandler)
	unlock, err := LockDir(dir, log)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := LockDir(dir, log); err == nil || !strings.Contains(err.Error(), "--data") {
		t.Errorf("second LockDir() error = %v, want one that names --data", err)
	}
	unlock()
	unlock, err = LockDir(dir, log)
	if err != nil {
		t.Fatalf("LockDir() after the first collector has ended: %v", err)
	}
	unlock()
}
