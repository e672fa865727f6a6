package webui

import (
	"context"
	"html/template"
	"net/http"
	"net/url"
	"slices"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/tidegate/tidegate/internal/health"
	"github.com/tidegate/tidegate/internal/incident"
	"github.com/tidegate/tidegate/internal/report/plot"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// circuitPage returns the page of the incident of a congested transit circuit. It shows the status
// and the next action, followed by the floods, the provider's rules, the load and the timeline.
func circuitPage() *page {
	return &page{path: "/circuits/{id}", file: "circuit.tmpl", tab: "incidents", show: showCircuit}
}

// circuitView holds the data of the page of a congested circuit.
type circuitView struct {
	*pb.Incident
	// Provider is the current state of the upstream. It is nil if the incident has ended.
	Provider *pb.UpstreamStatus
	Stale    bool // true if the status is outdated
	Missing  []string
}

// redirectToCircuit returns the URL of the page of a circuit if the requested incident concerns
// one, and otherwise "".
func redirectToCircuit(ctx context.Context, api *API, r *http.Request) string {
	if api.User.CustomerID() != "" {
		return "" // Customers see no such incidents, and their calls are rate-limited.
	}
	got, err := api.Incidents.GetIncident(ctx, &pb.GetIncidentRequest{Id: r.PathValue("id")})
	if err != nil || !incident.IsCircuitIncident(got.GetIncident()) {
		return ""
	}
	return "/circuits/" + got.GetIncident().GetId()
}

func showCircuit(ctx context.Context, api *API, r *pageRequest) (any, error) {
	got, err := api.Incidents.GetIncident(ctx, &pb.GetIncidentRequest{Id: r.PathValue("id")})
	if status.Code(err) == codes.InvalidArgument || (err == nil && !incident.IsCircuitIncident(got.GetIncident())) {
		return nil, errNotFound
	}
	v := &circuitView{Incident: got.GetIncident(), Missing: got.GetMissing()}
	if err != nil || v.GetEnded() != nil {
		return v, err
	}
	list, err := api.Traffic.ListAttacks(ctx, &pb.ListAttacksRequest{Limit: 1})
	if err != nil {
		return nil, err
	}
	v.Stale = health.IsStale(list, r.Now)
	all, err := listUpstreams(ctx, api)
	if i := slices.IndexFunc(all, func(u *pb.UpstreamStatus) bool { return u.GetName() == v.GetUpstream() }); i >= 0 {
		v.Provider = all[i]
	}
	return v, err
}

// Step returns the button for the next action, or nil if there is none.
func (v *circuitView) Step() *actionButton { return circuitActionButton(v.GetAssessment()) }

// Advice returns the text below that button. It omits the advice to print the request, which the
// button opens.
func (v *circuitView) Advice() string {
	if v.GetAssessment().GetAdvice() == incident.ProviderRequestAdvice(v.GetAssessment().GetUpstream()) {
		return "Only the provider can relieve the circuit."
	}
	return v.GetAssessment().GetAdvice()
}

// Given describes the rules and routes that tidegate has sent to the provider, as a clause.
func (v *circuitView) Given() string { return incident.DescribeProviderMeasures(v.GetCircuit()) }

// FloodVictim names the owner and the targets of a flood.
func (v *circuitView) FloodVictim(f *pb.CircuitFlood) string { return incident.DescribeFloodVictim(f) }

// Load returns the chart of the circuit's load against its capacity.
func (v *circuitView) Load() plot.Curve {
	c := plot.FromTraffic(v.GetTraffic())
	c = c.Window(c.Start, c.End(), chartPoints)
	c.Alt = "Inbound load"
	c.Capacity = v.GetCircuit().GetCapacityBitsPerSecond()
	return c
}

// circuitActionButton returns the button for an assessment whose action refers to a transit
// circuit, and otherwise nil.
func circuitActionButton(a *pb.Assessment) *actionButton {
	switch {
	case a.GetUpstream() == "":
		return nil
	case a.GetAction() == incident.CallProvider:
		return &actionButton{requestURL(a.GetUpstream()), "Request for " + a.GetUpstream()}
	case a.GetAction() == incident.CheckCircuit:
		return &actionButton{"/routers#providers", "Transit circuits"}
	default:
		return nil
	}
}

// requestURL returns the URL of the page with the request for the provider of a circuit.
func requestURL(upstream string) template.URL {
	return template.URL("/upstreams/" + url.PathEscape(upstream) + "/request")
}
