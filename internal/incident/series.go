package incident

import (
	"math"
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// maxPoints limits the length of a series. When a series would exceed it, the period of each point
// doubles.
const maxPoints = 120

// seriesPoint holds four values: the arriving rate, the rate that gets through, the lost share of
// all legitimate traffic, and the lost share of the worst-affected service. Any of them may be
// Unknown.
type seriesPoint [4]float32

func newSeriesPoint(arrives, through float64) seriesPoint {
	const most = math.MaxFloat32 / 2 // The sum of two values must stay finite.
	return seriesPoint{float32(min(arrives, most)), float32(min(through, most)), Unknown, Unknown}
}

// series is a time series of traffic over the whole lifetime of an incident, an attack or a
// mitigation. Steps that were never set are gaps.
type series struct {
	// keepsPeaks is true if a point that covers several steps holds their maximum, so that bursts
	// stay visible. Otherwise it holds their mean.
	keepsPeaks    bool
	firstStep     int64 // number of the first step
	stepsPerPoint int64 // 0 until the first value is set
	points        []seriesPoint
	// weights counts, for each value of the last point, the steps that its mean includes.
	weights [len(seriesPoint{})]int64
}

// stepAt returns the number of the step that contains t.
func stepAt(t time.Time) int64 { return lastCompletedStep(t) + 1 }

// set records the values of one step. In a series of means, steps must be set in ascending order.
func (s *series) set(step int64, values seriesPoint) {
	if s.stepsPerPoint == 0 {
		s.firstStep = step
		s.stepsPerPoint = 1
	}
	if step < s.firstStep {
		return
	}
	for (step-s.firstStep)/s.stepsPerPoint >= maxPoints {
		s.halveResolution()
	}
	i := int((step - s.firstStep) / s.stepsPerPoint)
	for len(s.points) <= i {
		s.points = append(s.points, newSeriesPoint(Unknown, Unknown))
		clear(s.weights[:])
	}
	point := &s.points[i]
	if s.keepsPeaks {
		if s.stepsPerPoint == 1 || values[0] >= point[0] {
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

// raise makes the arriving rate of the point that contains a step at least the given one.
func (s *series) raise(step int64, arrives float64) {
	point := newSeriesPoint(arrives, Unknown)
	if s.stepsPerPoint == 0 || int((step-s.firstStep)/s.stepsPerPoint) >= len(s.points) {
		s.set(step, point)
	} else if len(s.points) > 0 {
		known := &s.points[max(step-s.firstStep, 0)/s.stepsPerPoint]
		known[0] = max(known[0], point[0])
	}
}

// firstStepReaching returns the step of the first point with at least the given arriving rate, or 0
// if there is none.
func (s *series) firstStepReaching(arrives float64) int64 {
	least := newSeriesPoint(arrives, Unknown)[0]
	if i := slices.IndexFunc(s.points, func(p seriesPoint) bool { return p[0] >= least }); i >= 0 && arrives > 0 {
		return s.firstStep + int64(i)*s.stepsPerPoint
	}
	return 0
}

// lastPointStep returns the step at which the last point begins.
func (s *series) lastPointStep() int64 {
	return s.firstStep + int64(max(len(s.points)-1, 0))*s.stepsPerPoint
}

// halveResolution merges adjacent points in pairs, which doubles the period of each point.
func (s *series) halveResolution() {
	if s.keepsPeaks && s.firstStep/s.stepsPerPoint%2 == 1 {
		// Align the pairs, so that all nodes merge the same ones.
		s.firstStep -= s.stepsPerPoint
		s.points = slices.Insert(s.points, 0, newSeriesPoint(Unknown, Unknown))
	}
	var merged []seriesPoint
	for pair := range slices.Chunk(s.points, 2) {
		merged = append(merged, s.mergePoints(pair[0], pair[len(pair)-1]))
	}
	s.points = merged
	s.stepsPerPoint *= 2
}

func (s *series) mergePoints(a, b seriesPoint) seriesPoint {
	if s.keepsPeaks {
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

// proto converts the series to a protobuf chart. It returns nil if the series has not started.
func (s *series) proto(estimated bool) *pb.GetTrafficResponse {
	if s.stepsPerPoint == 0 {
		return nil
	}
	out := &pb.GetTrafficResponse{
		Start: timestamppb.New(stepStartTime(s.firstStep)), Step: durationpb.New(time.Duration(s.stepsPerPoint) * Step), Estimated: estimated,
	}
	for _, p := range s.points {
		out.Points = append(out.Points, &pb.TrafficPoint{
			Arrives: OptionalFloat(float64(p[0])), Through: OptionalFloat(float64(p[1])),
			LegitimateLostShare: OptionalFloat(float64(p[2])), ServiceLostShare: OptionalFloat(float64(p[3])),
		})
	}
	return out
}

// seriesFromChart is the inverse of series.proto. It returns an empty series if the chart's start
// or step is invalid.
func seriesFromChart(in *pb.GetTrafficResponse, peaks bool) series {
	out := series{keepsPeaks: peaks}
	if !in.GetStart().IsValid() || in.GetStart().GetSeconds() < 0 || in.GetStep().AsDuration() < Step {
		return out
	}
	out.firstStep = stepAt(in.GetStart().AsTime())
	out.stepsPerPoint = int64(in.GetStep().AsDuration() / Step)
	for _, p := range in.GetPoints() {
		out.points = append(out.points, seriesPoint{
			float32(FloatOrUnknown(p.Arrives)), float32(FloatOrUnknown(p.Through)),
			float32(FloatOrUnknown(p.LegitimateLostShare)), float32(FloatOrUnknown(p.ServiceLostShare)),
		})
	}
	return out
}
