package api

import (
	"cmp"
	"context"
	"fmt"
	"iter"
	"net/netip"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/tidegate/tidegate/api/apierror"
	"github.com/tidegate/tidegate/api/auth"
	"github.com/tidegate/tidegate/api/internal/convert"
	"github.com/tidegate/tidegate/api/internal/limit"
	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/controller"
	"github.com/tidegate/tidegate/internal/flow"
	"github.com/tidegate/tidegate/internal/incident/analyzer"
	"github.com/tidegate/tidegate/internal/lib/format"
	"github.com/tidegate/tidegate/internal/traffic/impact"
	"github.com/tidegate/tidegate/internal/traffic/signature"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

type mitigationService struct {
	pb.UnimplementedMitigationServiceServer
	*Server
}

// Start starts a manual mitigation.
func (s *mitigationService) Start(ctx context.Context, req *pb.StartRequest) (*pb.StartResponse, error) {
	v := &convert.Violations{}
	cmd, err := newCommand(ctx, v, req)
	if err != nil {
		return nil, err
	}
	r := convert.StartRequest(v, req)
	if by, _ := auth.CallerFrom(ctx); v.Err() == nil {
		if err := apierror.RefusalError(s.refuseSourceNearProtected(by, r.Match)); err != nil {
			return nil, err
		}
	}
	r.AtOnce = s.skipCanaryReason(ctx, req.GetAtOnce(), r.CanaryMatch(), r.Action)
	cmd.Request = r
	out, m, err := s.submitMitigationCommand(ctx, v, cmd)
	if err != nil {
		return nil, err
	}
	verdict := verdictWithCautions(s.ctrl.State(), out.Decision)
	s.addProviderAdviceToRefusal(ctx, verdict, r)
	return &pb.StartResponse{Verdict: verdict, Mitigation: m, Write: writeInfo(out), StillCarried: s.staleRuleNodesAfterWrite(ctx, &out)}, nil
}

// Change replaces a running mitigation with a modified one.
func (s *mitigationService) Change(ctx context.Context, req *pb.ChangeRequest) (*pb.ChangeResponse, error) {
	v := &convert.Violations{}
	cmd, err := newCommand(ctx, v, req)
	if err != nil {
		return nil, err
	}
	r := convert.ChangeRequest(v, s.ctrl.State(), req)
	r.AtOnce = s.skipCanaryReason(ctx, req.GetAtOnce(), r.Match, r.Action)
	cmd.Request = r
	out, m, err := s.submitMitigationCommand(ctx, v, cmd)
	if err != nil {
		return nil, err
	}
	return &pb.ChangeResponse{Verdict: verdictWithCautions(s.ctrl.State(), out.Decision), Mitigation: m, Write: writeInfo(out), StillCarried: s.staleRuleNodesAfterWrite(ctx, &out)}, nil
}

// verdictWithCautions converts the verdict on an operator request. It adds a caution if the
// mitigation would block legitimate traffic.
func verdictWithCautions(st *policy.State, d decide.Decision) *pb.Verdict {
	out := convert.VerdictProto(d.Verdict)
	if m := mitigationOfDecision(st, d); m != nil && d.Verdict.Kind != record.Refused {
		out.Caution = st.CutsOff(m)
	}
	return out
}

// submitMitigationCommand submits cmd unless v has violations, and returns the outcome and the
// affected mitigation. It returns a refusal as an error.
func (s *mitigationService) submitMitigationCommand(ctx context.Context, v *convert.Violations, cmd controller.Command) (controller.Outcome, *pb.Mitigation, error) {
	if err := v.Err(); err != nil {
		return controller.Outcome{}, nil, err
	}
	out, err := s.ctrl.Write(ctx, cmd)
	if err != nil {
		return out, nil, err
	}
	st := s.ctrl.State()
	m := mitigationOfDecision(st, out.Decision)
	var shown *pb.Mitigation
	if m != nil {
		shown = mitigationProtoWithCost(st, m)
	}
	if err := apierror.RefusalError(out.Decision); err != nil {
		return out, nil, err
	}
	return out, shown, nil
}

// mitigationOfDecision returns the mitigation that the verdict of d names, or else the first
// mitigation in d. It returns nil if there is neither.
func mitigationOfDecision(st *policy.State, d decide.Decision) *record.Mitigation {
	for _, m := range d.Mitigations {
		if m.ID == d.Verdict.Mitigation {
			return m
		}
	}
	if m, ok := st.Mitigation(d.Verdict.Mitigation); ok {
		return m
	}
	if len(d.Mitigations) > 0 {
		return d.Mitigations[0]
	}
	return nil
}

// Preview returns the decision that Start or Change would make. It returns a refusal as a verdict
// instead of an error, because a refusal is a valid result of a preview.
func (s *mitigationService) Preview(ctx context.Context, req *pb.PreviewRequest) (*pb.PreviewResponse, error) {
	by, err := authenticatedCaller(ctx)
	if err != nil {
		return nil, err
	}
	// The field names in violations get no prefix, so that they equal those that Start and package
	// policy report.
	v := &convert.Violations{}
	var order decide.Request
	switch {
	case req.GetChange() == nil:
		start := convert.StartRequest(v, req.GetStart())
		if d := s.refuseSourceNearProtected(by, start.Match); d.Verdict.Kind == record.Refused && v.Err() == nil {
			return &pb.PreviewResponse{Verdict: convert.VerdictProto(d.Verdict), Read: s.readInfo(s.ctrl.State())}, nil
		}
		start.AtOnce = s.skipCanaryReason(ctx, req.GetStart().GetAtOnce(), start.CanaryMatch(), start.Action)
		order = start
	case req.GetStart() != nil:
		v.Add("change", "it cannot be combined with start", "send either start or change")
	default:
		change := convert.ChangeRequest(v, s.ctrl.State(), req.GetChange())
		change.AtOnce = s.skipCanaryReason(ctx, req.GetChange().GetAtOnce(), change.Match, change.Action)
		order = change
	}
	if err := v.Err(); err != nil {
		return nil, err
	}
	if err := s.requireLeader(); err != nil {
		return nil, err
	}
	why := cmp.Or(req.GetStart().GetReason(), req.GetChange().GetReason())
	d, index, err := s.ctrl.Preview(ctx, controller.Command{By: by.Principal(), Reason: why, Request: order})
	if err != nil {
		return nil, err
	}
	if len(d.Violations) > 0 {
		return nil, apierror.RefusalError(d)
	}
	st := s.ctrl.State()
	out := &pb.PreviewResponse{Verdict: verdictWithCautions(st, d), Read: s.readInfoAt(st, index)}
	s.addProviderAdviceToRefusal(ctx, out.GetVerdict(), order)
	if m := mitigationOfDecision(st, d); m != nil {
		out.Mitigation = mitigationProtoWithCost(st, m)
		if req.GetWithImpact() {
			out.Impact = s.estimateImpact(ctx, st, m)
		}
	}
	return out, nil
}

// Get returns one mitigation. On request, it adds what the routers have reported about its rules,
// unless the caller is a customer.
func (s *mitigationService) Get(ctx context.Context, req *pb.GetRequest) (*pb.GetResponse, error) {
	v := &convert.Violations{}
	id := v.ParseMitigationID("id", req.GetId())
	if err := v.Err(); err != nil {
		return nil, err
	}
	st := s.ctrl.State()
	m, ok := st.Mitigation(id)
	if !ok {
		return nil, apierror.MitigationNotFound(id)
	}
	out := &pb.GetResponse{Mitigation: mitigationProtoWithCost(st, m), Read: s.readInfo(st)}
	if caller, _ := auth.CallerFrom(ctx); !req.GetWithEvidence() || caller.Role == auth.Customer {
		return out, nil
	}
	rules, err := (&ruleService{Server: s.Server}).ListRules(ctx, &pb.ListRulesRequest{Mitigation: req.GetId()})
	if err != nil {
		return nil, err
	}
	for _, r := range rules.GetRules() {
		out.Evidence = append(out.Evidence, &pb.RuleOnRouters{Rule: r.GetRule(), Key: r.GetKey(), Routers: r.GetEvidence()})
	}
	return out, nil
}

// List returns mitigations, newest first.
func (s *mitigationService) List(_ context.Context, req *pb.ListRequest) (*pb.ListResponse, error) {
	if req.GetPageSize() > 0 || req.GetPageToken() != "" {
		return s.listMitigationPage(req)
	}
	maxItems := int(req.GetLimit())
	if maxItems == 0 {
		maxItems = limit.DefaultPageSize
	}
	if maxItems > MaxListed {
		v := &convert.Violations{}
		v.Add("limit", fmt.Sprintf("%d is too large", req.GetLimit()), fmt.Sprintf("request at most %d", MaxListed))
		return nil, v.Err()
	}
	first := (max(int(req.GetPage()), 1) - 1) * maxItems
	st := s.ctrl.State()
	list, all, err := newestMitigations(st, req, 0, first+maxItems)
	if err != nil {
		return nil, err
	}
	out := &pb.ListResponse{Read: s.readInfo(st), Freeze: convert.FreezeProto(st), Total: uint32(all), Merged: customerPartsOfMergedRules(st, req.GetCustomer())}
	octets := 0
	for _, m := range list[min(first, len(list)):] {
		one := convert.MitigationProto(st, m)
		octets += proto.Size(one)
		if octets > limit.MaxResponseSize {
			return nil, responseTooLargeError(format.Plural(maxItems, "mitigation"), "a smaller limit, or with page_size")
		}
		out.Mitigations = append(out.Mitigations, one)
	}
	return out, nil
}

// newestMitigations returns the mitigations that req selects, newest first, and their total number.
// The argument most limits the length of the list. If the argument before is not 0, the list
// contains only mitigations with a lower ID.
func newestMitigations(st *policy.State, req *pb.ListRequest, before record.MitigationID, most int) (list []*record.Mitigation, all int, err error) {
	c := inventory.CustomerID(req.GetCustomer())
	if c == "" {
		list, all = st.Newest(before, most, req.GetIncludeOver())
		return list, all, nil
	}
	list = slices.SortedFunc(selectMitigations(st, c, req.GetIncludeOver()), func(a, b *record.Mitigation) int { return cmp.Compare(b.ID, a.ID) })
	if _, ok := st.Customer(c); !ok && len(list) == 0 {
		return nil, 0, apierror.CustomerNotFound(st, string(c))
	}
	all = len(list)
	if before != 0 {
		list = slices.DeleteFunc(list, func(m *record.Mitigation) bool { return m.ID >= before })
	}
	return list[:min(most, len(list))], all, nil
}

// listMitigationPage returns one page of mitigations, newest first. The page token is the ID of the
// last mitigation on the previous page.
func (s *mitigationService) listMitigationPage(req *pb.ListRequest) (*pb.ListResponse, error) {
	v := &convert.Violations{}
	var before record.MitigationID
	if req.GetPageToken() != "" {
		before = v.ParseMitigationID("page_token", req.GetPageToken())
	}
	if err := v.Err(); err != nil {
		return nil, err
	}
	st := s.ctrl.State()
	size, octets := pageSize(req.GetPageSize()), 0
	list, all, err := newestMitigations(st, req, before, size+1)
	if err != nil {
		return nil, err
	}
	out := &pb.ListResponse{Read: s.readInfo(st), Freeze: convert.FreezeProto(st), Total: uint32(all), Merged: customerPartsOfMergedRules(st, req.GetCustomer())}
	for _, m := range list {
		if n := len(out.GetMitigations()); n == size || octets > maxPageBytes {
			out.NextPageToken = out.GetMitigations()[n-1].GetId()
			break
		}
		one := convert.MitigationProto(st, m)
		octets += proto.Size(one)
		out.Mitigations = append(out.Mitigations, one)
	}
	return out, nil
}

// selectMitigations yields the active and then the pending mitigations of a customer, or of all
// customers if customer is empty. If includeEnded is true, it yields the stored mitigations of
// every phase instead.
func selectMitigations(st *policy.State, customer inventory.CustomerID, includeEnded bool) iter.Seq[*record.Mitigation] {
	if includeEnded {
		return func(yield func(*record.Mitigation) bool) {
			for m := range st.Mitigations() {
				if (customer == "" || m.Customer == customer) && !yield(m) {
					return
				}
			}
		}
	}
	if customer != "" {
		return concatMitigations(st.ActiveOf(customer), st.PendingOf(customer))
	}
	return concatMitigations(st.Active(), st.Pending())
}

func concatMitigations(lists ...iter.Seq[*record.Mitigation]) iter.Seq[*record.Mitigation] {
	return func(yield func(*record.Mitigation) bool) {
		for _, list := range lists {
			for m := range list {
				if !yield(m) {
					return
				}
			}
		}
	}
}

// Extend changes the remaining lifetime of a mitigation.
func (s *mitigationService) Extend(ctx context.Context, req *pb.ExtendRequest) (*pb.ExtendResponse, error) {
	if callerLevel(ctx) < policy.Level9 {
		req.Shorten = true // Such a command line has --shorten, but does not send it.
	}
	v := &convert.Violations{}
	cmd, err := newCommand(ctx, v, req)
	if err != nil {
		return nil, err
	}
	r := &decide.ExtendRequest{ID: v.ParseMitigationID("id", req.GetId()), By: v.ParseDuration("by", req.GetBy(), false), NotSooner: !req.GetShorten()}
	r.Lifetime = v.ParseDuration("lifetime", req.GetLifetime(), req.GetBy() == nil)
	before, _ := s.ctrl.State().Mitigation(r.ID)
	cmd.Request = r
	out, m, err := s.submitMitigationCommand(ctx, v, cmd)
	if err != nil {
		return nil, err
	}
	resp := &pb.ExtendResponse{Mitigation: m, Write: writeInfo(out)}
	if before != nil && !out.Repeated {
		// Compare the expiry only for a new request. For a repeated one, the mitigation may no
		// longer be stored.
		if sooner := before.Expires.Sub(m.GetExpires().AsTime()); sooner >= time.Second {
			resp.Caution = fmt.Sprintf("%s ends %s sooner than before", m.GetId(), reason.Span(sooner.Truncate(time.Second)))
			resp.StillCarried = s.staleRuleNodesAfterEntry(ctx, s.staleRulesOf([]*record.Mitigation{before}), out.Index)
		}
	}
	if out.Decision.Verdict.Kind == record.AwaitsApproval {
		resp.Verdict = convert.VerdictProto(out.Decision.Verdict)
	}
	return resp, nil
}

// Withdraw ends one mitigation.
func (s *mitigationService) Withdraw(ctx context.Context, req *pb.WithdrawRequest) (*pb.WithdrawResponse, error) {
	v := &convert.Violations{}
	cmd, err := newCommand(ctx, v, req)
	if err != nil {
		return nil, err
	}
	id := v.ParseMitigationID("id", req.GetId())
	withdrawal := &decide.WithdrawRequest{ID: id, LegitimateFor: v.ParseExceptionLifetime(req)}
	if m, ok := s.ctrl.State().Mitigation(id); ok && req.GetLegitimate() {
		withdrawal.Bounds = s.observedExceptionBounds(ctx, m)
	}
	cmd.Request = withdrawal
	out, shown, err := s.submitMitigationCommand(ctx, v, cmd)
	if err != nil {
		return nil, err
	}
	resp := &pb.WithdrawResponse{Mitigation: shown, Write: writeInfo(out)}
	for x := range s.ctrl.State().Exceptions(s.deps.Now()) {
		if x.Withdrawal.Mitigation == id {
			resp.Exception = convert.ExceptionProto(x)
		}
	}
	if m := mitigationOfDecision(s.ctrl.State(), out.Decision); m != nil {
		s.describeWithdrawal(ctx, resp, m, out.Decision, out.Index)
	}
	return resp, nil
}

// describeWithdrawal adds to resp which other mitigations ended with m in the decision d, which
// ones still act on its traffic, and which nodes may still announce the withdrawn rules.
func (s *mitigationService) describeWithdrawal(ctx context.Context, resp *pb.WithdrawResponse, m *record.Mitigation, d decide.Decision, index record.Index) {
	ended := []*record.Mitigation{m}
	for _, other := range d.Mitigations {
		if other.ID != m.ID && other.End == record.EndWithdrawn {
			ended = append(ended, other)
			resp.AlsoEnded = append(resp.AlsoEnded, convert.FormatID(other.ID))
		}
	}
	for other := range s.ctrl.State().ActiveNear(m.Customer, m.Cut.Pieces, true) {
		if m.Vector != "" && other.Vector == m.Vector {
			resp.StillActive = append(resp.StillActive, convert.FormatID(other.ID))
		}
	}
	if announced := slices.DeleteFunc(ended, (*record.Mitigation).NeverAnnounced); len(announced) > 0 {
		last := slices.MaxFunc(announced, func(a, b *record.Mitigation) int { return a.Expires.Compare(b.Expires) })
		resp.GoneAtLatest = convert.TimeProto(s.ctrl.GoneAtLatest(last))
		resp.StillCarried = s.staleRuleNodesAfterEntry(ctx, s.staleRulesOf(announced), index)
	}
}

// WithdrawAll ends all active mitigations, or those of one customer.
func (s *mitigationService) WithdrawAll(ctx context.Context, req *pb.WithdrawAllRequest) (*pb.WithdrawAllResponse, error) {
	v := &convert.Violations{}
	cmd, err := newCommand(ctx, v, req)
	if err != nil {
		return nil, err
	}
	cmd.Request = &decide.WithdrawAllRequest{
		BreakGlass: req.GetBreakGlass(),
		Customer:   inventory.CustomerID(req.GetCustomer()), Freeze: req.GetFreeze(), FreezeFor: v.ParseDuration("freeze_for", req.GetFreezeFor(), false),
	}
	caution := diversionEndCaution(s.ctrl.State(), inventory.CustomerID(req.GetCustomer()))
	out, _, err := s.submitMitigationCommand(ctx, v, cmd)
	if err != nil {
		return nil, err
	}
	resp := &pb.WithdrawAllResponse{Write: writeInfo(out), Freeze: convert.FreezeProto(s.ctrl.State())}
	for _, change := range out.Decision.Changes {
		if ended, ok := change.(*policy.PutQualificationRun); ok {
			resp.CancelledQualification = ended.Run.Router
		}
	}
	var latest time.Time
	var announced []*record.Mitigation
	for _, m := range out.Decision.Mitigations {
		resp.Ids = append(resp.Ids, convert.FormatID(m.ID))
		if m.NeverAnnounced() {
			continue
		}
		announced = append(announced, m)
		if t := s.ctrl.GoneAtLatest(m); t.After(latest) {
			latest = t
		}
	}
	resp.GoneAtLatest = convert.TimeProto(latest)
	if out.Decision.Verdict.Kind != record.AwaitsApproval {
		resp.StillCarried = s.staleRuleNodesAfterEntry(ctx, s.staleRulesOf(announced), out.Index)
	}
	if out.Decision.Verdict.Kind == record.AwaitsApproval || caution != "" {
		resp.Verdict = convert.VerdictProto(out.Decision.Verdict)
		resp.Verdict.Caution = caution
	}
	return resp, nil
}

// diversionEndCaution returns the caution for a withdrawal of all mitigations of the customer, or of
// all customers if the ID is empty. It returns "" if that ends no diversion.
func diversionEndCaution(st *policy.State, customer inventory.CustomerID) string {
	var ids []record.MitigationID
	for m := range st.Active() {
		if m.Action.Divert && (customer == "" || m.Customer == customer) {
			ids = append(ids, m.ID)
		}
	}
	if len(ids) == 0 {
		return ""
	}
	return "this ends the diversion of " + record.MitigationList(ids) + ", which can lose traffic for minutes: " +
		"announce the diverted prefixes to the transit providers now"
}

const (
	// rateMargin is the factor applied to the observed rate to get the rate bound of an exception,
	// because legitimate traffic varies from day to day.
	rateMargin = 2
	// sourceMargin is the factor applied to the observed number of senders to get the sender bound
	// of an exception. It is larger than rateMargin because that number varies more. The bound is
	// at least minSourceBound, which leaves room for a small server farm.
	sourceMargin   = 4
	minSourceBound = 16
)

// observedExceptionBounds returns the rate and sender limits for an exception that marks the
// traffic of m as legitimate. It derives them from detector reports and flow samples. If neither
// provides a rate, the rate limit is the customer's capacity.
func (s *Server) observedExceptionBounds(ctx context.Context, m *record.Mitigation) record.ExceptionBounds {
	st := s.ctrl.State()
	seen := s.measureMatchingTraffic(ctx, m.Targets, m.AttackMatches())
	for _, a := range s.deps.Traffic.Attacks(st, s.deps.Now()) {
		if a.Verdict.Mitigation == m.ID && a.Peak > seen.Rate.Bits {
			seen.Rate = signature.Rate{Bits: a.Peak}
			if a.Bits > 0 {
				seen.Rate.Packets = a.Packets * a.Peak / a.Bits
			}
		}
	}
	bounds := record.ExceptionBounds{BitsPerSecond: rateMargin * seen.Rate.Bits, PacketsPerSecond: rateMargin * seen.Rate.Packets}
	if seen.Sources > 0 {
		bounds.Sources = uint32(max(sourceMargin*seen.Sources, minSourceBound))
	}
	if c, ok := st.Customer(m.Customer); ok && bounds.BitsPerSecond == 0 {
		bounds.BitsPerSecond = 8 * float64(c.Bottleneck())
	}
	return bounds
}

// measureMatchingTraffic queries the flow store for the traffic to targets that satisfies the given
// matches. It gives up after impactTimeout and returns the zero value, because the withdrawal of a
// wrong rule is waiting for the result.
func (s *Server) measureMatchingTraffic(ctx context.Context, targets []netip.Prefix, matches []flowspec.Match) impact.Matching {
	store, ok := s.deps.Flows.(flow.Sampler)
	if !ok {
		return impact.Matching{}
	}
	ctx, cancel := context.WithTimeout(ctx, impactTimeout)
	defer cancel()
	// Withdrawals are rare, so each gets a new limiter. The query is then attempted even if other
	// queries have just failed.
	seen, unknown := analyzer.RunQuery(ctx, analyzer.NewLimiter(s.deps.Now, s.log), func() (*impact.Matching, error) {
		return impact.MeasureMatching(ctx, store, targets, matches, s.deps.Now())
	})
	if unknown != "" {
		return impact.Matching{}
	}
	return *seen
}

// ListExceptions returns the exceptions for legitimate traffic that are in effect or start in the
// future.
func (s *mitigationService) ListExceptions(context.Context, *pb.ListExceptionsRequest) (*pb.ListExceptionsResponse, error) {
	st := s.ctrl.State()
	out := &pb.ListExceptionsResponse{Read: s.readInfo(st)}
	for x := range st.Exceptions(s.deps.Now()) {
		out.Exceptions = append(out.Exceptions, convert.ExceptionProto(x))
	}
	return out, nil
}

// RemoveException ends an exception before it expires.
func (s *mitigationService) RemoveException(ctx context.Context, req *pb.RemoveExceptionRequest) (*pb.RemoveExceptionResponse, error) {
	v := &convert.Violations{}
	out, err := s.submitRequest(ctx, v, req, convert.RemoveExceptionRequest(v, req.GetId()))
	if err != nil {
		return nil, err
	}
	return &pb.RemoveExceptionResponse{Write: writeInfo(out), Text: out.Decision.Verdict.Reason.Text}, nil
}

type exceptionService struct {
	pb.UnimplementedExceptionServiceServer
	*Server
}

// AddException stores an exception that marks planned traffic as legitimate.
func (s *exceptionService) AddException(ctx context.Context, req *pb.AddExceptionRequest) (*pb.AddExceptionResponse, error) {
	v := &convert.Violations{}
	out, err := s.submitRequest(ctx, v, req, convert.AddExceptionRequest(v, req))
	if err != nil {
		return nil, err
	}
	resp := &pb.AddExceptionResponse{Write: writeInfo(out), Text: out.Decision.Verdict.Reason.Text}
	for _, change := range out.Decision.Changes {
		if put, ok := change.(*policy.PutException); ok && !put.Exception.Until.IsZero() {
			resp.Exception = convert.ExceptionProto(&put.Exception)
		}
	}
	return resp, nil
}
