package output

import (
	"github.com/tidegate/tidegate/internal/display"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// PreparedRule prints the action and estimated cost of an attack's prepared rules, which an operator
// can start. It prints nothing if the attack is nil or the format is JSON or YAML.
func (p *Printer) PreparedRule(a *pb.Attack) {
	if a == nil || p.Format == JSON || p.Format == YAML {
		return
	}
	action, cost := describePreparedRule(a)
	p.printWrapped(normal, "%s: prepared rule: %s. %s", attackSubject(a), action, cost)
}

// hasPreparedRule reports whether the detector has prepared a rule that may be announced.
func hasPreparedRule(a *pb.Attack) bool {
	protected := a.GetLink() != "" || a.GetInfrastructure()
	return !protected && (a.GetProposal() != nil || len(a.GetSignatures()) > 0)
}

// describePreparedRule returns the action and the estimated cost of an attack's prepared rule. The
// commands that list, show, preview and start the rule all call it, so that they agree.
func describePreparedRule(a *pb.Attack) (action, cost string) {
	if rule := a.GetProposal(); rule != nil {
		return display.PreparedAction(rule.GetLimitBitsPerSecond(), a.GetPrepared().GetAction().GetRate()),
			display.ProposalCost(rule.GetDeliveredWith(), rule.GetDeliveredWithout(), rule.GetLegitimateShare(), a.GetDoubtful())
	}
	if e := a.GetSignatureEffect(); e != nil {
		return "discard", display.SignatureCost(e.GetAttackShare(), e.LegitimateShare)
	}
	return "discard", "The cost to legitimate traffic is unknown."
}

// preparedMatches returns the matches of an attack's prepared rule.
func preparedMatches(a *pb.Attack) []string {
	if rule := a.GetProposal(); rule != nil {
		return rule.GetMatches()
	}
	return a.GetSignatures()
}
