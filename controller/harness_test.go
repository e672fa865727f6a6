package controller

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/record"
)

// fakeSpeaker records the latest Set and the number of Set calls.
type fakeSpeaker struct {
	elapsed func() wanted.Instant

	mu      sync.Mutex // guards the fields below
	set     wanted.Set
	sets    int
	history *[]recordedSet // if not nil, every Set is appended to it
}

// recordedSet is a Set with the time at which the speaker received it.
type recordedSet struct {
	at  wanted.Instant
	set wanted.Set
}

func (f *fakeSpeaker) Set(_ context.Context, w wanted.Set) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	if w.Revision == 0 {
		return errors.New("an unset Set")
	}
	f.set = w
	f.sets++
	if f.history != nil {
		*f.history = append(*f.history, recordedSet{f.elapsed(), w})
	}
	return nil
}

func (f *fakeSpeaker) Report(wanted.Part) wanted.Status {
	f.mu.Lock()
	defer f.mu.Unlock()
	return wanted.Status{Revision: f.set.Revision, LeaseUntil: f.set.LeaseUntil}
}

// get returns the latest Set and the number of Set calls.
func (f *fakeSpeaker) get() (wanted.Set, int) {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.set, f.sets
}

// memoryStore is an in-memory LogStore whose commit index never decreases, like that of the store
// on disk. Raft stages an index of 0 when a node elects itself after a restart.
type memoryStore struct {
	*raft.InmemCommitTrackingStore
}

func newMemoryStore() *memoryStore {
	return &memoryStore{raft.NewInmemCommitTrackingStore()}
}

func (s *memoryStore) StageCommitIndex(index uint64) error {
	stored, err := s.GetCommitIndex()
	if err != nil {
		return err
	}
	return s.InmemCommitTrackingStore.StageCommitIndex(max(index, stored))
}

// node is a member of an in-memory cluster. Its stores survive restarts.
type node struct {
	t       testing.TB
	id      string
	cfg     Config
	store   *memoryStore
	snaps   *raft.InmemSnapshotStore
	trans   *raft.InmemTransport
	skew    atomic.Int64 // offset of its wall clock, in ns
	log     *slog.Logger
	wrap    func(LogStore) LogStore // optional wrapper for the log store
	c       *Controller
	speaker *fakeSpeaker
	cancel  context.CancelFunc
	ended   chan error
}

type cluster struct {
	t     testing.TB
	nodes []*node
	// boot is the origin of all nodes' elapsed clocks. If it is zero, each clock starts with its
	// node.
	boot time.Time
}

// newCluster returns a cluster of n nodes, named n1, n2 and so on, without starting them. If change
// is not nil, it edits the configuration of each node.
func newCluster(t testing.TB, n int, change func(*Config)) *cluster {
	cl := &cluster{t: t}
	var members []Member
	for i := range n {
		id := fmt.Sprintf("n%d", i+1)
		members = append(members, Member{ID: id, RaftAddress: "raft-" + id, APIAddress: "api-" + id})
	}
	for _, m := range members {
		cfg := Config{Cluster: "test", NodeID: m.ID, Members: members}
		if change != nil {
			change(&cfg)
		}
		cl.nodes = append(cl.nodes, &node{
			t: t, id: m.ID, cfg: cfg, store: newMemoryStore(), snaps: raft.NewInmemSnapshotStore(),
		})
	}
	return cl
}

func (cl *cluster) start() *cluster {
	for _, n := range cl.nodes {
		cl.startNode(n)
	}
	return cl
}

// startNode starts n and connects it to all running nodes.
func (cl *cluster) startNode(n *node) {
	n.t.Helper()
	_, n.trans = raft.NewInmemTransport(raft.ServerAddress("raft-" + n.id))
	cl.reconnect(n)
	base, boot := cl.boot, "boot"
	if base.IsZero() {
		base, boot = time.Now(), ""
	}
	elapsed := func() wanted.Instant { return wanted.Instant(time.Since(base)) }
	n.speaker = &fakeSpeaker{elapsed: elapsed}
	var store LogStore = n.store
	if n.wrap != nil {
		store = n.wrap(store)
	}
	var stable raft.StableStore = n.store
	if s, ok := store.(raft.StableStore); ok {
		stable = s
	}
	c, err := New(n.cfg, Deps{
		Elapsed: elapsed, Boot: boot, Now: func() time.Time { return time.Now().Add(time.Duration(n.skew.Load())) }, Speaker: n.speaker, Transport: n.trans,
		Stores: &Stores{Log: store, Stable: stable, Snapshots: n.snaps}, Logger: n.log,
	})
	if err != nil {
		n.t.Fatal(err)
	}
	n.c = c
	ctx, cancel := context.WithCancel(context.Background())
	n.cancel, n.ended = cancel, make(chan error, 1)
	go func() { n.ended <- c.Run(ctx) }()
}

// reconnect connects n to all running nodes.
func (cl *cluster) reconnect(n *node) {
	for _, o := range cl.nodes {
		if o != n && o.trans != nil {
			n.trans.Connect(o.trans.LocalAddr(), o.trans)
			o.trans.Connect(n.trans.LocalAddr(), n.trans)
		}
	}
}

// isolate disconnects n from all other nodes.
func (cl *cluster) isolate(n *node) {
	n.trans.DisconnectAll()
	for _, o := range cl.nodes {
		if o != n && o.trans != nil {
			o.trans.Disconnect(n.trans.LocalAddr())
		}
	}
}

// kill stops n as a crash would, without notifying the other nodes or handing over leadership.
func (cl *cluster) kill(n *node) {
	cl.isolate(n)
	n.stop()
	n.trans = nil
}

func (n *node) stop() {
	n.t.Helper()
	n.cancel()
	if err := <-n.ended; err != nil && !errors.Is(err, ErrStopped) {
		n.t.Errorf("%s: Run = %v, want nil or ErrStopped", n.id, err)
	}
	n.c = nil
}

func (cl *cluster) stop() {
	for _, n := range cl.nodes {
		if n.c != nil {
			n.stop()
			n.trans = nil
		}
	}
	time.Sleep(time.Minute) // raft leaves goroutines behind that end with their timeouts
}

// wait advances virtual time until ok returns true, and fails the test after one minute.
func (cl *cluster) wait(what string, ok func() bool) {
	cl.t.Helper()
	for range 6000 {
		if ok() {
			return
		}
		time.Sleep(10 * time.Millisecond)
	}
	cl.t.Fatalf("timed out after 1m waiting for %s", what)
}

// leader waits for a leader other than the given nodes, and returns it.
func (cl *cluster) leader(not ...*node) *node {
	cl.t.Helper()
	var leader *node
	cl.wait("a leader", func() bool {
	next:
		for _, n := range cl.nodes {
			for _, x := range not {
				if x == n {
					continue next
				}
			}
			if n.c != nil && n.c.Status().Leader {
				leader = n
				return true
			}
		}
		return false
	})
	return leader
}

func (cl *cluster) others(n *node) []*node {
	var out []*node
	for _, o := range cl.nodes {
		if o != n {
			out = append(out, o)
		}
	}
	return out
}

// waitForSync waits until all running nodes have applied the same index.
func (cl *cluster) waitForSync() {
	cl.t.Helper()
	cl.wait("all nodes to reach the same index", func() bool {
		var newest record.Index
		for _, n := range cl.nodes {
			if n.c != nil {
				newest = max(newest, n.c.State().Index())
			}
		}
		for _, n := range cl.nodes {
			if n.c != nil && n.c.State().Index() != newest {
				return false
			}
		}
		return true
	})
}

func pfx(s string) netip.Prefix { return netip.MustParsePrefix(s) }

// baseDocuments returns a customer, a router and a policy that discards every attack for 10
// minutes, in this order.
func baseDocuments() []inventory.Document {
	return []inventory.Document{
		&inventory.Customer{
			ID: "uni", Name: "University", Official: []netip.Prefix{pfx("203.0.113.0/24"), pfx("2001:db8::/32")},
			Links: []inventory.Link{{Prefix: pfx("203.0.113.4/30"), PE: "pe1", State: inventory.LinkUnstated}},
		},
		&inventory.Router{
			Name: "edge", Address: netip.MustParseAddr("127.0.0.11"), ASN: 65001, Group: "edge",
			Families:   []flowspec.Family{flowspec.IPv4, flowspec.IPv6},
			Validation: inventory.ValidationDisabled, Profile: "frr", MaxPrefix: 100_000,
		},
		&inventory.Policy{Name: "all", Action: attack.Action{Kind: attack.Discard}, Lifetime: 10 * time.Minute},
	}
}

const operator record.Principal = "operator/alice"

// apply returns a command that applies baseDocuments. id is the request ID, by which the leader
// recognizes a retry; it may be empty.
func apply(id policy.RequestID) Command {
	return Command{By: operator, Reason: "test", RequestID: id, Request: &decide.ApplyRequest{Documents: baseDocuments()}}
}

// start returns a command with the given request ID that discards UDP traffic to target for 10
// minutes.
func start(target string, id policy.RequestID) Command {
	return Command{By: operator, Reason: "test", RequestID: id, Request: &decide.StartRequest{
		Targets: []netip.Prefix{pfx(target)}, Match: flowspec.Match{Family: flowspec.IPv4, Components: []flowspec.Component{flowspec.Proto(17)}},
		Action: attack.Action{Kind: attack.Discard}, Lifetime: 10 * time.Minute,
	}}
}

// signal returns a start signal for a DNS amplification attack. The second argument is the attack
// ID.
func signal(source, a string, seq uint64, target string) attack.Signal {
	return attack.Signal{
		Source: source, AttackID: a, Seq: seq, Kind: attack.SignalStart, Targets: []netip.Prefix{pfx(target)},
		Vector: "dns_amplification", BitsPerSecond: 1e9, DetectedAt: time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC),
	}
}

// write sends cmd to n, and fails the test if it returns an error or is refused.
func (n *node) write(cmd Command) Outcome {
	n.t.Helper()
	out, err := n.c.Write(context.Background(), cmd)
	if err != nil {
		n.t.Fatalf("cannot write on %s: %v", n.id, err)
	}
	if out.Decision.Verdict.Kind == record.Refused {
		n.t.Fatalf("Write was refused with %v %v, want it accepted", out.Decision.Verdict.Reason, out.Decision.Violations)
	}
	return out
}

// report sends signals of one detector to n in a single call, and returns a verdict for each.
func (n *node) report(sigs ...attack.Signal) []record.Verdict {
	n.t.Helper()
	vs, err := n.c.Report(context.Background(), record.Principal("detector/"+sigs[0].Source), sigs)
	if err != nil {
		n.t.Fatalf("cannot report to %s: %v", n.id, err)
	}
	return vs
}

// entryCount returns the number of command entries in the log of n.
func (n *node) entryCount() (count int) {
	n.t.Helper()
	last, _ := n.store.LastIndex()
	for i := uint64(1); i <= last; i++ {
		var l raft.Log
		if n.store.GetLog(i, &l) == nil && l.Type == raft.LogCommand {
			count++
		}
	}
	return count
}
