package summary

import (
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidegate/tidegate/internal/monitor/traffic"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

const (
	// stepsBefore is how many steps of a curve lie before the first report: five minutes.
	stepsBefore = 30
	// maxPoints bounds a curve, whose step doubles as it grows.
	maxPoints = 120
)

// curve returns the record's curve, which it begins if there is none.
func (r *record) curve() *pb.GetTrafficResponse {
	if r.GetTraffic() == nil {
		start := r.GetAttack().GetFirstReported().AsTime().Truncate(traffic.Step).Add(-stepsBefore * traffic.Step)
		r.Traffic = &pb.GetTrafficResponse{Start: timestamppb.New(start), Step: durationpb.New(traffic.Step)}
	}
	return r.GetTraffic()
}

// plot sets the points of a period. A negative rate is unknown. Points that nothing sets stay gaps.
func plot(c *pb.GetTrafficResponse, from, to time.Time, offered, passed float64) {
	index := func(t time.Time) int { return int(t.Sub(c.GetStart().AsTime()) / c.GetStep().AsDuration()) }
	for index(to) >= maxPoints {
		halve(c)
	}
	for len(c.GetPoints()) <= index(to) {
		c.Points = append(c.Points, &pb.TrafficPoint{})
	}
	for i := max(index(from), 0); i <= index(to); i++ {
		// A wide point keeps its peak, so that a short burst in a long attack stays visible.
		wide := c.GetStep().AsDuration() > traffic.Step
		if wide && c.GetPoints()[i].GetArrives() > offered {
			continue
		}
		c.Points[i] = &pb.TrafficPoint{Arrives: known(offered), Through: known(passed)}
	}
}

// halve doubles the step, and keeps the higher of each two points.
func halve(c *pb.GetTrafficResponse) {
	var points []*pb.TrafficPoint
	for i, p := range c.GetPoints() {
		switch {
		case i%2 == 0:
			points = append(points, p)
		case p.Arrives != nil && p.GetArrives() >= points[i/2].GetArrives():
			points[i/2] = p
		}
	}
	c.Points = points
	c.Step = durationpb.New(2 * c.GetStep().AsDuration())
}

func known(rate float64) *float64 {
	if rate < 0 {
		return nil
	}
	return &rate
}

// plotReported plots what the detector and the routers say, for want of samples.
func (r *record) plotReported(now time.Time) {
	a := &r.listed
	if a.Inbound <= 0 {
		return
	}
	passed := traffic.Unknown
	if a.Share >= 0 {
		passed = a.Inbound * a.Share
	}
	plot(r.curve(), now, now, a.Inbound, passed)
}
