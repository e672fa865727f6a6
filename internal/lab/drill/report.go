package drill

import (
	_ "embed" // for report.html
	"encoding/json"
	"fmt"
	"html/template"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/tidegate/tidegate/internal/display"
)

// Run holds a Record, its evaluation and the results of earlier runs of the same scenario.
type Run struct {
	Record  *Record   `json:"record"`
	Result  *Result   `json:"result"`
	Earlier []PastRun `json:"earlier,omitempty"` // oldest first
}

// PastRun summarizes an earlier run of a scenario.
type PastRun struct {
	Began  time.Time `json:"began"`
	Score  int       `json:"score"`
	Passed bool      `json:"passed"`
	// Effect is the longest time that it took to stop one of the run's attacks. It is nil if no
	// attack had to be stopped, or if one was not stopped.
	Effect *Offset `json:"effect,omitempty"`
}

// Report presents one or more runs as HTML, Markdown or JSON.
type Report struct {
	Runs []Run `json:"runs"`
}

// Passed reports whether every run met every objective.
func (r *Report) Passed() bool { return r.countPassed() == len(r.Runs) }

func (r *Report) countPassed() (passed int) {
	for _, run := range r.Runs {
		if run.Result.Passed {
			passed++
		}
	}
	return passed
}

// Score returns the mean score of all runs, rounded down.
func (r *Report) Score() int {
	total := 0
	for _, run := range r.Runs {
		total += run.Result.Score
	}
	return total / max(len(r.Runs), 1)
}

// Headline returns a one-line summary of the report.
func (r *Report) Headline() string {
	scenarios := fmt.Sprintf("%d scenarios", len(r.Runs))
	if len(r.Runs) == 1 {
		scenarios = "1 scenario"
	}
	return fmt.Sprintf("%s, %d passed, score %d of 100", scenarios, r.countPassed(), r.Score())
}

// maxDetailedRuns limits the number of runs that a report shows in full, because a page with
// hundreds of runs is too large to open.
const maxDetailedRuns = 60

// Detailed returns the runs that the report shows in full: the last run of each scenario and the
// failed runs, up to maxDetailedRuns.
func (r *Report) Detailed() []Run {
	var out []Run
	for i, run := range r.Runs {
		again := slices.ContainsFunc(r.Runs[i+1:], func(o Run) bool { return o.Record.Scenario == run.Record.Scenario })
		if len(out) < maxDetailedRuns && (!again || !run.Result.Passed) {
			out = append(out, run)
		}
	}
	return out
}

// JSON writes the complete report to w as JSON.
func (r *Report) JSON(w io.Writer) error {
	e := json.NewEncoder(w)
	e.SetIndent("", " ")
	if err := e.Encode(r); err != nil {
		return fmt.Errorf("cannot write the report: %w", err)
	}
	return nil
}

//go:embed report.html
var reportTemplate string

// HTML writes the report to w as a self-contained HTML page.
func (r *Report) HTML(w io.Writer) error {
	t, err := template.New("report").Funcs(template.FuncMap{
		"plot": func(r Run) template.HTML {
			return drawPlots(r.Record, r.numberedEvents())
		},
		"events":  func(r Run) []numberedEvent { return r.numberedEvents() },
		"trend":   func(r Run) template.HTML { return sparkline(r.scores()) },
		"anchor":  func(r Run) string { return fmt.Sprintf("%s-%d", r.Record.Scenario, r.Record.Began.UnixMilli()) },
		"took":    func(t Times, m string) string { return formatOptionalOffset(t.Took(Measure(m))) },
		"at":      formatOptionalOffset,
		"date":    func(t time.Time) string { return t.UTC().Format("2006-01-02 15:04:05 UTC") },
		"formula": func() string { return ScoreFormula },
		"kept":    ClassTotals.describeLoss,
		"prose":   func(s string) string { return strings.Join(strings.Fields(s), " ") },
	}).Parse(reportTemplate)
	if err != nil {
		return fmt.Errorf("cannot parse the report template: %w", err)
	}
	if err := t.Execute(w, r); err != nil {
		return fmt.Errorf("cannot write the report: %w", err)
	}
	return nil
}

func formatOptionalOffset(o *Offset) string {
	if o == nil {
		return "–"
	}
	return o.String()
}

// describeLoss formats the percentage of packets that did not arrive: as "blocked" for an attack,
// and as "lost" for legitimate traffic.
func (c ClassTotals) describeLoss() string {
	if c.Side == Attack {
		return formatPercent(c.Lost()) + " blocked"
	}
	text := formatPercent(c.Lost()) + " lost"
	if c.Congestion > 0 {
		text += fmt.Sprintf(", plus %d lost to congestion", c.Congestion)
	}
	return text
}

// Missed returns the outcomes of the objectives that were not met.
func (r Run) Missed() []Outcome {
	return slices.DeleteFunc(slices.Clone(r.Result.Outcomes), func(o Outcome) bool { return o.Met })
}

// maxListedEarlierRuns is the number of earlier runs of a scenario that the report lists.
const maxListedEarlierRuns = 8

// Last returns the most recent earlier runs, newest first.
func (r Run) Last() []PastRun {
	out := slices.Clone(r.Earlier[max(len(r.Earlier)-maxListedEarlierRuns, 0):])
	slices.Reverse(out)
	return out
}

func (r Run) scores() []int {
	var out []int
	for _, p := range r.Earlier {
		out = append(out, p.Score)
	}
	return append(out, r.Result.Score)
}

// numberedEvent is an Event with the number of its marker in the plot. Number is 0 if the event has
// no marker.
type numberedEvent struct {
	Event
	Number int
}

// numberedEvents returns the run's events and numbers those that the plot marks. Noted and
// RulesReceived events get no marker, to keep the plot readable.
func (r Run) numberedEvents() []numberedEvent {
	out := make([]numberedEvent, 0, len(r.Record.Events))
	n := 0
	for _, e := range r.Record.Events {
		one := numberedEvent{Event: e}
		if e.Kind != Noted && e.Kind != RulesReceived {
			n++
			one.Number = n
		}
		out = append(out, one)
	}
	return out
}

// Slowest returns the longest time to effect among the attacks that should be mitigated. It returns
// nil if there are none, or if one of them was not stopped.
func (r Run) Slowest() *Offset {
	var worst *Offset
	for i, t := range r.Result.Times {
		took := t.Took(Effect)
		if r.Record.Attacks[i].Unanswered {
			continue
		}
		if took == nil {
			return nil
		}
		if worst == nil || *took > *worst {
			worst = took
		}
	}
	return worst
}

// LinkLoss formats the percentage of packets to and from link addresses that were lost.
func (r Run) LinkLoss() string {
	var all ClassTotals
	for _, c := range r.Result.Classes {
		if c.Side == Link {
			all = all.plus(c)
		}
	}
	if all.Sent == 0 {
		return "–"
	}
	return formatPercent(all.Lost())
}

// Markdown writes a condensed report to w, suitable for a ticket or a chat.
func (r *Report) Markdown(w io.Writer) error {
	var b strings.Builder
	fmt.Fprintf(&b, "# Drill: %s\n\n| scenario | result | score | detector | to effect | link loss |\n|---|---|---|---|---|---|\n", r.Headline())
	for _, run := range r.Detailed() {
		fmt.Fprintf(&b, "| %s | %s | %d | %s | %s | %s |\n", markdownCell(run.Record.Scenario), passedOrFailed(run.Result.Passed), run.Result.Score,
			markdownCell(run.Record.Detector), formatOptionalOffset(run.Slowest()), run.LinkLoss())
	}
	b.WriteString("\n| statistic | measured | target | attacks or runs |\n|---|---|---|---|\n")
	for _, f := range r.Figures() {
		fmt.Fprintf(&b, "| %s | %s | %s | %d |\n", markdownCell(f.Name), f.Got, f.Target, f.Over)
	}
	for _, run := range r.Detailed() {
		run.writeMarkdown(&b)
	}
	fmt.Fprintf(&b, "\nScore: %s\n", ScoreFormula)
	if _, err := io.WriteString(w, b.String()); err != nil {
		return fmt.Errorf("cannot write the report: %w", err)
	}
	return nil
}

func (r Run) writeMarkdown(b *strings.Builder) {
	fmt.Fprintf(b, "\n## %s\n\n%s: %s, score %d. %s, %s.\n", markdownCell(r.Record.Title), markdownCell(r.Record.Scenario), passedOrFailed(r.Result.Passed), r.Result.Score,
		r.Record.Began.UTC().Format("2006-01-02 15:04:05 UTC"), markdownCell(r.Record.Where))
	if r.Record.Broken != "" {
		fmt.Fprintf(b, "\n**The run was aborted:** %s\n", markdownCell(r.Record.Broken))
	}
	b.WriteString("\n| objective | measured | |\n|---|---|---|\n")
	for _, o := range r.Result.Outcomes {
		fmt.Fprintf(b, "| %s | %s | %s |\n", markdownCell(o.Text), markdownCell(o.Got), passedOrFailed(o.Met))
	}
	if len(r.Result.Times) > 0 {
		b.WriteString("\n| attack | detect | decide | announce | install | effect |\n|---|---|---|---|---|---|\n")
		for _, t := range r.Result.Times {
			fmt.Fprintf(b, "| %s | %s | %s | %s | %s | %s |\n", markdownCell(t.Attack), formatOptionalOffset(t.Took(Detect)), formatOptionalOffset(t.Took(Decide)),
				formatOptionalOffset(t.Took(Announce)), formatOptionalOffset(t.Took(Install)), formatOptionalOffset(t.Took(Effect)))
		}
	}
	b.WriteString("\n| at | who | what |\n|---|---|---|\n")
	for _, e := range r.Record.Events {
		who := e.Who
		if e.Played {
			who += " (played by the drill)"
		}
		fmt.Fprintf(b, "| %s | %s | %s |\n", e.At, markdownCell(who), markdownCell(e.Text))
	}
}

func passedOrFailed(good bool) string {
	if good {
		return "passed"
	}
	return "FAILED"
}

// markdownCell collapses white space in s and escapes Markdown and HTML, so that s fits into one
// table cell.
func markdownCell(s string) string {
	return display.EscapeMarkdown(strings.Join(strings.Fields(s), " "))
}
