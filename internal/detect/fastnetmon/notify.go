package fastnetmon

import (
	"context"
	"errors"
	"fmt"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/tidegate/tidegate/internal/lib/sleep"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// Reporter sends signals to the cluster. pb.SignalServiceClient implements it.
type Reporter interface {
	Report(ctx context.Context, in *pb.ReportRequest, opts ...grpc.CallOption) (*pb.ReportResponse, error)
}

// ErrUnknownAttack is returned for an unban if no attack is stored for the victim. No end signal
// can be sent without an attack ID, so a mitigation stays until it expires.
var ErrUnknownAttack = errors.New("no attack is stored for this victim")

// Outcome is the result of Notifier.Notify.
type Outcome struct {
	// Verdicts holds the verdicts in the order in which the signals were sent.
	Verdicts []*pb.Verdict
	Notices  []string // warnings for the caller to log
}

// Notifier converts FastNetMon's calls into signals and sends them.
type Notifier struct {
	Store    *Store
	Reporter Reporter
	Now      func() time.Time
	// Renamed maps FastNetMon's attack types to the attack vectors to report for them. It overrides
	// the automatic choice in VectorSignals.
	Renamed map[string]string
	Drill   bool
}

// Notify sends the signals for one call. It retries them with the same sequence numbers until each
// has a final verdict or ctx ends. It saves the victim's state before sending, so that the next
// call can continue if this process dies.
//   - A ban starts a new attack. If an earlier ban of the victim was never ended because FastNetMon
//     restarted, its attack is ended after the new one has started.
//   - Details update the attack, or start one if none is stored.
//   - An unban ends the attack. If none is stored, Notify returns ErrUnknownAttack.
//   - An end signal that was not acknowledged is sent again with the next call for the same victim.
func (n *Notifier) Notify(ctx context.Context, c Call, r AttackDetails) (Outcome, error) {
	out := Outcome{Notices: r.Skipped}
	e, err := n.Store.lockAndLoad(ctx, c.Victim)
	if err != nil {
		return out, err
	}
	defer e.close() //nolint:errcheck // the lock ends with the file, and the file with the process
	if e.readErr != nil {
		out.Notices = append(out.Notices, e.readErr.Error()+"; continuing without the stored state")
	}
	batch := n.applyCall(&e.victimState, c, r)
	if len(batch) == 0 && len(e.Ending) == 0 {
		return out, fmt.Errorf("cannot end the attack on %s: %w; any mitigation stays until it expires", c.Victim, ErrUnknownAttack)
	}
	if err := e.save(); err != nil {
		return out, err
	}
	for _, a := range e.Ending {
		batch = append(batch, &pb.Signal{AttackId: a.ID, Seq: a.Seq, Kind: pb.SignalKind_SIGNAL_KIND_END, Drill: n.Drill})
	}
	if out.Verdicts, err = n.sendWithRetries(ctx, batch); err != nil {
		return out, err
	}
	var unacknowledged []Attack
	for i, a := range e.Ending {
		if out.Verdicts[len(batch)-len(e.Ending)+i].GetKind() == pb.VerdictKind_VERDICT_KIND_RETRY {
			unacknowledged = append(unacknowledged, a)
		}
	}
	e.Ending = unacknowledged
	return out, e.save()
}

// sendWithRetries reports the batch, and retries while the cluster is unavailable or a verdict asks
// for a retry. If time runs out, it returns the last error or the latest verdicts, which may still
// ask for a retry.
func (n *Notifier) sendWithRetries(ctx context.Context, batch []*pb.Signal) ([]*pb.Verdict, error) {
	out := make([]*pb.Verdict, len(batch))
	pending := make([]int, len(batch)) // These are the indexes of the signals without a final verdict.
	for i := range pending {
		pending[i] = i
	}
	for {
		req := &pb.ReportRequest{}
		for _, i := range pending {
			req.Signals = append(req.Signals, batch[i])
		}
		resp, err := n.Reporter.Report(ctx, req)
		if status.Code(err) == codes.Unavailable && sleepBeforeRetry(ctx, time.Second) {
			// Retry here, because FastNetMon ignores the error and does not repeat the call.
			continue
		}
		if err != nil {
			return nil, err
		}
		if len(resp.GetVerdicts()) != len(pending) {
			return nil, fmt.Errorf("the server returned %d verdicts for %d signals", len(resp.GetVerdicts()), len(pending))
		}
		var again []int
		wait := time.Second
		for j, v := range resp.GetVerdicts() {
			out[pending[j]] = v
			if v.GetKind() == pb.VerdictKind_VERDICT_KIND_RETRY {
				again = append(again, pending[j])
				wait = min(wait, max(v.GetRetryAfter().AsDuration(), 10*time.Millisecond))
			}
		}
		if len(again) == 0 {
			return out, nil
		}
		pending = again
		if !sleepBeforeRetry(ctx, wait) {
			return out, nil
		}
	}
}

// sleepBeforeRetry sleeps for d and reports whether ctx is still active. It returns false at once
// if the deadline of ctx is no more than d away.
func sleepBeforeRetry(ctx context.Context, d time.Duration) bool {
	if until, ok := ctx.Deadline(); ok && time.Until(until) <= d {
		return false
	}
	return sleep.For(ctx, d) == nil
}
