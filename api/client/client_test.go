package client_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/status"

	"github.com/tidegate/tidegate/api"
	"github.com/tidegate/tidegate/api/auth"
	"github.com/tidegate/tidegate/api/auth/pki"
	"github.com/tidegate/tidegate/api/client"
	"github.com/tidegate/tidegate/controller"
	"github.com/tidegate/tidegate/internal/config/manifest"
	"github.com/tidegate/tidegate/internal/testing/apitest"
	"github.com/tidegate/tidegate/policy"
	inv "github.com/tidegate/tidegate/policy/inventory"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

const inventory = `
kind: Customer
id: uni-a
name: University A
official: [203.0.113.0/24]
---
kind: Router
name: edge1
address: 192.0.2.1
asn: 65010
group: edge
validation: disabled-by-import-policy
profile: gobgp
max_prefix: 1000
---
kind: Policy
name: dns
vectors: [dns_amplification]
action: {discard: true}
lifetime: 10m
`

// lab is the API server of one node, with the CA that it trusts.
type lab struct {
	ca   *pki.CA
	dir  string
	addr string
	fake *apitest.Cluster
	stop func()
}

func newLab() (*lab, error) {
	dir, err := os.MkdirTemp("", "tidegate-client-")
	if err != nil {
		return nil, err
	}
	l := &lab{dir: dir}
	if l.ca, err = pki.NewCA("lab"); err != nil {
		return nil, err
	}
	node, err := l.issue(auth.Member, "n1", "127.0.0.1")
	if err != nil {
		return nil, err
	}
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return nil, err
	}
	l.addr = ln.Addr().String()
	l.fake = apitest.NewCluster(time.Date(2026, 3, 1, 3, 0, 0, 0, time.UTC), controller.Member{ID: "n1", APIAddress: l.addr})
	server, err := api.New(api.Config{Cluster: "lab", ListenEvery: time.Hour}, api.Deps{Controller: l.fake.Node("n1"), Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		return nil, err
	}
	cfg, err := auth.ServerTLS(auth.FilesIn(node), "lab")
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error, 1)
	go func() { done <- server.Serve(ctx, ln, cfg) }()
	l.stop = sync.OnceFunc(func() {
		cancel()
		if err := errors.Join(<-done, os.RemoveAll(dir)); err != nil {
			log.Print(err)
		}
	})
	return l, l.load()
}

// issue issues a certificate, and returns the directory that holds it.
func (l *lab) issue(role auth.Role, name string, hosts ...string) (string, error) {
	b, err := l.ca.Issue(role, name, hosts...)
	if err != nil {
		return "", err
	}
	dir := filepath.Join(l.dir, string(role)+"-"+name)
	return dir, b.Write(dir, false)
}

func (l *lab) load() error {
	dir, err := l.issue(auth.Admin, "root")
	if err != nil {
		return err
	}
	cfg, _, _, err := auth.ClientTLS(auth.FilesIn(dir))
	if err != nil {
		return err
	}
	conn, err := grpc.NewClient("passthrough:///"+l.addr, api.DialOptions(cfg)...)
	if err != nil {
		return err
	}
	docs, err := manifest.Parse("inventory.yaml", []byte(inventory))
	if err == nil {
		_, err = pb.NewInventoryServiceClient(conn).Apply(context.Background(), &pb.ApplyRequest{RequestId: "load", Reason: "test", Documents: manifest.Protos(docs)})
	}
	return errors.Join(err, conn.Close())
}

// startLab starts a lab for a test, and returns it with a detector's client. The client tries the
// given servers before the lab's.
func startLab(t *testing.T, servers ...string) (*lab, *client.Client) {
	t.Helper()
	l, err := newLab()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(l.stop)
	dir, err := l.issue(auth.Detector, "flowmon")
	if err != nil {
		t.Fatal(err)
	}
	c, err := client.New(client.Config{Servers: append(servers, l.addr), TLSDir: dir})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = c.Close() })
	return l, c
}

func Example() {
	cluster, err := newLab() // A real program connects to a running cluster instead.
	if err != nil {
		log.Fatal(err)
	}
	defer cluster.stop()
	dir, err := cluster.issue(auth.Detector, "flowmon")
	if err != nil {
		log.Fatal(err)
	}

	c, err := client.New(client.Config{Servers: []string{cluster.addr}, TLSDir: dir})
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()
	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	defer cancel()

	attack := c.Attack("a-17", 0)
	signal := &pb.Signal{Targets: []string{"203.0.113.10"}, Vector: "dns_amplification", BitsPerSecond: 4e9}
	verdict, err := attack.Start(ctx, signal)
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(verdict.GetKind(), verdict.GetMitigation())

	signal.BitsPerSecond = 7e9
	if verdict, err = attack.Update(ctx, signal); err != nil {
		log.Fatal(err)
	}
	fmt.Println(verdict.GetKind(), verdict.GetMitigation())

	if verdict, err = attack.End(ctx); err != nil {
		log.Fatal(err)
	}
	fmt.Println(verdict.GetKind(), verdict.GetMitigation())
	// Output:
	// VERDICT_KIND_MITIGATED M1
	// VERDICT_KIND_MERGED M1
	// VERDICT_KIND_ENDED M1
}

// unusedAddress returns a loopback address on which no server listens.
func unusedAddress(t *testing.T) string {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	return l.Addr().String()
}

// TestReportRetriesUntilSignalIsEvaluated checks that the client skips a server that is down, and
// resends a signal until the cluster has evaluated it.
func TestReportRetriesUntilSignalIsEvaluated(t *testing.T) {
	l, c := startLab(t, unusedAddress(t))
	l.fake.Overload(true)
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
	defer cancel()
	done := make(chan error, 1)
	// The last sequence number used is 41, so the signal gets 42, however often it is resent.
	attack := c.Attack("a", 41)
	go func() {
		v, err := attack.Start(ctx, &pb.Signal{Targets: []string{"203.0.113.10"}, Vector: "dns_amplification"})
		if err == nil && v.GetKind() != pb.VerdictKind_VERDICT_KIND_MITIGATED {
			err = fmt.Errorf("verdict = %v, want MITIGATED", v)
		}
		done <- err
	}()
	// Start must not return while the cluster is overloaded.
	select {
	case err := <-done:
		t.Fatalf("Start returned %v during the overload, want it to keep retrying", err)
	case <-time.After(300 * time.Millisecond):
	}
	l.fake.Overload(false)
	if err := <-done; err != nil {
		t.Fatal(err)
	}
	if a, ok := l.fake.State().Attack("flowmon", "a"); !ok || a.Seq != 42 || attack.Seq() != 42 {
		t.Errorf("stored attack = %v, %v, client's Seq() = %d; want sequence number 42 in both", a, ok, attack.Seq())
	}
}

// hangingServer receives signals and never responds.
type hangingServer struct {
	pb.UnimplementedSignalServiceServer
	asked chan struct{}
}

func (h *hangingServer) Report(ctx context.Context, _ *pb.ReportRequest) (*pb.ReportResponse, error) {
	h.asked <- struct{}{}
	<-ctx.Done()
	return nil, ctx.Err()
}

// TestReportSkipsHangingServer checks that the client fails over from a server that hangs, and does
// not try that server first on the next call.
func TestReportSkipsHangingServer(t *testing.T) {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	// The client tries the hanging server on ln before the lab's server.
	l, c := startLab(t, ln.Addr().String())
	dir, err := l.issue(auth.Member, "n2", "127.0.0.1")
	if err != nil {
		t.Fatal(err)
	}
	cfg, err := auth.ServerTLS(auth.FilesIn(dir), "lab")
	if err != nil {
		t.Fatal(err)
	}
	server, service := grpc.NewServer(grpc.Creds(credentials.NewTLS(cfg))), &hangingServer{asked: make(chan struct{}, 9)}
	pb.RegisterSignalServiceServer(server, service)
	served := make(chan error, 1)
	go func() { served <- server.Serve(ln) }()
	defer func() {
		if server.Stop(); <-served != nil {
			t.Error("the hanging server's Serve returned an error, want nil")
		}
	}()
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
	defer cancel()
	attack := c.Attack("a", 0)
	for range 2 {
		v, err := attack.Start(ctx, &pb.Signal{Targets: []string{"203.0.113.10"}, Vector: "dns_amplification"})
		if err != nil || v.GetMitigation() != "M1" {
			t.Fatalf("Start() = %v, %v; want mitigation M1", v, err)
		}
	}
	if n := len(service.asked); n != 1 {
		t.Errorf("the server that hangs was asked %d times, want once", n)
	}
}

// TestReportStopsAtContextDeadline checks that Report stops retrying when its context ends. It then
// returns the last RETRY verdict, or no verdicts if the server never responded. A call without
// signals succeeds at once.
func TestReportStopsAtContextDeadline(t *testing.T) {
	l, c := startLab(t)
	signal := &pb.Signal{AttackId: "a", Seq: 1, Kind: pb.SignalKind_SIGNAL_KIND_START, Targets: []string{"203.0.113.10"}, Vector: "dns_amplification"}
	l.fake.Overload(true)
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Second)
	defer cancel()
	v, err := c.Report(ctx, signal)
	if !errors.Is(err, context.DeadlineExceeded) || len(v) != 1 || v[0].GetKind() != pb.VerdictKind_VERDICT_KIND_RETRY {
		t.Errorf("Report during an overload = %v, %v; want one RETRY verdict and DeadlineExceeded", v, err)
	}
	l.stop()
	ctx, cancel = context.WithTimeout(t.Context(), 200*time.Millisecond)
	defer cancel()
	if v, err = c.Report(ctx, signal); err == nil || v != nil {
		t.Errorf("Report to a stopped server = %v, %v; want nil and an error", v, err)
	}
	if v, err = c.Report(t.Context()); err != nil || v != nil {
		t.Errorf("Report without signals = %v, %v; want nil, nil", v, err)
	}
}

// TestReportFailsForBadCallerButNotForBadSignal checks that a problem with the caller is returned
// immediately as an error, and a problem with one signal as that signal's verdict.
func TestReportFailsForBadCallerButNotForBadSignal(t *testing.T) {
	l, c := startLab(t)
	// The first signal is invalid, because its target has host bits.
	v, err := c.Report(t.Context(),
		&pb.Signal{AttackId: "a", Seq: 1, Kind: pb.SignalKind_SIGNAL_KIND_START, Targets: []string{"203.0.113.1/24"}, Vector: "dns_amplification"},
		&pb.Signal{AttackId: "b", Seq: 1, Kind: pb.SignalKind_SIGNAL_KIND_START, Targets: []string{"203.0.113.10"}, Vector: "dns_amplification"})
	if err != nil || len(v) != 2 || len(v[0].GetViolations()) != 1 || v[1].GetKind() != pb.VerdictKind_VERDICT_KIND_MITIGATED {
		t.Errorf("Report() = %v, %v; want a verdict with one violation, then MITIGATED", v, err)
	}
	// An operator may not send signals.
	dir, err := l.issue(auth.Operator, "alice")
	if err != nil {
		t.Fatal(err)
	}
	operator, err := client.New(client.Config{Servers: []string{l.addr}, TLSDir: dir})
	if err != nil {
		t.Fatal(err)
	}
	defer operator.Close()
	if _, err := operator.Attack("a", 0).End(t.Context()); status.Code(err) != codes.PermissionDenied {
		t.Errorf("End as an operator: error %v, want PermissionDenied", err)
	}
	// New rejects a configuration without a server, or with a directory that has no certificate.
	for name, cfg := range map[string]client.Config{
		"no server": {TLSDir: dir}, "no certificate": {Servers: []string{l.addr}, TLSDir: l.dir},
	} {
		if _, err := client.New(cfg); err == nil || !strings.Contains(err.Error(), "cannot") {
			t.Errorf("New with %s: error %v, want one with \"cannot\"", name, err)
		}
	}
}

// TestClientReportsLoadOfKnownUpstream checks that a detector can report the load of the links to a
// known upstream.
func TestClientReportsLoadOfKnownUpstream(t *testing.T) {
	l, c := startLab(t, unusedAddress(t))
	if err := c.ReportLoad(t.Context(), "transit-a", "97Gbps", 0); status.Code(err) != codes.NotFound {
		t.Errorf("ReportLoad for an unknown upstream: error %v, want NotFound", err)
	}
	if err := l.fake.Put(&policy.PutDocument{Document: &inv.Upstream{Name: "transit-a", Capacity: 100e9 / 8}}); err != nil {
		t.Fatal(err)
	}
	if err := c.ReportLoad(t.Context(), "transit-a", "97Gbps", 30*time.Second); err != nil {
		t.Fatal(err)
	}
	if loads := l.fake.Node("n1").Loads(); len(loads) != 1 || loads[0].Rate != 97e9/8 || loads[0].Over != 30*time.Second || loads[0].Source != "detector/flowmon" {
		t.Errorf("leader's loads = %+v, want one of 97 Gbps over 30s from detector/flowmon", loads)
	}
}

// staleServer is a node without a leader, whose responses are marked as stale.
type staleServer struct {
	pb.UnimplementedSignalServiceServer
}

func (staleServer) ListTargets(context.Context, *pb.ListTargetsRequest) (*pb.ListTargetsResponse, error) {
	return &pb.ListTargetsResponse{Stale: true, Index: 1 << 30}, nil
}

// TestTargetsSkipsStaleNode checks that Targets prefers the response of an up-to-date node to a
// stale response with a higher log index.
func TestTargetsSkipsStaleNode(t *testing.T) {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	// The client tries the stale server on ln before the lab's server.
	l, c := startLab(t, ln.Addr().String())
	dir, err := l.issue(auth.Member, "n2", "127.0.0.1")
	if err != nil {
		t.Fatal(err)
	}
	cfg, err := auth.ServerTLS(auth.FilesIn(dir), "lab")
	if err != nil {
		t.Fatal(err)
	}
	server := grpc.NewServer(grpc.Creds(credentials.NewTLS(cfg)))
	pb.RegisterSignalServiceServer(server, staleServer{})
	go func() { _ = server.Serve(ln) }()
	defer server.Stop()
	if got, err := c.Targets(t.Context()); err != nil || got.GetStale() || len(got.GetTargets()) == 0 {
		t.Errorf("Targets() = %v, %v; want a current response with targets", got, err)
	}
}
