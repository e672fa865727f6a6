package desk

import (
	"context"
	"strings"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/tidegate/tidegate/internal/format"
	"github.com/tidegate/tidegate/internal/incident"
	"github.com/tidegate/tidegate/internal/report/plot"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// incidentsPage lists the history.
func incidentsPage() *page {
	return &page{path: "/incidents", file: "incidents.tmpl", tab: "now", still: true, show: showIncidents}
}

// incidentPage is one incident: its chart, its attacks and its timeline.
func incidentPage() *page {
	return &page{
		path: "/incidents/{id}", file: "incident.tmpl", tab: "now", show: showIncident,
		actions: map[string]action{"/incidents/{id}/mark": markIncident},
	}
}

type incidentsView struct {
	Incidents []incidentView
	Filter    *pb.ListIncidentsRequest
	Missing   []string
	Problem   string // with the filter
	Older     string // the address of the next page; empty: there is none
}

func showIncidents(ctx context.Context, api *API, r *request) (any, error) {
	query := r.URL.Query()
	v := incidentsView{Filter: &pb.ListIncidentsRequest{
		Customer: strings.TrimSpace(query.Get("customer")), Target: strings.TrimSpace(query.Get("target")),
		WithHarmless: query.Get("harmless") != "", PageToken: query.Get("before"), Limit: pageSize,
	}}
	list, err := api.Incidents.ListIncidents(ctx, v.Filter)
	if code := status.Code(err); code == codes.InvalidArgument || code == codes.NotFound {
		v.Problem = status.Convert(err).Message()
		return v, nil
	}
	v.Missing = list.GetMissing()
	for _, in := range list.GetIncidents() {
		v.Incidents = append(v.Incidents, incidentView{Incident: in})
	}
	if token := list.GetNextPageToken(); token != "" {
		query.Set("before", token)
		v.Older = "/incidents?" + query.Encode()
	}
	return v, err
}

type incidentView struct {
	*pb.Incident
	Curve   plot.Curve
	MayMark bool
	Missing []string
}

func showIncident(ctx context.Context, api *API, r *request) (any, error) {
	got, err := api.Incidents.GetIncident(ctx, &pb.GetIncidentRequest{Id: r.PathValue("id")})
	if status.Code(err) == codes.InvalidArgument {
		return nil, errNotFound
	}
	if err != nil {
		return nil, err
	}
	v := incidentView{Incident: got.GetIncident(), Missing: got.GetMissing(), MayMark: api.May(pb.IncidentService_MarkIncident_FullMethodName)}
	v.Curve = summaryCurve(&pb.AttackSummary{Traffic: v.GetTraffic()})
	v.Curve.Alt = "Attack traffic, at most " + format.Rate(v.Curve.Top())
	return v, nil
}

func markIncident(ctx context.Context, api *API, f *form) (string, error) {
	req := &pb.MarkIncidentRequest{Id: f.PathValue("id"), NotAnAttack: f.PostFormValue("undo") == "", Reason: f.reason("marked in the web UI")}
	_, err := api.Incidents.MarkIncident(ctx, req)
	return "/incidents/" + req.GetId(), err
}

// Victim names whom the incident is about.
func (v incidentView) Victim() string {
	return customerName(&pb.Attack{Customer: v.GetCustomer(), CustomerName: v.GetCustomerName(), Infrastructure: v.GetInfrastructure()})
}

// Badge is the outcome.
func (v incidentView) Badge() badge {
	if v.Attention() != "" {
		return badge{"hurt", "Needs a person"}
	}
	return badge{"no", title(incident.Outcome(v.Incident))}
}

// Attention says why a person is needed; empty if none is.
func (v incidentView) Attention() string {
	if v.GetNeed() == pb.IncidentNeed_INCIDENT_NEED_HARMED {
		return incident.NeedText(v.GetNeed()) + ": " + v.GetHarm().GetText()
	}
	if v.GetNeed() == pb.IncidentNeed_INCIDENT_NEED_UNVERIFIED {
		return incident.NeedText(v.GetNeed()) + ": " + v.GetWhy()
	}
	return incident.NeedText(v.GetNeed())
}
