package webui

import (
	"context"
	"time"

	"github.com/tidegate/tidegate/internal/display"
	"github.com/tidegate/tidegate/internal/report/plot"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// mitigationHistoryPage returns the page with the history of a mitigation: its traffic curve, and each event
// with its time, reason and author.
func mitigationHistoryPage() *page {
	return &page{path: "/attacks/{id}/story", file: "story.tmpl", tab: "now", show: showMitigationHistory}
}

type mitigationHistoryView struct {
	M        *pb.Mitigation
	Customer *pb.Customer
	Curve    plot.Curve
	Lasted   time.Duration
	Events   []timelineEvent
	Summary  *pb.TrafficSummary
}

// timelineEvent is one entry in the history of a mitigation.
type timelineEvent struct {
	*pb.Event
	After time.Duration // time since the first event
	Title string
	// No is true if the event is a refused escalation step, or an approval request that was
	// rejected or has expired.
	No bool
}

func showMitigationHistory(ctx context.Context, api *API, r *pageRequest) (any, error) {
	got, err := api.Mitigations.Get(ctx, &pb.GetRequest{Id: r.PathValue("id")})
	if err != nil {
		return nil, err
	}
	v := mitigationHistoryView{M: got.GetMitigation()}
	if v.Customer, err = fetchCustomer(ctx, api, v.M.GetCustomer()); err != nil {
		return nil, err
	}
	end := r.Now
	if v.M.GetEndedAt() != nil {
		end = utcTime(v.M.GetEndedAt())
	}
	v.Lasted = end.Sub(utcTime(v.M.GetCreated()))
	var t *pb.GetTrafficResponse
	if v.Curve, t, err = fetchTrafficCurve(ctx, api, &pb.GetTrafficRequest{Mitigation: v.M.GetId(), History: true}); err != nil {
		return nil, err
	}
	v.Curve.Marks = historyPlotMarks(v.M)
	v.Summary = t.GetSummary()
	for _, e := range v.M.GetHistory() {
		one := timelineEvent{Event: e, After: utcTime(e.GetAt()).Sub(utcTime(v.M.GetHistory()[0].GetAt())), No: isRefusalEvent(e.GetWhat())}
		one.Title, e.Text = display.EventHeading(e.GetWhat(), e.GetText())
		v.Events = append(v.Events, one)
	}
	return v, nil
}

func isRefusalEvent(kind string) bool {
	return kind == "step-refused" || kind == "rejected" || kind == "lapsed"
}
