package webui

import (
	"cmp"
	"context"
	"html/template"
	"slices"
	"strconv"
	"strings"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/tidegate/tidegate/internal/display"
	"github.com/tidegate/tidegate/internal/health"
	"github.com/tidegate/tidegate/internal/monitor/collectorhealth"
	"github.com/tidegate/tidegate/internal/report/plot"
	"github.com/tidegate/tidegate/internal/traffic/impact"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

const (
	// loadTimeout and linesTimeout are short, because a live page should not wait for the flow
	// store. The query continues, and the page's next update shows the result.
	loadTimeout  = 2 * time.Second
	linesTimeout = 300 * time.Millisecond
	// maxShownLines is the number of customer access lines that the Now page lists. It is small, to
	// leave room for the attacks.
	maxShownLines = 5
)

// loadView holds the traffic of a customer, an address or a prefix.
type loadView struct {
	*pb.GetLoadResponse
	Curve plot.Curve
}

// fetchLoad returns the traffic of the customer, address or prefix that req selects. If the call
// fails, it stores the error text in the field Unknown, because the rest of a page is useful
// without the traffic.
func fetchLoad(ctx context.Context, api *API, req *pb.GetLoadRequest) *loadView {
	ctx, cancel := context.WithTimeout(ctx, loadTimeout)
	defer cancel()
	got, err := api.Load.GetLoad(ctx, req)
	if err != nil {
		got = &pb.GetLoadResponse{Unknown: loadErrorText(err)}
	}
	return &loadView{got, attackTrafficCurve(&pb.AttackSummary{
		Traffic: got.GetTraffic(), UsualBitsPerSecond: got.UsualBitsPerSecond, CapacityBitsPerSecond: got.GetCapacityBitsPerSecond(),
	})}
}

// LineWords returns the description of the customer's line for display.
func (v *loadView) LineWords() collectorhealth.LineDescription {
	return collectorhealth.DescribeLine(v.GetLine())
}

// Step returns the button that leads to what the diagnosis blames, or nil.
func (v *loadView) Step() *actionButton {
	d := v.GetDiagnosis()
	switch {
	case d.GetUpstream() != "" && d.GetIncident() != "":
		return &actionButton{template.URL("/circuits/" + d.GetIncident()), "Open the circuit’s incident"}
	case d.GetUpstream() != "":
		return &actionButton{"/routers#providers", "Transit circuits"}
	case d.GetIncident() != "":
		return &actionButton{template.URL("/incidents/" + d.GetIncident()), "Open the incident"}
	case d.GetMitigation() != "":
		return &actionButton{template.URL("/attacks/" + d.GetMitigation()), "Review " + d.GetMitigation()}
	default:
		return nil
	}
}

// Advice returns the next step of the diagnosis, with its command separated from the text.
func (v *loadView) Advice() struct{ Text, Command string } {
	text, command := display.NextStep(v.GetDiagnosis())
	return struct{ Text, Command string }{text, command}
}

// findingBadge returns the badge for the result of one check of a diagnosis.
func findingBadge(f *pb.Finding) badge {
	classes := map[string]string{health.FindingOK: "protected", health.FindingProblem: "hurt"}
	return badge{cmp.Or(classes[f.GetState()], "checking"), capitalize(f.GetSubject())}
}

// Age returns the age of the figures for display, or "" if they are current.
func (v *loadView) Age() string { return health.Age(v.GetSampled().AsTime(), time.Now()) }

// fetchMostUtilizedLines returns the customer access lines with the highest load, or nil if the user may
// not list them.
func fetchMostUtilizedLines(ctx context.Context, api *API) *pb.ListLinesResponse {
	if !api.May(pb.LoadService_ListLines_FullMethodName) {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, linesTimeout)
	defer cancel()
	got, err := api.Load.ListLines(ctx, &pb.ListLinesRequest{Limit: health.MaxLines})
	if err != nil {
		return &pb.ListLinesResponse{Unknown: loadErrorText(err)}
	}
	return got
}

func loadErrorText(err error) string {
	if status.Code(err) == codes.DeadlineExceeded {
		return "the flow store has not responded yet"
	}
	return status.Convert(err).Message()
}

// breakdowns holds the tables that show the composition of some traffic.
type breakdowns struct {
	// Period names the time period that the tables cover. It is the heading of the column next to
	// the baseline traffic.
	Period string
	All    []*pb.Breakdown
}

func trafficBreakdownsOf(period string, all []*pb.Breakdown) breakdowns {
	return breakdowns{period, all}
}

// barWidth returns part as a percentage of whole, at most 100%, for use as the width of a bar.
func barWidth(part, whole float64) string {
	return strconv.FormatFloat(100*min(part/whole, 1), 'f', 1, 64) + "%"
}

// formatUtilization formats a load as a percentage of capacity, with a non-breaking space before
// the percent sign. It returns "" if the load or the capacity is unknown.
func formatUtilization(delivered *float64, capacity float64) string {
	if delivered == nil {
		return ""
	}
	return strings.ReplaceAll(display.Utilization(*delivered, capacity), " ", "\u00a0")
}

// UnexplainedLoad reports whether a customer's access line is full although nothing is attacked or
// mitigated.
func (v *homeView) UnexplainedLoad() bool {
	full := func(l *pb.LineLoad) bool {
		return impact.IsNearlyFull(l.GetBitsPerSecond(), l.GetCapacityBitsPerSecond())
	}
	return v.Quiet() && slices.ContainsFunc(v.Lines.GetLines(), full)
}
