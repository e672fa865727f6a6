package report

import (
	"context"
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
	if q.Customer != "" {
		in = c.view().FilterIncident(in)
	}
	r.Subject = &Subject{ID: in.GetId(), Traffic: trafficOf(Source{Traffic: in.GetTraffic()}), Timeline: []Event{}, Missing: got.GetMissing()}
	for _, e := range in.GetTimeline() {
		r.Subject.Timeline = append(r.Subject.Timeline, Event{At: e.GetAt().AsTime(), What: e.GetText(), Why: e.GetDetail()})
	}
	if mark := in.GetMark(); mark.GetNotAnAttack() && q.Customer == "" {
		r.Subject.Mark = "Marked as a false alarm by " + mark.GetBy() + ": " + mark.GetReason()
	}
	if !incident.IsCircuitIncident(in) {
		r.Incidents = []Incident{rowFor(in)}
		return nil
	}
	others, _, err := api.listIncidents(ctx, &pb.ListIncidentsRequest{Since: in.GetBegan(), Until: in.GetEnded()})
	if err != nil {
		return err
	}
	r.Circuits = []Circuit{circuitOf(in, others, incident.Period{}, r.Made)}
	return api.addOtherCustomers(ctx, r)
}

// TimeToMitigate returns SecondsToMitigate as display text.
func (in Incident) TimeToMitigate() string {
	if in.SecondsToMitigate == nil {
		return "no rule is known to have reached a router"
	}
	return delayText(*in.SecondsToMitigate)
}
