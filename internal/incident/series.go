package incident

import (
	"math"
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// maxPoints bounds a series, whose step doubles as it grows.
const maxPoints = 120

// figures are what arrives, what gets through, and the lost shares of all legitimate traffic and of the worst-hit service.
// Any may be Unknown.
type figures [4]float32

func rates(arrives, through float64) figures {
	const most = math.MaxFloat32 / 2 // so that a sum of two stays finite
	return figures{float32(min(arrives, most)), float32(min(through, most)), Unknown, Unknown}
}

// series is traffic over the whole life of an incident, an attack or a mitigation. A step that nothing sets is a gap.
type series struct {
	// peaks says that a point of several steps has the highest of them, so that a burst stays visible. Otherwise it has their mean.
	peaks   bool
	first   int64 // the number of the first step
	width   int64 // steps in a point; 0 until the series begins
	points  []figures
	weights [len(figures{})]int64 // the steps in the last point's means
}

// stepAt is the number of the step that contains t.
func stepAt(t time.Time) int64 { return stepBefore(t) + 1 }

// set records a step. Means must be set in order.
func (s *series) set(step int64, values figures) {
	if s.width == 0 {
		s.first = step
		s.width = 1
	}
	if step < s.first {
		return
	}
	for (step-s.first)/s.width >= maxPoints {
		s.halve()
	}
	i := int((step - s.first) / s.width)
	for len(s.points) <= i {
		s.points = append(s.points, rates(Unknown, Unknown))
		clear(s.weights[:])
	}
	point := &s.points[i]
	if s.peaks {
		if s.width == 1 || values[0] >= point[0] {
			*point = values
		}
		return
	}
	for f, v := range values {
		if v >= 0 {
			before := max(point[f], 0)
			s.weights[f]++
			point[f] = before + (v-before)/float32(s.weights[f])
		}
	}
}

// last returns the step at which the last point begins.
func (s *series) last() int64 { return s.first + int64(max(len(s.points)-1, 0))*s.width }

// halve merges each two points.
func (s *series) halve() {
	if s.peaks && s.first/s.width%2 == 1 { // all nodes merge the same pairs
		s.first -= s.width
		s.points = slices.Insert(s.points, 0, rates(Unknown, Unknown))
	}
	var merged []figures
	for pair := range slices.Chunk(s.points, 2) {
		merged = append(merged, s.merge(pair[0], pair[len(pair)-1]))
	}
	s.points = merged
	s.width *= 2
}

func (s *series) merge(a, b figures) figures {
	if s.peaks {
		if slices.Compare(a[:], b[:]) > 0 {
			return a
		}
		return b
	}
	for f := range a {
		if a[f] >= 0 && b[f] >= 0 {
			a[f] = (a[f] + b[f]) / 2
		} else {
			a[f] = max(a[f], b[f])
		}
	}
	return a
}

// proto returns nil if the series has not begun.
func (s *series) proto(estimated bool) *pb.GetTrafficResponse {
	if s.width == 0 {
		return nil
	}
	out := &pb.GetTrafficResponse{
		Start: timestamppb.New(startOf(s.first)), Step: durationpb.New(time.Duration(s.width) * Step), Estimated: estimated,
	}
	for _, p := range s.points {
		out.Points = append(out.Points, &pb.TrafficPoint{
			Arrives: FigureProto(float64(p[0])), Through: FigureProto(float64(p[1])),
			LegitimateLostShare: FigureProto(float64(p[2])), ServiceLostShare: FigureProto(float64(p[3])),
		})
	}
	return out
}

// seriesFrom is the inverse of proto.
func seriesFrom(in *pb.GetTrafficResponse, peaks bool) series {
	out := series{peaks: peaks}
	if !in.GetStart().IsValid() || in.GetStart().GetSeconds() < 0 || in.GetStep().AsDuration() < Step {
		return out
	}
	out.first = stepAt(in.GetStart().AsTime())
	out.width = int64(in.GetStep().AsDuration() / Step)
	for _, p := range in.GetPoints() {
		out.points = append(out.points, figures{
			float32(FigureFrom(p.Arrives)), float32(FigureFrom(p.Through)),
			float32(FigureFrom(p.LegitimateLostShare)), float32(FigureFrom(p.ServiceLostShare)),
		})
	}
	return out
}
