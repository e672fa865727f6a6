package api

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/tidegate/tidegate/api/apierror"
	"github.com/tidegate/tidegate/api/auth"
	"github.com/tidegate/tidegate/api/internal/convert"
	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/controller"
	"github.com/tidegate/tidegate/internal/detect/rollout"
	"github.com/tidegate/tidegate/internal/incident"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

type signalService struct {
	pb.UnimplementedSignalServiceServer
	*Server
}

// Report evaluates a batch of signals and returns one verdict per signal.
func (s *signalService) Report(ctx context.Context, req *pb.ReportRequest) (*pb.ReportResponse, error) {
	verdicts, err := s.evaluateBatch(ctx, req.GetSignals())
	if err != nil {
		return nil, err
	}
	return &pb.ReportResponse{Verdicts: verdicts}, nil
}

// evaluateBatch returns a verdict for every signal in a batch, waiting up to LeaderWait for a
// leader. An error would end a detector's stream, so most failures become Retry verdicts. It
// returns an error if the batch is too large, the caller is not authorized or the call was
// cancelled. It also returns any failure as an error if another node forwarded the call.
func (s *signalService) evaluateBatch(ctx context.Context, in []*pb.Signal) ([]*pb.Verdict, error) {
	by, err := authenticatedCaller(ctx)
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
	good, at := s.parseSignals(by, in, out)
	end := s.leaderWaitDeadline(ctx)
	err = s.evaluateOrForward(ctx, by, in, good, at, out)
	for by.Via == "" && isNoLeaderError(err) && time.Now().Before(end) {
		select {
		case <-ctx.Done():
			return nil, ctx.Err()
		case <-time.After(leaderPollInterval):
		}
		err = s.evaluateOrForward(ctx, by, in, good, at, out)
	}
	// For a forwarded call, return the error and let the forwarding node choose the verdict,
	// because it may know of another leader.
	if err != nil && (by.Via != "" || isCallerError(ctx, err)) {
		return nil, err
	}
	if err != nil {
		s.setRetryVerdicts(ctx, err, at, out)
	}
	s.recordUnreadableAttacks(ctx, by, in, out)
	for _, v := range out {
		s.metrics.signals.WithLabelValues(verdictLabel(v.GetKind()), v.GetCode()).Inc()
	}
	return out, nil
}

// parseSignals converts a batch of signals. It stores a verdict in out for each malformed signal,
// and returns the valid signals with their indexes in the batch.
func (s *signalService) parseSignals(by auth.Caller, in []*pb.Signal, out []*pb.Verdict) (valid []attack.Signal, indexes []int) {
	valid, indexes = make([]attack.Signal, 0, len(in)), make([]int, 0, len(in))
	for i, p := range in {
		v := &convert.Violations{}
		sig := v.ParseSignal(by.Name, p)
		if len(v.List) > 0 {
			out[i] = MalformedVerdict(v.List)
			s.countRefusal(by, out[i].GetCode())
			continue
		}
		valid, indexes = append(valid, sig), append(indexes, i)
	}
	return valid, indexes
}

// evaluateOrForward evaluates the valid signals on this node, or forwards them if another node is
// the leader. It stores their verdicts in out at the given indexes. Signals that are evaluated on
// this node are also added to the traffic store.
func (s *signalService) evaluateOrForward(ctx context.Context, by auth.Caller, in []*pb.Signal, valid []attack.Signal, indexes []int, out []*pb.Verdict) error {
	if len(valid) == 0 {
		return nil
	}
	facts := make([]incident.Facts, len(valid))
	for i := range valid {
		facts[i] = incident.FactsOf(in[indexes[i]])
	}
	valid = s.enforceObserveMode(by.Name, valid, facts)
	verdicts, err := s.refineAndSubmitSignals(ctx, by.Principal(), valid, facts)
	if follower, ok := errors.AsType[*controller.NotLeaderError](err); ok {
		return s.forwardSignals(ctx, follower, in, indexes, out)
	}
	if err != nil {
		return err
	}
	if len(verdicts) != len(valid) {
		return fmt.Errorf("cannot answer the batch: %d signals produced %d verdicts", len(valid), len(verdicts))
	}
	s.addWhatDefaultsWouldDo(by.Principal(), valid, verdicts)
	converted := make([]*pb.Verdict, len(verdicts))
	for i, v := range verdicts {
		converted[i] = convert.VerdictProto(v)
		if v.Reason.Code == reason.Drill && !in[indexes[i]].GetDrill() {
			converted[i].Text = incident.ObserveModeText(v.Reason.Text) // The detector sent no drill.
		}
		converted[i].ContradictedSignatures = s.matchesContradictedByRouters(&valid[i], in[indexes[i]], v)
		converted[i].OverreachingSignatures = s.overblockingMatches(&valid[i], in[indexes[i]], v)
		out[indexes[i]] = converted[i]
		if v.Kind == record.Refused {
			s.countRefusal(by, string(v.Reason.Code))
		}
		s.deps.Traffic.Add(s.ctrl.State(), &valid[i], v, s.deps.Now(), facts[i])
	}
	s.addDeliveryCautions(converted)
	for i, v := range converted {
		s.warnOfFullCircuit(by, v, valid[i].Targets)
	}
	return nil
}

func (s *signalService) refineAndSubmitSignals(ctx context.Context, by record.Principal, signals []attack.Signal, facts []incident.Facts) ([]record.Verdict, error) {
	if s.refiner == nil {
		return s.submitWithCollateralEstimates(ctx, by, signals)
	}
	return s.refiner.Report(ctx, by, signals, facts)
}

// forwardSignals forwards the signals at the given indexes to the leader, and stores their verdicts
// at the same indexes of out.
func (s *signalService) forwardSignals(ctx context.Context, to *controller.NotLeaderError, in []*pb.Signal, indexes []int, out []*pb.Verdict) error {
	req := &pb.ReportRequest{Signals: make([]*pb.Signal, len(indexes))}
	for i, j := range indexes {
		req.Signals[i] = in[j]
	}
	resp := &pb.ReportResponse{}
	if err := s.forwardToLeader(ctx, to, pb.SignalService_Report_FullMethodName, req, resp); err != nil {
		return err
	}
	if len(resp.GetVerdicts()) != len(indexes) {
		return fmt.Errorf("the leader returned %d verdicts for %d signals", len(resp.GetVerdicts()), len(indexes))
	}
	for i, v := range resp.GetVerdicts() {
		out[indexes[i]] = v
	}
	return nil
}

const (
	// leaderPollInterval is how often signals that wait for a leader are retried.
	leaderPollInterval = 20 * time.Millisecond
	// deadlineMargin is how long before the caller's deadline signals stop waiting for a leader.
	deadlineMargin = 200 * time.Millisecond
	// noLeaderRetryDelay is the retry delay for signals whose wait for a leader has timed out. It
	// is short because a resent signal waits for a leader again on the node.
	noLeaderRetryDelay = 100 * time.Millisecond
)

// leaderWaitDeadline returns the time at which the signals of a call stop waiting for a leader.
func (s *signalService) leaderWaitDeadline(ctx context.Context) time.Time {
	end := time.Now().Add(s.cfg.LeaderWait)
	if d, ok := ctx.Deadline(); ok && d.Add(-deadlineMargin).Before(end) {
		return d.Add(-deadlineMargin)
	}
	return end
}

func isNoLeaderError(err error) bool {
	if err == nil {
		return false
	}
	st, _ := apierror.StatusOf(err)
	return apierror.ErrorReason(st.Err()) == apierror.ReasonNoLeader
}

// isCallerError reports whether err is due to the caller, through cancellation, missing permission
// or invalid input, rather than to the cluster. Such an error ends a signal stream.
func isCallerError(ctx context.Context, err error) bool {
	if ctx.Err() != nil {
		return true
	}
	st, _ := apierror.StatusOf(err)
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
func (s *signalService) setRetryVerdicts(ctx context.Context, err error, indexes []int, out []*pb.Verdict) {
	st, known := apierror.StatusOf(err)
	text, code := st.Message(), apierror.ErrorReason(st.Err())
	if !known {
		s.log.ErrorContext(ctx, "cannot evaluate signals", "error", err)
	}
	if code == "" {
		code = apierror.ReasonNoLeader
		if st.Code() == codes.Internal || st.Code() == codes.Unknown {
			code = string(reason.Internal)
		}
	}
	after := apierror.DefaultRetryDelay
	if code == apierror.ReasonNoLeader {
		after = noLeaderRetryDelay
	}
	for _, i := range indexes {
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
	by, err := authenticatedCaller(ctx)
	if err != nil {
		return nil, err
	}
	source := req.GetSource()
	if source == "" {
		source = by.Name
	}
	if by.Role == auth.Detector && source != by.Name {
		return nil, status.Errorf(codes.PermissionDenied, "%s may not act as detector %s", by.Identity, convert.Quote(source))
	}
	v := &convert.Violations{}
	if err := auth.CheckName(source); err != nil {
		v.Add("source", err.Error(), "use the detector name from its certificate")
	}
	v.Prefix = "signal."
	sig := v.ParseSignal(source, req.GetSignal())
	if err := v.Err(); err != nil {
		return nil, err
	}
	if err := s.requireLeader(); err != nil {
		return nil, err
	}
	if m := s.mitigationNeedingEstimate(ctx, by.Principal(), &sig); m != nil {
		s.estimateCollateral(ctx, m, &sig)
	}
	d, index, err := s.ctrl.Preview(ctx, controller.Command{By: by.Principal(), Request: &decide.SignalRequest{Signal: sig}})
	if err != nil {
		return nil, err
	}
	if len(d.Violations) > 0 {
		return nil, apierror.RefusalError(d)
	}
	st, verdicts := s.ctrl.State(), []record.Verdict{d.Verdict}
	s.addWhatDefaultsWouldDo(by.Principal(), []attack.Signal{sig}, verdicts)
	out := &pb.SignalServicePreviewResponse{Verdict: convert.VerdictProto(verdicts[0]), Read: s.readInfoAt(st, index)}
	s.warnOfFullCircuit(by, out.GetVerdict(), sig.Targets)
	if sig.Drill {
		// The verdict on a drill (a test signal) describes the rules only in text, so preview
		// the signal as a real one to get them. A preview has no effect in either case.
		withoutDrill := sig
		withoutDrill.Drill = false
		if d, _, err = s.ctrl.Preview(ctx, controller.Command{By: by.Principal(), Request: &decide.SignalRequest{Signal: withoutDrill}}); err != nil {
			return nil, err
		}
		out.Would = convert.VerdictProto(d.Verdict)
	}
	for _, m := range d.Mitigations {
		out.Mitigations = append(out.Mitigations, mitigationProtoWithCost(st, m))
	}
	return out, nil
}

// readInfoAt is like readInfo, but reports the given log index instead of the index of st.
func (s *Server) readInfoAt(st *policy.State, index record.Index) *pb.ReadInfo {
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

// enforceObserveMode returns the signals with the field Drill set on those whose targets are in
// observe mode, so that they start no mitigation. A collector with the current inventory would have
// sent them that way. It updates the argument facts to match.
//
// The input slice is not modified, and a follower forwards the original signals.
func (s *signalService) enforceObserveMode(detector string, signals []attack.Signal, facts []incident.Facts) []attack.Signal {
	state := s.ctrl.State()
	if !state.ModesBindAllDetectors() && !s.deps.Collectors.HasDetector(detector) {
		return signals
	}
	signals = slices.Clone(signals)
	onTrial := rollout.IsOnTrial(state, s.deps.Collectors, detector)
	observed := func(target netip.Prefix) bool {
		return onTrial || detectionMode(state, detector, target) == inventory.DetectionObserve
	}
	for i := range signals {
		signal := &signals[i]
		if !signal.Drill && signal.Kind != attack.SignalEnd && slices.ContainsFunc(signal.Targets, observed) {
			signal.Drill = true
			facts[i].ObserveMode = true
		}
	}
	return signals
}

// detectionMode returns the detection mode of the target's customer, or else that of the detector.
// It returns "" if neither has a mode.
func detectionMode(state *policy.State, detector string, target netip.Prefix) inventory.DetectionMode {
	mode := state.DetectorMode(detector)
	_, customer, ok := state.Owner(target)
	if link, onLink := linkContaining(state, target); onLink {
		customer, ok = state.Customer(inventory.CustomerID(link.Name))
	}
	if ok {
		mode = cmp.Or(state.CustomerMode(customer), mode)
	}
	return mode
}

// ListTargets returns one page of the inventory data that the calling detector needs. If the
// request sets TransitsOnly, it returns the leader's loads of the transit circuits instead.
func (s *signalService) ListTargets(ctx context.Context, req *pb.ListTargetsRequest) (*pb.ListTargetsResponse, error) {
	by, err := authenticatedCaller(ctx)
	if err != nil {
		return nil, err
	}
	if req.GetTransitsOnly() {
		if err := s.requireLeader(); err != nil {
			return nil, err
		}
		return &pb.ListTargetsResponse{Transits: s.transitLoads(s.ctrl.State())}, nil
	}
	if behind := s.ctrl.Status().Behind; behind != "" {
		// An error makes even older collectors, which ignore the Stale field, try the next node.
		return nil, status.Error(codes.Unavailable, "cannot list targets on this node: "+behind)
	}
	state := s.ctrl.State()
	page := convert.Targets(state, by.Name, req.GetPageToken())
	page.Index = uint64(state.Index())
	page.Stale = len(Unready(s.ctrl, &wanted.Status{})) > 0
	return page, nil
}
