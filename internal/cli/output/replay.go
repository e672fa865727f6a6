package output

import (
	"fmt"
	"strings"
	"time"

	"github.com/tidegate/tidegate/internal/collector/replay"
	"github.com/tidegate/tidegate/internal/display"
	"github.com/tidegate/tidegate/internal/incident"
	"github.com/tidegate/tidegate/internal/lib/format"
)

// maxShownReplayRules is the number of rules per replayed attack that are printed without -o wide.
const maxShownReplayRules = 8

// Replay prints the result of replaying recorded flows: a table of attacks, the rules for each
// attack, and the pager alerts that on-call staff would have received.
func (p *Printer) Replay(r *replay.Result) error {
	if done, err := p.PrintValueIfStructured(r); done {
		return err
	}
	t := &table{
		head:      []string{"#", "START", "LASTED", "CUSTOMER", "TARGET", "VECTOR", "PEAK", "VERDICT", "RULES", "STATUS"},
		emptyText: "No attacks were detected.", optional: []string{"LASTED"}, truncatable: []string{"CUSTOMER"},
	}
	for i, a := range r.Attacks {
		target := strings.Join(a.Targets, ", ")
		if len(a.Targets) > 1 && !p.Wide {
			target = fmt.Sprintf("%s +%d", a.Targets[0], len(a.Targets)-1)
		}
		verdict := a.Verdict
		if a.Doubtful {
			verdict = "doubtful"
		}
		t.add(plainCells(fmt.Sprint(i+1), p.formatDateTime(a.Start), FormatDuration(a.End.Sub(a.Start)), a.Customer, target, a.Vector,
			format.Rate(a.PeakBits), verdict, fmt.Sprint(len(a.Rules)), incident.StatusText(a.Status))...)
	}
	p.printTable(t)
	for i, a := range r.Attacks {
		p.Sentence("\n%d. %s", i+1, a.Explanation)
		if len(a.Rules) == 0 {
			p.Sentence("   Verdict: %s", a.Text)
		}
		p.printReplayedRules("", a.Rules)
		p.printReplayedRules("suggested: ", a.Suggested)
		if text := describeReplayEstimate(a.Estimate); text != "" {
			p.Sentence("   Estimate: %s.", text)
		}
	}
	p.printReplayedPages(&r.Paging)
	p.Sentence("\nReplayed %s from %s to %s. Nothing was announced.", format.Plural(int(r.Flows), "flow"), p.formatDateTime(r.From), p.formatDateTime(r.To))
	return nil
}

// printReplayedPages prints the pager alerts that on-call staff would have received for the
// replayed traffic.
func (p *Printer) printReplayedPages(r *replay.Paging) {
	period := FormatDuration(time.Duration(r.Seconds) * time.Second)
	if r.PageCount == 0 {
		p.Sentence("\nThis traffic would have caused no pages in %s.", period)
	} else {
		p.Sentence("\nStaff would have received %s in %s, which extrapolates to %s a week:", format.Plural(r.PageCount, "page"), period,
			strings.TrimSuffix(fmt.Sprintf("%.1f", r.PagesPerWeek), ".0"))
	}
	for _, page := range r.Pages {
		alerts := strings.Join(page.Alerts, ", ")
		if page.Uncertain {
			alerts += " (uncertain)"
		}
		p.Sentence("%s for %s: %s", p.formatDateTime(page.Start), FormatDuration(page.End.Sub(page.Start)), alerts)
		p.Sentence("   %s", page.Summary)
	}
	if r.UncertainPages > 0 {
		p.Sentence("Uncertain: %s began while rules were active. A replay cannot show whether the customer recovers.",
			format.Plural(r.UncertainPages, "page"))
	}
	p.Sentence("A replay has no probes. In live operation, probes measure the lines, so pages may differ.")
}

func (p *Printer) formatDateTime(t time.Time) string {
	if p.Location != nil {
		t = t.In(p.Location)
	}
	return t.Format(time.DateTime)
}

func (p *Printer) printReplayedRules(label string, rules []string) {
	for i, rule := range rules {
		if i == maxShownReplayRules && !p.Wide {
			p.Sentence("   and %d more: see -o wide", len(rules)-i)
			return
		}
		p.Sentence("   %s%s", label, rule)
	}
}

func describeReplayEstimate(e replay.Estimate) string {
	var parts []string
	if e.AttackMatched != nil {
		parts = append(parts, "matches "+format.Percent(*e.AttackMatched)+" of the attack")
	}
	if e.LegitimateMatched != nil {
		parts = append(parts, "matches "+format.Percent(*e.LegitimateMatched)+" of the worst-hit known service")
	}
	if e.DeliveredWith != nil && e.DeliveredWithout != nil {
		parts = append(parts, display.ProposalOutcome(*e.DeliveredWith, *e.DeliveredWithout))
	}
	return strings.Join(parts, "; ")
}
