package controller

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/controller/internal/codec"
	"github.com/tidegate/tidegate/internal/lib/format"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/record"
	"github.com/tidegate/tidegate/policy/schedule"
)

const (
	// enqueueTimeout limits how long raft may take to accept an entry. After this timeout, the
	// entry is certain not to have been accepted.
	enqueueTimeout = 5 * time.Second
	// stallTimeout is how long a leader may neither commit nor step down before it is considered
	// stalled, even if its disk responds.
	stallTimeout = 9 * time.Second
	// renewEvery is the interval between the leader's periodic checks for renewals and escalations.
	renewEvery = time.Second
	// expireEvery is the minimum interval between two of the leader's ExpireRequests. Anything that
	// expires in between is ended by the next request.
	expireEvery = 10 * time.Millisecond
	// A batch spends as long on deciding signals as the previous commit took, but at least
	// minBatchTime and at most maxBatchTime. The upper limit matters because no signal is answered
	// before the commit, so a long batch delays all of them. Short batches, in turn, would leave a
	// leader with distant followers waiting for commits most of the time.
	minBatchTime, maxBatchTime = 20 * time.Millisecond, 100 * time.Millisecond
	// sessionRetryDelay is how long the decider waits before it starts a new leaderSession after a
	// failure.
	sessionRetryDelay = 100 * time.Millisecond
	// haltGracePeriod is how long raft keeps running after the FSM has halted. During that time
	// raft can answer a barrier that is queued behind the failing entry. A shutdown would drop the
	// barrier without an answer.
	haltGracePeriod = 10 * time.Millisecond
)

// decider is the single goroutine that turns requests into log entries. It is active only on the
// leader. One entry is in flight at a time, and each entry names the index of the State on which it
// was decided. Any error ends the current leaderSession, and the next one starts with a raft
// barrier.
type decider struct {
	log        *slog.Logger
	raft       *raft.Raft
	fsm        *fsm
	tracker    *syncTracker
	queue      *queue
	packer     *codec.Packer
	metrics    *metrics
	elapsed    func() wanted.Instant
	leaseEvery time.Duration
	member     record.Principal // principal of the leader's own actions
	// membersToRecord returns the members that must be written to the State, or nil if there are
	// none. The function itself may be nil.
	membersToRecord func() []record.Member
	// notLeader returns the error for waiting callers when this node is not the leader.
	notLeader func() error
	resumed   <-chan raft.Observation // signalled when a follower reconnects
	stalled   <-chan struct{}         // closed when the disk hangs
	// othersHaveQuorum reports whether the other voters could commit without this node.
	othersHaveQuorum func() bool
	loads            *linkLoads // inbound load from upstreams
	// raised is Deps.Raised. It may be nil.
	raised func(*policy.State)

	term atomic.Uint64 // term of the running session; 0 if none
	// reportTimes records when each mitigation's attack was last reported during the current
	// leaderSession, for use by Preview.
	reportTimes schedule.SharedReportTimes
}

// leaderSession holds the decider's state during one period of leadership.
type leaderSession struct {
	*decider
	anchor     time.Time      // log time when the session began
	start      wanted.Instant // monotonic clock when the session began
	cache      *schedule.Cache
	leaseAt    time.Time      // when the next lease is due, in log time
	renewAt    time.Time      // earliest time of the next periodic check
	expireAt   time.Time      // earliest time of the next expiry request
	commitTook time.Duration  // duration of the last commit
	writes     []*queuedWrite // dequeued but not yet answered
	chunks     []*signalChunk
	// backlogFirst makes the next batch skip the leader's own commands and start with the writes
	// and signals that did not fit into the previous batch.
	backlogFirst bool
}

// run starts a leaderSession whenever this node becomes leader, until ctx ends or the FSM halts. An
// error from run is fatal to the node.
func (d *decider) run(ctx context.Context) error {
	leads := d.raft.LeaderCh()
	for {
		if d.raft.State() == raft.Leader {
			err := d.runSession(ctx, leads)
			d.queue.stop(d.notLeader())
			if errors.Is(err, ErrStalled) && d.isLocalStall() {
				return err
			}
			if err != nil && ctx.Err() == nil {
				d.log.Warn("leader stopped processing requests", "error", err)
			}
		}
		retry := time.NewTimer(sessionRetryDelay)
		if d.raft.State() != raft.Leader {
			retry.Stop()
		}
		select {
		case <-leads:
		case <-retry.C:
		case <-d.fsm.stopped:
			return nil
		case <-ctx.Done():
			return nil
		}
		retry.Stop()
	}
}

// isLocalStall reports whether this node is to blame for a stalled commit: its disk hangs, or the
// other voters could commit without it. If the followers are the ones that do not accept entries,
// the node keeps leading and announcing, because stopping would not help and would remove its rules
// from the routers.
func (d *decider) isLocalStall() bool {
	select {
	case <-d.stalled:
		return true
	default:
		return d.othersHaveQuorum()
	}
}

// awaitFuture waits for a raft future. It returns ErrStopped if the channel stop is closed first.
// It returns ErrStalled if the channel stalled is closed or stallTimeout passes, because a hung
// disk would otherwise block the caller and the cluster forever.
//
// A running raft resolves every future, if only by losing leadership. A raft that is shut down
// drops some futures, so callers of awaitFuture must have returned before raft is shut down.
func awaitFuture(f raft.Future, stop, stalled <-chan struct{}) error {
	done := make(chan error, 1)
	go func() { done <- f.Error() }()
	t := time.NewTimer(stallTimeout)
	defer t.Stop()
	select {
	case err := <-done:
		return err
	case <-stop:
		return ErrStopped
	case <-stalled:
		return ErrStalled
	case <-t.C:
		return ErrStalled
	}
}

// runSession waits until the entries of earlier terms are applied, and then decides requests until
// leadership is lost, an error occurs or ctx ends.
func (d *decider) runSession(ctx context.Context, leads <-chan bool) error {
	if err := d.fsm.stopReason(); err != nil {
		return err
	}
	select {
	case <-leads: // Drop a pending notification, because this node is already known to lead.
	default:
	}
	term := d.raft.CurrentTerm()
	// When the barrier returns, each entry of an earlier term has been applied or never will be.
	if err := awaitFuture(d.raft.Barrier(enqueueTimeout), d.fsm.stopped, d.stalled); err != nil {
		return fmt.Errorf("cannot begin term %d: %w", term, err)
	}
	if d.raft.State() != raft.Leader || d.raft.CurrentTerm() != term {
		return fmt.Errorf("cannot begin term %d: the term has already ended", term)
	}
	s := d.newSession(term)
	d.log.Info("became leader", "term", term, "index", d.fsm.state.Load().Index())
	d.metrics.elections.Inc()
	defer s.failRemainingWork()
	if err := s.establishLevel(); err != nil {
		return err
	}
	d.term.Store(term)
	defer d.term.Store(0)
	d.queue.start()
	return s.processUntilStopped(ctx, leads)
}

func (d *decider) newSession(term uint64) *leaderSession {
	st := d.fsm.state.Load()
	// The signal cache starts empty, so an election neither ends nor prolongs a mitigation. Active
	// mitigations keep their remaining lifetime, which is far longer than an election, and only a
	// signal received in this term renews them. If each election counted as a report, elections
	// alone could keep a mitigation active forever.
	s := &leaderSession{decider: d, start: d.elapsed(), cache: schedule.NewCache()}
	s.cache.ReportTimes = d.reportTimes.Reset()
	var credible bool
	s.anchor, credible = d.tracker.resumeLogTime(st, s.start)
	if !credible {
		d.log.Error("the wall clock is implausible: correct it and restart the nodes", "last_entry", st.At(), "taken", s.anchor)
	}
	d.tracker.setOwnClock(term, s.anchor, s.start) // Only the leader knows the log time exactly.
	s.leaseAt = s.anchor
	return s
}

// entryTime returns the current log time on the leader: the time at the start of the session plus
// the time elapsed since.
func (s *leaderSession) entryTime() time.Time {
	return s.anchor.Add(time.Duration(s.elapsed() - s.start))
}

func (s *leaderSession) processUntilStopped(ctx context.Context, leads <-chan bool) error {
	for {
		if err := s.processBatch(); err != nil {
			return err
		}
		if len(s.writes)+len(s.chunks) > 0 || s.cache.RenewSoon {
			continue
		}
		t := time.NewTimer(s.timeUntilNextWork())
		select {
		case <-s.queue.wake:
		case <-t.C:
		case <-s.resumed:
			// Commit a lease entry soon, which shows the reconnected node that it is in sync. One
			// per second is enough.
			s.leaseAt = schedule.MinTime(s.leaseAt, maxTime(s.fsm.state.Load().LeaseAt().Add(time.Second), s.entryTime()))
		case <-s.loads.full: // An escalation step may have been waiting for the links to fill.
			s.renewAt = s.entryTime()
		case <-leads:
			t.Stop()
			return errors.New("leadership changed")
		case <-s.fsm.stopped:
			t.Stop()
			return ErrStopped
		case <-ctx.Done():
			t.Stop()
			return ctx.Err()
		}
		t.Stop()
	}
}

func maxTime(a, b time.Time) time.Time {
	if b.After(a) {
		return b
	}
	return a
}

// timeUntilNextWork returns the time until the leader's next scheduled work, such as a lease, an
// expiry or a periodic check.
func (s *leaderSession) timeUntilNextWork() time.Duration {
	now := s.entryTime()
	due := s.leaseAt
	if t, ok := s.fsm.state.Load().NextDue(); ok {
		due = schedule.MinTime(due, maxTime(t, s.expireAt))
	}
	if len(s.cache.Reported)+len(s.cache.Detectors) > 0 {
		due = schedule.MinTime(due, maxTime(s.renewAt, now.Add(renewEvery)))
	}
	if s.fsm.state.Load().UsesScrubbers() {
		due = schedule.MinTime(due, s.renewAt)
	}
	return max(due.Sub(now), 0)
}

// leaderCommands returns the commands that the leader itself must issue at the given log time, such
// as leases, renewals, expiries, escalations and quarantines. It also schedules the next periodic
// check and expiry request.
func (s *leaderSession) leaderCommands(st *policy.State, now time.Time) []Command {
	var cmds []Command
	// A cluster with an empty log can start at the highest level, because it has no older format to
	// stay compatible with.
	if st.Index() == 0 {
		cmds = append(cmds, Command{By: s.member, Reason: "a new cluster", Request: &decide.FinalizeRequest{Level: policy.LevelMax}})
	}
	if s.membersToRecord != nil {
		if members := s.membersToRecord(); members != nil {
			cmds = append(cmds, Command{By: s.member, Reason: "the members as they are configured", Request: &decide.RecordRequest{Members: members}})
		}
	}
	if !now.Before(s.leaseAt) {
		cmds = append(cmds, Command{By: s.member, Reason: "a leader with a quorum is alive", Request: &decide.LeaseRequest{}})
	}
	periodicDue := !now.Before(s.renewAt)
	if periodicDue || s.cache.RenewSoon {
		// Renew before expiring, so that a mitigation whose attack is still reported does not
		// expire.
		cmds = append(cmds, s.renewalCommands(st, now)...)
	}
	if t, ok := st.NextDue(); ok && !t.After(now) && !now.Before(s.expireAt) {
		s.expireAt = now.Add(expireEvery)
		cmds = append(cmds, Command{By: s.member, Reason: format.AuditExpired, Request: &decide.ExpireRequest{}})
	}
	if periodicDue {
		s.renewAt = now.Add(renewEvery)
		if st.ActiveCountOf(record.UnassignedID) > 0 && s.loads.outbound.Load() != nil {
			cmds = append(cmds, Command{By: s.member, Reason: "outbound flows of unassigned space", Request: &decide.ReviewUnassignedRequest{}})
		}
		if st.UsesScrubbers() {
			cmds = append(cmds, Command{By: s.member, Reason: "health and load of scrubbers", Request: s.scrubberRequest(now)})
		}
		loads := s.loads.measuredSince(now.Add(-record.LoadFreshness))
		if r := s.cache.OffloadRequest(st, now, loads); r != nil {
			r.Baselines = s.loads.baselinesSince(maxTime(s.anchor, now.Add(-record.LoadFreshness)))
			cmds = append(cmds, Command{By: s.member, Reason: "filtering by providers", Request: r})
		}
		if r := s.cache.EscalationRequest(st, now, loads); len(r.Reports) > 0 {
			cmds = append(cmds, Command{By: s.member, Reason: format.AuditEscalated, Request: r})
		}
		for _, cmd := range quarantineCommands(s.cache.Detectors, st, now) {
			cmd.By = s.member
			cmds = append(cmds, cmd)
		}
	}
	return cmds
}

// renewalCommands returns a command that renews the mitigations whose attacks are still reported,
// or nil if none needs renewal.
func (s *leaderSession) renewalCommands(st *policy.State, now time.Time) []Command {
	s.cache.RenewSoon = false
	r := s.cache.RenewalRequest(st, now)
	if len(r.IDs) == 0 {
		return nil
	}
	return []Command{{By: s.member, Reason: format.AuditRenewed, Request: r}}
}

// processBatch decides one batch of due and queued work, commits it and responds to the callers.
func (s *leaderSession) processBatch() error {
	for range 2 { // Retry once if the entry conflicts.
		now := s.entryTime()
		st := s.fsm.state.Load()
		b := newBatch(s.log, s.packer, st, now, s.cache)
		b.loads = s.loads
		b.index = max(b.index, record.Index(s.raft.LastIndex()+1))
		if !s.backlogFirst {
			for _, cmd := range s.leaderCommands(st, now) {
				if err := b.addLeaderCommand(cmd); err != nil {
					// The batch is full. The remaining commands are issued again if they are still
					// due: periodic ones at their next check, and the others in the next batch.
					break
				}
			}
		}
		nw, nr := s.fillBatch(b)
		b.replayDivertedSignals()
		res, err := s.commit(b)
		if err != nil {
			s.failBatch(nw, nr, err)
			return err
		}
		if res.conflict {
			s.metrics.conflicts.Inc()
			continue
		}
		// Update the metrics before responding, so that a caller who has a response sees it
		// counted.
		s.metrics.countBatch(b)
		b.sendResponses(res.state)
		if res.state.LeaseAt().Equal(now) {
			s.leaseAt = now.Add(s.leaseEvery)
		}
		s.writes, s.chunks = s.writes[nw:], s.chunks[nr:]
		// If work is left over, start every other batch with it, because a large item fits only
		// into an empty batch.
		s.backlogFirst = !s.backlogFirst && len(s.writes)+len(s.chunks) > 0
		return nil
	}
	return fmt.Errorf("the entry conflicted with other log entries twice: %w", ErrNotApplied)
}

// fillBatch adds queued work to b until the batch is full or its time limit has passed. It returns
// the numbers of writes and signal chunks that were added completely. A write that does not fit
// does not hold up signals.
func (s *leaderSession) fillBatch(b *batch) (writes, chunks int) {
	for w := range acquireWorkFairly(s.queue, &s.queue.writes, &s.writes) {
		if writes == maxBatchWrites || !b.addWrite(w) {
			break
		}
		writes++
	}
	// If a partly decided chunk has had its turn, queue its remaining signals behind those of the
	// other sources. More than one chunk is left over only after a conflict; those chunks keep
	// their order.
	if len(s.chunks) == 1 && s.chunks[0].hadTurn {
		s.queue.putBack(s.chunks[0])
		s.chunks = nil
	}
	until := s.elapsed() + wanted.Instant(min(max(s.commitTook, minBatchTime), maxBatchTime))
	b.deadlinePassed = func() bool { return s.elapsed() >= until }
	for r := range acquireWorkFairly(s.queue, &s.queue.chunks, &s.chunks) {
		if b.signalsDecided >= maxBatchSignals || !b.addSignals(r) {
			break
		}
		chunks++
	}
	return writes, chunks
}

// commit replicates the batch through raft and waits until it is applied. A batch without changes
// needs no log entry. If such a batch contains writes, commit still verifies leadership, because a
// paused leader may have been replaced and would then refuse the writes based on a stale State.
// Signals need no such check, because detectors repeat them.
func (s *leaderSession) commit(b *batch) (applyResult, error) {
	if len(b.items) == 0 {
		if len(b.writes) > 0 {
			if err := awaitFuture(s.raft.VerifyLeader(), s.fsm.stopped, s.stalled); err != nil {
				return applyResult{}, fmt.Errorf("cannot verify leadership: %w", err)
			}
		}
		return applyResult{state: b.base}, nil
	}
	start := s.elapsed()
	f, err := s.submitToRaft(b)
	if err != nil {
		return applyResult{}, fmt.Errorf("%w: %w", ErrNotApplied, err)
	}
	if err := awaitFuture(f, s.fsm.stopped, s.stalled); err != nil {
		return applyResult{}, fmt.Errorf("cannot commit: %w", err)
	}
	s.commitTook = time.Duration(s.elapsed() - start)
	s.metrics.commit.Observe(s.commitTook.Seconds())
	res, ok := f.Response().(applyResult)
	if !ok {
		return applyResult{}, fmt.Errorf("cannot commit: unexpected raft response %T: %w", f.Response(), ErrOutcomeUnknown)
	}
	return res, res.err
}

// submitToRaft encodes the batch and passes it to raft. It also offers the resulting State to the
// FSM, which then need not apply the entry again.
func (s *leaderSession) submitToRaft(b *batch) (raft.ApplyFuture, error) {
	data := b.data
	if data == nil {
		var err error
		if data, err = s.packer.Pack(b.base.Index(), b.at, b.items); err != nil {
			return nil, err
		}
	}
	if !b.rolledBack {
		// Offer the State only if no item was rolled back. Otherwise the leader applies the entry
		// in the same way as the followers.
		s.fsm.precomputed.Store(&precomputedEntry{from: b.base, index: uint64(b.index), data: data, size: b.size, next: b.state})
	}
	return s.raft.Apply(data, enqueueTimeout), nil
}

// isCertainlyNotApplied reports whether err guarantees that raft did not accept the entry.
func isCertainlyNotApplied(err error) bool {
	return errors.Is(err, raft.ErrNotLeader) || errors.Is(err, raft.ErrEnqueueTimeout) ||
		errors.Is(err, raft.ErrLeadershipTransferInProgress) || errors.Is(err, ErrNotApplied)
}

// failBatch responds to the writes and signal chunks of a batch whose commit failed. Writes with
// changes get ErrOutcomeUnknown if the batch may still have been committed.
func (s *leaderSession) failBatch(writes, chunks int, err error) {
	unknown := !isCertainlyNotApplied(err)
	for _, w := range s.writes[:writes] {
		switch {
		case unknown && len(w.out.Decision.Changes) > 0:
			w.finish(Outcome{}, fmt.Errorf("%w (%w)", ErrOutcomeUnknown, err))
		default:
			w.finish(Outcome{}, s.notLeader())
		}
	}
	for _, r := range s.chunks[:chunks] {
		r.finishWithRetry()
	}
	s.writes, s.chunks = s.writes[writes:], s.chunks[chunks:]
}

// failRemainingWork responds to the dequeued work that is left when the session ends. Writes fail
// with a not-leader error, and signals get the verdict Retry.
func (s *leaderSession) failRemainingWork() {
	for _, w := range s.writes {
		w.finish(Outcome{}, s.notLeader())
	}
	for _, r := range s.chunks {
		r.finishWithRetry()
	}
	s.writes, s.chunks = nil, nil
}
