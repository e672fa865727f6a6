package controller

import (
	"context"
	"fmt"
	"log/slog"
	"math"
	"net"
	"time"

	"github.com/hashicorp/raft"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/controller/internal/codec"
	"github.com/tidegate/tidegate/policy"
)

// Speaker announces routes to routers. In production, package bgp provides it.
type Speaker interface {
	// Set replaces the complete desired state of the speaker with w. The speaker keeps a reference
	// to w. Set may block for a long time, and is never called concurrently.
	Set(ctx context.Context, w wanted.Set) error
	// Report returns the status of the speaker's sessions. The argument p selects which routes the
	// status lists.
	Report(p wanted.Part) wanted.Status
}

// Member is one node of the cluster. Its addresses are host:port.
type Member struct {
	ID          string
	RaftAddress string
	APIAddress  string
}

// Timing holds raft's timeouts. Zero fields get their values from the default profile.
type Timing struct {
	// Heartbeat is how long a follower waits without contact from the leader before it starts an
	// election.
	Heartbeat time.Duration
	// Election is the election timeout, and must not be below Heartbeat. An election without a
	// winner is repeated after one to two times this duration.
	Election time.Duration
	// LeaderLease is how long a leader continues without a quorum before it steps down. It must not
	// exceed Heartbeat.
	LeaderLease time.Duration
	// CommitTimeout determines how often an idle leader informs followers of commits. The interval
	// is random, between one and two times this duration.
	CommitTimeout time.Duration
}

// The names of the timing profiles.
const (
	TimingDefault = "default"
	TimingLAN     = "lan"
)

// TimingProfile returns the timeouts of the named profile, and whether the profile exists. An empty
// name selects the default profile.
//
// The default profile allows for round trips of 100 ms and for machines that pause for half a
// second. After the loss of a leader, writes usually resume within 1.5 s plus the round trips of
// one election. With the lan profile, they resume within 0.8 s.
//
// Both profiles set the leader lease to the full heartbeat timeout. A lost segment delays TCP by
// about 200 ms, or by 600 ms if it is lost twice and 1.4 s if it is lost three times. At 10 % loss,
// one exchange in five loses a segment. A leader steps down only if a majority of the followers is
// silent for the whole lease on both connections, the one for heartbeats and the one for entries.
// With three nodes these are four connections. At 10 % loss, each stalls for more than 500 ms about
// 3 % of the time, so all four stall together about one millionth of the time. A single follower
// that loses contact cannot depose the leader, because the others still have contact and deny their
// pre-votes.
func TimingProfile(name string) (Timing, bool) {
	switch name {
	case "", TimingDefault:
		return Timing{Heartbeat: time.Second, Election: time.Second, LeaderLease: time.Second, CommitTimeout: 10 * time.Millisecond}, true
	case TimingLAN:
		return Timing{
			Heartbeat: 500 * time.Millisecond, Election: 500 * time.Millisecond, LeaderLease: 500 * time.Millisecond,
			CommitTimeout: 10 * time.Millisecond,
		}, true
	}
	return Timing{}, false
}

// Config holds the settings of a node and its cluster.
type Config struct {
	Cluster string
	NodeID  string
	DataDir string // unused when Deps.Stores is given
	Version string
	// Members lists the initial members of the cluster, including this node. They found the cluster
	// once all of them report that they have no data. A list of one configures a single node.
	Members []Member
	// Join makes a node without data wait until it is added to an existing cluster, instead of
	// bootstrapping a new one.
	Join   bool
	Timing Timing
	// QueueLength limits the number of queued signals, and separately of queued writes, per source.
	// Further signals get the verdict Retry, and further writes fail with ErrOverloaded. The
	// default is 4096.
	QueueLength int
	// LeaseEvery is the interval at which the leader commits an entry that renews every node's
	// Lease. The default is 30 s.
	LeaseEvery time.Duration
	// Lease is how long a node keeps announcing routes without contact with a live leader. The
	// default is 60 min.
	Lease time.Duration
	// Restart is how long routers may retain rules after a speaker terminates without closing its
	// sessions. It is added to the times that GoneAtLatest and SilentAtLatest return. Zero means
	// that routers retain nothing.
	Restart time.Duration
	// SnapshotEvery is the number of entries after which a snapshot is taken. The default is 8192.
	SnapshotEvery uint64
	// SnapshotSize is the uncompressed size of applied entries, in bytes, after which a snapshot is
	// taken. A busy leader postpones the snapshot until twice this size. The default is 4 MiB.
	SnapshotSize uint64
	// TrailingSize is the number of log bytes that are kept after a snapshot, for followers that
	// lag behind. The default is 32 MiB.
	TrailingSize uint64
	// CheckEvery is the largest number of entries between two comparisons of the nodes' States.
	// Comparisons are skipped if digests are slow. The default is 1024.
	CheckEvery uint64
	// CheckInterval is the longest time between two such comparisons. The default is 2 s.
	CheckInterval time.Duration
}

// Stores holds raft's storage. Tests set Deps.Stores to replace the files in the data directory.
type Stores struct {
	Log       LogStore
	Stable    raft.StableStore
	Snapshots raft.SnapshotStore
}

// LogStore is a raft log store that also persists the commit index.
type LogStore = raft.CommitTrackingLogStore

// Transport carries raft RPCs between nodes.
type Transport interface {
	raft.Transport
	raft.WithPreVote
	raft.WithClose
}

// Streams provides the connections for raft: it accepts incoming connections and dials other
// members.
type Streams interface {
	net.Listener
	// Dial connects to the member at its raft address, within timeout.
	Dial(to Member, timeout time.Duration) (net.Conn, error)
}

// Deps holds the dependencies of a Controller. Speaker, Elapsed and Now are required. Either
// Streams or Transport is also required, unless the node is the only member and does not join a
// cluster.
type Deps struct {
	Logger *slog.Logger // nil disables logging
	// Elapsed reads a monotonic clock that keeps running while the machine is suspended.
	Elapsed func() wanted.Instant
	// Boot identifies the machine boot to which Elapsed refers. If it is empty, Elapsed is valid
	// only within this process.
	Boot string
	// Now reads the wall clock. It is used to convert the times of measurements to log time (the
	// clock with which leaders stamp entries). It affects the log time itself only when a process
	// becomes leader without ever having been in sync with a live leader. Even then, it matters
	// only if the machine has rebooted, no clock reading is saved, or no mitigation is active.
	Now        func() time.Time
	Speaker    Speaker
	Streams    Streams
	Transport  Transport // overrides Streams
	Stores     *Stores
	Secret     func(name string) (string, bool) // nil if there are no secrets
	Registerer prometheus.Registerer            // nil disables metrics
	// Restored, if not nil, is called after Run has read the State from disk or has failed to do
	// so.
	Restored func()
	// Raised, if not nil, is called with the new State after this node has raised an older cluster
	// to policy.LevelMin. The leader's first decision waits until it returns.
	Raised func(*policy.State)
}

// MaxEntry is the size limit of a compressed log entry, in bytes.
const MaxEntry = codec.MaxEntry

// LevelMax is the highest cluster level (version of the log format) that this program can read and
// write. An entry of a higher level stops the node.
const LevelMax = uint32(policy.LevelMax)

const (
	defaultQueueLength   = 4096
	defaultLeaseEvery    = 30 * time.Second
	defaultLease         = time.Hour
	defaultSnapshotEvery = 8192
	defaultSnapshotSize  = 4 << 20
	defaultTrailingSize  = 32 << 20
	defaultCheckEvery    = 1024
	defaultCheckInterval = 2 * time.Second
)

func (c Config) withDefaults() Config {
	profile, _ := TimingProfile(TimingDefault)
	c.Timing.Heartbeat = orDefault(c.Timing.Heartbeat, profile.Heartbeat)
	c.Timing.Election = orDefault(c.Timing.Election, max(c.Timing.Heartbeat, profile.Election))
	c.Timing.LeaderLease = orDefault(c.Timing.LeaderLease, min(c.Timing.Heartbeat, profile.LeaderLease))
	c.Timing.CommitTimeout = orDefault(c.Timing.CommitTimeout, profile.CommitTimeout)
	c.QueueLength = orDefault(c.QueueLength, defaultQueueLength)
	c.LeaseEvery = orDefault(c.LeaseEvery, defaultLeaseEvery)
	c.Lease = orDefault(c.Lease, defaultLease)
	c.SnapshotEvery = orDefault(c.SnapshotEvery, defaultSnapshotEvery)
	c.SnapshotSize = orDefault(c.SnapshotSize, defaultSnapshotSize)
	c.TrailingSize = orDefault(c.TrailingSize, defaultTrailingSize)
	c.CheckEvery = orDefault(c.CheckEvery, defaultCheckEvery)
	c.CheckInterval = orDefault(c.CheckInterval, defaultCheckInterval)
	return c
}

func orDefault[T comparable](v, def T) T {
	var zero T
	if v == zero {
		return def
	}
	return v
}

// selfMember validates the member list and returns the entry for this node.
func (c Config) selfMember() (Member, error) {
	seen := make(map[string]bool, len(c.Members))
	var self Member
	for _, m := range c.Members {
		if m.ID == "" || m.RaftAddress == "" {
			return Member{}, fmt.Errorf("cannot use member %q with raft address %q: both must be given", m.ID, m.RaftAddress)
		}
		if seen[m.ID] {
			return Member{}, fmt.Errorf("cannot use member %q: it is listed twice", m.ID)
		}
		seen[m.ID] = true
		if m.ID == c.NodeID {
			self = m
		}
	}
	if self.ID == "" {
		return Member{}, fmt.Errorf("cannot find node %q among the members of the cluster", c.NodeID)
	}
	return self, nil
}

func (c Config) validate() error {
	if _, err := c.selfMember(); err != nil {
		return err
	}
	if c.QueueLength < 0 || c.LeaseEvery < 0 || c.Lease < 0 {
		return fmt.Errorf("queue length %d, lease %s and lease renewal interval %s must not be negative", c.QueueLength, c.Lease,
			c.LeaseEvery)
	}
	if c.Lease < 2*c.LeaseEvery {
		return fmt.Errorf("cannot use lease %s: it must be at least twice the renewal interval of %s", c.Lease, c.LeaseEvery)
	}
	if c.Lease > math.MaxInt64/4 {
		return fmt.Errorf("cannot use lease %s: too long", c.Lease)
	}
	return nil
}

func (d Deps) validate(needsTransport bool) error {
	if d.Speaker == nil || d.Elapsed == nil || d.Now == nil {
		return fmt.Errorf("cannot create the controller: a speaker, an elapsed clock and a wall clock are required")
	}
	if d.Streams == nil && d.Transport == nil && needsTransport {
		return fmt.Errorf("cannot create the controller: a raft transport is required")
	}
	return nil
}
