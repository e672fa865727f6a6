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

	"github.com/tidegate/tidegate/api/internal/convert"
	"github.com/tidegate/tidegate/internal/incident"
	"github.com/tidegate/tidegate/internal/incident/history"
	"github.com/tidegate/tidegate/policy/inventory"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

type incidentService struct {
	pb.UnimplementedIncidentServiceServer
	*Server
}

// ListIncidents lists a page of this node's history.
func (s *incidentService) ListIncidents(_ context.Context, req *pb.ListIncidentsRequest) (*pb.ListIncidentsResponse, error) {
	v := &convert.Violations{}
	f := history.Filter{
		Customer: req.GetCustomer(), Vector: req.GetVector(), HideHarmless: !req.GetWithHarmless(), Before: req.GetPageToken(),
		Since: incident.TimeFrom(req.GetSince()), Until: incident.TimeFrom(req.GetUntil()), Target: optionalTarget(v, req.GetTarget()),
	}
	if f.Before != "" && !incident.IsID(f.Before) {
		v.PageToken()
	}
	if req.GetUntil() != nil && !f.Until.After(f.Since) {
		v.Add("until", "it is not after since", "name a later time")
	}
	if req.GetLimit() > MaxListed {
		v.Add("limit", fmt.Sprintf("%d is too great", req.GetLimit()), fmt.Sprintf("ask for at most %d", MaxListed))
	}
	if err := v.Err(); err != nil {
		return nil, err
	}
	if f.Customer != "" && !s.everKnown(f.Customer) {
		return nil, noCustomer(s.ctrl.State(), f.Customer)
	}
	size := pageSize(req.GetLimit())
	out := &pb.ListIncidentsResponse{Incidents: shownIncidents(s.deps.History.List(f, size+1)), Read: s.readInfo(s.ctrl.State())}
	out.Missing = s.deps.History.Missing(f.Since)
	if len(out.GetIncidents()) > size {
		out.Incidents = out.GetIncidents()[:size]
		out.NextPageToken = out.GetIncidents()[size-1].GetId()
	}
	return out, nil
}

// everKnown reports whether a customer is in the inventory, or has left an incident or a mitigation.
func (s *Server) everKnown(customer string) bool {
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

// optionalTarget returns the invalid prefix for an empty text.
func optionalTarget(v *convert.Violations, text string) netip.Prefix {
	if text != "" {
		if targets := v.Prefixes("target", []string{text}); len(targets) > 0 {
			return targets[0]
		}
	}
	return netip.Prefix{}
}

// GetIncident returns one incident.
func (s *incidentService) GetIncident(_ context.Context, req *pb.GetIncidentRequest) (*pb.GetIncidentResponse, error) {
	in, err := s.find(req)
	if err != nil {
		return nil, err
	}
	s.deps.History.WithholdLegitimate(in)
	return &pb.GetIncidentResponse{
		Incident: incident.Shown(in), Missing: s.deps.History.Missing(in.GetBegan().AsTime()), Read: s.readInfo(s.ctrl.State()),
	}, nil
}

// find refuses another customer's incident in the words for one that does not exist.
func (s *incidentService) find(req *pb.GetIncidentRequest) (*pb.Incident, error) {
	if !incident.IsID(req.GetId()) {
		v := &convert.Violations{}
		v.Add("id", convert.Quote(req.GetId())+" is not the ID of an incident", "take one from tidegate attack list --since 24h")
		return nil, v.Err()
	}
	in := s.deps.History.Incident(req.GetId(), req.GetWithSources())
	if in == nil || req.GetCustomer() != "" && in.GetCustomer() != req.GetCustomer() {
		return nil, s.notRecorded("incident " + req.GetId())
	}
	return in, nil
}

// notRecorded also says what the history lacks.
func (s *Server) notRecorded(what string) error {
	clauses := append([]string{"this node has no record of " + what}, s.deps.History.Missing(time.Time{})...)
	return WithReason(codes.NotFound, ReasonNotFound, strings.Join(clauses, "; ")).Err()
}

// MarkIncident records a judgement in this node's history, from which the other nodes take it.
func (s *incidentService) MarkIncident(ctx context.Context, req *pb.MarkIncidentRequest) (*pb.MarkIncidentResponse, error) {
	by, err := caller(ctx)
	if err != nil {
		return nil, err
	}
	why := strings.TrimSpace(req.GetReason())
	if why == "" || utf8.RuneCountInString(why) > MaxReason || strings.ContainsFunc(why, unicode.IsControl) {
		v := &convert.Violations{}
		v.Add("reason", "it is missing, too long, or not one line", fmt.Sprintf("say what the traffic was, in at most %d characters", MaxReason))
		return nil, v.Err()
	}
	in, err := s.find(&pb.GetIncidentRequest{Id: req.GetId()})
	if err != nil {
		return nil, err
	}
	// The later mark wins, and the previous one may be from a node whose clock is ahead.
	at := slices.MaxFunc([]time.Time{s.deps.Now(), in.GetMark().GetAt().AsTime().Add(time.Millisecond)}, time.Time.Compare)
	in.Mark = &pb.IncidentMark{NotAnAttack: req.GetNotAnAttack(), By: string(by.Principal()), At: convert.TimeProto(at), Reason: why}
	if err := s.deps.History.Mark(in.GetId(), in.GetMark()); err != nil {
		return nil, status.Errorf(codes.Unavailable, "cannot save the mark: %v; try another node", err)
	}
	s.log.InfoContext(ctx, "an incident was marked", "incident", in.GetId(), "not_an_attack", req.GetNotAnAttack(), "by", by.Principal(), "reason", why)
	incident.StripDetails(in)
	out := &pb.MarkIncidentResponse{Incident: incident.Shown(in)}
	if !s.awaitCopy(ctx) {
		out.Missing = []string{"no other node has a copy of this mark yet"}
	}
	out.Missing = append(out.Missing, s.deps.History.Missing(at)...)
	for _, id := range in.GetMitigations() {
		if m := recordedMitigation(s.ctrl.State(), id, in.GetCustomer(), in.GetEnded()); m != nil && m.Announced() {
			out.Announced = append(out.Announced, id)
		}
	}
	return out, nil
}

// awaitCopy waits until another node has stored this one's history: nobody else could record a person's mark again. It gives up
// soon, so that a node without its peers stays usable, and then returns false.
func (s *incidentService) awaitCopy(ctx context.Context) bool {
	const patience = 4 * time.Second // two rounds of replication
	if len(s.others()) == 0 {
		return true
	}
	select {
	case <-s.deps.History.Copied():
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

// SyncHistory answers another node.
func (s *historyService) SyncHistory(_ context.Context, req *pb.SyncHistoryRequest) (*pb.SyncHistoryResponse, error) {
	out, err := s.deps.History.Serve(req)
	if err != nil {
		return nil, status.Error(codes.Unavailable, err.Error())
	}
	return out, nil
}

// otherHistories returns a client for each other member.
func (s *Server) otherHistories() map[string]pb.HistoryServiceClient {
	out := map[string]pb.HistoryServiceClient{}
	for _, m := range s.others() {
		if conn, err := s.dial(m); err == nil {
			out[m.ID] = pb.NewHistoryServiceClient(conn)
		}
	}
	return out
}

func shownIncidents(all []*pb.Incident) (out []*pb.Incident) {
	for _, in := range all {
		out = append(out, incident.Shown(in))
	}
	return out
}
