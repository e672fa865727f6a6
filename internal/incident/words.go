package incident

import (
	"github.com/tidegate/tidegate/internal/format"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// HadRules reports whether rules were announced for an incident. One from an older version has no time of its first rule.
func HadRules(in *pb.Incident) bool {
	held := in.GetState() == pb.AttackState_ATTACK_STATE_HELD || in.GetState() == pb.AttackState_ATTACK_STATE_UNPROVEN
	leaked := in.GetWhyCode() == string(GetsThroughCode)
	return in.GetMitigated() != nil || held || leaked
}

// NeedText says why an incident needs a person, as a clause; empty if it needs none.
func NeedText(need pb.IncidentNeed) string {
	switch need {
	case pb.IncidentNeed_INCIDENT_NEED_REVIEW:
		return "the detector asks for a review"
	case pb.IncidentNeed_INCIDENT_NEED_NOT_MITIGATED:
		return "an attack is not mitigated"
	case pb.IncidentNeed_INCIDENT_NEED_LEAKS:
		return "an attack gets through the rules"
	case pb.IncidentNeed_INCIDENT_NEED_APPROVAL:
		return "a mitigation awaits approval"
	case pb.IncidentNeed_INCIDENT_NEED_RULE_HARMS:
		return "the rules drop legitimate traffic"
	case pb.IncidentNeed_INCIDENT_NEED_HARMED:
		return "the customer is harmed"
	case pb.IncidentNeed_INCIDENT_NEED_UNVERIFIED:
		return "the customer may be offline"
	default:
		return ""
	}
}

// Contradicted puts Facts.Contradiction into words; empty if there is none.
func Contradicted(contradiction string, measuredCapacity float64) string {
	var text string
	switch contradiction {
	case "capacity_too_low":
		text = "the customer's line carries more than its stated capacity"
	case "capacity_too_high":
		text = "the customer's line is full, and its capacity is missing or too high"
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
