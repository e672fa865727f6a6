package controller

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/tidegate/tidegate/controller/internal/codec"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
)

// Command is one write request, with its author and reason.
type Command struct {
	By     record.Principal
	Reason string
	// RequestID is the idempotency key. If it is empty, a repeated command is not recognised.
	RequestID policy.RequestID
	Request   decide.Request

	packed *codec.PackedDocuments // pre-encoded documents, or nil
	// validatedOn is the State against which the documents were validated. It is set only if there
	// are more than largeApplyThreshold documents, which are slow to validate.
	validatedOn *policy.State
}

// entry returns the policy.Entry with which cmd is decided at the given index and time.
func (cmd *Command) entry(index record.Index, at time.Time) policy.Entry {
	return policy.Entry{Index: index, At: at, By: cmd.By, Reason: cmd.Reason, RequestID: cmd.RequestID}
}

// Outcome is the result of a write that was decided.
type Outcome struct {
	Decision decide.Decision
	// Index is the index of the entry that records the decision. If there is no such entry, it is
	// the index of the State on which the write was decided.
	Index record.Index
	// Repeated is true if the write was already executed under the same request ID. Decision then
	// holds only the verdict and the mitigations.
	Repeated bool
}

// Write decides a command, and returns once the decision is committed and applied on this node. It
// fails with a NotLeaderError on a follower, with ErrOverloaded if too many writes are queued, and
// with ErrOutcomeUnknown if leadership was lost during the commit. A refusal is not an error.
func (c *Controller) Write(ctx context.Context, cmd Command) (Outcome, error) {
	if c.leaderTerm() == 0 { // Fail early, to avoid validating a large set of documents in vain.
		return Outcome{}, c.notLeaderError()
	}
	s := c.State()
	if _, repeated := s.Result(cmd.RequestID); !repeated {
		// Check the size first, because hashing many documents takes a second.
		if err := c.checkApplySize(cmd.Request, s); err != nil {
			return Outcome{Decision: refusedDecision(reason.TooLarge, err), Index: s.Index()}, nil
		}
	}
	digest, err := decide.RequestDigest(cmd.Request)
	if err != nil {
		return Outcome{}, err
	}
	for i := 1; ; i++ {
		s = c.State()
		validated := cmd
		if _, repeated := s.Result(cmd.RequestID); !repeated {
			if validated, err = c.prevalidateCommand(cmd, s); err != nil {
				return Outcome{Decision: refusedDecision(reason.TooLarge, err), Index: s.Index()}, nil
			}
		}
		if i == maxValidationAttempts {
			// The documents keep changing, so let the decider validate them, which delays signals
			// once.
			validated.validatedOn = nil
		}
		validated.Request = c.withVoterStatus(validated.Request)
		out, err := c.enqueueAndWait(ctx, &queuedWrite{cmd: validated, digest: digest, done: make(chan struct{})})
		if !errors.Is(err, errDocumentsChanged) {
			return out, err
		}
	}
}

// enqueueAndWait hands a write to the decider, and waits until it is decided.
func (c *Controller) enqueueAndWait(ctx context.Context, w *queuedWrite) (Outcome, error) {
	open, room := c.queue.addWrite(w)
	if !open {
		return Outcome{}, c.notLeaderError()
	}
	if !room {
		return Outcome{}, ErrOverloaded
	}
	select {
	case <-w.done:
		return w.out, w.err
	case <-ctx.Done():
		if w.cancel() {
			return Outcome{}, fmt.Errorf("%w: %w", ErrNotApplied, ctx.Err())
		}
		return Outcome{}, fmt.Errorf("%w: %w", ErrOutcomeUnknown, ctx.Err())
	}
}

// Report decides signals and returns their verdicts in the same order. It fails with a
// NotLeaderError on a follower. A signal gets the verdict Retry if its source has too many signals
// queued, or if leadership was lost while it was being decided.
func (c *Controller) Report(ctx context.Context, by record.Principal, signals []attack.Signal) ([]record.Verdict, error) {
	verdicts := make([]record.Verdict, len(signals))
	var waiting []*signalChunk
	for from := 0; from < len(signals); from += maxChunkSignals {
		to := min(from+maxChunkSignals, len(signals))
		r := &signalChunk{by: by, signals: signals[from:to], verdicts: verdicts[from:to], done: make(chan struct{})}
		open, room := c.queue.addChunk(r)
		if !open {
			return nil, errors.Join(c.notLeaderError(), c.awaitChunks(ctx, waiting))
		}
		if !room {
			c.metrics.countShedSignals(by, len(signals)-from)
			for i := range verdicts[from:] {
				verdicts[from+i] = record.Verdict{Kind: record.Retry, RetryAfter: retryAfter, Reason: reason.Reason{
					Code: reason.Overload, Text: fmt.Sprintf("%d signals from %s are already queued: send this signal again later", c.cfg.QueueLength, by),
				}}
			}
			break
		}
		waiting = append(waiting, r)
	}
	if err := c.awaitChunks(ctx, waiting); err != nil {
		return nil, err
	}
	return verdicts, nil
}

// awaitChunks waits for all chunks and returns the first error. If ctx ends first, it cancels the
// chunks that are still queued.
func (c *Controller) awaitChunks(ctx context.Context, waiting []*signalChunk) error {
	var first error
	for _, r := range waiting {
		select {
		case <-r.done:
			if first == nil {
				first = r.err
			}
		case <-ctx.Done():
			for _, r := range waiting {
				r.cancel()
			}
			return ctx.Err()
		}
	}
	return first
}

// Barrier returns once State is at least as new as every write that was acknowledged before the
// call, so that a subsequent read is linearizable. It fails with a NotLeaderError on a follower.
//
// It need not wait for an index. Each command is decided by the leader of its term, and is
// acknowledged only after that leader has applied it. The raft barrier at the start of a term has
// applied the commands of earlier terms, and VerifyLeader proves that no later term had begun when
// the call was made.
func (c *Controller) Barrier(ctx context.Context) error {
	term := c.leaderTerm()
	if term == 0 {
		return c.notLeaderError()
	}
	r := c.runtime.Load()
	if err := awaitFuture(r.raft.VerifyLeader(), ctx.Done(), nil); err != nil {
		if ctx.Err() != nil {
			return ctx.Err()
		}
		return c.notLeaderError()
	}
	if c.leaderTerm() != term {
		return c.notLeaderError()
	}
	return nil
}

// logBreakGlass logs and counts the mitigations and requests that bypassed a required approval in
// the change from the State before to the State now. It runs on every node, in raft's FSM
// goroutine. It also runs when a node replays its log, so the message includes the time of the
// entry.
func (c *Controller) logBreakGlass(before, now *policy.State) {
	ms, orders := now.PassedSince(before)
	for _, m := range ms {
		c.metrics.breakGlass.Inc()
		by, why := m.By, m.Reason.Text
		for _, ev := range m.History {
			if ev.What == record.EventBreakGlass {
				by, why = ev.By, ev.Text
			}
		}
		c.log.Warn("break-glass: mitigation applied without approval", "mitigation", fmt.Sprintf("M%d", m.ID),
			"customer", m.Customer, "by", by,
			"why", why, "until", m.BreakGlassUntil, "index", now.Index(), "at", now.At())
	}
	for _, o := range orders {
		c.metrics.breakGlass.Inc()
		c.log.Warn("break-glass: request applied without approval", "approval", fmt.Sprintf("A%d", o.ID), "what", o.What(),
			"by", o.DecidedBy,
			"why", o.Note, "index", now.Index(), "at", now.At())
	}
}

// logFreezeAndQuarantines logs the changes to the freeze and the detector quarantines since its
// previous call. The first call logs those that are currently in effect, but not earlier history.
func (r *reconciler) logFreezeAndQuarantines(now *policy.State) {
	before := r.lastLogged
	if before == nil {
		// This branch runs only once, which matters because creating a State takes longer than
		// processing an entry.
		before = policy.NewState()
	}
	r.lastLogged = now
	was, frozen := before.Frozen()
	switch is, freezes := now.Frozen(); {
	case freezes && (!frozen || is != was):
		r.log.Warn("the cluster is FROZEN: policies start no mitigations", "by", is.By, "reason", is.Reason, "since", is.Since, "until", is.Until)
	case frozen && !freezes:
		r.log.Warn("the cluster is no longer frozen: policies start mitigations again", "frozen_by", was.By, "since", was.Since)
	}
	if before.QuarantineCount() == 0 && now.QuarantineCount() == 0 {
		return
	}
	previous := map[string]record.Quarantine{}
	for q := range before.Quarantines() {
		previous[q.Source] = q
	}
	for q := range now.Quarantines() {
		if previous[q.Source] != q {
			r.log.Warn("a detector is in quarantine: its signals are observed only", "detector", q.Source, "by", q.By, "reason", q.Reason, "until", q.Until)
		}
		delete(previous, q.Source)
	}
	for source := range previous {
		r.log.Warn("detector released from quarantine", "detector", source)
	}
}
