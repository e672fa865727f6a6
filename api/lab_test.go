package api_test

import (
	"context"
	"crypto/tls"
	"flag"
	"log/slog"
	"net"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"

	"github.com/tidegate/tidegate/api"
	"github.com/tidegate/tidegate/api/auth"
	"github.com/tidegate/tidegate/api/auth/pki"
	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/controller"
	"github.com/tidegate/tidegate/internal/config/manifest"
	"github.com/tidegate/tidegate/internal/flow"
	"github.com/tidegate/tidegate/internal/incident"
	"github.com/tidegate/tidegate/internal/monitor/certwatch"
	"github.com/tidegate/tidegate/internal/notify/mail"
	"github.com/tidegate/tidegate/internal/testing/apitest"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

const testCluster = "lab"

// labStart is the time at which each test cluster starts.
var labStart = time.Date(2026, 3, 1, 3, 0, 0, 0, time.UTC)

// TestMain lets four tests run in parallel even on two processors, because the parallel tests
// mostly wait for timeouts of real sockets.
func TestMain(m *testing.M) {
	if err := flag.Set("test.parallel", "4"); err != nil {
		panic(err)
	}
	m.Run()
}

// lab is a cluster of API servers on loopback. The servers use real mutual TLS and the fake
// controllers of package apitest.
type lab struct {
	t             testing.TB
	ca            *pki.CA
	fake          *apitest.Cluster
	nodes         map[string]*node
	logs          *logBuffer
	statusTimeout time.Duration
	elapsedOffset atomic.Int64 // nanoseconds added to the monotonic clocks
	wallOffset    atomic.Int64 // nanoseconds added to the wall clocks
	flows         flowStore
}

// flowStore is a fake flow store. Its Sample method calls the function in the field answer if a
// test has set it, and otherwise returns ErrNoFlows.
type flowStore struct {
	answer atomic.Pointer[func(context.Context, flow.SampleQuery) (*flow.Samples, error)]
}

func (*flowStore) Sum(context.Context, flow.SumQuery) (*flow.SumResult, error) {
	return &flow.SumResult{}, nil
}

func (f *flowStore) Sample(ctx context.Context, q flow.SampleQuery) (*flow.Samples, error) {
	if answer := f.answer.Load(); answer != nil {
		return (*answer)(ctx, q)
	}
	return nil, flow.ErrNoFlows
}

// nodeFlows is one node's connection to the lab's flow store.
type nodeFlows struct {
	*flowStore
	down *atomic.Bool
}

func (f nodeFlows) Sample(ctx context.Context, q flow.SampleQuery) (*flow.Samples, error) {
	if f.down.Load() {
		return nil, net.ErrClosed
	}
	return f.flowStore.Sample(ctx, q)
}

type node struct {
	attacks *incident.Store
	ctrl    *apitest.Controller
	server  *api.Server
	addr    string
	stop    func()

	clients     *certwatch.Watcher
	refused     refusalLog
	quarantined atomic.Pointer[[]wanted.Withheld] // rules that the node's speaker has quarantined

	collectorDown atomic.Bool // makes the node's queries for flow samples fail
}

// logBuffer collects log output. It is safe for concurrent use.
type logBuffer struct {
	mu sync.Mutex // guards b
	b  strings.Builder
}

func (l *logBuffer) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.b.Write(p)
}

func (l *logBuffer) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.b.String()
}

// newLab starts one server for each name. The first one is the leader.
func newLab(t testing.TB, names ...string) *lab {
	t.Helper()
	return newLabWithStatusTimeout(t, 10*time.Second, names...)
}

// newLabWithStatusTimeout is like newLab, but sets how long a server waits for the status of other
// nodes. Tests with an unresponsive node wait for the whole timeout, so they use a short one.
func newLabWithStatusTimeout(t testing.TB, waits time.Duration, names ...string) *lab {
	t.Helper()
	ca, err := pki.NewCA(testCluster)
	if err != nil {
		t.Fatal(err)
	}
	l := &lab{t: t, ca: ca, nodes: make(map[string]*node), logs: &logBuffer{}, statusTimeout: waits}
	var members []controller.Member
	listeners := make(map[string]net.Listener)
	for _, name := range names {
		ln, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		listeners[name] = ln
		members = append(members, controller.Member{ID: name, RaftAddress: "127.0.0.1:1", APIAddress: ln.Addr().String()})
	}
	l.fake = apitest.NewCluster(labStart, members...)
	for _, name := range names {
		l.startNode(name, listeners[name])
	}
	return l
}

func (l *lab) startNode(name string, ln net.Listener) {
	l.t.Helper()
	files := l.issue(auth.Member, name, "127.0.0.1")
	keys, err := auth.LoadKeys(files, testCluster, name, slog.New(slog.DiscardHandler))
	if err != nil {
		l.t.Fatal(err)
	}
	serverTLS := keys.ServerWith(func() bool { return l.fake.State().TokenCount() > 0 })
	_, clientTLS, err := auth.MemberTLS(files, testCluster)
	if err != nil {
		l.t.Fatal(err)
	}
	dialer := api.NewDialer(func() *tls.Config { return clientTLS }, testCluster)
	began := time.Now()
	texts, err := mail.LoadTemplates("", "")
	if err != nil {
		l.t.Fatal(err)
	}
	n := &node{ctrl: l.fake.Node(name), addr: ln.Addr().String(), attacks: incident.New(incident.Config{})}
	n.clients = certwatch.New(filepath.Join(l.t.TempDir(), "certificates.json"), n.ctrl, slog.New(slog.DiscardHandler))
	n.server, err = api.New(api.Config{NoRefinement: true, Cluster: testCluster, Version: "v0-test", StatusTimeout: l.statusTimeout, LeaderWait: 2 * time.Second, ListenEvery: time.Hour}, api.Deps{
		Controller: n.ctrl, Logger: slog.New(slog.NewTextHandler(l.logs, nil)), Dial: dialer.Dial, Now: func() time.Time { return labStart.Add(time.Duration(l.wallOffset.Load())) }, Refused: n.refused.record,
		Elapsed: func() time.Duration { return time.Since(began) + time.Duration(l.elapsedOffset.Load()) },
		Links:   fakeLinkIssuer(name),
		Flows:   nodeFlows{&l.flows, &n.collectorDown},
		Traffic: n.attacks,
		Letters: texts,
		Clients: n.clients,
		OwnQuarantined: func() []wanted.Withheld {
			if c := n.quarantined.Load(); c != nil {
				return *c
			}
			return nil
		},
	})
	if err != nil {
		l.t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error, 1)
	go func() { done <- n.server.Serve(ctx, ln, serverTLS) }()
	n.stop = sync.OnceFunc(func() {
		cancel()
		if err := <-done; err != nil {
			l.t.Errorf("Serve() = %v, want nil", err)
		}
		if err := dialer.Close(); err != nil {
			l.t.Errorf("Close() = %v, want nil", err)
		}
	})
	l.t.Cleanup(n.stop)
	l.nodes[name] = n
}

// issue creates a certificate and writes it to a temporary directory.
func (l *lab) issue(role auth.Role, name string, hosts ...string) auth.Files {
	l.t.Helper()
	b, err := l.ca.Issue(role, name, hosts...)
	if err != nil {
		l.t.Fatal(err)
	}
	dir := filepath.Join(l.t.TempDir(), "tls")
	if err := b.Write(dir, false); err != nil {
		l.t.Fatal(err)
	}
	return auth.FilesIn(dir)
}

// dial returns a connection to a node with the certificate of role/name.
func (l *lab) dial(to string, role auth.Role, name string) *grpc.ClientConn {
	l.t.Helper()
	var hosts []string
	if role == auth.Member {
		hosts = []string{"127.0.0.1"}
	}
	cfg, _, _, err := auth.ClientTLS(l.issue(role, name, hosts...))
	if err != nil {
		l.t.Fatal(err)
	}
	return l.dialTLS(to, cfg)
}

func (l *lab) dialTLS(to string, cfg *tls.Config) *grpc.ClientConn {
	l.t.Helper()
	conn, err := grpc.NewClient("passthrough:///"+l.nodes[to].addr, api.DialOptions(cfg)...)
	if err != nil {
		l.t.Fatal(err)
	}
	l.t.Cleanup(func() { _ = conn.Close() })
	return conn
}

// sample is an inventory with a link block, a customer with two links (one inside its official
// prefix), a nested customer, two routers and a policy.
const sample = `
kind: ProtectedBlock
name: links-1
purpose: link-block
prefixes: [198.51.100.0/24]
---
kind: Customer
id: uni-a
name: University A
official: [203.0.113.0/24, 2001:db8:a::/48]
links:
  - {prefix: 203.0.113.4/30, pe: pe1, interface: xe-0/0/1}
  - {prefix: 198.51.100.0/31, pe: pe1, interface: xe-0/0/2, block: links-1}
---
kind: Customer
id: lab-b
name: Lab B
within: uni-a
official: [203.0.113.128/26]
---
kind: Router
name: edge1
address: 192.0.2.1
asn: 65010
group: edge
families: [ipv4, ipv6]
validation: disabled-by-import-policy
profile: gobgp
max_prefix: 1000
---
kind: Router
name: edge2
address: 192.0.2.2
asn: 65020
group: edge
families: [ipv4]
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

func sampleDocuments(t testing.TB) []*pb.Document {
	t.Helper()
	docs, err := manifest.Parse("sample.yaml", []byte(sample))
	if err != nil {
		t.Fatal(err)
	}
	return manifest.Protos(docs)
}

// loadSample applies the sample inventory through the API.
func (l *lab) loadSample() {
	l.t.Helper()
	var at string
	for name := range l.nodes {
		at = name
		break
	}
	_, err := pb.NewInventoryServiceClient(l.dial(at, auth.Admin, "root")).Apply(l.t.Context(), &pb.ApplyRequest{
		RequestId: "load", Reason: "test", Documents: sampleDocuments(l.t),
	})
	if err != nil {
		l.t.Fatal(err)
	}
}
