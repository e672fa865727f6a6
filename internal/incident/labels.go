package incident

import (
	"github.com/tidegate/tidegate/internal/lib/format"
	"github.com/tidegate/tidegate/internal/line/congestion"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// HadRules reports whether rules were announced for an incident. It also checks the state, because
// older versions did not record the time of the first rule.
func HadRules(in *pb.Incident) bool {
	held := in.GetState() == pb.AttackState_ATTACK_STATE_HELD || in.GetState() == pb.AttackState_ATTACK_STATE_UNPROVEN
	leaked := in.GetWhyCode() == string(GetsThroughCode)
	return in.GetMitigated() != nil || held || leaked
}

// CongestionLossLabel returns "harmed" if the customer is harmed, "unknown" if its line is or may be
// congested, and otherwise "". In the first two cases, the share that the rules drop would
// understate the loss of legitimate traffic.
func CongestionLossLabel(a *pb.Attack) string {
	health := Health(a.GetEffect().GetHealth())
	switch {
	case health == Harmed || a.GetAssessment().GetReason() == string(HarmedCode):
		return string(Harmed)
	case a.GetStatus() == NeedsYou && health != Online, a.GetAssessment().GetLine().GetState() == string(congestion.Congested):
		return string(HealthUnknown)
	default:
		return ""
	}
}

// DescribeContradiction returns the explanation for a value of Facts.Contradiction, or "" if the
// value is empty or unknown.
func DescribeContradiction(contradiction string, measuredCapacity float64) string {
	var text string
	switch contradiction {
	case "capacity_too_low":
		text = "the customer's line carries more than its stated capacity"
	case "capacity_too_high":
		text = "the customer's line was congested, and its stated capacity is missing or too high"
	case "sampling_rate":
		return "the flows disagree with the port's counters: check the sampling rate"
	default:
		return ""
	}
	if measuredCapacity > 0 {
		text += ": measurements suggest " + format.Rate(measuredCapacity)
	}
	return text
}
