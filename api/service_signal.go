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

// Report judges a batch.
func (s *signalService) Report(ctx context.Context, req *pb.ReportRequest) (*pb.ReportResponse, error) {
	verdicts, err := s.judge(ctx, req.GetSignals())
	if err != nil {
		return nil, err
	}
	return &pb.ReportResponse{Verdicts: verdicts}, nil
}

// judge answers every signal of a batch. Its errors end a stream, so there are few: a batch that is too long, a
// caller who is not allowed, a call that its maker gave up.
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
	// On a call that was forwarded here the verdict is the business of the node that forwarded it: it may know of
	// another leader.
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

// parse reads signals. Those that are malformed are answered in out; good are the others, at their places in the batch.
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

// decide has the good signals judged, here or at the leader, and puts the verdicts in their places.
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

// decideThere has the leader judge the signals at the given places.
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
	// lookForLeader is how often a waiting signal is tried again.
	lookForLeader = 20 * time.Millisecond
	// answerTime is how long before the caller's deadline a waiting signal is answered.
	answerTime = 200 * time.Millisecond
	// againAfter is when a signal may be sent again that has waited here for a leader: it goes on waiting then.
	againAfter = 100 * time.Millisecond
)

// waitsUntil is until when signals wait for a leader.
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

// endsStream reports whether err is about the caller and not about the cluster.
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

// retry answers the signals at the given places with: again, later. They were perhaps judged; sending them again is
// safe, because (source, attack_id, seq) tells.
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

// Preview judges one signal and changes nothing.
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
			// An exercise wants to know the rules too, not only in words. Preview changes nothing, marked or not.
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

// readInfoAt is readInfo with the index that the controller states.
func (s *Server) readInfoAt(st *policy.State, index policy.Index) *pb.ReadInfo {
	info := s.readInfo(st)
	info.Index = uint64(index)
	return info
}

// MalformedVerdict answers a signal that cannot be read.
func MalformedVerdict(list []reason.Violation) *pb.Verdict {
	return &pb.Verdict{
		Kind:       pb.VerdictKind_VERDICT_KIND_REFUSED,
		Code:       string(reason.Malformed),
		Text:       reason.Sentence(list),
		Violations: convert.ViolationsProto(list),
	}
}
