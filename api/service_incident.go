package api

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/tidegate/tidegate/api/apierror"
	"github.com/tidegate/tidegate/api/internal/convert"
	"github.com/tidegate/tidegate/api/internal/limit"
	"github.com/tidegate/tidegate/controller"
	"github.com/tidegate/tidegate/internal/incident"
	"github.com/tidegate/tidegate/internal/incident/history"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/record"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

type incidentService struct {
	pb.UnimplementedIncidentServiceServer
	*Server
}

// ListIncidents returns one page of this node's incident history.
func (s *incidentService) ListIncidents(_ context.Context, req *pb.ListIncidentsRequest) (*pb.ListIncidentsResponse, error) {
	v := &convert.Violations{}
	f := history.Filter{
		Customer: req.GetCustomer(), Vector: req.GetVector(), HideHarmless: !req.GetWithHarmless(), Before: req.GetPageToken(),
		Since: incident.TimeFrom(req.GetSince()), Until: incident.TimeFrom(req.GetUntil()), Target: optionalTarget(v, req.GetTarget()),
		WithCircuits: req.GetWithCircuits(), WithDrills: true,
	}
	if f.Before != "" && !incident.IsID(f.Before) {
		v.AddInvalidPageToken()
	}
	if req.GetUntil() != nil && !f.Until.After(f.Since) {
		v.Add("until", "it must be later than since", "specify a later end time")
	}
	if req.GetLimit() > MaxListed {
		v.Add("limit", fmt.Sprintf("%d is too large", req.GetLimit()), fmt.Sprintf("request at most %d", MaxListed))
	}
	if err := v.Err(); err != nil {
		return nil, err
	}
	if f.Customer != "" && !s.isCurrentOrPastCustomer(f.Customer) {
		return nil, apierror.CustomerNotFound(s.ctrl.State(), f.Customer)
	}
	size := pageSize(req.GetLimit())
	out := &pb.ListIncidentsResponse{Incidents: incidentsForDisplay(s.deps.History.List(f, size+1)), Read: s.readInfo(s.ctrl.State())}
	out.Missing = s.deps.History.IncompleteReasons(f.Since)
	if len(out.GetIncidents()) > size {
		out.Incidents = out.GetIncidents()[:size]
		out.NextPageToken = out.GetIncidents()[size-1].GetId()
	}
	return out, nil
}

// isCurrentOrPastCustomer reports whether a customer is in the inventory, or appears in a stored
// mitigation or incident.
func (s *Server) isCurrentOrPastCustomer(customer string) bool {
	st := s.ctrl.State()
	if _, ok := st.Customer(inventory.CustomerID(customer)); ok {
		return true
	}
	for m := range st.Mitigations() {
		if string(m.Customer) == customer {
			return true
		}
	}
	return len(s.deps.History.List(history.Filter{Customer: customer}, 1)) > 0
}

// optionalTarget parses text as an address or prefix. It returns the zero prefix if text is empty,
// or if text is invalid, in which case it also adds a violation to v.
func optionalTarget(v *convert.Violations, text string) netip.Prefix {
	if text != "" {
		if targets := v.ParsePrefixes("target", []string{text}); len(targets) > 0 {
			return targets[0]
		}
	}
	return netip.Prefix{}
}

// GetIncident returns one incident from this node's history, or an ongoing incident that only the
// leader knows so far.
func (s *incidentService) GetIncident(ctx context.Context, req *pb.GetIncidentRequest) (*pb.GetIncidentResponse, error) {
	in, err := s.findIncident(req)
	if status.Code(err) == codes.NotFound {
		if out := s.ongoingIncidentFromLeader(ctx, req); out != nil {
			return out, nil
		}
	}
	if err != nil {
		return nil, err
	}
	s.deps.History.RemoveLegitimateSources(in)
	return &pb.GetIncidentResponse{
		Incident: incident.ForDisplay(in), Missing: s.deps.History.IncompleteReasons(in.GetBegan().AsTime()), Read: s.readInfo(s.ctrl.State()),
	}, nil
}

// ongoingIncidentFromLeader asks the leader for an incident. A follower learns of a new incident up
// to a second after the leader, whose alerts and upstream statuses may already link to it. The
// result is nil if this node is the leader, the leader does not answer, or the incident is unknown
// or has ended.
func (s *incidentService) ongoingIncidentFromLeader(ctx context.Context, req *pb.GetIncidentRequest) *pb.GetIncidentResponse {
	leader, self, known := s.ctrl.Leader()
	if self {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, s.cfg.StatusTimeout)
	defer cancel()
	out := &pb.GetIncidentResponse{}
	err := s.forwardToLeader(ctx, &controller.NotLeaderError{Leader: leader, Known: known}, pb.IncidentService_GetIncident_FullMethodName, req, out)
	if err != nil || out.GetIncident().GetEnded() != nil {
		return nil
	}
	return out
}

// findIncident returns the requested incident. If req names a customer, another customer's incident
// produces the same error as an unknown one.
func (s *incidentService) findIncident(req *pb.GetIncidentRequest) (*pb.Incident, error) {
	if !incident.IsID(req.GetId()) {
		v := &convert.Violations{}
		v.Add("id", convert.Quote(req.GetId())+" is not a valid incident ID", "use an ID from tidegate attack list --since 24h")
		return nil, v.Err()
	}
	in := s.deps.History.Incident(req.GetId(), req.GetWithSources())
	if in == nil || req.GetCustomer() != "" && in.GetCustomer() != req.GetCustomer() {
		return nil, s.notRecordedError("incident " + req.GetId())
	}
	return in, nil
}

// notRecordedError returns a not-found error for subject. The message also lists the gaps in this
// node's history.
func (s *Server) notRecordedError(subject string) error {
	clauses := append([]string{"this node has no record of " + subject}, s.deps.History.IncompleteReasons(time.Time{})...)
	return apierror.WithReason(codes.NotFound, apierror.ReasonNotFound, strings.Join(clauses, "; ")).Err()
}

// MarkIncident records an operator's judgement of whether an incident was an attack. The leader
// writes it to the audit log and to its history, from which the other nodes replicate it.
func (s *incidentService) MarkIncident(ctx context.Context, req *pb.MarkIncidentRequest) (*pb.MarkIncidentResponse, error) {
	const method = pb.IncidentService_MarkIncident_FullMethodName
	out, err := runOnLeader(ctx, s.Server, method, req, func(ctx context.Context) (*pb.MarkIncidentResponse, error) {
		return s.markAsLeader(ctx, req)
	})
	if _, leads, _ := s.ctrl.Leader(); err == nil && !leads {
		// The caller may read the incident from this node next. If this copy of the mark fails,
		// replication brings another.
		_ = s.deps.History.Mark(out.GetIncident().GetId(), proto.CloneOf(out.GetIncident().GetMark()))
	}
	return out, err
}

func (s *incidentService) markAsLeader(ctx context.Context, req *pb.MarkIncidentRequest) (*pb.MarkIncidentResponse, error) {
	by, err := authenticatedCaller(ctx)
	if err != nil {
		return nil, err
	}
	why := strings.TrimSpace(req.GetReason())
	if why == "" || utf8.RuneCountInString(why) > limit.MaxReason || strings.ContainsFunc(why, unicode.IsControl) {
		v := &convert.Violations{}
		v.Add("reason", "it is missing, too long, or not one line", fmt.Sprintf("describe the traffic in at most %d characters", limit.MaxReason))
		return nil, v.Err()
	}
	in, err := s.findIncident(&pb.GetIncidentRequest{Id: req.GetId()})
	if err != nil {
		return nil, err
	}
	if incident.IsDrill(in) {
		return nil, status.Errorf(codes.FailedPrecondition, "%s records a drill, so it cannot be marked; a drill ends by itself", in.GetId())
	}
	if incident.IsCircuitIncident(in) {
		return nil, status.Errorf(codes.FailedPrecondition, "%s records a full circuit, not an attack, so it cannot be marked; "+
			"mark the incidents of the customers instead", in.GetId())
	}
	// The audit record comes first, so that no mark exists without one.
	if err := s.auditMark(ctx, controller.Command{By: by.Principal(), Reason: why}, in.GetId(), req.GetNotAnAttack()); err != nil {
		return nil, err
	}
	// Replication keeps the mark with the later timestamp. Date the new mark after the previous
	// one, which may come from a node whose clock is ahead.
	at := slices.MaxFunc([]time.Time{s.deps.Now(), in.GetMark().GetAt().AsTime().Add(time.Millisecond)}, time.Time.Compare)
	in.Mark = &pb.IncidentMark{NotAnAttack: req.GetNotAnAttack(), By: string(by.Principal()), At: convert.TimeProto(at), Reason: why}
	if err := s.deps.History.Mark(in.GetId(), in.GetMark()); err != nil {
		return nil, status.Errorf(codes.Unavailable, "cannot save the mark: %v; check the leader's disk", err)
	}
	s.log.InfoContext(ctx, "incident marked", "incident", in.GetId(), "not_an_attack", req.GetNotAnAttack(), "by", by.Principal(),
		"reason", why)
	incident.StripDetails(in)
	out := &pb.MarkIncidentResponse{Incident: incident.ForDisplay(in)}
	if !s.waitForHistoryCopy(ctx) {
		out.Missing = []string{"no other node has a copy of this mark yet"}
	}
	out.Missing = append(out.Missing, s.deps.History.IncompleteReasons(at)...)
	for _, id := range in.GetMitigations() {
		if m := recordedMitigation(s.ctrl.State(), id, in.GetCustomer(), in.GetEnded()); m != nil && m.Announced() {
			out.Announced = append(out.Announced, id)
		}
	}
	return out, nil
}

// auditMark writes the audit record of a mark. cmd holds the author and the reason.
func (s *incidentService) auditMark(ctx context.Context, cmd controller.Command, id string, notAnAttack bool) error {
	what := "counts as an attack again"
	if notAnAttack {
		what = "marked as not an attack"
	}
	cmd.Request = &decide.NoteRequest{Line: "Incident/" + id + ": " + what}
	out, err := s.ctrl.Write(ctx, cmd)
	if verdict := out.Decision.Verdict; err == nil && verdict.Kind == record.Refused {
		return status.Errorf(codes.FailedPrecondition, "cannot record the mark in the audit log: %s", verdict.Reason.Text)
	}
	return err
}

// waitForHistoryCopy waits until another node has replicated this node's history, because an
// operator's mark on an incident could not be reconstructed if it were lost. It gives up and
// returns false after four seconds. In a single-node cluster it returns true at once.
func (s *incidentService) waitForHistoryCopy(ctx context.Context) bool {
	const patience = 4 * time.Second // two rounds of replication
	if len(s.otherMembers()) == 0 {
		return true
	}
	select {
	case <-s.deps.History.NotifyWhenReplicated():
		return true
	case <-time.After(patience):
	case <-ctx.Done():
	}
	return false
}

type historyService struct {
	pb.UnimplementedHistoryServiceServer
	*Server
}

// SyncHistory serves another node's request to replicate this node's incident history.
func (s *historyService) SyncHistory(_ context.Context, req *pb.SyncHistoryRequest) (*pb.SyncHistoryResponse, error) {
	out, err := s.deps.History.Serve(req)
	if err != nil {
		return nil, status.Error(codes.Unavailable, err.Error())
	}
	return out, nil
}

// historyClients returns a HistoryService client for each other member, keyed by member ID.
func (s *Server) historyClients() map[string]pb.HistoryServiceClient {
	out := map[string]pb.HistoryServiceClient{}
	for _, m := range s.otherMembers() {
		if conn, err := s.dialMember(m); err == nil {
			out[m.ID] = pb.NewHistoryServiceClient(conn)
		}
	}
	return out
}

func incidentsForDisplay(all []*pb.Incident) (out []*pb.Incident) {
	for _, in := range all {
		out = append(out, incident.ForDisplay(in))
	}
	return out
}
