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
)

// Command is one write.
type Command struct {
	By        policy.Principal
	Reason    string
	RequestID policy.RequestID // empty: a repetition is not recognised
	Request   decide.Request

	packed   *codec.PackedDocuments // nil: nothing is
	judgedOn *policy.State          // set if judging its documents takes long
}

// entry is the entry that the command is decided for.
func (cmd *Command) entry(index policy.Index, at time.Time) policy.Entry {
	return policy.Entry{Index: index, At: at, By: cmd.By, Reason: cmd.Reason, RequestID: cmd.RequestID}
}

// Outcome is the answer to a write that was decided.
type Outcome struct {
	Decision decide.Decision
	Index    policy.Index // of the entry that carries the decision; of the state it was judged on if there is none
	Repeated bool         // done earlier under the same request id; Decision holds the verdict and the mitigations
}

// Write decides a command and returns when the decision is committed and applied here. It fails with a NotLeaderError
// on a follower, with ErrOverloaded when too many writes wait, and with ErrOutcomeUnknown when leadership was lost on
// the way; a refusal is not an error.
func (c *Controller) Write(ctx context.Context, cmd Command) (Outcome, error) {
	if c.leading() == 0 { // the documents of a large network are not looked at in vain
		return Outcome{}, c.notLeader()
	}
	s := c.State()
	if _, repeated := s.Result(cmd.RequestID); !repeated { // the digest of many documents takes a second
		if err := c.fits(cmd.Request, s); err != nil {
			return Outcome{Decision: refusal(reason.TooLarge, err), Index: s.Index()}, nil
		}
	}
	digest, err := decide.RequestDigest(cmd.Request)
	if err != nil {
		return Outcome{}, err
	}
	for i := 1; ; i++ {
		s = c.State()
		judged := cmd
		if _, repeated := s.Result(cmd.RequestID); !repeated {
			if judged, err = c.judged(cmd, s); err != nil {
				return Outcome{Decision: refusal(reason.TooLarge, err), Index: s.Index()}, nil
			}
		}
		if i == maxJudged { // other documents keep changing: the decider judges these, and signals wait once
			judged.judgedOn = nil
		}
		judged.Request = c.informed(judged.Request)
		out, err := c.enqueue(ctx, &write{cmd: judged, digest: digest, done: make(chan struct{})})
		if !errors.Is(err, errOutdated) {
			return out, err
		}
	}
}

// enqueue hands a write to the decider, and waits until it is decided.
func (c *Controller) enqueue(ctx context.Context, w *write) (Outcome, error) {
	open, room := c.queue.addWrite(w)
	if !open {
		return Outcome{}, c.notLeader()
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

// Report judges signals and returns a verdict for each, in their order. It fails with a NotLeaderError on a follower.
// Signals of a source that has too many waiting get the verdict Retry, and so do those whose verdict was lost with
// the leader.
func (c *Controller) Report(ctx context.Context, by policy.Principal, signals []attack.Signal) ([]policy.Verdict, error) {
	verdicts := make([]policy.Verdict, len(signals))
	var waiting []*report
	for from := 0; from < len(signals); from += chunk {
		to := min(from+chunk, len(signals))
		r := &report{by: by, signals: signals[from:to], verdicts: verdicts[from:to], done: make(chan struct{})}
		open, room := c.queue.addReport(r)
		if !open {
			return nil, errors.Join(c.notLeader(), c.settle(ctx, waiting))
		}
		if !room {
			c.metrics.shedSignals(by, len(signals)-from)
			for i := range verdicts[from:] {
				verdicts[from+i] = policy.Verdict{Kind: policy.Retry, RetryAfter: retryAfter, Reason: reason.Reason{
					Code: reason.Overload, Text: fmt.Sprintf("%d signals of %s wait already: send it again", c.cfg.QueueLength, by),
				}}
			}
			break
		}
		waiting = append(waiting, r)
	}
	if err := c.settle(ctx, waiting); err != nil {
		return nil, err
	}
	return verdicts, nil
}

// settle waits for all reports.
func (c *Controller) settle(ctx context.Context, waiting []*report) error {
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

// Barrier returns once State is at least as new as every write that was acknowledged before the call: what is read
// from it then is linearizable. It fails with a NotLeaderError on a follower.
//
// That needs no wait for an index. All commands are decided by the leader of their term, and acknowledged after they
// were applied there. The barrier with which a term begins has applied those of earlier terms, and VerifyLeader shows
// that no later term had begun when the call was made.
func (c *Controller) Barrier(ctx context.Context) error {
	term := c.leading()
	if term == 0 {
		return c.notLeader()
	}
	r := c.running.Load()
	if err := await(r.raft.VerifyLeader(), ctx.Done(), nil); err != nil {
		if ctx.Err() != nil {
			return ctx.Err()
		}
		return c.notLeader()
	}
	if c.leading() != term {
		return c.notLeader()
	}
	return nil
}
