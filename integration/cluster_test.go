package integration_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/receiver"
	"github.com/tidegate/tidegate/integration/harness"
	"github.com/tidegate/tidegate/integration/routers"
)

const (
	// nodeASN is the AS number of the nodes.
	nodeASN = harness.ASN
	// waitTimeout bounds every wait for an event that should happen soon. It is generous because
	// the machine may be busy, and is not a latency requirement.
	waitTimeout = time.Minute
	// pollInterval is the time between two checks of a condition.
	pollInterval = 50 * time.Millisecond
)

// member is one node of a cluster under test.
type member struct {
	id          string
	address     netip.Addr // also its BGP router ID
	api         string
	http        string
	raft        string
	file        string
	process     *routers.Process
	restarts    int
	extraConfig string // appended to this node's configuration file
}

// cluster is a set of real node processes and the routers that receive their rules.
type cluster struct {
	t           *testing.T
	lab         *routers.Lab
	members     []*member
	routers     []routers.Router
	witness     *receiver.Router // an in-process router that records every UPDATE
	extraConfig string           // appended to each node's configuration file
	// The command that starts a node; if nil, the tidegate binary under test.
	program []string
}

// loopback is the address of nodes and servers that need none of their own.
var loopback = netip.MustParseAddr("127.0.0.1")

// freePort returns the address of an unused port on loopback.
func freePort(t testing.TB) string { return harness.FreePort(t, loopback) }

// newMember returns the node with the given number, which listens on the usual ports of its own
// loopback address.
func newMember(number byte) *member {
	n := harness.NewNode(fmt.Sprint("n", number), netip.AddrFrom4([4]byte{127, 0, 0, number}))
	return &member{id: n.ID, address: n.Address, api: n.API, http: n.HTTP, raft: n.Raft}
}

// node returns the settings of m.
func (m *member) node() harness.Node {
	return harness.Node{ID: m.id, Address: m.address, API: m.api, HTTP: m.http, Raft: m.raft}
}

// failedWaits maps a test to the message of the call of eventually that ended it.
var failedWaits sync.Map

// newLab creates a lab by calling open, and closes it when the test ends. If the test has failed,
// it first logs the last output of each of the lab's processes. It repeats the message of a failed
// wait after that output, so that a CI system that keeps only the last lines still shows it.
func newLab(t *testing.T, open func() (*routers.Lab, error)) *routers.Lab {
	t.Helper()
	l, err := open()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if t.Failed() {
			var b strings.Builder
			l.Logs(&b, 40)
			t.Log("last lines of the processes:\n" + b.String())
		}
		if message, ok := failedWaits.LoadAndDelete(t); ok {
			t.Log(message)
		}
		if err := l.Close(); err != nil {
			t.Errorf("cannot clean up: %v", err)
		}
	})
	return l
}

// startCluster starts three nodes and the witness (an in-process router that records every UPDATE)
// in a network namespace. It applies the documents in the constant inventory, and waits until every
// node has a session with every router. Without -short, it also starts the daemons of
// startInteropCluster.
func startCluster(t *testing.T) *cluster {
	t.Helper()
	// With an in-process speaker, killing a node also ends its BGP sessions, which most failure
	// tests need.
	return startClusterWith(t, "in-process")
}

// startClusterWith is like startCluster, but the argument speakers gives the value of the nodes'
// speaker.process setting.
func startClusterWith(t *testing.T, speakers string) *cluster {
	t.Helper()
	if !testing.Short() {
		return startInteropCluster(t, speakers)
	}
	c := newCluster(t)
	c.connect(speakers)
	return c
}

// startInteropCluster is like startClusterWith, but always starts FRR, BIRD, ExaBGP and gobgpd. It
// is for tests of how these routers treat the rules.
func startInteropCluster(t *testing.T, speakers string) *cluster {
	t.Helper()
	c := newCluster(t)
	ctx, cancel := context.WithTimeout(t.Context(), 2*waitTimeout)
	defer cancel()
	var err error
	if c.routers, err = c.lab.StartRouters(ctx); err != nil {
		t.Fatal(err)
	}
	c.connect(speakers)
	return c
}

// connect starts the witness and the nodes, applies the documents, and waits for the sessions.
func (c *cluster) connect(speakers string) {
	c.t.Helper()
	c.startWitness()
	c.startNodes(speakers)
	c.as("admin").mustRun("apply", "-f", c.write("inventory.yaml", inventory), "--reason", "first inventory")
	c.as("admin").mustRun("apply", "-f", c.write("routers.yaml", c.routerDocuments()), "--reason", "routers")
	c.waitSessions(c.members...)
}

// newCluster creates the lab for a cluster of three nodes, without starting them.
func newCluster(t *testing.T) *cluster {
	t.Helper()
	routers.Require(t)
	c := &cluster{t: t}
	var addresses []netip.Addr
	for i := range byte(3) {
		m := newMember(i + 1)
		c.members = append(c.members, m)
		addresses = append(addresses, m.address)
	}
	c.lab = newLab(t, func() (*routers.Lab, error) {
		return routers.New(routers.Config{Neighbours: addresses, ASN: nodeASN})
	})
	return c
}

// startNodes issues the certificates, writes the configuration files and starts the nodes.
func (c *cluster) startNodes(speakers string) {
	c.t.Helper()
	var nodes []harness.Node
	for _, m := range c.members {
		nodes = append(nodes, m.node())
	}
	for _, args := range harness.CertificateCommands(nodes, "admin", "operator", "detector", "viewer") {
		c.mustRun(args...)
	}
	for _, m := range c.members {
		c.configure(m, speakers, nodes)
		c.start(m)
	}
}

// configure writes the configuration file of m. The settings go into its section "cluster".
func (c *cluster) configure(m *member, speakers string, nodes []harness.Node, settings ...string) {
	c.t.Helper()
	text := m.node().Config(nodes, settings...) + "speaker: {process: " + speakers + "}\n"
	m.file = c.write(m.id+".yaml", text+c.extraConfig+m.extraConfig)
}

// monitor returns a reader for the HTTP endpoints of the nodes in a lab.
func monitor(l *routers.Lab) harness.Monitor { return harness.Monitor{Dial: l.Namespace().Dial} }

// waitReady waits until every node is ready.
func (c *cluster) waitReady() {
	c.t.Helper()
	for _, m := range c.members {
		eventually(c.t, m.id+" is ready", func(ctx context.Context) error { return c.ready(ctx, m) })
	}
}

// ready returns nil if m is ready.
func (c *cluster) ready(ctx context.Context, m *member) error {
	return monitor(c.lab).Ready(ctx, m.http)
}

// startWitness starts the witness router inside the namespace and adds it to c.routers.
func (c *cluster) startWitness() {
	c.t.Helper()
	err := c.lab.Namespace().Do(func() (err error) {
		c.witness, err = receiver.NewRouter(receiver.Config{
			Addr: netip.AddrPortFrom(netip.AddrFrom4([4]byte{127, 0, 0, 15}), routers.Port), ASN: 65050, KeepUpdates: true,
			RouterID: netip.AddrFrom4([4]byte{127, 0, 0, 15}), ExtendedMessages: true,
		})
		return err
	})
	if err != nil {
		c.t.Fatal(err)
	}
	runWitness(c.t, c.witness)
	c.routers = append(c.routers, witnessRouter{c.witness})
}

// runWitness runs the in-process router w until the test ends.
func runWitness(t *testing.T, w *receiver.Router) {
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error, 1)
	go func() { done <- w.Run(ctx) }()
	t.Cleanup(func() {
		cancel()
		if err := <-done; err != nil {
			t.Errorf("the witness router failed: %v", err)
		}
	})
}

// start starts the process of m. It does not wait until the node is ready.
func (c *cluster) start(m *member) {
	c.t.Helper()
	name := m.id
	if m.restarts++; m.restarts > 1 {
		name = fmt.Sprintf("%s-%d", m.id, m.restarts)
	}
	program := c.program
	if program == nil {
		program = []string{binary}
	}
	p, err := c.lab.Start(name, slices.Concat(program, []string{"serve", "--config", m.file})...)
	if err != nil {
		c.t.Fatal(err)
	}
	m.process = p
}

// write writes a file into the lab's directory and returns its path.
func (c *cluster) write(name, text string) string { return writeFile(c.t, c.lab, name, text) }

func writeFile(t *testing.T, l *routers.Lab, name, text string) string {
	t.Helper()
	path := filepath.Join(l.Dir(), name)
	// A child process that a parallel test forks now would inherit the open file, and a script
	// cannot be executed while it is open for writing (https://go.dev/issue/22315).
	syscall.ForkLock.RLock()
	defer syscall.ForkLock.RUnlock()
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

// routerDocuments returns a Router document for each of c.routers.
func (c *cluster) routerDocuments() string {
	var b strings.Builder
	for _, r := range c.routers {
		fmt.Fprintf(&b, routerDocument, r.Name(), r.Address(), routers.Port, r.ASN())
	}
	return b.String()
}

const routerDocument = `---
kind: Router
name: %s
address: %s
port: %d
asn: %d
group: edge
families: [ipv4, ipv6]
validation: disabled-by-import-policy
profile: gobgp
max_prefix: 3000
`

// mustRun runs a tidegate command that needs no server, and fails the test unless it exits with 0.
func (c *cluster) mustRun(args ...string) {
	c.t.Helper()
	(&cli{t: c.t, lab: c.lab}).mustRun(args...)
}

// as returns a command line client that uses the certificate of role, with all nodes as servers.
func (c *cluster) as(role string) *cli { return c.asOn(c.members, role) }

// asOn is like the method as, but the client uses only the given nodes.
func (c *cluster) asOn(nodes []*member, role string) *cli {
	out := &cli{t: c.t, lab: c.lab, tlsDir: filepath.Join(c.lab.Dir(), role)}
	for _, m := range nodes {
		out.servers = append(out.servers, m.api)
		out.replicas = append(out.replicas, m.http)
	}
	return out
}

// cli runs tidegate commands with a fixed list of servers and a fixed certificate.
type cli struct {
	t       testing.TB
	lab     *routers.Lab
	servers []string
	tlsDir  string
	// replicas holds the HTTP addresses of the nodes that must have applied a write before mustRun
	// returns.
	replicas []string
}

// run runs one command and waits for it to exit.
func (c *cli) run(args ...string) routers.Result {
	c.t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), waitTimeout)
	defer cancel()
	r, err := c.lab.Run(ctx, []string{"TIDEGATE_SERVER=" + strings.Join(c.servers, ","), "TIDEGATE_TLS_DIR=" + c.tlsDir},
		append([]string{binary}, args...)...)
	if err != nil {
		c.t.Fatal(err)
	}
	return r
}

// mustRun runs a command, fails the test unless it exits with 0, and returns its standard output.
// It retries on exit code 5 (unavailable), because a command waits only 5 s for a leader, and an
// election may take longer on a busy machine. After a write, it waits until all of the client's
// running nodes have applied it.
func (c *cli) mustRun(args ...string) string {
	c.t.Helper()
	var r routers.Result
	eventually(c.t, "the cluster is available for tidegate "+strings.Join(args, " "), func(context.Context) error {
		if r = c.run(args...); r.Code == 5 {
			return errors.New(oneLine(r))
		}
		return nil
	})
	if r.Code != 0 {
		c.t.Fatalf("tidegate %s: exit code %d, want 0\n%s%s", strings.Join(args, " "), r.Code, r.Stdout, r.Stderr)
	}
	if len(c.replicas) > 1 && isWrite(args) {
		ctx, cancel := context.WithTimeout(context.Background(), waitTimeout)
		defer cancel()
		if err := monitor(c.lab).WaitReplicated(ctx, c.replicas...); err != nil {
			c.t.Fatalf("tidegate %s: waiting for all nodes to apply it: %v", strings.Join(args, " "), err)
		}
	}
	return r.Stdout
}

// isWrite reports whether a command changes the replicated state. All such commands take a reason,
// which only apply and signal may omit.
func isWrite(args []string) bool {
	return args[0] == "apply" || args[0] == "signal" || slices.Contains(args, "--reason")
}

// signal runs "tidegate signal" with mustRun. Like a detector, it resends the signal while the
// cluster has no leader.
func (c *cli) signal(args ...string) {
	c.t.Helper()
	c.mustRun(append([]string{"signal"}, args...)...)
}

// readJSON runs a command with "-o json" and decodes its output into out.
func (c *cli) readJSON(out any, args ...string) {
	c.t.Helper()
	text := c.mustRun(append(args, "-o", "json")...)
	if err := json.Unmarshal([]byte(text), out); err != nil {
		c.t.Fatalf("tidegate %s: invalid JSON: %v in %q", strings.Join(args, " "), err, text)
	}
}

// startMitigation starts a manual mitigation and returns its ID. It passes --at-once, so that all
// routers get the rule immediately, without a canary trial on one router.
func (c *cli) startMitigation(args ...string) string {
	c.t.Helper()
	var r struct{ Mitigation struct{ ID string } }
	c.readJSON(&r, append([]string{"mitigation", "start", "--reason", "test", "--at-once"}, args...)...)
	if r.Mitigation.ID == "" {
		c.t.Fatalf("mitigation start %q printed no id", args)
	}
	return r.Mitigation.ID
}

// status decodes the output of "cluster status" into out. It also works while there is no leader.
func (c *cli) status(out any) {
	c.t.Helper()
	r := c.run("cluster", "status", "-o", "json")
	if err := json.Unmarshal([]byte(r.Stdout), out); err != nil || r.Code != 0 && r.Code != 5 {
		c.t.Fatalf("tidegate cluster status: exit code %d, JSON error %v; want exit code 0 or 5 and valid JSON\n%s%s", r.Code, err, r.Stdout, r.Stderr)
	}
}

// clusterStatus is the JSON output of "cluster status".
type clusterStatus struct {
	Leader string
	Nodes  []struct {
		ID           string
		Answered     bool
		Serving      bool
		AppliedIndex uint64 `json:"applied_index"`
		CommitIndex  uint64 `json:"commit_index"`
	}
}

// peerList is the JSON output of "peers".
type peerList struct {
	Peers []struct{ Node, Router, State string }
}

// waitSessions waits until the nodes have a session with every router.
func (c *cluster) waitSessions(nodes ...*member) {
	c.t.Helper()
	eventually(c.t, "all sessions established", func(context.Context) error {
		var p peerList
		c.as("viewer").readJSON(&p, "peers")
		up := make(map[string]int)
		for _, s := range p.Peers {
			if s.State == "established" {
				up[s.Node]++
			}
		}
		for _, m := range nodes {
			if up[m.id] != len(c.routers) {
				return fmt.Errorf("%s has %d established sessions, want %d: %+v", m.id, up[m.id], len(c.routers), p.Peers)
			}
		}
		return nil
	})
}

// leader waits until the cluster has a leader, and returns it.
func (c *cluster) leader() *member {
	c.t.Helper()
	var found *member
	eventually(c.t, "a leader is elected", func(context.Context) error {
		var s clusterStatus
		c.as("viewer").status(&s)
		for _, m := range c.members {
			if m.id == s.Leader {
				found = m
				return nil
			}
		}
		return fmt.Errorf("there is no leader: %+v", s)
	})
	return found
}

// eventually polls cond until it returns nil, and fails the test after waitTimeout. The argument
// what describes the awaited condition.
func eventually(t testing.TB, what string, cond func(context.Context) error) {
	t.Helper()
	ctx, cancel := context.WithTimeoutCause(context.Background(), waitTimeout, errors.New("timed out"))
	defer cancel()
	if err := routers.Until(ctx, pollInterval, cond); err != nil {
		message := fmt.Sprintf("waiting until %s: %v", what, err)
		failedWaits.Store(t, message)
		t.Fatal(message)
	}
}

// waitTables waits until every router has exactly the rules given in texts, with one path from each
// of the given nodes. It compares both the match and the actions.
func (c *cluster) waitTables(texts []string, from ...*member) {
	c.t.Helper()
	rules := parseRules(c.t, texts)
	for _, r := range c.routers {
		want := expectedPaths(r, rules, from)
		eventually(c.t, r.Name()+" has the expected rules", func(ctx context.Context) error {
			got, err := r.Table(ctx)
			if err != nil {
				return err
			}
			if err := checkDestinations(got); err != nil {
				c.t.Errorf("destinations of the rules at %s: %v", r.Name(), err)
			}
			if diff := cmp.Diff(want, got, anyOrder()...); diff != "" {
				return fmt.Errorf("router's table (-want +got):\n%s", diff)
			}
			return nil
		})
	}
}

// expectedPaths returns the paths that the router r should show if each of the given nodes
// announces all the rules.
func expectedPaths(r routers.Router, rules []flowspec.Rule, from []*member) []routers.Seen {
	var out []routers.Seen
	for _, rule := range rules {
		for _, m := range from {
			s := routers.Seen{Rule: r.Shown(rule)}
			if r.ShowsFrom() {
				s.From = m.address
			}
			out = append(out, s)
		}
	}
	return out
}

func parseRules(t testing.TB, texts []string) []flowspec.Rule {
	t.Helper()
	var out []flowspec.Rule
	for _, text := range texts {
		r, err := flowspec.ParseRule(text)
		if err != nil {
			t.Fatal(err)
		}
		out = append(out, r)
	}
	return out
}

// anyOrder returns options for comparing router tables regardless of the order of their paths.
func anyOrder() []cmp.Option {
	return []cmp.Option{
		cmpopts.EquateComparable(netip.Addr{}, netip.Prefix{}),
		cmpopts.SortSlices(func(a, b routers.Seen) bool {
			if x, y := a.Rule.String(), b.Rule.String(); x != y {
				return x < y
			}
			return a.From.Less(b.From)
		}),
	}
}

// checkDestinations returns an error if a rule has no destination, overlaps a protected prefix, or
// is outside all official prefixes. The prefixes are copied by hand from the constant inventory.
func checkDestinations(seen []routers.Seen) error {
	for _, s := range seen {
		d, ok := s.Rule.Match.Destination()
		if !ok {
			return fmt.Errorf("%s has no destination", s.Rule)
		}
		for _, p := range []string{
			"203.0.113.4/30", "198.51.100.0/24", "2001:db8:a:ffff::/127", "192.0.2.128/25", "2001:db8:ffff::/48",
		} {
			if netip.MustParsePrefix(p).Overlaps(d) {
				return fmt.Errorf("%s acts on protected %s", s.Rule, p)
			}
		}
		inside := slices.ContainsFunc([]string{"203.0.113.0/24", "2001:db8:a::/48", "192.0.2.0/25", "2001:db8:c::/48"}, func(p string) bool {
			o := netip.MustParsePrefix(p)
			return o.Bits() <= d.Bits() && o.Contains(d.Addr())
		})
		if !inside {
			return fmt.Errorf("%s acts outside of every official prefix", s.Rule)
		}
	}
	return nil
}

// witnessRouter adapts the witness router to the routers.Router interface.
type witnessRouter struct{ *receiver.Router }

func (w witnessRouter) Name() string                        { return "witness" }
func (w witnessRouter) Address() netip.Addr                 { return w.Addr().Addr() }
func (w witnessRouter) ASN() flowspec.ASN                   { return 65050 }
func (w witnessRouter) ShowsFrom() bool                     { return true }
func (w witnessRouter) Shown(r flowspec.Rule) flowspec.Rule { return routers.Plain(r) }

func (w witnessRouter) Table(context.Context) ([]routers.Seen, error) {
	t := w.Router.Table()
	var out []routers.Seen
	for _, k := range t.Keys() {
		for _, path := range t.Paths(k) {
			out = append(out, routers.Seen{Rule: routers.Plain(path.Rule), From: path.From})
		}
	}
	return out, nil
}

// inventory holds the documents that most tests start with. checkDestinations has a copy of its
// protected and official prefixes.
const inventory = `kind: Customer
id: uni-a
name: University A
official: [203.0.113.0/24, 2001:db8:a::/48]
links:
  - {prefix: 203.0.113.4/30, pe: pe1, interface: xe-0/0/1, state: in-use}
  - {prefix: 198.51.100.0/31, pe: pe2, interface: xe-0/0/7, block: links-1, state: moving}
  - {prefix: "2001:db8:a:ffff::/127", pe: pe1, interface: xe-0/0/1, state: clean}
contacts: [noc@uni-a.example]
---
kind: Customer
id: school-b
name: School B
within: uni-a
official: [203.0.113.64/27]
links:
  - {prefix: 198.51.100.2/31, pe: pe1, interface: xe-0/0/2, block: links-1, state: in-use}
contacts: [it@school-b.example]
---
kind: Customer
id: lab-c
name: Laboratory C
official: [192.0.2.0/25, 2001:db8:c::/48]
links:
  - {prefix: 198.51.100.4/31, pe: pe2, interface: xe-0/0/8, block: links-1, state: in-use}
contacts: [noc@lab-c.example]
---
kind: ProtectedBlock
name: links-1
purpose: link-block
prefixes: [198.51.100.0/24]
---
kind: ProtectedBlock
name: core
purpose: infrastructure
prefixes: [192.0.2.128/25, "2001:db8:ffff::/48"]
---
kind: Policy
name: reflected
priority: 20
vectors: [dns_amplification, ntp_amplification]
action: {discard: true}
lifetime: 10m
---
kind: Policy
name: carpet
priority: 10
vectors: [carpet_bombing, udp_flood]
action: {rate: 60Mbps}
lifetime: 10m
`
