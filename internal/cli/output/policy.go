package output

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/tidegate/tidegate/internal/cli/policycheck"
	"github.com/tidegate/tidegate/internal/lib/format"
	"github.com/tidegate/tidegate/policy/inventory"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// Policies prints policies in the order in which they are evaluated.
func (p *Printer) Policies(r *pb.ListDocumentsResponse) error {
	if done, err := p.printIfStructured(r); done {
		return err
	}
	var list []*pb.Policy
	for _, d := range r.GetDocuments() {
		if q := d.GetPolicy(); q != nil {
			list = append(list, q)
		}
	}
	slices.SortStableFunc(list, func(a, b *pb.Policy) int {
		return cmp.Or(cmp.Compare(b.GetPriority(), a.GetPriority()), cmp.Compare(a.GetName(), b.GetName()))
	})
	t := &table{
		head: []string{"NAME", "PRIORITY", "MODE", "SIGNALS", "ACTION"}, emptyText: "No policies: every signal is observed only.",
		truncatable: []string{"SIGNALS", "ACTION"},
	}
	for _, q := range list {
		action := describePolicyAction(q)
		if q.GetCapacityShare() > 0 {
			action += " (or by capacity)"
		}
		t.add(cell{q.GetName(), bold}, cell{text: fmt.Sprint(q.GetPriority())}, cell{text: cmp.Or(q.GetMode(), "auto")},
			cell{text: describeSignalFilter(q)}, cell{text: action})
	}
	p.printTable(t)
	p.warnIfStale(r.GetRead())
	return nil
}

// describeSignalFilter returns a one-line description of the conditions that a signal must meet to
// match policy q.
func describeSignalFilter(q *pb.Policy) string {
	var parts []string
	if q.GetRequire() != "" {
		parts = append(parts, "requires "+q.GetRequire())
	}
	add := func(name string, list []string) {
		if len(list) > 0 {
			parts = append(parts, name+" "+firstAndCount(list))
		}
	}
	add("vector", q.GetVectors())
	add("customer", q.GetCustomers())
	add("tag", q.GetTags())
	add("from", q.GetSources())
	if s := q.GetMinRate(); s != "" {
		parts = append(parts, "at least "+s)
	}
	if s := q.GetMinPackets(); s != "" {
		parts = append(parts, "at least "+s)
	}
	if c := q.GetMinConfidence(); c > 0 {
		parts = append(parts, fmt.Sprintf("confidence at least %v", c))
	}
	if s := q.GetWhen(); s != "" {
		parts = append(parts, "when "+s)
	}
	if len(parts) == 0 {
		return "every signal"
	}
	return strings.Join(parts, ", ")
}

// ConditionVariables prints the variables that a policy's condition may use.
func (p *Printer) ConditionVariables() error {
	type variable struct {
		Name    string `json:"name"`
		Type    string `json:"type"`
		Meaning string `json:"meaning"`
	}
	var list []variable
	for _, v := range inventory.ConditionVariables() {
		list = append(list, variable{v.Name, v.Type, v.Meaning})
	}
	if done, err := p.PrintValueIfStructured(list); done {
		return err
	}
	t := &table{head: []string{"VARIABLE", "TYPE", "DESCRIPTION"}, truncatable: []string{"DESCRIPTION"}}
	for _, v := range list {
		t.add(cell{v.Name, bold}, cell{text: v.Type}, cell{text: v.Meaning})
	}
	p.printTable(t)
	return nil
}

// PolicyTestResults prints the result of each policy test case, with its differences from the
// expectation. If withHistory is true, it also prints the history of the case's mitigation.
func (p *Printer) PolicyTestResults(results []policycheck.Result, withHistory bool) error {
	if done, err := p.PrintValueIfStructured(results); done {
		return err
	}
	for _, r := range results {
		tag, head := cell{"ok  ", green}, fmt.Sprintf("%s: %s", r.Name, r.Verdict)
		if r.Code != r.Verdict {
			head += " (" + r.Code + ")"
		}
		if len(r.Differences) > 0 {
			tag, head = cell{"DIFF", red}, fmt.Sprintf("%s: %s: %s", r.Place, head, r.Text)
		}
		for _, text := range slices.Concat([]string{head}, r.Differences, []string{r.Next}) {
			for _, part := range wrap(text, p.width()-len(tag.text)-columnGap) {
				if part != "" {
					p.Sentence("%s  %s", p.colourize(tag), part)
				}
				tag = cell{text: "    "}
			}
		}
		if withHistory && r.Mitigation != nil {
			then := *p
			then.Now = r.Now
			p.Sentence("")
			if err := then.MitigationHistory(&pb.GetResponse{Mitigation: r.Mitigation}); err != nil {
				return err
			}
			p.Sentence("")
		}
	}
	p.Sentence("%s, %d with differences.", format.Plural(len(results), "case"), policycheck.CountFailed(results))
	return nil
}
