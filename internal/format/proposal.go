package format

import (
	"fmt"
	"strings"
)

// ProposalAction says what a prepared rule does: "discard" or "limit to 45Mbps".
func ProposalAction(limitBits float64) string {
	if limitBits > 0 {
		return "limit to " + Rate(limitBits)
	}
	return "discard"
}

// PreparedAction is ProposalAction with the rate that the rules will have, if that is known: "limit to 45Mbps on each router".
func PreparedAction(limitBits float64, routerRate string) string {
	if routerRate != "" {
		return "limit to " + routerRate + " on each router"
	}
	return ProposalAction(limitBits)
}

// ProposalOutcome compares the shares of legitimate traffic that arrive with a rule and without. As in Gets, a full line has no figure.
func ProposalOutcome(with, without float64) string {
	text := "up to " + Percent(with) + " of the legitimate traffic arrives with it"
	if without < 1 {
		return text + ", and the line is full without"
	}
	return text + ", and all of it without"
}

// ProposalCost says in a sentence what a prepared rule is estimated to cost. The arguments are shares of legitimate traffic.
func ProposalCost(with, without, worstService float64, doubtful bool) string {
	text := fmt.Sprintf("Estimate: %s; the worst-hit service loses %s.", ProposalOutcome(with, without), Percent(worstService))
	if doubtful {
		text += " The new traffic that it matches may be legitimate too."
	}
	return text
}

// SignatureCost says in a sentence what discarding signatures is estimated to do. A nil worstService was not measured.
func SignatureCost(attack float64, worstService *float64) string {
	text := "Estimate: it stops " + Percent(attack) + " of the attack; "
	if worstService == nil {
		return text + "the cost to legitimate traffic is unknown."
	}
	return text + "the worst-hit service loses " + Percent(*worstService) + "."
}

// Gets words the share of a service that arrives. On an overloaded line there is no figure: TCP yields far more than is dropped.
func Gets(share float64, congested bool) string {
	if congested {
		return "line full"
	}
	if text := Percent(share); strings.ContainsAny(text, "<>") {
		return text
	}
	return "~" + Percent(share)
}
