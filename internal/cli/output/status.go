package output

import (
	"strings"

	"github.com/tidegate/tidegate/internal/incident"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// maxExplainedAttacks is the number of attacks whose assessment is printed below a list of attacks.
const maxExplainedAttacks = 5

func statusCell(status string) cell {
	styles := map[string]cellStyle{incident.NeedsYou: red, incident.Checking: yellow, incident.Protected: green, incident.Over: dim}
	return cell{incident.StatusText(status), styles[status]}
}

// attackStatusCell returns the STATUS cell of a current attack, with the ID of its mitigation in
// parentheses.
func attackStatusCell(a *pb.Attack) cell {
	out := statusCell(incident.StatusOf(a))
	if ids := a.GetMitigations(); len(ids) > 0 {
		out.text += " (" + firstAndCount(ids) + ")"
	} else if id := a.GetMitigation(); id != "" {
		out.text += " (" + id + ")"
	}
	return out
}

// printAssessment prints the status of an attack or incident with its explanation, evidence and
// next action. The argument why, the reason for the state, is printed only if the explanation does
// not already contain it.
func (p *Printer) printAssessment(status cell, a *pb.Assessment, why string) {
	if status.text != "" {
		p.printStyledField("Status", status)
	}
	p.printField(" ", oneLine(a.GetSentence()))
	if !strings.Contains(a.GetSentence(), why) {
		p.printField("State", oneLine(why))
	}
	p.printField("Evidence", a.GetEvidence())
	if a.GetUpstream() != "" {
		p.printNextAction(a.GetAdvice())
	} else {
		p.printField("Next", oneLine(a.GetAdvice()))
	}
}

// printAttackAssessments prints the assessment sentence of up to maxExplainedAttacks attacks, the
// most urgent first. It skips attacks with the status incident.Protected.
func (p *Printer) printAttackAssessments(attacks []*pb.Attack) {
	shown := 0
	for _, status := range []string{incident.NeedsYou, incident.Checking, incident.Over} {
		for _, a := range attacks {
			if why := a.GetAssessment(); why != nil && a.GetStatus() == status && shown < maxExplainedAttacks {
				p.printWrapped(statusCell(status).style, "%s, %s: %s", orDash(a.GetCustomer()), summarizeTargets(a), oneLine(why.GetSentence()))
				shown++
			}
		}
	}
}
