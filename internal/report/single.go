package report

import (
	"context"
	"slices"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/tidegate/tidegate/internal/incident"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// Subject holds the details of the incident that a report is about. Its figures are in
// Report.Incidents or, for a full circuit, in Report.Circuits.
type Subject struct {
	ID       string   `json:"id"`
	Traffic  *Traffic `json:"traffic,omitempty"`
	Timeline []Event  `json:"timeline"`
	// Mark describes an operator's judgement. It is omitted from a customer's version.
	Mark    string   `json:"mark,omitempty"`
	Missing []string `json:"missing,omitempty"` // gaps in the incident history
}

// fetchSubject returns the incident that q names, or nil if q names none.
func (api API) fetchSubject(ctx context.Context, q Query) (*pb.GetIncidentResponse, error) {
	if len(q.IDs) != 1 || !incident.IsID(q.IDs[0]) {
		return nil, nil
	}
	return api.Incidents.GetIncident(ctx, &pb.GetIncidentRequest{Id: q.IDs[0], Customer: q.Customer})
}

// fetchMitigationsOf returns the newest mitigations of an incident that the cluster still stores, up to
// limit. It waits for pause before each call.
func (api API) fetchMitigationsOf(ctx context.Context, in *pb.Incident, limit int, pause time.Duration) ([]*pb.Mitigation, error) {
	var out []*pb.Mitigation
	ids := in.GetMitigations()
	for _, id := range ids[max(len(ids)-limit, 0):] {
		select {
		case <-ctx.Done():
			return nil, ctx.Err()
		case <-time.After(pause):
		}
		r, err := api.Mitigations.Get(ctx, &pb.GetRequest{Id: id})
		if status.Code(err) == codes.NotFound {
			continue
		}
		if err != nil {
			return nil, err
		}
		m := r.GetMitigation()
		// After a backup was restored, the ID may belong to a later mitigation.
		isLater := in.GetEnded() != nil && m.GetCreated().AsTime().Sub(in.GetEnded().AsTime()) > incident.ResumeWithin
		if m.GetCustomer() == in.GetCustomer() && !isLater {
			out = append(out, m)
		}
	}
	return out, nil
}

// addSubject adds the incident that a report is about. c is the customer if q selects a customer's
// version.
func (api API) addSubject(ctx context.Context, r *Report, got *pb.GetIncidentResponse, q Query, c Customer) error {
	in := got.GetIncident()
	r.Subject = &Subject{ID: in.GetId(), Timeline: []Event{}, Missing: got.GetMissing()}
	isForeign := func(target string) bool { return in.GetLink() == "" && !c.owns(target) }
	if q.Customer == "" || !slices.ContainsFunc(in.GetTargets(), isForeign) {
		r.Subject.addDetails(in, q.Customer != "")
	}
	if !incident.IsCircuitIncident(in) {
		r.Incidents = []Incident{rowFor(in, q, c)}
		return nil
	}
	others, _, err := api.listIncidents(ctx, &pb.ListIncidentsRequest{Since: in.GetBegan(), Until: in.GetEnded()})
	r.Circuits = []Circuit{circuitOf(in, others, incident.Period{}, r.Made)}
	return err
}

// addDetails sets the chart, the timeline and the mark. A customer's version omits what concerns only
// the staff, and the texts that people and detectors wrote.
func (s *Subject) addDetails(in *pb.Incident, forCustomer bool) {
	s.Traffic = trafficOf(Source{Traffic: in.GetTraffic()})
	for _, e := range in.GetTimeline() {
		event := Event{At: e.GetAt().AsTime(), What: e.GetText()}
		if !forCustomer {
			event.Why = e.GetDetail()
		} else if e.GetWhat() == "need" || e.GetWhat() == "relief" {
			continue
		}
		s.Timeline = append(s.Timeline, event)
	}
	if mark := in.GetMark(); mark.GetNotAnAttack() && !forCustomer {
		s.Mark = "Marked as a false alarm by " + mark.GetBy() + ": " + mark.GetReason()
	}
}

// TimeToMitigate returns SecondsToMitigate as display text.
func (in Incident) TimeToMitigate() string {
	if in.SecondsToMitigate == nil {
		return "no rule is known to have reached a router"
	}
	return delayText(*in.SecondsToMitigate)
}
