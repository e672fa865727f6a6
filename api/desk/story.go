package desk

import (
	"context"
	"time"

	"github.com/tidegate/tidegate/internal/format"
	"github.com/tidegate/tidegate/internal/report/plot"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// storyPage returns the page with the history of a mitigation: its traffic curve, and each event
// with its time, reason and author.
func storyPage() *page {
	return &page{path: "/attacks/{id}/story", file: "story.tmpl", tab: "now", show: showStory}
}

type storyView struct {
	M        *pb.Mitigation
	Customer *pb.Customer
	Curve    plot.Curve
	Lasted   time.Duration
	Events   []event
	Summary  *pb.TrafficSummary
}

// timelineEvent is one entry in the history of a mitigation.
type event struct {
	*pb.Event
	After time.Duration // time since the first event
	Title string
	// No is true if the event is a refused step, or a rejected or expired request.
	No bool
}

func showStory(ctx context.Context, api *API, r *request) (any, error) {
	got, err := api.Mitigations.Get(ctx, &pb.GetRequest{Id: r.PathValue("id")})
	if err != nil {
		return nil, err
	}
	v := storyView{M: got.GetMitigation()}
	if v.Customer, err = customerOf(ctx, api, v.M.GetCustomer()); err != nil {
		return nil, err
	}
	end := r.Now
	if v.M.GetEndedAt() != nil {
		end = at(v.M.GetEndedAt())
	}
	v.Lasted = end.Sub(at(v.M.GetCreated()))
	var t *pb.GetTrafficResponse
	if v.Curve, t, err = traffic(ctx, api, &pb.GetTrafficRequest{Mitigation: v.M.GetId(), History: true}); err != nil {
		return nil, err
	}
	v.Curve.Marks = marks(v.M)
	v.Summary = t.GetSummary()
	for _, e := range v.M.GetHistory() {
		one := event{Event: e, After: at(e.GetAt()).Sub(at(v.M.GetHistory()[0].GetAt())), No: refused(e.GetWhat())}
		one.Title, e.Text = format.Heading(e.GetWhat(), e.GetText())
		v.Events = append(v.Events, one)
	}
	return v, nil
}

func refused(what string) bool {
	return what == "step-refused" || what == "rejected" || what == "lapsed"
}
