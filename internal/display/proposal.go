package display

import (
	"fmt"
	"strings"

	"github.com/tidegate/tidegate/internal/lib/format"
)

// ProposalAction describes the action of a prepared rule, such as "discard" or "limit to 45Mbps".
func ProposalAction(limitBits float64) string {
	if limitBits > 0 {
		return "limit to " + format.Rate(limitBits)
	}
	return "discard"
}

// PreparedAction is like ProposalAction, but shows the limit per router if that is known, such as
// "limit to 45Mbps on each router".
func PreparedAction(limitBits float64, routerRate string) string {
	if routerRate != "" {
		return "limit to " + routerRate + " on each router"
	}
	return ProposalAction(limitBits)
}

// ProposalOutcome compares the shares of legitimate traffic that arrive with and without a rule. If
// traffic would be lost without the rule, it says that the line is full instead of giving a number
// (see DeliveredShare).
func ProposalOutcome(with, without float64) string {
	text := "up to " + format.Percent(with) + " of the legitimate traffic arrives with the rule"
	if without < 1 {
		return text + ", and the line is full without it"
	}
	return text + ", and all of it without the rule"
}

// ProposalCost returns a sentence about the estimated effect of a prepared rule on legitimate
// traffic. The first two arguments are the shares that arrive with and without the rule. The third
// is the share that the most affected service loses.
func ProposalCost(with, without, worstService float64, doubtful bool) string {
	text := fmt.Sprintf("Estimate: %s; the worst-hit service loses %s.", ProposalOutcome(with, without), format.Percent(worstService))
	if doubtful {
		text += " The new traffic that the rule matches may be legitimate too."
	}
	return text
}

// SignatureCost returns a sentence about the estimated effect of discarding the traffic that
// matches an attack's signatures. worstService is nil if the loss was not measured.
func SignatureCost(attack float64, worstService *float64) string {
	text := "Estimate: the rule stops " + format.Percent(attack) + " of the attack; "
	if worstService == nil {
		return text + "the cost to legitimate traffic is unknown."
	}
	return text + "the worst-hit service loses " + format.Percent(*worstService) + "."
}

// DeliveredShare formats the share of a service's traffic that arrives. For a congested line it
// returns "line full" instead of a number, because TCP backs off by far more than the share that is
// dropped.
func DeliveredShare(share float64, congested bool) string {
	if congested {
		return "line full"
	}
	if text := format.Percent(share); strings.ContainsAny(text, "<>") {
		return text
	}
	return "~" + format.Percent(share)
}
