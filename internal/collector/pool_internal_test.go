package collector

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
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
		attached := len(p.attached) > 0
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
		{"plain", "http", nil, true, true},
		{"a member's certificate", "https", memberKeys(t, authority, "n2"), true, true},
		{"an untrusted detector", "http", nil, false, false},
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

// TestPoolTurnsToNextCollector checks that one query succeeds although the preferred collector hangs,
// has just restarted or lacks a router, and fails if no collector has all routers.
func TestPoolTurnsToNextCollector(t *testing.T) {
	good, q := collectorWithFlow(t, "flows/good", noon)
	partial, _ := collectorWithFlow(t, "flows/partial", noon)
	partial.sendV5(100, sim.Flow{Source: link, Destination: server, Packets: 1, Bytes: 100})
	serve := func(h http.Handler) string {
		s := httptest.NewServer(h)
		t.Cleanup(s.Close)
		return s.URL
	}
	divided := errors.New("it lacks a router")
	assess := func(id string) (bool, error) {
		if id == "flows/partial" {
			return true, divided
		}
		return false, nil
	}
	q.To = q.To.Add(time.Second)
	partial.advanceTo(q.To)
	goodURL := serve(good.handler(""))
	partialURL := serve(partial.handler(""))
	for name, first := range map[string]string{
		"hangs":          serve(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { <-t.Context().Done() })),
		"has restarted":  serve(newTestCollector(t, t.TempDir(), good.clock).handler("")),
		"lacks a router": partialURL,
	} {
		ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
		got, err := NewPool(PoolConfig{URLs: []string{first, goodURL}, Assess: assess}).Sample(ctx, q)
		cancel()
		if err != nil || len(got.Records) != 1 {
			t.Errorf("the first collector %s: Sample() = %v, %v; want the second one's record", name, got, err)
		}
	}
	p := NewPool(PoolConfig{URLs: []string{partialURL}, Assess: assess})
	for range 2 {
		if _, err := p.Sample(t.Context(), q); !errors.Is(err, divided) {
			t.Errorf("with only a partial collector: Sample() error = %v, want %v", err, divided)
		}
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
