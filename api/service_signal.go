package api

import (
	"context"
	"errors"
	"fmt"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/tidegate/tidegate/api/auth"
	"github.com/tidegate/tidegate/api/internal/convert"
	"github.com/tidegate/tidegate/controller"
	"github.com/tidegate/tidegate/internal/incident"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/reason"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

type signalService struct {
	pb.UnimplementedSignalServiceServer
	*Server
}

// Report evaluates a batch of signals and returns one verdict per signal.
func (s *signalService) Report(ctx context.Context, req *pb.ReportRequest) (*pb.ReportResponse, error) {
	verdicts, err := s.judge(ctx, req.GetSignals())
	if err != nil {
		return nil, err
	}
	return &pb.ReportResponse{Verdicts: verdicts}, nil
}

// evaluateBatch returns a verdict for every signal in a batch, waiting up to LeaderWait for a
// leader. An error would end a detector's stream, so most failures become Retry verdicts. It
// returns an error if the batch is too large, the caller is not authorized, the call was cancelled,
// or a forwarded call fails.
func (s *signalService) judge(ctx context.Context, in []*pb.Signal) ([]*pb.Verdict, error) {
	by, err := caller(ctx)
	if err != nil {
		return nil, err
	}
	if len(in) > MaxBatch {
		v := &convert.Violations{}
		v.Add("signals", fmt.Sprintf("the batch has %d signals", len(in)), fmt.Sprintf("send at most %d in one batch", MaxBatch))
		return nil, v.Err()
	}
	if len(in) == 0 {
		return nil, nil
	}
	out := make([]*pb.Verdict, len(in))
	good, at := s.parse(by, in, out)
	end := s.waitsUntil(ctx)
	err = s.decide(ctx, by, in, good, at, out)
	for by.Via == "" && withoutLeader(err) && time.Now().Before(end) {
		select {
		case <-ctx.Done():
			return nil, ctx.Err()
		case <-time.After(lookForLeader):
		}
		err = s.decide(ctx, by, in, good, at, out)
	}
	// For a forwarded call, return the error and let the forwarding node choose the verdict,
	// because it may know of another leader.
	if err != nil && (by.Via != "" || endsStream(ctx, err)) {
		return nil, err
	}
	if err != nil {
		s.retry(ctx, err, at, out)
	}
	for _, v := range out {
		s.metrics.signals.WithLabelValues(verdictLabel(v.GetKind()), v.GetCode()).Inc()
	}
	return out, nil
}

// parseSignals converts a batch of signals. It stores a verdict in out for each malformed signal,
// and returns the valid signals with their indexes in the batch.
func (s *signalService) parse(by auth.Caller, in []*pb.Signal, out []*pb.Verdict) (good []attack.Signal, at []int) {
	good, at = make([]attack.Signal, 0, len(in)), make([]int, 0, len(in))
	for i, p := range in {
		v := &convert.Violations{}
		sig := v.Signal(by.Name, p)
		if len(v.List) > 0 {
			out[i] = MalformedVerdict(v.List)
			s.refused(by, out[i].GetCode())
			continue
		}
		good, at = append(good, sig), append(at, i)
	}
	return good, at
}

// evaluateOrForward has the valid signals evaluated on this node or on the leader, and stores their
// verdicts in out at the given indexes. Signals that are evaluated on this node are also added to
// the traffic store.
func (s *signalService) decide(ctx context.Context, by auth.Caller, in []*pb.Signal, good []attack.Signal, at []int, out []*pb.Verdict) error {
	if len(good) == 0 {
		return nil
	}
	facts := make([]incident.Facts, len(good))
	for i := range good {
		facts[i] = incident.FactsOf(in[at[i]])
	}
	good = s.enforceObserveMode(by.Name, good, facts)
	verdicts, err := s.refineAndReport(ctx, by.Principal(), good, facts)
	var follower *controller.NotLeaderError
	if errors.As(err, &follower) {
		return s.decideThere(ctx, follower, in, at, out)
	}
	if err != nil {
		return err
	}
	if len(verdicts) != len(good) {
		return fmt.Errorf("cannot answer %d signals with %d verdicts", len(good), len(verdicts))
	}
	said := make([]*pb.Verdict, len(verdicts))
	for i, v := range verdicts {
		said[i] = convert.VerdictProto(v)
		said[i].ContradictedSignatures = s.contradicted(&good[i], in[at[i]], v)
		said[i].OverreachingSignatures = s.overreaching(&good[i], in[at[i]], v)
		out[at[i]] = said[i]
		if v.Kind == policy.Refused {
			s.refused(by, string(v.Reason.Code))
		}
		s.deps.Traffic.Add(s.ctrl.State(), &good[i], v, s.deps.Now(), facts[i])
	}
	s.caution(said)
	return nil
}

func (s *signalService) refineAndReport(ctx context.Context, by policy.Principal, signals []attack.Signal, facts []incident.Facts) ([]policy.Verdict, error) {
	if s.refiner == nil {
		return s.report(ctx, by, signals)
	}
	return s.refiner.Report(ctx, by, signals, facts)
}

// forwardSignals forwards the signals at the given indexes to the leader, and stores their verdicts
// at the same indexes of out.
func (s *signalService) decideThere(ctx context.Context, to *controller.NotLeaderError, in []*pb.Signal, at []int, out []*pb.Verdict) error {
	req := &pb.ReportRequest{Signals: make([]*pb.Signal, len(at))}
	for i, j := range at {
		req.Signals[i] = in[j]
	}
	resp := &pb.ReportResponse{}
	if err := s.forward(ctx, to, pb.SignalService_Report_FullMethodName, req, resp); err != nil {
		return err
	}
	if len(resp.GetVerdicts()) != len(at) {
		return fmt.Errorf("cannot use the leader's %d verdicts on %d signals", len(resp.GetVerdicts()), len(at))
	}
	for i, v := range resp.GetVerdicts() {
		out[at[i]] = v
	}
	return nil
}

const (
	// leaderPollInterval is how often signals that wait for a leader are retried.
	lookForLeader = 20 * time.Millisecond
	// deadlineMargin is how long before the caller's deadline signals stop waiting for a leader.
	answerTime = 200 * time.Millisecond
	// noLeaderRetryDelay is the retry delay for signals that have waited for a leader in vain. It
	// is short because a resent signal waits on the node again.
	againAfter = 100 * time.Millisecond
)

// leaderWaitDeadline returns the time at which the signals of a call stop waiting for a leader.
func (s *signalService) waitsUntil(ctx context.Context) time.Time {
	end := time.Now().Add(s.cfg.LeaderWait)
	if d, ok := ctx.Deadline(); ok && d.Add(-answerTime).Before(end) {
		return d.Add(-answerTime)
	}
	return end
}

func withoutLeader(err error) bool {
	if err == nil {
		return false
	}
	st, _ := statusOf(err)
	return ErrorReason(st.Err()) == ReasonNoLeader
}

// isCallerError reports whether err is due to the caller, through cancellation, missing permission
// or invalid input, rather than to the cluster. Such an error ends a signal stream.
func endsStream(ctx context.Context, err error) bool {
	if ctx.Err() != nil {
		return true
	}
	st, _ := statusOf(err)
	switch st.Code() {
	case codes.PermissionDenied, codes.Unauthenticated, codes.InvalidArgument:
		return true
	default:
		return false
	}
}

// setRetryVerdicts stores a Retry verdict for err at the given indexes of out. The signals may
// already have been evaluated, but resending them is safe because (source, attack_id, seq)
// identifies duplicates.
func (s *signalService) retry(ctx context.Context, err error, at []int, out []*pb.Verdict) {
	st, known := statusOf(err)
	text, code := st.Message(), ErrorReason(st.Err())
	if !known {
		s.log.ErrorContext(ctx, "cannot judge signals", "error", err)
	}
	if code == "" {
		code = ReasonNoLeader
		if st.Code() == codes.Internal || st.Code() == codes.Unknown {
			code = string(reason.Internal)
		}
	}
	after := retrySoon
	if code == ReasonNoLeader {
		after = againAfter
	}
	for _, i := range at {
		out[i] = &pb.Verdict{
			Kind: pb.VerdictKind_VERDICT_KIND_RETRY, Code: code, Text: text, RetryAfter: convert.DurationProto(after),
		}
	}
}

func verdictLabel(k pb.VerdictKind) string {
	switch k {
	case pb.VerdictKind_VERDICT_KIND_MITIGATED:
		return "mitigated"
	case pb.VerdictKind_VERDICT_KIND_MERGED:
		return "merged"
	case pb.VerdictKind_VERDICT_KIND_OBSERVED:
		return "observed"
	case pb.VerdictKind_VERDICT_KIND_ENDED:
		return "ended"
	case pb.VerdictKind_VERDICT_KIND_REFUSED:
		return "refused"
	case pb.VerdictKind_VERDICT_KIND_RETRY:
		return "retry"
	case pb.VerdictKind_VERDICT_KIND_PENDING:
		return "pending"
	default:
		return "unknown"
	}
}

// Preview evaluates one signal without changing any state.
func (s *signalService) Preview(ctx context.Context, req *pb.SignalServicePreviewRequest) (*pb.SignalServicePreviewResponse, error) {
	by, err := caller(ctx)
	if err != nil {
		return nil, err
	}
	source := req.GetSource()
	if source == "" {
		source = by.Name
	}
	if by.Role == auth.Detector && source != by.Name {
		return nil, status.Errorf(codes.PermissionDenied, "%s may not speak for detector %s", by.Identity, convert.Quote(source))
	}
	v := &convert.Violations{}
	if err := auth.CheckName(source); err != nil {
		v.Add("source", err.Error(), "name a detector as in its certificate")
	}
	v.Prefix = "signal."
	sig := v.Signal(source, req.GetSignal())
	if err := v.Err(); err != nil {
		return nil, err
	}
	const method = pb.SignalService_Preview_FullMethodName
	return onLeaderFirst(ctx, s.Server, method, req, func(ctx context.Context) (*pb.SignalServicePreviewResponse, error) {
		if m := s.limited(ctx, by.Principal(), &sig); m != nil {
			s.estimate(ctx, m, &sig)
		}
		d, index, err := s.ctrl.Preview(ctx, controller.Command{By: by.Principal(), Request: &decide.SignalRequest{Signal: sig}})
		if err != nil {
			return nil, err
		}
		if len(d.Violations) > 0 {
			return nil, refusal(d)
		}
		st := s.ctrl.State()
		out := &pb.SignalServicePreviewResponse{Verdict: convert.VerdictProto(d.Verdict), Read: s.readInfoAt(st, index)}
		if sig.Drill {
			// A drill's verdict describes the rules only in text, so preview the signal as a real
			// one to get them. A preview has no effect in either case.
			meant := sig
			meant.Drill = false
			if d, _, err = s.ctrl.Preview(ctx, controller.Command{By: by.Principal(), Request: &decide.SignalRequest{Signal: meant}}); err != nil {
				return nil, err
			}
			out.Would = convert.VerdictProto(d.Verdict)
		}
		for _, m := range d.Mitigations {
			out.Mitigations = append(out.Mitigations, pricedProto(st, m))
		}
		return out, nil
	})
}

// readInfoAt is like readInfo, but reports the given log index instead of the index of st.
func (s *Server) readInfoAt(st *policy.State, index policy.Index) *pb.ReadInfo {
	info := s.readInfo(st)
	info.Index = uint64(index)
	return info
}

// MalformedVerdict returns the verdict that refuses a signal because of the given violations.
func MalformedVerdict(list []reason.Violation) *pb.Verdict {
	return &pb.Verdict{
		Kind:       pb.VerdictKind_VERDICT_KIND_REFUSED,
		Code:       string(reason.Malformed),
		Text:       reason.Sentence(list),
		Violations: convert.ViolationsProto(list),
	}
}
