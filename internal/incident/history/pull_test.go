package history

import (
	"bytes"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"math"
	"math/rand/v2"
	"net/netip"
	"os"
	"slices"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidegate/tidegate/internal/incident"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/record"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// storedFacts returns the content of a history as named values that merging may only increase.
func storedFacts(h *History) map[string]float64 {
	out := map[string]float64{}
	for key, _ := h.previousKey([]byte(afterIncidents)); key != nil; key, _ = h.previousKey(key) {
		in := h.loadEntry(key, true).GetIncident()
		id := in.GetId()
		out[id+" peak"] = in.GetPeakBitsPerSecond()
		out[id+" mark"] = float64(in.GetMark().GetAt().GetSeconds())
		for _, target := range in.GetTargets() {
			out[id+" target "+target] = 1
		}
		for _, e := range in.GetTimeline() {
			out[id+" event "+e.GetText()] = 1
		}
		for _, s := range in.GetSources().GetSources() {
			out[id+" source "+s.GetAddress()] = s.GetBytes()
		}
		for _, s := range in.GetAttacks() {
			// An attack may have several versions.
			name := id + " attack " + s.GetAttack().GetAttackId()
			out[name] = max(out[name], s.GetAttack().GetPeakBitsPerSecond())
			out[name+" samples"] = max(out[name+" samples"], float64(s.GetSampled().GetSeconds()))
		}
	}
	return out
}

// cluster is three histories on real files, with a simulated network and clock.
type cluster struct {
	*rand.Rand
	t          *testing.T
	now        time.Time
	nodes      [3]*History
	knownFacts [3]map[string]float64 // the facts that each node has stored
	diskImages [3][]byte             // earlier copies of the files
	backup     []byte
	isolated   int // index of the node that is cut off, or -1
	sent       int
}

// restart simulates a crash and a restart of node i. The given function is called while the node is
// down, to modify its files.
func (c *cluster) restart(i int, meanwhile func(h *History) error) {
	h := c.nodes[i]
	must(c.t, errors.Join(h.file.close(), meanwhile(h)))
	c.start(i, h.cfg.Dir)
}

func (c *cluster) start(i int, dir string) {
	h := New(Config{Dir: dir}, Deps{Incidents: incident.New(incident.Config{}), Now: func() time.Time { return c.now }, Logger: slog.New(slog.DiscardHandler)})
	h.Open()
	c.t.Cleanup(func() { must(c.t, h.file.close()) })
	h.importRestores(c.t.Context())
	for j := range c.nodes {
		if j != i {
			h.AddPeer(fmt.Sprint(j))
		}
	}
	c.nodes[i] = h
}

func (c *cluster) pull(to, from int) (more bool) {
	if to == from {
		return false
	}
	more, err := c.nodes[to].peers[fmt.Sprint(from)].Pull(func(req *pb.SyncHistoryRequest) (*pb.SyncHistoryResponse, error) {
		if c.isolated == to || c.isolated == from {
			return nil, os.ErrDeadlineExceeded
		}
		r, err := c.nodes[from].Serve(req)
		c.sent += len(r.GetEntries())
		return r, err
	})
	if !errors.Is(err, os.ErrDeadlineExceeded) {
		must(c.t, err)
	}
	return more
}

// storeRandomIncident saves a random version of one of 20 incidents on node i, and returns its ID.
func (c *cluster) storeRandomIncident(i int) string {
	n := c.IntN(20)
	in := endedIncident(n, time.Duration(n+1)*day)
	target := fmt.Sprintf("198.18.0.%d/32", c.IntN(4))
	in.Targets = []string{target}
	in.PeakBitsPerSecond = c.Float64()
	in.Timeline = []*pb.IncidentEvent{{At: in.GetBegan(), Text: c.now.String()}}
	in.Sources.Sources = []*pb.SampledSource{{Address: fmt.Sprint("192.0.2.", c.IntN(9)), Bytes: c.Float64()}}
	in.Attacks = []*pb.AttackSummary{{
		Ended: in.GetEnded(), Sampled: &timestamppb.Timestamp{Seconds: c.Int64N(1000)},
		Attack: &pb.Attack{AttackId: target, Targets: in.GetTargets(), FirstReported: in.GetBegan(), PeakBitsPerSecond: c.Float64()},
	}}
	must(c.t, c.nodes[i].Merge([]*pb.HistoryEntry{incident.NewHistoryEntry(in)}))
	return in.GetId()
}

// reportRandomAttack makes node i the leader for one tick, in which it receives an attack on one of
// three networks. It returns the ID of an ongoing incident.
func (c *cluster) reportRandomAttack(i int) string {
	h := c.nodes[i]
	state := policy.NewState()
	target := netip.MustParsePrefix(fmt.Sprintf("198.19.%d.%d/32", c.IntN(3), c.IntN(4)))
	signal := attack.Signal{
		Source: "d", AttackID: target.String(), Kind: attack.SignalUpdate, Vector: attack.VectorUDPFlood,
		Targets: []netip.Prefix{target}, BitsPerSecond: 1e9 * (1 + c.Float64()),
	}
	h.deps.Incidents.Add(state, &signal, record.Verdict{Kind: record.Observed}, c.now, incident.Facts{})
	h.deps.Incidents.Tick(state, true, c.now)
	h.Save(c.IntN(2) == 0) // Without a checkpoint, a kill loses the latest ticks.
	h.reconcileIncidents(state)
	running := slices.DeleteFunc(slices.Clone(h.deps.Incidents.Snapshot()), func(in *pb.Incident) bool { return in.GetEnded() != nil })
	if len(running) == 0 {
		c.t.Fatalf("at %s: node %d has no ongoing incident, want at least one", c.now, i)
	}
	return running[c.IntN(len(running))].GetId()
}

func (c *cluster) injectRandomFault(i int) {
	h := c.nodes[i]
	switch c.IntN(8) {
	case 0:
		c.restart(i, func(*History) error { return nil })
	case 1:
		c.isolated = c.IntN(4) - 1
	case 2:
		var b bytes.Buffer
		h.Save(true)
		must(c.t, h.Export(&b, math.MaxInt))
		older := c.backup
		c.backup = b.Bytes()
		c.restart(i, func(h *History) error { return Restore(h.cfg.Dir, older) })
	case 3: // The node is replaced.
		c.knownFacts[i] = nil
		c.restart(i, func(h *History) error { return os.Remove(h.file.path) })
	case 4: // The disk is rolled back to a snapshot.
		c.knownFacts[i] = nil
		older := c.diskImages[i]
		c.diskImages[i] = readFile(c.t, h.file.path)
		c.restart(i, func(h *History) error { return os.WriteFile(h.file.path, older, 0o600) })
	case 5: // A mistyped retention period is applied, and then corrected.
		c.knownFacts[i] = nil
		h.cfg.Keep = 10 * day
		h.cfg.KeepSources = 3 * day
		must(c.t, h.Expire())
		c.restart(i, func(*History) error { return nil })
	default:
		ids := []string{c.storeRandomIncident(i), c.reportRandomAttack(i)}
		must(c.t, h.Mark(ids[c.IntN(2)], &pb.IncidentMark{NotAnAttack: c.IntN(2) == 0, At: timestamppb.New(c.now)}))
	}
}

// checkFacts fails the test if node i lacks a fact in want or has a lower value for it. It returns
// the node's facts.
func (c *cluster) checkFacts(i int, want map[string]float64) map[string]float64 {
	got := storedFacts(c.nodes[i])
	for _, fact := range slices.Sorted(maps.Keys(want)) {
		if got[fact] < want[fact] {
			c.t.Fatalf("at %s: node %d has %g for %s, want at least %g", c.now, i, got[fact], fact, want[fact])
		}
	}
	return got
}

// syncAll heals the network, and lets all nodes pull from each other until no more entries are
// sent.
func (c *cluster) syncAll() {
	c.isolated = -1
	for range 6 {
		c.sent = 0
		c.now = c.now.Add(digestInterval)
		for pair := range 9 {
			for more := true; more; {
				more = c.pull(pair/3, pair%3)
			}
		}
		if c.sent == 0 {
			return
		}
	}
	c.t.Fatalf("round 6 of replication still sent %d entries, want 0", c.sent)
}

func newCluster(t *testing.T, seed uint64) *cluster {
	c := &cluster{Rand: rand.New(rand.NewPCG(seed, 0)), t: t, now: today, isolated: -1}
	for i := range c.nodes {
		c.start(i, t.TempDir())
	}
	return c
}

// TestPropertyHistoriesConvergeDespiteFaults runs three nodes through random restarts, partitions,
// restores and disk losses. A node must keep every fact unless its own disk loses it, and all nodes
// must converge.
func TestPropertyHistoriesConvergeDespiteFaults(t *testing.T) {
	seeds := uint64(10)
	if testing.Short() {
		seeds = 1
	}
	for seed := range seeds {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			c := newCluster(t, seed)
			for range 200 {
				c.now = c.now.Add(time.Second)
				i := c.IntN(3)
				c.storeRandomIncident(i)
				c.reportRandomAttack(i)
				c.injectRandomFault(i)
				c.pull(i, c.IntN(3))
				c.knownFacts[i] = c.checkFacts(i, c.knownFacts[i])
			}
			c.syncAll()
			// Each node must have the facts of every node.
			for pair := range 9 { // The incidents are still ongoing.
				c.checkFacts(pair/3, c.knownFacts[pair%3])
			}
			c.now = c.now.Add(day)
			for _, h := range c.nodes {
				h.deps.Incidents.Tick(policy.NewState(), true, c.now)
				h.Save(true)
			}
			c.syncAll()
			for i, h := range c.nodes {
				checkSameIncidents(t, allIncidents(c.nodes[0]), allIncidents(h))
				c.checkFacts(0, c.knownFacts[i])
			}
		})
	}
}

// TestShortRetentionOnOneNodeDoesNotSpread checks that a node with a short retention period is not
// sent older incidents and does not delete them from other nodes. It must get them all after a
// restart with the default period.
func TestShortRetentionOnOneNodeDoesNotSpread(t *testing.T) {
	c := newCluster(t, 0)
	// There is one incident for each of the last 20 days. Node 2 keeps only ten days.
	want := storeIncidents(t, c.nodes[0], 20, 20*day)
	c.nodes[2].cfg.Keep = 10 * day
	c.nodes[2].cfg.KeepSources = 3 * day
	c.pull(2, 0)
	if c.sent > 11 { // These are the changes, and the first range that differs.
		t.Errorf("%d entries were sent to a node that keeps 10 days, want at most 11", c.sent)
	}
	c.syncAll()
	checkSameIncidents(t, want, allIncidents(c.nodes[1]))
	c.restart(2, func(*History) error { return nil })
	c.syncAll()
	checkSameIncidents(t, want, allIncidents(c.nodes[2]))
}

// TestHistoryIsIncompleteWithUnreachablePeers checks that IncompleteReasons, and a backup, name
// each peer that has never responded or has stopped responding, until it responds or is removed.
func TestHistoryIsIncompleteWithUnreachablePeers(t *testing.T) {
	c := newCluster(t, 0)
	h := c.nodes[0]
	checkMissing(t, h, "no contact with 1 since 2027-01-02T03:00:00Z or earlier")
	c.syncAll()
	checkMissing(t, h, "")
	// The replication took place at 03:05. A minute later, only peer 1 responds.
	c.now = c.now.Add(time.Minute)
	c.pull(0, 1)
	checkMissing(t, h, "no contact with 2 since 2027-01-02T03:05:00Z,")
	var backup bytes.Buffer
	must(t, h.Export(&backup, math.MaxInt))
	if _, missing, err := CountExported(&backup); err != nil || !slices.Equal(missing, h.IncompleteReasons(time.Time{})) {
		t.Errorf("CountExported(backup): missing = %q, error %v; want %q and no error", missing, err, h.IncompleteReasons(time.Time{}))
	}
	h.RemovePeer("2")
	checkMissing(t, h, "")
}

// TestHistoryIsIncompleteAfterFailedPull checks that IncompleteReasons reports uncopied incidents
// if a peer's digests differ and fetching the differing range fails.
func TestHistoryIsIncompleteAfterFailedPull(t *testing.T) {
	c := newCluster(t, 0)
	c.syncAll()
	c.now = c.now.Add(digestInterval)
	_, err := c.nodes[0].peers["1"].Pull(func(req *pb.SyncHistoryRequest) (*pb.SyncHistoryResponse, error) {
		if req.GetRange() != "" {
			return nil, os.ErrDeadlineExceeded
		}
		return &pb.SyncHistoryResponse{Digests: map[string]uint64{"I20270101": 1}}, nil
	})
	if !errors.Is(err, os.ErrDeadlineExceeded) {
		t.Errorf("Pull() error = %v, want os.ErrDeadlineExceeded", err)
	}
	checkMissing(t, c.nodes[0], "not yet copied all incidents from 1")
}

// TestReplicationSignalWaitsForUnsavedChanges checks that NotifyWhenReplicated does not signal
// success while an entry has not been written to this node's file, even after all peers have
// pulled.
func TestReplicationSignalWaitsForUnsavedChanges(t *testing.T) {
	c := newCluster(t, 0)
	in := endedIncident(0, time.Minute)
	c.storeRandomIncident(0)
	// The entry stays pending, as on a full disk.
	c.nodes[0].pending[in.GetId()] = incident.NewHistoryEntry(in)
	copied := c.nodes[0].NotifyWhenReplicated()
	c.syncAll()
	select {
	case <-copied:
		t.Error("the NotifyWhenReplicated() channel is closed although an entry is unsaved, want it to block")
	default:
	}
}
