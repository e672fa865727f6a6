package output

import (
	"github.com/tidegate/tidegate/internal/display"
	"github.com/tidegate/tidegate/internal/health"
	"github.com/tidegate/tidegate/internal/incident"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// These limits keep the status on one screen, unless -o wide is given.
const (
	maxShownProblems  = 5
	maxShownCustomers = 4
)

// Health prints the state of the installation: a headline, a line for each part, and the problems
// with their commands.
func (p *Printer) Health(r *health.Report) error {
	if done, err := p.PrintValueIfStructured(r); done {
		return err
	}
	styles := map[health.State]cellStyle{health.OK: green, health.Unknown: yellow, health.Warning: yellow, health.Urgent: red}
	p.printWrapped(styles[r.State], "%s: %s", r.Cluster, r.Headline())
	p.Sentence("")
	p.printField("Customers", r.Customers.String())
	var affected []string
	for _, c := range r.Customers.Affected {
		mark := ""
		if c.FalseAlarm {
			mark = "marked as a false alarm"
		}
		affected = append(affected, oneLine(c.Name)+": "+joinNonEmpty(", ", incident.StatusText(c.Status), mark, c.Impairment))
	}
	p.printListField(" ", affected, maxShownCustomers)
	for _, part := range r.Parts {
		p.printStyledField(display.Capitalize(part.Name), cell{joinNonEmpty(": ", string(part.State), part.Summary), styles[part.State]})
	}
	for i, problem := range r.Problems {
		if i == maxShownProblems && !p.Wide {
			p.Sentence("\nAnd %d more: tidegate status -o wide", len(r.Problems)-i)
			break
		}
		if i == 0 {
			p.Sentence("")
		}
		c := &card{p: p}
		text := joinNonEmpty(" ", display.Sentence(problem.Text), problem.Advice)
		f := c.add(display.Capitalize(string(problem.Severity)), text)
		f.style, f.command = styles[problem.Severity], problem.Command
		c.print()
	}
	return nil
}

// printDiagnosis prints why a customer is slow, the next step, and the result of each check.
func (p *Printer) printDiagnosis(d *pb.Diagnosis) {
	if d == nil {
		return
	}
	styles := map[string]cellStyle{health.FindingProblem: red, health.FindingUnknown: yellow}
	c := &card{p: p}
	verdict := c.add("Verdict", d.GetVerdict())
	verdict.essential = true
	switch d.GetCause() {
	case health.CauseNone:
		verdict.style = green
	case health.CauseUnknown:
		verdict.style = yellow
	default:
		verdict.style = red
	}
	c.addNextAction(display.NextStep(d))
	c.print()
	p.Sentence("")
	for _, f := range d.GetFindings() {
		p.printStyledField(display.Capitalize(f.GetSubject()), cell{oneLine(f.GetText()), styles[f.GetState()]})
	}
}
