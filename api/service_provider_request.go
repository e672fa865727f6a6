package api

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"
	"unicode"

	"google.golang.org/grpc/codes"

	"github.com/tidegate/tidegate/api/apierror"
	"github.com/tidegate/tidegate/api/internal/convert"
	"github.com/tidegate/tidegate/internal/incident"
	"github.com/tidegate/tidegate/internal/incident/transit"
	"github.com/tidegate/tidegate/internal/monitor/upstream"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

const (
	// maxRequestBytes limits the text of a request to a provider. It is twice the size of a request with
	// the most filters, and still fits into a form of the web UI.
	maxRequestBytes = 40 << 10
	// deliveryWait is how long a call waits for the delivery of a request. It ends answerMargin before
	// the call's deadline, so that the caller learns that the request is queued.
	deliveryWait, answerMargin = 5 * time.Second, time.Second
)

// SendProviderRequest queues a request to the provider of a circuit, and waits for its first delivery
// attempts.
func (s *transitService) SendProviderRequest(ctx context.Context, req *pb.SendProviderRequestRequest) (*pb.SendProviderRequestResponse, error) {
	st := s.ctrl.State()
	id := policy.RequestID(req.GetRequestId())
	order, repeated := repeatedProviderRequest(st, req)
	if !repeated {
		var err error
		if order, err = s.newProviderRequest(ctx, st, req); err != nil {
			return nil, err
		}
	}
	w, err := s.submitRequest(ctx, &convert.Violations{}, req, order)
	if err != nil {
		return nil, err
	}
	st = s.awaitDelivery(ctx, order.Upstream, id)
	out := &pb.SendProviderRequestResponse{Write: writeInfo(w)}
	if r, ok := st.ProviderRequestOf(order.Upstream, id); ok {
		out.Request = providerRequestProto(r)
	}
	if u, ok := st.Upstream(order.Upstream); ok {
		out.Progress = s.providerProgress(st, u, s.ctrl.Loads())
	}
	return out, nil
}

// repeatedProviderRequest returns the order of the earlier call that req repeats. It ignores the text,
// because a client that retries may have fetched a newer one.
func repeatedProviderRequest(st *policy.State, req *pb.SendProviderRequestRequest) (*decide.AskProviderRequest, bool) {
	for r := range st.AllProviderRequests() {
		sameUpstream := r.Upstream == cmp.Or(req.GetUpstream(), r.Upstream)
		if r.RequestID == req.GetRequestId() && sameUpstream && r.Remove == req.GetRemove() {
			return &decide.AskProviderRequest{Upstream: r.Upstream, Remove: r.Remove, Text: r.Text}, true
		}
	}
	return nil, false
}

// newProviderRequest returns the order for req. It writes the text if req has none.
func (s *transitService) newProviderRequest(ctx context.Context, st *policy.State, req *pb.SendProviderRequestRequest) (*decide.AskProviderRequest, error) {
	u, err := s.chooseUpstream(st, req.GetUpstream())
	if err != nil {
		return nil, err
	}
	text := strings.ReplaceAll(req.GetText(), "\r\n", "\n")
	removal := s.requesterOf(st, u).RemovalText(st.StandingProviderRequests(u.Name))
	switch {
	case !u.TakesRequests(): // The decision says so.
		return &decide.AskProviderRequest{Upstream: u.Name}, nil
	case req.GetRemove() && removal == "":
		return nil, cannotAskProvider("no filters that tidegate has requested from %s remain to be removed", u.Name)
	case req.GetRemove() && cmp.Or(text, removal) != removal:
		return nil, cannotAskProvider("the requests to %s have changed since this removal was shown; read the new one, and send that", u.Name)
	case req.GetRemove():
		text = removal
	case text == "":
		analysis := s.deps.Transit.Analyze(ctx, u)
		text = s.requestFor(st, u, analysis).RequestText()
		if text == "" {
			return nil, cannotAskProvider("there is nothing to request from %s: %s", u.Name, cmp.Or(analysis.Unknown, "the flow samples show no flood"))
		}
	}
	v := &convert.Violations{}
	const fix = "send the request that AnalyzeTransit returns in the format text, or leave the field empty"
	switch {
	case len(text) > maxRequestBytes:
		v.Add("text", fmt.Sprintf("it has %d bytes, but the maximum is %d", len(text), maxRequestBytes), fix)
	case !strings.HasPrefix(text, record.SubjectPrefix):
		v.Add("text", "it does not begin with a subject", fix)
	case strings.ContainsFunc(text, func(r rune) bool { return unicode.IsControl(r) && r != '\n' }):
		v.Add("text", "it has control characters", fix)
	case text == removal && !req.GetRemove():
		v.Add("remove", "it is not set, although the text asks to remove the filters", "set it")
	}
	return &decide.AskProviderRequest{Upstream: u.Name, Remove: req.GetRemove(), Text: text}, v.Err()
}

func cannotAskProvider(format string, args ...any) error {
	return apierror.WithReason(codes.FailedPrecondition, string(reason.CannotAskProvider), fmt.Sprintf(format, args...)).Err()
}

// awaitDelivery returns the state once each delivery of the request that the write id has queued has
// had an outcome, or the time to wait has passed.
func (s *Server) awaitDelivery(ctx context.Context, upstream string, id policy.RequestID) *policy.State {
	wait := deliveryWait
	if deadline, ok := ctx.Deadline(); ok {
		wait = min(wait, time.Until(deadline)-answerMargin)
	}
	ctx, cancel := context.WithTimeout(ctx, wait)
	defer cancel()
	isUntried := func(d record.ProviderDelivery) bool { return d.IsPending() && d.Problem == "" }
	for {
		// Get the channel before reading the state, or an update in between would be missed.
		updated := s.ctrl.Updated()
		st := s.ctrl.State()
		r, ok := st.ProviderRequestOf(upstream, id)
		if !ok || ctx.Err() != nil || !slices.ContainsFunc(r.Deliveries, isUntried) {
			return st
		}
		select {
		case <-updated:
		case <-ctx.Done():
		}
	}
}

// ListProviderRequests returns the requests to the provider of a circuit. The leader serves it, because
// only it knows whether the circuit has recovered.
func (s *transitService) ListProviderRequests(_ context.Context, req *pb.ListProviderRequestsRequest) (*pb.ListProviderRequestsResponse, error) {
	st := s.ctrl.State()
	u, err := s.chooseUpstream(st, req.GetUpstream())
	if err != nil {
		return nil, err
	}
	out := &pb.ListProviderRequestsResponse{
		Upstream: u.Name, Recipients: recipientsOf(u), Progress: s.providerProgress(st, u, s.ctrl.Loads()),
		Removal: s.requesterOf(st, u).RemovalText(st.StandingProviderRequests(u.Name)), Read: s.readInfo(st),
	}
	for _, r := range slices.Backward(st.ProviderRequests(u.Name)) {
		out.Requests = append(out.Requests, providerRequestProto(r))
	}
	return out, nil
}

func (s *Server) requesterOf(st *policy.State, u *inventory.Upstream) transit.Requester {
	return transit.RequesterOf(st, u, transit.Requester{ASN: s.cfg.ASN, Contact: s.cfg.Contact})
}

// requestFor returns the analysis from which all formats of the request to a provider are written. If
// the flow samples yield no request, it is made from the reported attacks.
func (s *Server) requestFor(st *policy.State, u *inventory.Upstream, sampled *transit.Analysis) *transit.Analysis {
	request := *sampled
	if len(request.Floods)+len(request.Filters) == 0 {
		request = *s.deps.Traffic.ProviderRequestFromReports(st, u.Name, s.deps.Now())
	}
	request.Requester = s.requesterOf(st, u)
	return &request
}

func recipientsOf(u *inventory.Upstream) (names []string) {
	for _, d := range decide.ProviderDeliveries(u) {
		names = append(names, d.Recipient())
	}
	return names
}

// undeliverableText returns a clause for each reason why this node could not deliver a request to the
// provider of an upstream.
func (s *Server) undeliverableText(u *inventory.Upstream) (clauses []string) {
	if s.deps.CheckDelivery == nil {
		return nil
	}
	for _, d := range decide.ProviderDeliveries(u) {
		if err := s.deps.CheckDelivery(d); err != nil {
			clauses = append(clauses, fmt.Sprintf("requests to upstream %s cannot be sent to %s, because %s", u.Name, d.Recipient(), err))
		}
	}
	return clauses
}

// requestNotes returns the clauses that tell the staff what the request to a provider lacks.
func (s *Server) requestNotes(u *inventory.Upstream, from transit.Requester) []string {
	notes := s.undeliverableText(u)
	if from.CircuitID == "" && len(from.Neighbours) == 0 {
		notes = append(notes, "the request does not identify the circuit, so tell the provider its ID, and write circuit_id in the Upstream document")
	}
	if from.Contact == "" {
		notes = append(notes, "the request names no contact, so tell the provider how to reach you, and write reply_to in the Upstream document")
	}
	return notes
}

// providerProgress describes the latest request to the provider of an upstream, or returns nil.
func (s *Server) providerProgress(st *policy.State, u *inventory.Upstream, loads []record.LinkLoad) *pb.ProviderProgress {
	load, known := upstream.LoadOf(u, loads, s.deps.Now())
	if !known {
		load = record.LinkLoad{}
	}
	return incident.ProviderProgress(st, u, load, s.circuitIncident(u.Name), s.deps.Now())
}

// currentProviderProgress is like providerProgress, but returns nil if the latest request is old, and
// no filters remain to be removed.
func (s *Server) currentProviderProgress(st *policy.State, u *inventory.Upstream, loads []record.LinkLoad) *pb.ProviderProgress {
	isRecent := func(r *record.ProviderRequest) bool { return s.deps.Now().Sub(r.Queued) < transit.RequestedFor }
	if len(st.StandingProviderRequests(u.Name)) == 0 && !slices.ContainsFunc(st.ProviderRequests(u.Name), isRecent) {
		return nil
	}
	return s.providerProgress(st, u, loads)
}

func providerRequestProto(r *record.ProviderRequest) *pb.ProviderRequest {
	out := &pb.ProviderRequest{
		Upstream: r.Upstream, Number: r.Number, By: string(r.By), Queued: convert.TimeProto(r.Queued),
		Remove: r.Remove, Text: r.Text, Delivered: r.IsDelivered(),
	}
	for _, d := range r.Deliveries {
		out.Deliveries = append(out.Deliveries, &pb.ProviderDelivery{
			Recipient: d.Recipient(), Accepted: convert.TimeProto(d.Accepted), Problem: d.Problem, Abandoned: d.Abandoned,
		})
	}
	return out
}
