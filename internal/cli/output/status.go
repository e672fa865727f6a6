package output

import (
	"strings"

	"github.com/tidegate/tidegate/internal/incident"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// explainedAttacks is how many attacks of a list get their sentence without -o wide.
const explainedAttacks = 5

func statusCell(status string) cell {
	tones := map[string]tone{incident.NeedsYou: red, incident.Checking: yellow, incident.Protected: green, incident.Over: dim}
	return cell{incident.StatusText(status), tones[status]}
}

// attackStatus is the status of a current attack, with its mitigation.
func attackStatus(a *pb.Attack) cell {
	out := statusCell(incident.StatusOf(a))
	if ids := a.GetMitigations(); len(ids) > 0 {
		out.text += " (" + first(ids) + ")"
	} else if id := a.GetMitigation(); id != "" {
		out.text += " (" + id + ")"
	}
	return out
}

// assessment prints a status with its sentence, its evidence and the next action. Why is printed if it adds to that.
func (p *Printer) assessment(status cell, a *pb.Assessment, why string) {
	if status.text != "" {
		p.toned("Status", status)
	}
	p.line(" ", oneLine(a.GetSentence()))
	if !strings.Contains(a.GetSentence(), why) {
		p.line("State", oneLine(why))
	}
	p.line("Evidence", a.GetEvidence())
	p.line("Next", oneLine(a.GetAdvice()))
}

// explain prints the sentences of the first attacks that are not settled.
func (p *Printer) explain(attacks []*pb.Attack) {
	shown := 0
	for _, status := range []string{incident.NeedsYou, incident.Checking, incident.Over} {
		for _, a := range attacks {
			if why := a.GetAssessment(); why != nil && a.GetStatus() == status && shown < explainedAttacks {
				p.warn(statusCell(status).tone, "%s, %s: %s", orDash(a.GetCustomer()), firstTarget(a), oneLine(why.GetSentence()))
				shown++
			}
		}
	}
}
