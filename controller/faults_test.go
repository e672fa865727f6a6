package controller

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/hashicorp/raft"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/internal/testing/faketime"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
)

// hungDisk is a store whose writes block, once hangs is set, until released is closed.
type hungDisk struct {
	LogStore
	raft.StableStore
	hangs    atomic.Bool
	released chan struct{}
}

func (h *hungDisk) wait() {
	if h.hangs.Load() {
		<-h.released
	}
}

func (h *hungDisk) StoreLogs(logs []*raft.Log) error {
	h.wait()
	return h.LogStore.StoreLogs(logs)
}

func (h *hungDisk) Set(key, value []byte) error {
	h.wait()
	return h.StableStore.Set(key, value)
}

// TestWatchdogStopsLeaderWithHungDisk checks that the watchdog stops a leader whose disk hangs, and
// that the other nodes accept writes within 15 s, whether or not a write was in progress. Raft
// alone would keep that node as the leader forever, because its heartbeats continue.
func TestWatchdogStopsLeaderWithHungDisk(t *testing.T) {
	for name, busy := range map[string]bool{"during a write": true, "while idle": false} {
		t.Run(name, func(t *testing.T) {
			faketime.Test(t, func(t *testing.T) { hangLeader(t, busy) })
		})
	}
}

// hangLeader hangs the disk of the leader of three nodes, and checks that another node takes over
// and that the old leader's Run returns ErrStalled. If busy is set, it also writes to the hung
// leader.
func hangLeader(t *testing.T, busy bool) {
	disks := map[*node]*hungDisk{}
	cl := newCluster(t, 3, nil)
	for _, n := range cl.nodes {
		n.wrap = func(s LogStore) LogStore {
			disks[n] = &hungDisk{LogStore: s, StableStore: n.store, released: make(chan struct{})}
			return disks[n]
		}
	}
	cl.start()
	defer cl.stop()
	l := cl.leader()
	l.write(apply("a"))
	time.Sleep(5 * time.Second)
	if n := l.entryCount(); n > 3 {
		t.Errorf("the log has %d entries, want at most 3: the disk watchdog must not write entries", n)
	}
	disks[l].hangs.Store(true)
	defer close(disks[l].released)
	at := time.Now()
	if busy {
		_, err := l.c.Write(context.Background(), start("203.0.113.9/32", "b"))
		if !errors.Is(err, ErrOutcomeUnknown) || !errors.Is(err, ErrStalled) {
			t.Errorf("Write on the hung leader = %v, want ErrOutcomeUnknown and ErrStalled", err)
		}
	}
	next := cl.leader(l)
	next.write(start("203.0.113.9/32", "b"))
	if gap := time.Since(at); gap > 15*time.Second {
		t.Errorf("the next write was done %s after the disk hung, want 15 s at most", gap)
	} else {
		t.Logf("the next write was done %s after the disk hung", gap)
	}
	if n := next.c.State().ActiveCount(); n != 1 {
		t.Errorf("%d mitigations are active, want 1", n)
	}
	select {
	case err := <-l.ended:
		if !errors.Is(err, ErrStalled) {
			t.Errorf("Run = %v, want ErrStalled", err)
		}
	case <-time.After(15 * time.Second):
		t.Fatalf("Run has not returned %s after the disk hung, want ErrStalled", time.Since(at))
	}
	l.c = nil // its process is gone
	cl.isolate(l)
}

// TestHungDiskDoesNotStopSingleNode checks that the only node of a cluster keeps running while its
// disk hangs. No other node could take over, and exiting would withdraw every rule from the
// routers.
func TestHungDiskDoesNotStopSingleNode(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		cl := newCluster(t, 1, nil)
		n := cl.nodes[0]
		disk := &hungDisk{LogStore: n.store, StableStore: n.store, released: make(chan struct{})}
		n.wrap = func(LogStore) LogStore { return disk }
		cl.start()
		defer cl.stop()
		cl.leader().write(apply("a"))
		disk.hangs.Store(true)
		if _, err := n.c.Write(context.Background(), start("203.0.113.9/32", "b")); !errors.Is(err, ErrOutcomeUnknown) {
			t.Errorf("Write on a hung disk = %v, want ErrOutcomeUnknown", err)
		}
		select {
		case err := <-n.ended:
			n.c = nil
			t.Fatalf("Run returned %v, want the node to keep running", err)
		case <-time.After(time.Minute):
		}
		close(disk.released)
		cl.leader().write(start("203.0.113.9/32", "b"))
	})
}

// fullDisk is a log store that rejects entries while full is set.
type fullDisk struct {
	LogStore
	full atomic.Bool
}

func (f *fullDisk) StoreLogs(logs []*raft.Log) error {
	if f.full.Load() {
		return errors.New("no space left on device")
	}
	return f.LogStore.StoreLogs(logs)
}

// TestFollowerFullDiskDoesNotStopLeader checks that the leader keeps running if it cannot commit
// because one follower is down and the other's disk is full. No other leader could commit either,
// so the healthy node must not exit and withdraw its rules.
func TestFollowerFullDiskDoesNotStopLeader(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		disks := map[*node]*fullDisk{}
		cl := newCluster(t, 3, nil)
		for _, n := range cl.nodes {
			n.wrap = func(s LogStore) LogStore {
				disks[n] = &fullDisk{LogStore: s}
				return disks[n]
			}
		}
		cl.start()
		defer cl.stop()
		l := cl.leader()
		l.write(apply("a"))
		l.write(start("203.0.113.9/32", "b"))
		cl.kill(cl.others(l)[0])
		full := disks[cl.others(l)[1]]
		full.full.Store(true)
		if _, err := l.c.Write(context.Background(), start("203.0.113.10/32", "c")); !errors.Is(err, ErrOutcomeUnknown) {
			t.Errorf("Write without a writable quorum = %v, want ErrOutcomeUnknown", err)
		}
		select {
		case err := <-l.ended:
			l.c = nil
			t.Fatalf("Run returned %v, want the leader to keep running", err)
		case <-time.After(time.Minute):
		}
		full.full.Store(false)
		cl.leader().write(start("203.0.113.10/32", "c"))
	})
}

// TestFollowerWithFullDiskReportsLag checks that a follower that cannot write its log reports in
// Status.Behind that it lacks committed entries, and why, until it can write again.
func TestFollowerWithFullDiskReportsLag(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		disks := map[*node]*fullDisk{}
		cl := newCluster(t, 3, nil)
		for _, n := range cl.nodes {
			n.wrap = func(s LogStore) LogStore {
				disks[n] = &fullDisk{LogStore: s}
				return disks[n]
			}
		}
		cl.start()
		defer cl.stop()
		l := cl.leader()
		l.write(apply("a"))
		cl.waitForSync()
		n := cl.others(l)[0]
		// behind polls Status for 10 s, as a node's readiness check does, and returns Behind.
		behind := func() string {
			for range 40 {
				time.Sleep(250 * time.Millisecond)
				n.c.Status()
			}
			return n.c.Status().Behind
		}
		if got := behind(); got != "" {
			t.Errorf("healthy follower: Behind = %q, want \"\"", got)
		}
		disks[n].full.Store(true)
		l.write(start("203.0.113.9/32", "b"))
		if got := behind(); !strings.Contains(got, "has not applied") || !strings.Contains(got, "no space left on device") {
			t.Errorf("with a full disk: Behind = %q, want it to mention unapplied entries and the disk error", got)
		}
		if got := l.c.Status().Behind; got != "" {
			t.Errorf("leader: Behind = %q, want \"\"", got)
		}
		disks[n].full.Store(false)
		time.Sleep(time.Minute)
		if got := behind(); got != "" {
			t.Errorf("after the disk has space again: Behind = %q, want \"\"", got)
		}
	})
}

// TestReconnectedNodeCausesNoElection checks that a node that was partitioned for a minute rejoins
// without an election. It requests pre-votes first and gets none.
func TestReconnectedNodeCausesNoElection(t *testing.T) {
	inCluster(t, 3, func(t *testing.T, cl *cluster, l *node) {
		term := l.c.Status().Term
		away := cl.others(l)[0]
		for range 3 {
			cl.isolate(away)
			time.Sleep(time.Minute)
			cl.reconnect(away)
			time.Sleep(10 * time.Second)
		}
		if st := l.c.Status(); st.Term != term || !st.Leader {
			t.Errorf("leader status: Term = %d, Leader = %v; want %d and true", st.Term, st.Leader, term)
		}
		l.write(start("203.0.113.9/32", "b"))
		cl.waitForSync()
	})
}

// TestSignalGetsRetryWhenLeaderLosesQuorum checks that a signal that the leader cannot commit gets
// a Retry verdict, and that it succeeds when it is resent to the new leader.
func TestSignalGetsRetryWhenLeaderLosesQuorum(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		cl := newCluster(t, 3, nil).start()
		defer cl.stop()
		l := cl.leader()
		l.write(apply("a"))
		cl.isolate(l)
		s := signal("fnm", "x", 1, "203.0.113.9/32")
		if v := l.report(s)[0]; v.Kind != record.Retry || v.Reason.Code != reason.LeaderLost || v.RetryAfter <= 0 {
			t.Errorf("verdict = %+v, want Retry with reason LeaderLost and a positive RetryAfter", v)
		}
		if v := cl.leader(l).report(s)[0]; v.Kind != record.Mitigated {
			t.Errorf("resent to the new leader: verdict = %+v, want Mitigated", v)
		}
	})
}

// TestSharedRouteChangesOwnerWithoutGap starts a discard and a longer-lived rate limit with the
// same match. The speaker must receive the rate limit before the discard's deadline makes it
// withdraw the route. This must also work on nodes that are partitioned from the leader.
func TestSharedRouteChangesOwnerWithoutGap(t *testing.T) {
	for name, cut := range map[string]bool{"with a leader": false, "partitioned": true} {
		t.Run(name, func(t *testing.T) {
			faketime.Test(t, func(t *testing.T) {
				cl := newCluster(t, 3, nil).start()
				defer cl.stop()
				l := cl.leader()
				l.write(apply("a"))
				order := func(a attack.Action, life time.Duration) {
					cmd := start("203.0.113.9/32", "")
					req, _ := cmd.Request.(*decide.StartRequest)
					req.Action, req.Lifetime = a, life
					l.write(cmd)
				}
				order(attack.Action{Kind: attack.RateLimit, Rate: 1e6}, 10*time.Minute)
				order(attack.Action{Kind: attack.Discard}, 2*time.Minute)
				cl.waitForSync()
				time.Sleep(time.Second)
				past := make([][]recordedSet, len(cl.nodes))
				for i, n := range cl.nodes {
					n.speaker.mu.Lock()
					n.speaker.history = &past[i]
					past[i] = []recordedSet{{n.speaker.elapsed(), n.speaker.set}}
					n.speaker.mu.Unlock()
					if cut {
						cl.isolate(n)
					}
				}
				time.Sleep(3 * time.Minute)
				for i, n := range cl.nodes {
					n.speaker.mu.Lock()
					n.speaker.history = nil
					n.speaker.mu.Unlock()
					checkHandover(t, n.id, past[i])
				}
			})
		})
	}
}

// checkHandover checks that the recorded Sets switch the route from the discard to the rate limit
// without a gap, and at most handoverLead early.
func checkHandover(t *testing.T, id string, past []recordedSet) {
	t.Helper()
	// passed reports whether the route has passed to the rate limit.
	passed := func(p recordedSet) bool {
		return slices.Contains(p.set.Routes[0].Rule.Actions, flowspec.RateLimit(1e6))
	}
	for i, p := range past {
		if len(p.set.Routes) != 1 {
			t.Fatalf("%s: Set %d at %d has %d routes, want one", id, i, p.at, len(p.set.Routes))
		}
		if i == 0 {
			continue
		}
		before := past[i-1].set.Routes[0].NotAfter
		if p.at >= before {
			t.Errorf("%s: the route's deadline passed %s before the next Set, want no gap", id, time.Duration(p.at-before))
		}
		if early := before - p.at; passed(p) && !passed(past[i-1]) && early > handoverLead {
			t.Errorf("%s: the route changed its action %s early, want at most %s", id, time.Duration(early), time.Duration(handoverLead))
		}
	}
	if passed(past[0]) || !passed(past[len(past)-1]) {
		t.Errorf("%s: got %d Sets, want the first with the discard and the last with the rate limit", id, len(past))
	}
}

// TestConfiguredMemberMismatchIsReported checks that if the configured members differ from the
// stored ones, the node keeps using the stored members and reports the difference in its status and
// in one warning.
func TestConfiguredMemberMismatchIsReported(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		cl := newCluster(t, 3, nil).start()
		defer cl.stop()
		cl.leader().write(apply("a"))
		n := cl.nodes[0]
		for _, n := range cl.nodes {
			if d := n.c.Status().Detail; d != "" {
				t.Errorf("%s with matching members: Detail = %q, want \"\"", n.id, d)
			}
		}
		cl.kill(n)
		var logged bytes.Buffer
		n.log = slog.New(slog.NewTextHandler(&logged, &slog.HandlerOptions{Level: slog.LevelWarn}))
		n.cfg.Members = []Member{{ID: "n1", RaftAddress: "raft-n1"}, {ID: "n2", RaftAddress: "elsewhere"}, {ID: "n4", RaftAddress: "raft-n4"}}
		cl.startNode(n)
		cl.waitForSync()
		want := `the configured members differ from those stored in the data directory, which take precedence: ` +
			`"n2" has raft address "elsewhere" in the configuration, but "raft-n2" is stored; "n4" is configured but not stored; ` +
			`"n3" at "raft-n3" is stored but not configured`
		if diff := cmp.Diff(want, n.c.Status().Detail); diff != "" {
			t.Errorf("Status().Detail (-want +got):\n%s", diff)
		}
		if !n.c.Status().Serving {
			t.Error("Serving = false, want true")
		}
		n.stop() // so that the log buffer can be read without a race
		n.trans = nil
		if text := logged.String(); strings.Count(text, "n4") != 1 || !strings.Contains(text, "level=WARN") {
			t.Errorf("want a warning that mentions n4 exactly once, got log:\n%s", text)
		}
	})
}

// TestSingleNodeNeedsNoNetwork checks that the only node of a cluster becomes the leader and
// accepts writes without a transport or stream layer.
func TestSingleNodeNeedsNoNetwork(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		base := time.Now()
		elapsed := func() wanted.Instant { return wanted.Instant(time.Since(base)) }
		store := newMemoryStore()
		c, err := New(Config{NodeID: "n1", Members: []Member{{ID: "n1", RaftAddress: "n1"}}}, Deps{
			Elapsed: elapsed, Now: time.Now, Speaker: &fakeSpeaker{elapsed: elapsed},
			Stores: &Stores{Log: store, Stable: store, Snapshots: raft.NewInmemSnapshotStore()},
		})
		if err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithCancel(context.Background())
		ended := make(chan error, 1)
		go func() { ended <- c.Run(ctx) }()
		for range 100 {
			time.Sleep(100 * time.Millisecond)
			if c.Status().Leader {
				break
			}
		}
		if _, err := c.Write(t.Context(), apply("a")); err != nil {
			t.Error(err)
		}
		cancel()
		if err := <-ended; err != nil {
			t.Error(err)
		}
		time.Sleep(time.Minute) // raft leaves goroutines behind that end with their timeouts
	})
}
