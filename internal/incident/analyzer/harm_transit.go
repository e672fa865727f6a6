package analyzer

import "github.com/tidegate/tidegate/internal/traffic/impact"

// discountTransitLoss removes a drop in the baseline traffic from the evidence of a check during which
// a transit circuit was full. The circuit drops traffic before it is sampled, so the drop says
// nothing about the customer's line or rules, and the customer does not count as online either.
// Probes, port counters and the offered load remain valid, because they concern the line alone.
func (e *harmEvidence) discountTransitLoss() {
	dropped := func(left impact.Remainder) bool { return left.Samples > 0 && left.Share < provenDropShare }
	if !dropped(e.Left) && !dropped(e.LeftUnderRules) {
		return
	}
	e.transitLoss = true
	e.recentBaseline = false
	e.Left = impact.Remainder{}
	e.LeftUnderRules = impact.Remainder{}
}
