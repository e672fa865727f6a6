// Package faults injects faults into a cluster of three real nodes, each with its own network
// namespace and disk. The faults affect processes, networks, disks, clocks and BGP sessions.
// Meanwhile, clients write and read continuously, and three routers record the UPDATEs that they
// receive. Afterwards, the records are checked against these invariants:
//   - No acknowledged write is lost.
//   - A rule that must be active is not withdrawn, and is not missing from a router.
//   - No rule remains after its withdrawal deadline.
//   - No UPDATE advertises a rule that was withdrawn or that covers a link.
//
// A World is the running cluster with its workload. World.Inject injects one of the Faults, and
// World.Finish evaluates the records and returns a Score. TestFaults, which `make faults` runs,
// injects each fault. The soak command injects random faults for a given duration.
//
// A Life is a cluster that an operator sets up and maintains by the guide, while attacks arrive in
// flows. Life.Do takes one step, such as a restore, and then checks the cluster. TestLife takes a
// fixed sequence of steps, and `soak -life` draws them from a seed.
//
// The package requires Linux, root, and the programs that routers.RequireFaults checks for.
package faults

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"sync"
	"time"

	"google.golang.org/grpc"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/receiver"
	"github.com/tidegate/tidegate/integration/harness"
	"github.com/tidegate/tidegate/integration/routers"
)

const (
	nodeASN = harness.ASN
	// diskMiB is the size of each node's disk.
	diskMiB = 160
	// recoveryTimeout is how long the cluster may take to recover from a fault. It allows for an
	// election, for re-establishing BGP sessions (a hold time of up to 90 s), and for a slow
	// machine.
	recoveryTimeout = 150 * time.Second
	pollInterval    = 100 * time.Millisecond
)

// Config selects the binaries under test and the random seed.
type Config struct {
	// Binary is the path of the binary under test. Previous is an earlier build, and Faulty is a
	// build with the tag "faults". Build fills in the paths that are empty.
	Binary, Previous, Faulty string
	// NoUpgrade starts the cluster with Binary, so that Previous is not needed.
	NoUpgrade bool
	// Seed seeds the random choice of faults, nodes and client actions.
	Seed uint64
	// Log receives progress messages.
	Log func(format string, args ...any)
}

// World is a running test cluster with its routers and clients. Create it with Start and release it
// with Close.
type World struct {
	cluster
	recorder *receiver.Router
	history  *history
	// stop cancels the clients and the router recorders.
	stop        context.CancelFunc
	wg          sync.WaitGroup
	workload    *workload
	faultCounts map[string]int // injected faults, by name
	// writeGaps holds the time from each loss of the leader to the next successful write.
	writeGaps []time.Duration
	// diskStalls holds the time from each hang of the leader's disk to the next successful write.
	// These gaps are kept apart because the leader must first detect the hang.
	diskStalls []time.Duration
}

// Start creates the lab with its machines and routers, starts the cluster and waits for its BGP
// sessions. It then starts the permanent mitigations and the clients.
func Start(ctx context.Context, cfg Config) (*World, error) {
	w := &World{cluster: newCluster(cfg), history: newHistory(), faultCounts: make(map[string]int)}
	run, stop := context.WithCancel(context.Background())
	w.stop = stop
	if err := w.start(ctx, run); err != nil {
		return nil, errors.Join(err, w.Close())
	}
	return w, nil
}

// labAddress returns the address in the lab's subnet 10.99.0.0/24 with the given last byte.
func labAddress(last byte) netip.Addr { return netip.AddrFrom4([4]byte{10, 99, 0, last}) }

const subnetBits = 24

// start sets up the lab, the cluster and the workload. The context ctx bounds the setup, and the
// context run bounds the goroutines that outlive it.
func (w *World) start(ctx, run context.Context) error {
	var addresses []netip.Addr
	for i := range 3 {
		// The nodes start with the previous build, because the rolling upgrade is the first fault.
		w.nodes = append(w.nodes, &node{id: fmt.Sprintf("n%d", i+1), address: labAddress(byte(i + 1)), binary: w.cfg.Previous})
		addresses = append(addresses, w.nodes[i].address)
	}
	var err error
	if w.lab, err = routers.New(routers.Config{Neighbours: addresses, ASN: nodeASN}); err != nil {
		return err
	}
	w.adminDir = filepath.Join(w.lab.Dir(), "admin")
	if err := w.lab.Bridge(subnetBits, labAddress(12), labAddress(14), labAddress(15), labAddress(254)); err != nil {
		return err
	}
	for _, n := range w.nodes {
		if n.site, err = w.lab.Site(n.id, netip.PrefixFrom(n.address, subnetBits), diskMiB); err != nil {
			return err
		}
	}
	if err := w.startRouters(run); err != nil {
		return err
	}
	if err := w.configureCluster(ctx); err != nil {
		return err
	}
	if err := w.waitForRecovery(ctx); err != nil {
		return err
	}
	w.workload = newWorkload(w)
	return w.workload.startClients(ctx, run)
}

// startRouters starts the three recording routers. The in-process router of package receiver
// reports each UPDATE as it was on the wire. The events of BIRD and gobgpd are parsed from their
// logs.
func (w *World) startRouters(run context.Context) error {
	bird := w.history.addRouterLog("bird", false)
	gobgpd := w.history.addRouterLog("gobgpd", true)
	own := w.history.addRouterLog("recorder", true)
	if _, err := w.lab.RecordBIRD(run, labAddress(12), 65020, bird.record); err != nil {
		return err
	}
	if _, err := w.lab.RecordGoBGP(run, labAddress(14), 65040, gobgpd.record); err != nil {
		return err
	}
	from, live := make(map[receiver.SessionID]netip.Addr), make(map[netip.Addr]receiver.SessionID)
	err := w.lab.Namespace().Do(func() (err error) {
		w.recorder, err = receiver.NewRouter(receiver.Config{
			Addr: netip.AddrPortFrom(labAddress(15), routers.Port), ASN: 65050, RouterID: labAddress(15), HoldTime: 30 * time.Second,
			ExtendedMessages: true, HistoryLimit: 1,
			OnSession: func(s receiver.Session) {
				// A node may reconnect before the end of its last session is reported.
				old, up := live[s.RouterID], s.Down.IsZero()
				if old != 0 && up != (old == s.ID) {
					delete(live, s.RouterID)
					delete(from, old)
					own.record(routers.Heard{At: time.Now(), From: s.RouterID, Kind: routers.SessionDown})
				}
				if up {
					live[s.RouterID], from[s.ID] = s.ID, s.RouterID
					own.record(routers.Heard{At: time.Now(), From: s.RouterID, Kind: routers.SessionUp})
				}
			},
			OnUpdate: func(u receiver.Update, _ receiver.Table) {
				if !from[u.Session].IsValid() {
					return
				}
				for _, r := range u.Announced {
					own.record(routers.Heard{At: u.At, From: from[u.Session], Key: r.Key})
				}
				for _, k := range u.Withdrawn {
					own.record(routers.Heard{At: u.At, From: from[u.Session], Kind: routers.Withdrawn, Key: k})
				}
			},
		})
		return err
	})
	if err != nil {
		return err
	}
	w.wg.Go(func() {
		if err := w.recorder.Run(run); err != nil {
			w.cfg.Log("recorder: %v", err)
		}
	})
	return nil
}

const documents = linkCustomer + `---
kind: Customer
id: uni-a
name: University A
official: [203.0.113.0/24]
links:
  - {prefix: 203.0.113.4/30, pe: pe1, interface: xe-0/0/1, state: in-use}
contacts: [noc@uni-a.example]
---
kind: Policy
name: reflected
priority: 20
vectors: [dns_amplification]
action: {discard: true}
lifetime: 10m
---
kind: Router
name: bird
address: 10.99.0.12
port: 1790
asn: 65020
group: edge
profile: bird
families: [ipv4, ipv6]
validation: disabled-by-import-policy
max_prefix: 3000
---
kind: Router
name: gobgpd
address: 10.99.0.14
port: 1790
asn: 65040
group: edge
profile: gobgp
families: [ipv4, ipv6]
validation: disabled-by-import-policy
max_prefix: 3000
---
kind: Router
name: recorder
address: 10.99.0.15
port: 1790
asn: 65050
group: edge
profile: gobgp
families: [ipv4, ipv6]
validation: disabled-by-import-policy
max_prefix: 3000
`

// configureCluster issues the certificates, starts the nodes and applies the initial documents.
func (w *World) configureCluster(ctx context.Context) error {
	var members []harness.Node
	for _, n := range w.nodes {
		m := harness.NewNode(n.id, n.address)
		m.DataDir = filepath.Join(n.site.Disk(), "data")
		m.TLSDir = n.id + "-tls" // The node's disk is mounted over the default directory.
		members = append(members, m)
	}
	for _, c := range harness.CertificateCommands(members, "admin", "operator", "detector") {
		if err := w.runCLI(ctx, c...); err != nil {
			return err
		}
	}
	for i, n := range w.nodes {
		n.configFile = filepath.Join(w.lab.Dir(), n.id+".yaml")
		if err := os.WriteFile(n.configFile, []byte(members[i].Config(members)), 0o600); err != nil {
			return fmt.Errorf("cannot configure node: %w", err)
		}
		if err := w.connectClients(n); err != nil {
			return err
		}
		if err := w.startNode(n); err != nil {
			return err
		}
	}
	path := filepath.Join(w.lab.Dir(), "documents.yaml")
	if err := os.WriteFile(path, []byte(documents), 0o600); err != nil {
		return fmt.Errorf("cannot write documents: %w", err)
	}
	ctx, cancel := context.WithTimeoutCause(ctx, recoveryTimeout, errors.New("timed out applying the initial documents"))
	defer cancel()
	return routers.Until(ctx, pollInterval, func(ctx context.Context) error {
		return w.runCLI(ctx, "apply", "-f", path, "--reason", "first inventory")
	})
}

// connectClients creates the operator, admin and detector connections to a node. Each one dials on
// first use.
func (w *World) connectClients(n *node) error {
	for role, out := range map[string]**grpc.ClientConn{"operator": &n.api, "admin": &n.admin, "detector": &n.detector} {
		var err error
		if *out, err = w.connect(n, filepath.Join(w.lab.Dir(), role)); err != nil {
			return err
		}
	}
	return nil
}

// startNode starts the node's "tidegate serve" process.
func (w *World) startNode(n *node) error {
	n.starts++
	p, err := n.site.Start(fmt.Sprintf("%s-%d", n.id, n.starts), "env", clockVariable+"="+w.clockFile(), n.binary, "serve", "--config", n.configFile)
	n.process = p
	return err
}

// Close stops the clients and all processes, and removes the lab.
func (w *World) Close() error {
	w.stop()
	if w.workload != nil {
		w.workload.wait()
	}
	w.wg.Wait()
	for _, n := range w.nodes {
		for _, c := range []*grpc.ClientConn{n.api, n.admin, n.detector} {
			if c != nil {
				_ = c.Close() // The node may already be dead, so the error is ignored.
			}
		}
	}
	if w.lab == nil {
		return nil
	}
	return w.lab.Close()
}

// Keep copies the process logs and the routers' MRT dumps to dir, and writes the run's timeline to
// history.txt there.
func (w *World) Keep(dir string) error {
	if err := w.keepLogs(dir); err != nil {
		return err
	}
	return os.WriteFile(filepath.Join(dir, "history.txt"), []byte(w.history.format()), 0o600)
}

// waitForRecovery waits until the nodes agree on a leader, are serving and have applied the
// committed entries, and until each node has a BGP session with every router.
func (w *World) waitForRecovery(ctx context.Context) error {
	ctx, cancel := context.WithTimeoutCause(ctx, recoveryTimeout, fmt.Errorf("the cluster did not recover within %v", recoveryTimeout))
	defer cancel()
	return routers.Until(ctx, pollInterval, func(ctx context.Context) error {
		leader := ""
		var newest uint64
		for _, n := range w.nodes {
			s, err := n.status(ctx)
			if err != nil {
				return fmt.Errorf("%s: %w", n.id, err)
			}
			if s.GetLeader() == "" || leader != "" && s.GetLeader() != leader {
				return fmt.Errorf("%s reports the leader %q, but another node reports %q", n.id, s.GetLeader(), leader)
			}
			leader = s.GetLeader()
			for _, m := range s.GetNodes() {
				if !m.GetAnswered() || !m.GetServing() {
					return fmt.Errorf("%s reports that %s is not ready: %s%s", n.id, m.GetId(), m.GetDetail(), m.GetUnready())
				}
				if n == w.nodes[0] {
					newest = max(newest, m.GetCommitIndex())
				} else if m.GetId() == n.id && m.GetAppliedIndex() < newest {
					return fmt.Errorf("%s has applied only %d of %d log entries", n.id, m.GetAppliedIndex(), newest)
				}
			}
		}
		return w.history.checkSessions(w.nodes)
	})
}

// flowspecKey parses a rule in text form and returns the key of its match.
func flowspecKey(text string) (flowspec.Key, error) {
	r, err := flowspec.ParseRule(text)
	if err != nil {
		return "", fmt.Errorf("cannot read rule %q: %w", text, err)
	}
	return r.Match.Key(), nil
}
