package webui

import (
	"context"
	"math"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidegate/tidegate/internal/lib/format"
	"github.com/tidegate/tidegate/internal/report/plot"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// attackLookupPage returns the page that finds an attack by target or mitigation, and redirects to its
// incident. During its first second an attack has no incident, so the page then shows the attack
// itself.
func attackLookupPage() *page {
	return &page{path: "/attack", file: "incident.tmpl", tab: "incidents", dependsOnQuery: true, redirect: incidentURLForAttack, show: showAttackLookup}
}

// incidentURLForAttack returns the URL of the requested attack within its incident, or "" if the
// attack has no incident or cannot be found.
func incidentURLForAttack(ctx context.Context, api *API, r *http.Request) string {
	got, err := findAttack(ctx, api, r)
	if err != nil || got.GetIncident() == nil {
		return ""
	}
	a := got.GetSummary().GetAttack()
	i := slices.IndexFunc(got.GetIncident().GetAttacks(), func(s *pb.AttackSummary) bool {
		return s.GetAttack().GetVector() == a.GetVector() && recordedAttackURL(s.GetAttack()) == recordedAttackURL(a)
	})
	return "/incidents/" + got.GetIncident().GetId() + "?attack=" + strconv.Itoa(i)
}

func showAttackLookup(ctx context.Context, api *API, r *pageRequest) (any, error) {
	got, err := findAttack(ctx, api, r.Request)
	if err != nil {
		return nil, err
	}
	if in := got.GetIncident(); in != nil {
		// The incident was opened while the live page was displayed.
		r.SetPathValue("id", in.GetId())
		return showIncident(ctx, api, r)
	}
	a := got.GetSummary().GetAttack()
	v := &incidentView{Lead: a, Shown: got.GetSummary(), Step: nextActionButton(api, a, nil)}
	v.Incident = &pb.Incident{Customer: a.GetCustomer(), Began: a.GetFirstReported(), Targets: a.GetTargets(), Mitigations: a.GetMitigations()}
	return v, v.addMitigations(ctx, api, r)
}

func findAttack(ctx context.Context, api *API, r *http.Request) (*pb.GetAttackResponse, error) {
	query := r.URL.Query()
	req := &pb.GetAttackRequest{Target: query.Get("target"), Mitigation: query.Get("mitigation")}
	if text := query.Get("at"); text != "" {
		t, err := time.Parse(time.RFC3339, text)
		if err != nil {
			return nil, status.Error(codes.NotFound, "the parameter \"at\" in the URL is not a valid RFC 3339 time")
		}
		req.At = timestamppb.New(t)
	}
	got, err := api.Traffic.GetAttack(ctx, req)
	if status.Code(err) == codes.InvalidArgument {
		return nil, status.Error(codes.NotFound, status.Convert(err).Message())
	}
	return got, err
}

// attackTrafficCurve returns the traffic curve of an attack, starting at its first known point.
func attackTrafficCurve(s *pb.AttackSummary) plot.Curve {
	c := plot.FromTraffic(s.GetTraffic())
	first := max(slices.IndexFunc(c.Arrives, func(v float64) bool { return !math.IsNaN(v) }), 0)
	c.Start = c.Start.Add(time.Duration(first) * c.Step)
	c.Arrives = toStepCurve(c.Arrives[first:])
	c.Through = toStepCurve(c.Through[first:])
	c.Step /= pointsPerMean
	c.Usual = s.GetUsualBitsPerSecond()
	c.Capacity = s.GetCapacityBitsPerSecond()
	c.Alt = "Traffic to the targets, at most " + format.Rate(c.Top())
	return c
}

// pointsPerMean is the number of curve points that represent one mean value. With a single point,
// the line would slope from each mean to the next, and a sudden flood would look like a ramp.
const pointsPerMean = 10

func toStepCurve(means []float64) []float64 {
	var out []float64
	for _, mean := range means {
		out = append(out, slices.Repeat([]float64{mean}, pointsPerMean)...)
	}
	return out
}

// attackURL returns the URL of the page that finds an attack by its first target, or "" if the
// attack has no target.
func attackURL(a *pb.Attack) string {
	if len(a.GetTargets()) == 0 {
		return ""
	}
	return "/attack?target=" + url.QueryEscape(a.GetTargets()[0])
}

// recordedAttackURL is like attackURL, but includes the attack's start time, so that the URL still
// identifies this attack after later attacks on the same target.
func recordedAttackURL(a *pb.Attack) string {
	if len(a.GetTargets()) == 0 {
		return ""
	}
	return attackURL(a) + "&at=" + url.QueryEscape(utcTime(a.GetFirstReported()).Format(time.RFC3339))
}
