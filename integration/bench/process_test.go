package bench_test

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/tidegate/tidegate/api/auth"
	"github.com/tidegate/tidegate/api/auth/pki"
	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/receiver"
	"github.com/tidegate/tidegate/controller"
	"github.com/tidegate/tidegate/integration/harness"
	"github.com/tidegate/tidegate/internal/cli/client"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

const (
	nodeASN     = harness.ASN
	routerASN   = 65010
	waitTimeout = 20 * time.Second // the timeout of each single wait
)

// lab holds the certificates, files and processes of one cluster.
type lab struct {
	b      *testing.B
	ctx    context.Context
	binary string
	dir    string
	ca     *pki.CA
	nodes  []*node
	timing string // the raft timing, or empty for the default
	more   string // additional lines for each configuration file
}

// node is one process of the real binary.
type node struct {
	id, api, http, raft string
	address             netip.Addr // its BGP router ID and source address
	cmd                 *exec.Cmd
	ended               chan struct{}
	// speaker is the process of the node's speaker, or nil. It outlives a killed node, which adopts
	// it after a restart.
	speaker *os.Process
}

// newLab creates the files of n nodes without starting them.
func newLab(b *testing.B, s *suite, n int) *lab {
	b.Helper()
	ca, err := pki.NewCA(harness.ClusterName)
	if err != nil {
		b.Fatal(err)
	}
	l := &lab{b: b, ctx: s.ctx, binary: s.binary, dir: b.TempDir(), ca: ca}
	for i := range n {
		l.nodes = append(l.nodes, &node{
			id: fmt.Sprintf("n%d", i+1), api: freePort(b), http: freePort(b), raft: freePort(b),
			address: netip.AddrFrom4([4]byte{127, 0, 0, byte(i + 1)}),
		})
	}
	for _, n := range l.nodes {
		l.issue(auth.Member, n.id, "127.0.0.1")
	}
	l.writeNodes()
	l.issue(auth.Admin, "root")
	l.issue(auth.Detector, "flowmon")
	return l
}

// writeNodes writes the nodes' configuration files.
func (l *lab) writeNodes() {
	for _, n := range l.nodes {
		l.write(n.id+".yaml", l.file(n))
	}
}

func (l *lab) file(n *node) string {
	var members []harness.Node
	for _, m := range l.nodes {
		members = append(members, m.settings())
	}
	text := n.settings().Config(members, "timing: "+cmp.Or(l.timing, controller.TimingDefault))
	return text + l.more
}

func (n *node) settings() harness.Node {
	return harness.Node{ID: n.id, Address: n.address, API: n.api, HTTP: n.http, Raft: n.raft}
}

func (l *lab) write(name, text string) string {
	l.b.Helper()
	path := filepath.Join(l.dir, name)
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		l.b.Fatal(err)
	}
	return path
}

func (l *lab) tls(r auth.Role, name string) string {
	if r == auth.Member {
		return filepath.Join(l.dir, name, "tls")
	}
	return filepath.Join(l.dir, "tls", string(r)+"-"+name)
}

func (l *lab) issue(r auth.Role, name string, hosts ...string) {
	l.b.Helper()
	bundle, err := l.ca.Issue(r, name, hosts...)
	if err == nil {
		err = bundle.Write(l.tls(r, name), false)
	}
	if err != nil {
		l.b.Fatal(err)
	}
}

// freePort returns the address of an unused port on loopback.
func freePort(b *testing.B) string { return harness.FreePort(b, netip.MustParseAddr("127.0.0.1")) }

// start starts all nodes that are not running, and waits until they are ready. They run until stop
// is called or the benchmark ends.
func (l *lab) start() {
	l.b.Helper()
	for _, n := range l.nodes {
		if n.cmd != nil {
			continue
		}
		log, err := os.Create(filepath.Join(l.dir, n.id+".log"))
		if err != nil {
			l.b.Fatal(err)
		}
		n.cmd = exec.Command(l.binary, "serve", "--config", filepath.Join(l.dir, n.id+".yaml"))
		n.cmd.Stdout, n.cmd.Stderr = log, log
		err = n.cmd.Start()
		log.Close()
		if err != nil {
			l.b.Fatal(err)
		}
		n.ended = make(chan struct{})
		go func() {
			_ = n.cmd.Wait() // The node's log shows why it exited.
			close(n.ended)
		}()
	}
	l.b.Cleanup(l.stop)
	for _, n := range l.nodes {
		l.until("node "+n.id+" is ready", func() bool { return harness.Monitor{}.Ready(l.ctx, n.http) == nil })
		l.until("node "+n.id+" has a speaker", n.findSpeaker)
	}
}

// findSpeaker sets n.speaker to the node's child process, unless the speaker is already known. It
// reports whether it is known now.
func (n *node) findSpeaker() bool {
	if n.speaker != nil || n.cmd == nil {
		return n.speaker != nil
	}
	// Each thread has its own list of children.
	for _, name := range must(filepath.Glob(fmt.Sprintf("/proc/%d/task/*/children", n.cmd.Process.Pid))) {
		text, _ := os.ReadFile(name) // The thread may have ended.
		var pid int
		if _, err := fmt.Sscan(string(text), &pid); err == nil {
			n.speaker = must(os.FindProcess(pid))
		}
	}
	return n.speaker != nil
}

// stop kills the nodes and their speakers.
func (l *lab) stop() {
	for _, n := range l.nodes {
		hasSpeaker := n.findSpeaker()
		n.kill()
		if hasSpeaker {
			_ = n.speaker.Kill() // It may have exited already.
			n.speaker = nil
		}
	}
}

// kill kills the node if it is running, and waits until it has exited. Its speaker keeps running.
func (n *node) kill() {
	if n.cmd == nil {
		return
	}
	_ = n.cmd.Process.Kill() // It may have exited already.
	<-n.ended
	n.cmd = nil
}

// until polls the function ok every 10 ms until it returns true, and fails the benchmark after
// waitTimeout.
func (l *lab) until(what string, ok func() bool) {
	l.b.Helper()
	ctx, cancel := context.WithTimeout(l.ctx, waitTimeout)
	defer cancel()
	t := time.NewTicker(10 * time.Millisecond)
	defer t.Stop()
	for !ok() {
		select {
		case <-ctx.Done():
			l.b.Fatalf("timed out waiting until %s\n%s", what, l.logs())
		case <-t.C:
		}
	}
}

// logs returns the end of every node's log.
func (l *lab) logs() string {
	var b strings.Builder
	for _, n := range l.nodes {
		text, err := os.ReadFile(filepath.Join(l.dir, n.id+".log"))
		if err != nil {
			return err.Error()
		}
		fmt.Fprintf(&b, "%s: %s\n", n.id, text[max(0, len(text)-2000):])
	}
	return b.String()
}

// client returns a client of the given nodes. It is closed when the benchmark ends.
func (l *lab) client(r auth.Role, name string, nodes ...*node) *client.Client {
	l.b.Helper()
	var servers []string
	for _, n := range nodes {
		servers = append(servers, n.api)
	}
	c, err := client.New(client.Config{Servers: servers, TLSDir: l.tls(r, name), RetryFor: waitTimeout})
	if err != nil {
		l.b.Fatal(err)
	}
	l.b.Cleanup(func() { _ = c.Close() })
	return c
}

// leader waits for a leader and returns its node.
func (l *lab) leader() *node {
	l.b.Helper()
	admin := l.client(auth.Admin, "root", l.nodes...)
	var found *node
	l.until("a leader is known to every node", func() bool {
		st, err := admin.Cluster.Status(l.ctx, &pb.StatusRequest{})
		if err != nil {
			return false
		}
		for _, n := range l.nodes {
			if n.id == st.GetLeader() {
				found = n
			}
		}
		return found != nil
	})
	return found
}

// apply runs `tidegate apply` with the given documents, and returns how long the command took.
func (l *lab) apply(to *node, text string) time.Duration {
	l.b.Helper()
	out, took, err := l.tryApply(to, text)
	if err != nil {
		l.b.Fatalf("cannot apply: %v\n%s\n%s", err, out, l.logs())
	}
	return took
}

// tryApply is like apply, but returns the output and the error instead of failing.
func (l *lab) tryApply(to *node, text string) (out string, took time.Duration, err error) {
	l.b.Helper()
	path := l.write("nation.yaml", text)
	cmd := exec.CommandContext(l.ctx, l.binary, "apply", "-f", path, "--server", to.api, "--tls-dir", l.tls(auth.Admin, "root"))
	t0 := time.Now()
	b, err := cmd.CombinedOutput()
	return string(b), time.Since(t0), err
}

// metrics returns the node's gauges and counters. The keys include the labels.
func (n *node) metrics() (map[string]float64, error) {
	return harness.Monitor{}.Metrics(context.Background(), n.http)
}

// router is an edge router that reports each change of a rule on a channel.
type router struct {
	*receiver.Router
	arrivals chan arrival
}

// arrival is the first announcement of a key on any session, or its last withdrawal.
type arrival struct {
	key  flowspec.Key
	at   time.Time
	gone bool
}

// newRouter runs a router until the benchmark ends. If the argument tell is positive, the first
// announcement and the last withdrawal of each key are sent to the channel arrivals, whose buffer
// has that size.
func newRouter(b *testing.B, tell int) *router {
	b.Helper()
	return runRouter(b, tell, receiver.Config{ASN: routerASN, Families: []flowspec.Family{flowspec.IPv4}})
}

func runRouter(b *testing.B, tell int, cfg receiver.Config) *router {
	b.Helper()
	r := &router{arrivals: make(chan arrival, tell)}
	if tell > 0 {
		known := make(map[flowspec.Key]bool)
		cfg.OnUpdate = func(u receiver.Update, t receiver.Table) {
			for _, a := range u.Announced {
				if !known[a.Key] {
					known[a.Key] = true
					r.send(arrival{key: a.Key, at: u.At})
				}
			}
			for _, k := range u.Withdrawn {
				if known[k] && !t.Has(k) {
					delete(known, k)
					r.send(arrival{key: k, at: u.At, gone: true})
				}
			}
		}
	}
	var err error
	if r.Router, err = receiver.NewRouter(cfg); err != nil {
		b.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	ended := make(chan error, 1)
	go func() { ended <- r.Run(ctx) }()
	b.Cleanup(func() {
		cancel()
		if err := <-ended; err != nil {
			b.Error(err)
		}
	})
	return r
}

// dropArrivals discards the queued arrivals, to make space for those that the caller waits for
// next.
func (r *router) dropArrivals() {
	for {
		select {
		case <-r.arrivals:
		default:
			return
		}
	}
}

// send queues an arrival without blocking. If the queue is full, the arrival is dropped, and a
// caller that waits for it times out.
func (r *router) send(a arrival) {
	select {
	case r.arrivals <- a:
	default:
	}
}

// await waits for the announcement of the key k, or for its withdrawal if the argument gone is
// true, and returns the time at which it arrived.
func (r *router) await(ctx context.Context, k flowspec.Key, gone bool) (time.Time, error) {
	ctx, cancel := context.WithTimeout(ctx, waitTimeout)
	defer cancel()
	for {
		select {
		case a := <-r.arrivals:
			if a.key == k && a.gone == gone {
				return a.at, nil
			}
		case <-ctx.Done():
			return time.Time{}, errors.New("timed out waiting for the router to receive the change")
		}
	}
}

// waitForRules waits until the router has exactly n keys, each from the given number of sessions.
func (r *router) waitForRules(ctx context.Context, b *testing.B, n, sessions int) {
	b.Helper()
	ctx, cancel := context.WithTimeout(ctx, waitTimeout)
	defer cancel()
	err := r.WaitRoutes(ctx, func(t receiver.Table) bool {
		if t.Len() != n {
			return false
		}
		if sessions == 1 {
			return true
		}
		for _, k := range t.Keys() {
			if len(t.Paths(k)) != sessions {
				return false
			}
		}
		return true
	})
	if err != nil {
		b.Fatalf("the router does not hold %d rules from %d sessions: %v", n, sessions, err)
	}
}
