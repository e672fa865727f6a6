package incident

import (
	"math"

	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// Facts holds the attributes of a signal that are recorded in addition to the attack.Signal that
// policies evaluate. The message tidegate.v1.Signal documents the fields that come from the
// detector.
type Facts struct {
	ObserveMode  bool
	AllVectors   bool
	Doubtful     bool
	Harmful      bool
	NeedsPerson  bool
	OutrunsRules bool
	// Contradiction names a configured setting that measurements contradict, such as
	// "capacity_too_low". MeasuredCapacity is the line capacity that the measurements suggest, in
	// bits per second.
	Contradiction    string
	MeasuredCapacity float64
	// Refined is true if the leader has added the result of its flow analysis to the signal.
	Refined bool
}

// FactsOf extracts the Facts from a signal. It ignores an unknown contradiction, and a measured
// capacity that is not positive and finite.
func FactsOf(s *pb.Signal) Facts {
	f := Facts{
		ObserveMode: s.GetDrill() && s.GetObserveMode(), AllVectors: s.GetAllVectors(),
		Doubtful: s.GetDoubtful(), Harmful: s.GetHarmful(), NeedsPerson: s.GetNeedsPerson(), OutrunsRules: s.GetOutrunsRules(),
	}
	if DescribeContradiction(s.GetContradiction(), 0) != "" {
		f.Contradiction = s.GetContradiction()
	}
	if capacity := s.GetMeasuredCapacityBitsPerSecond(); capacity > 0 && !math.IsInf(capacity, 1) {
		f.MeasuredCapacity = capacity
	}
	return f
}
