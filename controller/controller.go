// Package controller runs one node of the raft cluster that replicates the policy.State.
//
// A Controller queues operator writes (Write) and detector signals (Report). On the leader, the
// decider evaluates them with package decide and commits the resulting changes in batches. On every
// node, the FSM applies the committed entries and publishes the new State, and the reconciler
// passes the desired routes to the node's Speaker. The package also manages membership, snapshots,
// backups and linearizable reads. Storage and encoding are in its internal packages.
//
// The package makes no mitigation decisions and does not talk to routers; packages decide and bgp
// do that. Package internal/node runs the Controller, and package api, the monitors and the
// notifiers call it.
package controller

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
	"golang.org/x/sync/errgroup"

	"github.com/tidegate/tidegate/controller/internal/codec"
	"github.com/tidegate/tidegate/controller/internal/logstore"
	"github.com/tidegate/tidegate/controller/internal/raftlog"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/record"
)

// Controller is one node of the cluster. Its methods are safe for concurrent use before, during and
// after Run.
type Controller struct {
	cfg     Config
	deps    Deps
	log     *slog.Logger
	self    Member
	started time.Time

	fsm     *fsm
	tracker *syncTracker
	queue   *queue
	metrics *metrics
	packer  *codec.Packer
	checker *divergenceChecker
	loads   *linkLoads
	closers []io.Closer // in the order in which they were opened
	stores  Stores

	admission admission
	obstacles atomic.Pointer[string] // members that keep this node from founding or campaigning
	// unconfirmed is true from a restore until this node has applied a leader's entry.
	unconfirmed      atomic.Bool
	hasNewestRestore atomic.Bool                       // see compareRestores
	transport        atomic.Pointer[trackingTransport] // set before raft starts
	runtime          atomic.Pointer[raftRuntime]
	mismatch         atomic.Bool            // see warnOnMemberMismatch
	warning          atomic.Pointer[string] // see SetWarning
	closeOnce        sync.Once
}

// raftRuntime holds the components that exist once raft has started.
type raftRuntime struct {
	raft           *raft.Raft
	transport      *trackingTransport
	network        Transport // the transport without delays and retries
	decider        *decider
	watchdog       *watchdog
	disk           *monitoredStore
	resumed        chan raft.Observation // signalled when a follower reconnects
	once           sync.Once
	shutdownFuture raft.Future
	reloadMu       sync.Mutex // held by reloadConfig
}

// reloadConfig applies change to raft's reloadable configuration.
func (r *raftRuntime) reloadConfig(change func(*raft.ReloadableConfig)) error {
	r.reloadMu.Lock()
	defer r.reloadMu.Unlock()
	conf := r.raft.ReloadableConfig()
	change(&conf)
	return r.raft.ReloadConfig(conf)
}

// stop shuts raft down. It returns the same future on each call, because only the first future from
// raft.Shutdown waits for completion.
func (r *raftRuntime) stop() raft.Future {
	r.once.Do(func() { r.shutdownFuture = r.raft.Shutdown() })
	return r.shutdownFuture
}

// New locks the data directory and opens the node's stores. It returns ErrLocked if another process
// holds the lock. Nothing runs until Run is called, and a caller that does not call Run must call
// Close.
func New(cfg Config, deps Deps) (*Controller, error) {
	cfg = cfg.withDefaults()
	if err := errors.Join(cfg.validate(), deps.validate(len(cfg.Members) > 1 || cfg.Join)); err != nil {
		return nil, err
	}
	if deps.Logger == nil {
		deps.Logger = slog.New(slog.DiscardHandler)
	}
	if deps.Secret == nil {
		deps.Secret = func(string) (string, bool) { return "", false }
	}
	p, err := codec.NewPacker()
	if err != nil {
		return nil, err
	}
	c := &Controller{
		cfg: cfg, deps: deps, log: deps.Logger, started: deps.Now(), packer: p,
		queue: newQueue(cfg.QueueLength), metrics: newMetrics(), loads: newLinkLoads(),
	}
	c.self, _ = cfg.selfMember() // The member list was validated above.
	c.tracker = &syncTracker{elapsed: deps.Elapsed, lease: cfg.Lease, isLatestCommit: c.isLatestCommit, wall: deps.Now, boot: deps.Boot}
	c.fsm = newFSM(c.log, p, func(term uint64, s *policy.State) {
		c.confirmRestore()
		c.logBreakGlass(c.fsm.state.Load(), s)
		c.checker.onApplied(c.fsm.state.Load(), s)
		c.tracker.onApplied(term, s)
		c.saveClockReading(s)
	})
	c.checker = &divergenceChecker{
		log: c.log, self: cfg.NodeID, every: cfg.CheckEvery, halt: c.haltDiverged, wake: make(chan struct{}, 1), others: map[string][]Checkpoint{}, members: c.Members,
		interval: cfg.CheckInterval, state: c.ConfirmedState,
	}
	if err := c.openStores(); err != nil {
		return nil, errors.Join(err, c.Close())
	}
	c.admission = admission{log: c.log, stable: c.stores.Stable, timing: cfg.Timing}
	c.tracker.savedReading = loadClockReading(c.stores.Stable)
	if deps.Registerer != nil {
		if err := c.metrics.register(deps.Registerer, c); err != nil {
			return nil, errors.Join(err, c.Close())
		}
	}
	return c, nil
}

func (c *Controller) openStores() error {
	if c.deps.Stores != nil {
		c.stores = *c.deps.Stores
		return nil
	}
	lock, err := LockDir(c.cfg.DataDir)
	if err != nil {
		return err
	}
	c.closers = append(c.closers, lock)
	store, err := logstore.Open(filepath.Join(c.cfg.DataDir, logFile))
	if err != nil {
		return c.withCorruptionRemedy(err)
	}
	c.closers = append(c.closers, store)
	snaps, err := raft.NewFileSnapshotStoreWithLogger(c.cfg.DataDir, snapshotsKept, raftlog.New(c.log, c.deps.Elapsed))
	if err != nil {
		return fmt.Errorf("cannot open snapshots in %q: %w", c.cfg.DataDir, err)
	}
	// Snapshots contain the whole state. Raft creates them world-readable, so other users could
	// read them if the data directory allowed it.
	if err := os.Chmod(filepath.Join(c.cfg.DataDir, "snapshots"), 0o700); err != nil {
		return fmt.Errorf("cannot restrict the permissions of the snapshot directory: %w", err)
	}
	c.stores = Stores{Log: store, Stable: store, Snapshots: snaps}
	return nil
}

// Close releases the resources that New opened. Run calls it before returning, except after
// ErrStalled.
func (c *Controller) Close() error {
	var err error
	c.closeOnce.Do(func() {
		for i := len(c.closers) - 1; i >= 0; i-- {
			if e := c.closers[i].Close(); e != nil && !errors.Is(e, os.ErrClosed) {
				err = errors.Join(err, e)
			}
		}
	})
	return err
}

// loadState restores the State from this node's snapshot and log.
func (c *Controller) loadState() error {
	if c.deps.Restored != nil {
		defer c.deps.Restored()
	}
	restoredFrom, err := storedNumber(c.stores.Stable, restoredFromKey)
	if err != nil {
		return err
	}
	c.unconfirmed.Store(restoredFrom > 0)
	began := time.Now()
	if err := c.fsm.restoreFromDisk(c.stores.Log, c.stores.Snapshots); err != nil {
		return err
	}
	if index := c.State().Index(); index > 0 && c.fsm.stopReason() == nil {
		c.log.Info("state restored from disk", "index", index, "log_entries", c.fsm.appliedEntries.Load(), "took", time.Since(began).Round(time.Millisecond))
	}
	return nil
}

// Run participates in the cluster until ctx ends or a fatal error occurs.
//
// If the log contains an entry that this node cannot apply, Run does not return. The node stops
// participating in raft and keeps announcing each rule until its lifetime or the lease ends. If its
// State is not the cluster's, it also withdraws its rules. Status reports the reason.
//
// If Run returns ErrStalled, the disk hangs and goroutines that wait for it are abandoned. The
// caller must then exit the process.
func (c *Controller) Run(ctx context.Context) (err error) {
	defer func() {
		if !errors.Is(err, ErrStalled) {
			err = errors.Join(err, c.Close())
		}
	}()
	if err := c.loadState(); err != nil {
		return c.withCorruptionRemedy(err)
	}
	c.haltIfPreviouslyDiverged()
	c.haltIfSecondClusterRecorded()
	r, err := c.startRaft()
	if err != nil {
		return c.withCorruptionRemedy(err)
	}
	g, gctx := errgroup.WithContext(ctx)
	decided := make(chan struct{})
	g.Go(func() error {
		defer close(decided)
		return r.decider.run(gctx)
	})
	g.Go(func() error { return c.foundWhenAllAreEmpty(gctx, r) })
	g.Go(func() error { return c.compareRestores(gctx, r) })
	g.Go(func() error { return r.watchdog.run(gctx) })
	g.Go(func() error { r.watchLeader(gctx, c.log, c.cfg.Timing.Heartbeat); return nil })
	g.Go(func() error { c.newMemberSync(r).run(gctx); return nil })
	g.Go(func() error { c.checker.run(gctx); return nil })
	g.Go(func() error { c.newSnapshotter(r).run(gctx); return nil })
	g.Go(func() error {
		rec := &reconciler{
			log: c.log, fsm: c.fsm, tracker: c.tracker, speaker: c.deps.Speaker, elapsed: c.deps.Elapsed, self: c.cfg.NodeID,
			isCurrent: c.Current, secret: c.deps.Secret, deadlines: make(map[record.MitigationID]mitigationDeadline),
		}
		rec.run(gctx)
		return nil
	})
	g.Go(func() error {
		select {
		case <-c.fsm.stopped: // Raft must not continue past an entry that the FSM could not apply.
			time.Sleep(haltGracePeriod)
			r.stop()
			<-gctx.Done()
		case <-gctx.Done():
		}
		return nil
	})
	<-gctx.Done()
	<-decided // Let the decider answer the requests in flight first.
	limit := stallTimeout
	if errors.Is(context.Cause(gctx), ErrStalled) {
		// Raft is blocked and could not transfer leadership.
		r.transport.stopSending()
		limit = stalledShutdownTimeout
	} else {
		c.handOverLeadership(r)
	}
	err = g.Wait()
	c.queue.stop(ErrStopped)
	return errors.Join(err, c.shutdownRaft(r, limit))
}

// startRaft starts raft, and creates the decider and the watchdog. A node without data that lists
// only itself first founds its cluster.
func (c *Controller) startRaft() (*raftRuntime, error) {
	guard := &rpcGuard{Transport: c.newTransport(), c: c}
	t := electionTransport{Transport: guard, awaitTurn: c.awaitElectionTurn, timeout: c.cfg.Timing.Election}
	w := newTrackingTransport(t, c.deps.Elapsed, guard.passes, func(term uint64, made time.Time) { c.tracker.observeLeaderTime(term, made, c.deps.Elapsed()) })
	c.transport.Store(w) // Raft may apply entries before NewRaft returns.
	conf := c.raftConfig()
	has, err := raft.HasExistingState(c.stores.Log, c.stores.Stable, c.stores.Snapshots)
	switch {
	case err != nil:
	case has || !c.cfg.foundsAlone():
		err = c.admission.load(!has, c.stores.Log)
	default:
		if err = storeAdmitted(c.stores.Stable); err == nil {
			err = raft.BootstrapCluster(conf, c.stores.Log, c.stores.Stable, c.stores.Snapshots, w, c.bootstrapConfiguration())
		}
	}
	if err != nil {
		return nil, errors.Join(fmt.Errorf("cannot bootstrap the raft cluster: %w", err), w.Close())
	}
	if c.admission.pending.Load() {
		conf.HeartbeatTimeout, conf.ElectionTimeout = noElectionTimeout, noElectionTimeout
	}
	d := newMonitoredStore(c.stores, c.deps.Elapsed)
	r := &raftRuntime{transport: w, network: guard, disk: d}
	r.raft, err = raft.NewRaft(conf, c.fsm, d, d, c.stores.Snapshots, w)
	if err != nil {
		return nil, errors.Join(fmt.Errorf("cannot start raft: %w", err), w.Close())
	}
	if has && !c.admission.pending.Load() {
		if err := c.warnOnMemberMismatch(r.raft); err != nil {
			return nil, errors.Join(err, r.stop().Error(), w.Close())
		}
	}
	r.resumed = make(chan raft.Observation, 16)
	r.raft.RegisterObserver(raft.NewObserver(r.resumed, false, func(o *raft.Observation) bool {
		_, ok := o.Data.(raft.ResumedHeartbeatObservation)
		return ok
	}))
	r.watchdog = &watchdog{
		log: c.log, disk: d, isLeader: func() bool { return r.raft.State() == raft.Leader }, stopSending: w.stopSending, stalled: make(chan struct{}), othersHaveQuorum: c.othersHaveQuorum,
	}
	r.decider = &decider{
		log: c.log, raft: r.raft, fsm: c.fsm, tracker: c.tracker, queue: c.queue, packer: c.packer, metrics: c.metrics,
		elapsed: c.deps.Elapsed, leaseEvery: c.cfg.LeaseEvery,
		member: record.Principal("member/" + c.cfg.NodeID), membersToRecord: c.membersToRecord, notLeader: c.notLeaderError, resumed: r.resumed,
		stalled: r.watchdog.stalled, othersHaveQuorum: c.othersHaveQuorum, loads: c.loads, raised: c.deps.Raised,
	}
	c.runtime.Store(r)
	return r, nil
}

func (c *Controller) newMemberSync(r *raftRuntime) *memberSync {
	return &memberSync{
		log: c.log, raft: r.raft, fsm: c.fsm, transport: r.transport, self: c.cfg.NodeID, elapsed: c.deps.Elapsed, leaderTerm: c.leaderTerm,
		stalled: r.watchdog.stalled, resumed: r.resumed,
	}
}

func (c *Controller) newTransport() Transport {
	if c.deps.Transport != nil {
		return c.deps.Transport
	}
	if c.deps.Streams == nil { // A single node needs no network transport.
		_, t := raft.NewInmemTransport(raft.ServerAddress(c.self.RaftAddress))
		return t
	}
	return raft.NewNetworkTransportWithConfig(&raft.NetworkTransportConfig{
		Stream: streamLayer{c.deps.Streams, c.memberAt}, MaxPool: pooledConnections, Timeout: 10 * time.Second, Logger: raftlog.New(c.log, c.deps.Elapsed),
		MaxRPCsInFlight: 1, // see trackingTransport.AppendEntriesPipeline
	})
}

// singleNodeTimeout replaces raft's timeouts on a node without a network transport. The node
// becomes leader after one to two times this duration.
const singleNodeTimeout = 100 * time.Millisecond

func (c *Controller) raftConfig() *raft.Config {
	conf := raft.DefaultConfig()
	conf.LocalID = raft.ServerID(c.cfg.NodeID)
	conf.HeartbeatTimeout = c.cfg.Timing.Heartbeat
	conf.ElectionTimeout = c.cfg.Timing.Election
	conf.LeaderLeaseTimeout = c.cfg.Timing.LeaderLease
	conf.CommitTimeout = c.cfg.Timing.CommitTimeout
	if c.deps.Transport == nil && c.deps.Streams == nil {
		// No other node can lead, so there is no need to wait for one.
		conf.HeartbeatTimeout = singleNodeTimeout
		conf.ElectionTimeout = singleNodeTimeout
		conf.LeaderLeaseTimeout = singleNodeTimeout
	}
	conf.SnapshotThreshold = math.MaxUint64 // see snapshotter
	conf.Logger = raftlog.New(c.log, c.deps.Elapsed)
	conf.RestoreCommittedLogs = true     // Makes raft store the commit index; see restoreFromDisk.
	conf.NoSnapshotRestoreOnStart = true // restoreFromDisk has already restored the snapshot.
	// A partitioned node must not depose the leader when it returns.
	conf.PreVoteDisabled = false
	conf.NoLegacyTelemetry = true
	conf.ShutdownOnRemove = false
	return conf
}

// transferTimeout limits how long a stopping leader tries to transfer its leadership.
const transferTimeout = time.Second

// handOverLeadership transfers leadership to another voter before shutdown, so that the others need
// not wait for a heartbeat timeout. It does nothing on a follower or a single node.
func (c *Controller) handOverLeadership(r *raftRuntime) {
	if r.raft.State() != raft.Leader || len(c.voters()) < 2 {
		return
	}
	done := make(chan error, 1)
	f := r.raft.LeadershipTransfer()
	go func() { done <- f.Error() }() // This returns at the latest when raft shuts down.
	t := time.NewTimer(transferTimeout)
	defer t.Stop()
	select {
	case err := <-done:
		if err != nil {
			c.log.Warn("cannot transfer leadership", "error", err)
		}
	case <-t.C:
		c.log.Warn("leadership transfer timed out")
	}
}

// shutdownRaft stops raft and closes the transport. If raft does not stop within limit, as with a
// hung disk, it returns ErrStalled and the process must exit.
func (c *Controller) shutdownRaft(r *raftRuntime, limit time.Duration) error {
	done := make(chan error, 1)
	go func() { done <- r.stop().Error() }()
	t := time.NewTimer(limit)
	defer t.Stop()
	var err error
	select {
	case err = <-done:
	case <-t.C:
		err = ErrStalled
	}
	return errors.Join(err, r.transport.Close())
}

// isLatestCommit reports whether the entry with the given term and index is the newest one that a
// live leader has committed.
func (c *Controller) isLatestCommit(term uint64, index record.Index) bool {
	if r := c.runtime.Load(); r != nil && r.raft.State() == raft.Leader {
		return r.raft.CurrentTerm() == term
	}
	w := c.transport.Load()
	return w != nil && w.isLatestCommit(term, index)
}

// leaderTerm returns the raft term in which this node is currently deciding requests as the leader.
// It returns 0 on any other node.
func (c *Controller) leaderTerm() uint64 {
	if r := c.runtime.Load(); r != nil {
		return r.decider.term.Load()
	}
	return 0
}

// State returns the latest State that this node has applied. The result is immutable.
func (c *Controller) State() *policy.State { return c.fsm.state.Load() }

// Updated returns a channel that is closed when the next State is published.
func (c *Controller) Updated() <-chan struct{} { return c.fsm.updateChannel() }

// Leader returns the current leader as known to this node, whether that is this node, and whether a
// leader is known.
func (c *Controller) Leader() (m Member, self, known bool) {
	r := c.runtime.Load()
	// Until the admission, raft never forgets a leader. An unconfirmed State may lack revocations, so
	// the node must not forward requests.
	if r == nil || c.admission.pending.Load() || c.unconfirmed.Load() {
		return Member{}, false, false
	}
	_, id := r.raft.LeaderWithID()
	m, ok := c.memberNamed(string(id))
	return m, ok && m.ID == c.cfg.NodeID, ok
}

// notLeaderError returns the error for a request that needs the leader: ErrStopped if the FSM has
// halted, and otherwise a NotLeaderError.
func (c *Controller) notLeaderError() error {
	if err := c.fsm.stopReason(); err != nil {
		return fmt.Errorf("%w: %w", ErrStopped, err)
	}
	m, self, known := c.Leader()
	return &NotLeaderError{Leader: m, Known: known && !self}
}
