package output

import (
	"slices"
	"strings"

	"github.com/tidegate/tidegate/internal/format"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// maxShownPrepared is the number of attacks with prepared rules, and of commands per attack, that
// are printed without -o wide.
const maxShownPrepared = 5

// Prepared prints the action and estimated cost of an attack's prepared rules, which an operator
// can start. The commands that list, preview and start these rules all call it, so that they use
// the same wording. It prints nothing if the attack is nil or the format is JSON or YAML.
func (p *Printer) Prepared(a *pb.Attack) {
	if a == nil || p.Format == JSON || p.Format == YAML {
		return
	}
	about := orDash(a.GetCustomer()) + ", " + summarizeTargets(a)
	if rule := a.GetProposal(); rule != nil {
		cost := format.ProposalCost(rule.GetDeliveredWith(), rule.GetDeliveredWithout(), rule.GetLegitimateShare(), a.GetDoubtful())
		action := format.PreparedAction(rule.GetLimitBitsPerSecond(), a.GetPrepared().GetAction().GetRate())
		p.printWrapped(normal, "%s: prepared rule: %s. %s", about, action, cost)
	} else if e := a.GetSignatureEffect(); e != nil {
		p.printWrapped(normal, "%s: the detector suggests discarding this traffic. %s",
			about, format.SignatureCost(e.GetAttackShare(), e.LegitimateShare))
	} else {
		p.Sentence("%s: the detector suggests discarding this traffic:", about)
	}
}

// printPreparedRules prints the rules that an operator can start for the attacks, with their
// estimated cost and start commands. Commands are not wrapped.
func (p *Printer) printPreparedRules(attacks []*pb.Attack) {
	attacks = slices.DeleteFunc(slices.Clone(attacks), func(a *pb.Attack) bool {
		protected := a.GetLink() != "" || a.GetInfrastructure()
		return protected || (a.GetProposal() == nil && len(a.GetSignatures()) == 0)
	})
	for i, a := range attacks {
		if i == maxShownPrepared && !p.Wide {
			p.Sentence("%s with prepared rules: -o wide shows them.", format.Plural(len(attacks)-i, "more attack"))
			return
		}
		p.Prepared(a)
		matches := a.GetSignatures()
		if rule := a.GetProposal(); rule != nil {
			matches = rule.GetMatches()
		}
		lines := a.GetStartCommands()
		if len(lines) == 0 {
			lines = matches
		}
		for j, line := range lines {
			if j == maxShownPrepared && !p.Wide {
				p.Sentence("  and %d more: -o wide shows them.", len(lines)-j)
				break
			}
			p.Sentence("  %s", line)
		}
		if a.GetPrepared() != nil && !strings.Contains(strings.Join(lines, " "), "--prepared") {
			p.Sentence("  ID for --prepared: %s", oneLine(a.GetAttackId()))
		}
	}
}
