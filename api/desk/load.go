package desk

import (
	"context"
	"slices"
	"strconv"
	"strings"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/tidegate/tidegate/internal/format"
	"github.com/tidegate/tidegate/internal/impact"
	"github.com/tidegate/tidegate/internal/monitor/collectorhealth"
	"github.com/tidegate/tidegate/internal/report/plot"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

const (
	// A live page waits only briefly for the flow store. The query goes on, and the page's next update has the answer.
	loadWait  = 2 * time.Second
	linesWait = 300 * time.Millisecond
	// shownLines leave the first page to the attacks.
	shownLines = 5
)

// loadView is the traffic of a customer or an address.
type loadView struct {
	*pb.GetLoadResponse
	Curve plot.Curve
}

// loadOf never fails: the rest of a page is useful without the traffic.
func loadOf(ctx context.Context, api *API, req *pb.GetLoadRequest) *loadView {
	ctx, cancel := context.WithTimeout(ctx, loadWait)
	defer cancel()
	got, err := api.Load.GetLoad(ctx, req)
	if err != nil {
		got = &pb.GetLoadResponse{Unknown: whyUnknown(err)}
	}
	return &loadView{got, summaryCurve(&pb.AttackSummary{
		Traffic: got.GetTraffic(), UsualBitsPerSecond: got.UsualBitsPerSecond, CapacityBitsPerSecond: got.GetCapacityBitsPerSecond(),
	})}
}

// LineWords is the account of the customer's line.
func (v *loadView) LineWords() collectorhealth.LineWords {
	return collectorhealth.DescribeLine(v.GetLine())
}

// Full reports whether the traffic fills the customer's line.
func (v *loadView) Full() bool {
	return impact.Full(v.GetDeliveredBitsPerSecond(), v.GetCapacityBitsPerSecond())
}

// fullestLines returns nil for a user who may not see them.
func fullestLines(ctx context.Context, api *API) *pb.ListLinesResponse {
	if !api.May(pb.LoadService_ListLines_FullMethodName) {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, linesWait)
	defer cancel()
	got, err := api.Load.ListLines(ctx, &pb.ListLinesRequest{Limit: shownLines})
	if err != nil {
		return &pb.ListLinesResponse{Unknown: whyUnknown(err)}
	}
	return got
}

func whyUnknown(err error) string {
	if status.Code(err) == codes.DeadlineExceeded {
		return "the flow store has not answered yet"
	}
	return status.Convert(err).Message()
}

// breakdowns are the tables of a composition.
type breakdowns struct {
	Period string // the heading of the column beside the usual traffic
	All    []*pb.Breakdown
}

func breakdownsOf(period string, all []*pb.Breakdown) breakdowns { return breakdowns{period, all} }

// barWidth is the length of the bar for a part of a whole.
func barWidth(part, whole float64) string {
	return strconv.FormatFloat(100*min(part/whole, 1), 'f', 1, 64) + "%"
}

// utilization keeps the number and its percent sign on one line. It is empty if the load is unknown.
func utilization(delivered *float64, capacity float64) string {
	if delivered == nil {
		return ""
	}
	return strings.ReplaceAll(format.Utilization(*delivered, capacity), " ", "\u00a0")
}

// UnexplainedLoad reports whether a line is full although nothing is attacked or mitigated.
func (v *nowView) UnexplainedLoad() bool {
	full := func(l *pb.LineLoad) bool { return impact.Full(l.GetBitsPerSecond(), l.GetCapacityBitsPerSecond()) }
	return v.Quiet() && slices.ContainsFunc(v.Lines.GetLines(), full)
}
