package collector

import (
	"context"
	"crypto/tls"
	"errors"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"

	"github.com/tidegate/tidegate/api/auth"
	"github.com/tidegate/tidegate/api/auth/pki"
	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/flow"
	"github.com/tidegate/tidegate/internal/lab/sim"
)

// TestStoreSumReturnsTotalsAndErrorsOverHTTP checks that the client Store returns a collector's
// totals over HTTP, preserves ErrNoFlows, and explains that the collector does not know a column.
func TestStoreSumReturnsTotalsAndErrorsOverHTTP(t *testing.T) {
	b := newTestCollector(t, t.TempDir(), noon)
	b.sendV5(100, sim.Flow{Source: link, Destination: web, Protocol: 6, SourcePort: 40000, DestinationPort: 443, Input: 3, Packets: 10, Bytes: 9000})
	s := httptest.NewServer(b.handler(""))
	defer s.Close()
	store := NewStore(s.URL, nil)
	q := flow.SumQuery{From: noon, To: noon.Add(time.Hour), By: []flow.Column{flow.Time, flow.Source, flow.Input}, Step: time.Hour, Where: []flowspec.Match{matchFrom("198.18.0.0/15")}}
	want := &flow.SumResult{Until: noon, Rows: []flow.Row{{Time: noon, Source: link, Input: "3", Packets: 1000, Bytes: 900_000, Samples: 10, Rate: 100}}}
	got, err := store.Sum(t.Context(), q)
	if diff := cmp.Diff(want, got, cmpopts.EquateComparable(link), cmpopts.EquateEmpty()); err != nil || diff != "" {
		t.Errorf("Sum (error: %v) (-want +got):\n%s", err, diff)
	}
	q.From = noon.Add(-time.Minute)
	if _, err = store.Sum(t.Context(), q); !errors.Is(err, flow.ErrNoFlows) || !strings.Contains(err.Error(), "cannot query the collector") {
		t.Errorf("Sum from before the collector started: error = %v, want ErrNoFlows with \"cannot query the collector\"", err)
	}
	q.From, q.By = noon, []flow.Column{200}
	if _, err = store.Sum(t.Context(), q); err == nil || !strings.Contains(err.Error(), "older version than the querying node") {
		t.Errorf("Sum by an unknown column: error = %v, want one containing \"older version than the querying node\"", err)
	}
}

// TestStoreRejectsMalformedResponses checks that Store.Sum returns a descriptive error for a
// response that is truncated, empty, not JSON or not from a collector.
func TestStoreRejectsMalformedResponses(t *testing.T) {
	for _, row := range []struct {
		name   string
		answer http.HandlerFunc
		want   string
	}{
		{"another server", http.NotFound, "check that the URL points to a collector"},
		{"cut off", func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Content-Length", "1000")
			_, _ = w.Write([]byte(`{"Rows":[]}`))
		}, "response is truncated"},
		{"not JSON", func(w http.ResponseWriter, _ *http.Request) { _, _ = w.Write([]byte("<html>")) }, "cannot decode the response"},
		{"empty", func(http.ResponseWriter, *http.Request) {}, "cannot decode the response"},
		{"null", func(w http.ResponseWriter, _ *http.Request) { _, _ = w.Write([]byte("null")) }, "the response is empty"},
	} {
		t.Run(row.name, func(t *testing.T) {
			s := httptest.NewServer(row.answer)
			defer s.Close()
			a, err := NewStore(s.URL, nil).Sum(t.Context(), flow.SumQuery{From: noon, To: noon.Add(time.Hour)})
			if a != nil || err == nil || !strings.Contains(err.Error(), row.want) {
				t.Errorf("Sum = %v, %v; want nil and an error containing %q", a, err, row.want)
			}
		})
	}
}

// TestServeAllowsOnlyClusterMembers checks that a collector with a cluster name answers a client
// with a member certificate, and refuses one with a viewer certificate.
func TestServeAllowsOnlyClusterMembers(t *testing.T) {
	ca, err := pki.NewCA("lab")
	if err != nil {
		t.Fatal(err)
	}
	keys := func(role auth.Role, name string, hosts ...string) auth.Files {
		b, err := ca.Issue(role, name, hosts...)
		dir := filepath.Join(t.TempDir(), name)
		if err == nil {
			err = b.Write(dir, false)
		}
		if err != nil {
			t.Fatal(err)
		}
		return auth.FilesIn(dir)
	}
	own, err := auth.LoadKeys(keys(auth.Member, "flows1", "127.0.0.1"), "lab", "flows1", slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	b := newTestCollector(t, t.TempDir(), noon)
	b.sendV5(1, sim.Flow{Source: link, Destination: web, Packets: 1, Bytes: 40})
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	ctx, stop := context.WithCancel(t.Context())
	served := make(chan error, 1)
	go func() { served <- b.Serve(ctx, l, "lab", own) }()
	for _, row := range []struct {
		role  auth.Role
		hosts []string
		want  string
	}{{auth.Member, []string{"127.0.0.1"}, ""}, {auth.Viewer, nil, "only cluster nodes may query"}} {
		cfg, _, _, err := auth.ClientTLS(keys(row.role, "somebody", row.hosts...))
		if err != nil {
			t.Fatal(err)
		}
		_, err = NewStore("https://"+l.Addr().String(), func() *tls.Config { return cfg }).Sum(t.Context(), flow.SumQuery{From: noon, To: noon.Add(time.Hour)})
		if row.want == "" && err != nil || row.want != "" && (err == nil || !strings.Contains(err.Error(), row.want)) {
			t.Errorf("Sum as %s: error = %v, want one containing %q (nil if that is empty)", row.role, err, row.want)
		}
	}
	stop()
	if err := <-served; err != nil {
		t.Error(err)
	}
}
