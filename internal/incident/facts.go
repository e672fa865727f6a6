package incident

import (
	"math"

	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// Facts are what a report says beyond the signal that policies judge. The fields are those of tidegate.v1.Signal.
type Facts struct {
	ObserveMode bool
	AllVectors  bool
	Doubtful    bool
	Harmful     bool
	NeedsPerson bool
	// Contradiction names the setting that measurements contradict, and MeasuredCapacity is in bits per second.
	Contradiction    string
	MeasuredCapacity float64
	// Refined says that the leader has added the result of its flow analysis to the signal.
	Refined bool
}

// FactsOf reads the facts of a signal. It ignores a contradiction that it does not know, and a capacity that is no rate.
func FactsOf(s *pb.Signal) Facts {
	f := Facts{
		ObserveMode: s.GetDrill() && s.GetObserveMode(), AllVectors: s.GetAllVectors(),
		Doubtful: s.GetDoubtful(), Harmful: s.GetHarmful(), NeedsPerson: s.GetNeedsPerson(),
	}
	if Contradicted(s.GetContradiction(), 0) != "" {
		f.Contradiction = s.GetContradiction()
	}
	if capacity := s.GetMeasuredCapacityBitsPerSecond(); capacity > 0 && !math.IsInf(capacity, 1) {
		f.MeasuredCapacity = capacity
	}
	f.addLegacy(s)
	return f
}
