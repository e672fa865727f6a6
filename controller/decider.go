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
	"github.com/tidegate/tidegate/internal/format"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/decide"
)

const (
	// enqueueTimeout bounds how long raft may take to accept an entry; beyond it the entry was certainly not taken.
	enqueueTimeout = 5 * time.Second
	// stallTimeout is when a leader that neither commits nor steps down is taken to hang, though its disk does not.
	stallTimeout = 9 * time.Second
	// renewEvery is the least time between two renewals.
	renewEvery = time.Second
	// expireEvery is the least time between two looks at what is past its lifetime: what is found in between waits.
	expireEvery = 10 * time.Millisecond
	// A batch takes signals for as long as the last commit took, within these limits. No signal is answered before the commit, so a long
	// batch delays all of them. With short batches between distant nodes, commits would take most of the time.
	leastJudging, mostJudging = 20 * time.Millisecond, 100 * time.Millisecond
	// afterError is how long a leader waits that could not begin its term.
	afterError = 100 * time.Millisecond
	// lastAnswers is how long raft goes on after the FSM has stopped. It answers the barrier behind the entry that stopped it, which it
	// would forget when it is shut down.
	lastAnswers = 10 * time.Millisecond
)

// decider is the one goroutine that builds commands, and it does so on the leader only. One entry is in flight at a
// time, and it names the entry it was decided on; any error ends the session, and a new one begins with a barrier.
type decider struct {
	log        *slog.Logger
	raft       *raft.Raft
	fsm        *fsm
	tracker    *tracker
	queue      *queue
	packer     *codec.Packer
	metrics    *metrics
	elapsed    func() wanted.Instant
	leaseEvery time.Duration
	member     policy.Principal        // in whose name the leader acts by itself
	members    func() []policy.Member  // to be written down; nil, also what it returns: nobody is
	notLeader  func() error            // what to tell those who wait when this node does not lead
	resumed    <-chan raft.Observation // a follower came back
	stalled    <-chan struct{}         // closed when the disk hangs
	spare      func() bool             // whether the others could decide without this node
	loads      *linkLoads              // what arrives from upstreams

	term  atomic.Uint64 // of the session that is under way; 0: none
	heard lastReports   // of that session, for previews
}

// session is the decider's work in one term.
type session struct {
	*decider
	anchor     time.Time      // entry time at start
	start      wanted.Instant // elapsed clock at start
	memory     *memory
	leaseAt    time.Time     // when the next lease is due, in entry time
	renewAt    time.Time     // when renewals may be looked at again
	expireAt   time.Time     // when mitigations may be ended again
	commitTook time.Duration // how long the last commit took
	writes     []*write      // taken from the queue and not answered
	reports    []*report
	yields     bool // the next batch begins with what is left over, not with what the leader does by itself
}

// run begins a session whenever this node leads, until ctx ends. Its error is fatal to the node.
func (d *decider) run(ctx context.Context) error {
	leads := d.raft.LeaderCh()
	for {
		if d.raft.State() == raft.Leader {
			err := d.session(ctx, leads)
			d.queue.stop(d.notLeader())
			if errors.Is(err, ErrStalled) && d.hangs() {
				return err
			}
			if err != nil && ctx.Err() == nil {
				d.log.Warn("stopped deciding", "error", err)
			}
		}
		retry := time.NewTimer(afterError)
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

// hangs reports whether it is this node's fault that nothing is committed. If followers do not take what they are sent, it leads and
// announces on: its end would help nobody, and take its rules off the routers.
func (d *decider) hangs() bool {
	select {
	case <-d.stalled:
		return true
	default:
		return d.spare()
	}
}

// await waits for a future of raft, until stop or stalled, and not for ever: a hung disk would hold it, and with it the
// cluster. A raft that runs answers every future, if only because it loses its leadership. One that is shut down forgets
// some, so whoever waits here is waited for before raft is shut down.
func await(f raft.Future, stop, stalled <-chan struct{}) error {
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

func (d *decider) session(ctx context.Context, leads <-chan bool) error {
	if err := d.fsm.stoppedBy(); err != nil {
		return err
	}
	select {
	case <-leads: // that this node leads is known already
	default:
	}
	term := d.raft.CurrentTerm()
	// Everything of earlier terms is applied, or never will be, when the barrier returns.
	if err := await(d.raft.Barrier(enqueueTimeout), d.fsm.stopped, d.stalled); err != nil {
		return fmt.Errorf("cannot begin term %d: %w", term, err)
	}
	if d.raft.State() != raft.Leader || d.raft.CurrentTerm() != term {
		return fmt.Errorf("cannot begin term %d: it is over", term)
	}
	s := d.begin(term)
	d.log.Info("leading", "term", term, "index", d.fsm.state.Load().Index())
	d.metrics.elections.Inc()
	defer s.abandon()
	if d.fsm.state.Load().Index() == 0 { // a new cluster knows its level before it answers anybody
		if err := s.round(); err != nil {
			return err
		}
	}
	d.term.Store(term)
	defer d.term.Store(0)
	d.queue.start()
	return s.loop(ctx, leads)
}

func (d *decider) begin(term uint64) *session {
	st := d.fsm.state.Load()
	// The memory is empty: an election ends nothing, and lengthens nothing either. What is active stays to the end of
	// the lifetime that it has, and only a signal received in this term renews it. Lifetimes outlast elections by far;
	// if each election counted as a report, elections alone could keep a mitigation for ever.
	s := &session{decider: d, start: d.elapsed(), memory: newMemory()}
	s.memory.told = d.heard.begin()
	var credible bool
	if s.anchor, credible = d.tracker.resume(st, s.start); !credible {
		d.log.Error("the wall clock is not credible: set it right and restart the nodes", "last_entry", st.At(), "taken", s.anchor)
	}
	d.tracker.lead(term, s.anchor, s.start) // of all nodes only this one knows it exactly
	s.leaseAt = s.anchor
	return s
}

// entryTime is the leader's now: the anchor when the term began, and from there the elapsed clock.
func (s *session) entryTime() time.Time {
	return s.anchor.Add(time.Duration(s.elapsed() - s.start))
}

func (s *session) loop(ctx context.Context, leads <-chan bool) error {
	for {
		if err := s.round(); err != nil {
			return err
		}
		if len(s.writes)+len(s.reports) > 0 || s.memory.renewSoon {
			continue
		}
		t := time.NewTimer(s.untilDue())
		select {
		case <-s.queue.wake:
		case <-t.C:
		case <-s.resumed:
			// A lease is what tells the node that came back that it is level with us. One every second will do.
			s.leaseAt = minTime(s.leaseAt, maxTime(s.fsm.state.Load().LeaseAt().Add(time.Second), s.entryTime()))
		case <-s.loads.full: // a step may have waited for it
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

func minTime(a, b time.Time) time.Time {
	if b.Before(a) {
		return b
	}
	return a
}

func maxTime(a, b time.Time) time.Time {
	if b.After(a) {
		return b
	}
	return a
}

// untilDue is how long the leader has nothing to do by itself.
func (s *session) untilDue() time.Duration {
	now := s.entryTime()
	due := s.leaseAt
	if t, ok := s.fsm.state.Load().NextDue(); ok {
		due = minTime(due, maxTime(t, s.expireAt))
	}
	if len(s.memory.reported)+len(s.memory.watched) > 0 {
		due = minTime(due, maxTime(s.renewAt, now.Add(renewEvery)))
	}
	if s.fsm.state.Load().UsesScrubbers() {
		due = minTime(due, s.renewAt)
	}
	return max(due.Sub(now), 0)
}

// own returns what the leader has to do by itself now.
func (s *session) own(st *policy.State, now time.Time) []Command {
	var cmds []Command
	fresh := st.Index() == 0 // nobody has written anything: whoever reads this log knows what this version knows
	if fresh {
		cmds = append(cmds, Command{By: s.member, Reason: "a new cluster", Request: &decide.FinalizeRequest{Level: policy.LevelMax}})
	}
	if s.members != nil && (fresh || st.Level() >= policy.LevelMembers) {
		if members := s.members(); members != nil {
			cmds = append(cmds, Command{By: s.member, Reason: "the members as they are configured", Request: &decide.RecordRequest{Members: members}})
		}
	}
	if !now.Before(s.leaseAt) {
		cmds = append(cmds, Command{By: s.member, Reason: "a leader with a quorum is alive", Request: &decide.LeaseRequest{}})
	}
	look := !now.Before(s.renewAt)
	if look || s.memory.renewSoon { // first: what is still reported does not end
		cmds = append(cmds, s.renewals(st, now)...)
	}
	if t, ok := st.NextDue(); ok && !t.After(now) && !now.Before(s.expireAt) {
		s.expireAt = now.Add(expireEvery)
		cmds = append(cmds, Command{By: s.member, Reason: format.AuditExpired, Request: &decide.ExpireRequest{}})
	}
	if look {
		s.renewAt = now.Add(renewEvery)
		if st.UsesScrubbers() {
			cmds = append(cmds, Command{By: s.member, Reason: "health and load of scrubbers", Request: s.scrubberRequest(now)})
		}
		loads := s.loads.since(now.Add(-policy.LoadFreshness))
		if r := s.memory.offloads(st, now, loads); r != nil {
			cmds = append(cmds, Command{By: s.member, Reason: "filtering by providers", Request: r})
		}
		if r := s.memory.escalations(st, now, loads); len(r.Reports) > 0 {
			cmds = append(cmds, Command{By: s.member, Reason: format.AuditEscalated, Request: r})
		}
		for _, cmd := range s.memory.watched.due(st, now) {
			cmd.By = s.member
			cmds = append(cmds, cmd)
		}
	}
	return cmds
}

// renewals returns the renewal of what is still reported; none if nothing needs it.
func (s *session) renewals(st *policy.State, now time.Time) []Command {
	s.memory.renewSoon = false
	r := s.memory.renewals(st, now)
	if len(r.IDs) == 0 {
		return nil
	}
	return []Command{{By: s.member, Reason: format.AuditRenewed, Request: r}}
}

// round decides what waits, commits it and answers.
func (s *session) round() error {
	for range 2 { // a second time only after a conflict
		now := s.entryTime()
		st := s.fsm.state.Load()
		b := newBatch(s.log, s.packer, st, now, s.memory)
		b.index = max(b.index, policy.Index(s.raft.LastIndex()+1))
		if !s.yields {
			for _, cmd := range s.own(st, now) {
				if err := b.own(cmd); err != nil {
					break // full: it is still due in the next round
				}
			}
		}
		nw, nr := s.fill(b)
		b.answerAgain()
		res, err := s.commit(b)
		if err != nil {
			s.fail(nw, nr, err)
			return err
		}
		if res.conflict {
			s.metrics.conflicts.Inc()
			continue
		}
		s.metrics.decided(b) // first: who has an answer finds it counted
		b.answer(res.state)
		if res.state.LeaseAt().Equal(now) {
			s.leaseAt = now.Add(s.leaseEvery)
		}
		s.writes, s.reports = s.writes[nw:], s.reports[nr:]
		s.yields = !s.yields && len(s.writes)+len(s.reports) > 0 // a large item fits into an empty batch only
		return nil
	}
	return fmt.Errorf("other entries came first twice: %w", ErrNotApplied)
}

// fill puts work into the batch until it is full or its time is over, and returns how many writes and reports went in whole. Signals do
// not wait for a write that has no room.
func (s *session) fill(b *batch) (writes, reports int) {
	b.loads = s.loads
	for w := range inTurn(s.queue, &s.queue.writes, &s.writes) {
		if writes == maxWrites || !b.write(w) {
			break
		}
		writes++
	}
	// The rest of a report that had its turn goes behind the other sources. Only after a conflict are several left over; they keep their order.
	if len(s.reports) == 1 && s.reports[0].hadTurn {
		s.queue.putBack(s.reports[0])
		s.reports = nil
	}
	until := s.elapsed() + wanted.Instant(min(max(s.commitTook, leastJudging), mostJudging))
	b.late = func() bool { return s.elapsed() >= until }
	for r := range inTurn(s.queue, &s.queue.reports, &s.reports) {
		if b.judged >= maxSignals || !b.report(r) {
			break
		}
		reports++
	}
	return writes, reports
}

// commit brings the batch through raft. A batch that changes nothing costs nothing, unless somebody's order was refused in it: a
// leader that stood still for a while does not know that it was replaced, and would refuse by a state that is past. Signals
// need no such care, as they are repeated.
func (s *session) commit(b *batch) (applyResult, error) {
	if len(b.items) == 0 {
		if len(b.writes) > 0 {
			if err := await(s.raft.VerifyLeader(), s.fsm.stopped, s.stalled); err != nil {
				return applyResult{}, fmt.Errorf("cannot refuse: %w", err)
			}
		}
		return applyResult{state: b.base}, nil
	}
	start := s.elapsed()
	f, err := s.apply(b)
	if err != nil {
		return applyResult{}, fmt.Errorf("%w: %w", ErrNotApplied, err)
	}
	if err := await(f, s.fsm.stopped, s.stalled); err != nil {
		return applyResult{}, fmt.Errorf("cannot commit: %w", err)
	}
	s.commitTook = time.Duration(s.elapsed() - start)
	s.metrics.commit.Observe(s.commitTook.Seconds())
	res, ok := f.Response().(applyResult)
	if !ok {
		return applyResult{}, fmt.Errorf("cannot commit: unexpected answer %T: %w", f.Response(), ErrOutcomeUnknown)
	}
	return res, res.err
}

// apply hands the batch to raft.
func (s *session) apply(b *batch) (raft.ApplyFuture, error) {
	data := b.data
	if data == nil {
		var err error
		if data, err = s.packer.Pack(b.base.Index(), b.at, b.items); err != nil {
			return nil, err
		}
	}
	if !b.undone { // after a rollback, the leader applies the entry as the followers do
		s.fsm.ahead.Store(&step{from: b.base, index: uint64(b.index), data: data, size: b.size, next: b.state})
	}
	return s.raft.Apply(data, enqueueTimeout), nil
}

// notDone reports whether raft certainly did not take the entry.
func notDone(err error) bool {
	return errors.Is(err, raft.ErrNotLeader) || errors.Is(err, raft.ErrEnqueueTimeout) ||
		errors.Is(err, raft.ErrLeadershipTransferInProgress) || errors.Is(err, ErrNotApplied)
}

// fail answers those whose work was in a batch that may or may not have been committed.
func (s *session) fail(writes, reports int, err error) {
	unknown := !notDone(err)
	for _, w := range s.writes[:writes] {
		switch {
		case unknown && len(w.out.Decision.Changes) > 0:
			w.finish(Outcome{}, fmt.Errorf("%w (%w)", ErrOutcomeUnknown, err))
		default:
			w.finish(Outcome{}, s.notLeader())
		}
	}
	for _, r := range s.reports[:reports] {
		r.retry()
	}
	s.writes, s.reports = s.writes[writes:], s.reports[reports:]
}

// abandon answers what is left of the session's work.
func (s *session) abandon() {
	for _, w := range s.writes {
		w.finish(Outcome{}, s.notLeader())
	}
	for _, r := range s.reports {
		r.retry()
	}
	s.writes, s.reports = nil, nil
}
