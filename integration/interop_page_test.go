package integration_test

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/integration/routers"
)

const (
	interopPage = "../docs/contributing/interop.md"
	// interopWrite names the environment variable that makes the test rewrite the page instead of
	// comparing it.
	interopWrite = "TIDEGATE_WRITE_INTEROP"
)

// interopReport builds the text of docs/contributing/interop.md.
type interopReport struct {
	strings.Builder
	routers []routers.Router
	cells   []*cell
	results map[string]map[*cell]result // by router
}

// renderInteropPage returns the content that docs/contributing/interop.md must have for these
// results.
func renderInteropPage(t *testing.T, tested []routers.Router, all []*cell, results map[string]map[*cell]result, beyond map[string][]result) string {
	t.Helper()
	versions, err := routers.Versions(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	p := &interopReport{routers: tested, cells: all, results: results}
	p.head(versions)
	p.matrix()
	p.known()
	p.operators()
	p.together()
	p.unsafe(beyond)
	return p.String()
}

func (p *interopReport) head(versions map[string]string) {
	var names []string
	for _, r := range p.routers {
		names = append(names, r.Name()+" "+versions[r.Name()])
	}
	fmt.Fprintf(p, `# What routers make of our rules

TestInterop announces each rule below with tidegate's own speaker to %s, and reads
the router's own table. It fails when the result differs from this page, which it writes again, as root, with:

`+"```text"+`
%s=1 go test ./integration -run 'TestInterop$'
`+"```"+`

- **equal**: the router's table shows the match and the actions that were announced;
- **changed**: it shows something else;
- **refused**: the session stays, and the table has nothing;
- **lost**: the router ends the session, and every other rule goes with it.

A result names only the routers where it is not equal. Letters lead to the [reason](#why-a-cell-is-not-equal).
None of the four forwards packets here. FRR shows neither whether numbers are joined by AND or OR, nor the AS of a rate: these are not compared there.
`, strings.Join(names, ", "), interopWrite)
}

// matrix writes the table that combines each match component with each action.
func (p *interopReport) matrix() {
	fmt.Fprint(p, "\n## Component and action\n\nEach action with the destination alone and with each other component.\n")
	p.table(tableActions, "action", "", func(c *cell) string { return c.column }, func(c *cell) string { return c.row })
}

// comparisons is the table's abbreviation for the list of values that every numeric component is
// tested with.
const comparisons = "comparisons"

// operators writes the table of the safe subset's operators.
func (p *interopReport) operators() {
	fmt.Fprintf(p, "\n## Operators\n\nEvery operator of the safe subset on every component, and the odd values, with `discard`. The %s are %s.\n", comparisons, codes(numeric("")))
	name := func(c *cell) string { word, _, _ := strings.Cut(c.row, " "); return word }
	p.table(tableOperators, "component", "values", name, func(c *cell) string { return strings.TrimPrefix(c.row, name(c)+" ") })
}

// together writes the table of rules with several actions.
func (p *interopReport) together() {
	fmt.Fprint(p, "\n## Actions together\n\nActions of one rule, and odd values of single ones.\n")
	p.table(tableTogether, "match", "actions", func(c *cell) string { return c.row }, func(c *cell) string { return c.column })
}

// table writes the cells of one table. Cells with the same name and the same outcomes at all
// routers share a row, which lists their values. The arguments names and values are column
// headings. If values is empty, that column is omitted, and the values are listed only for names
// that have several rows. Cells that exist in only one address family get a separate row, which
// names the family.
func (p *interopReport) table(table, names, values string, name, value func(*cell) string) {
	type row struct{ name, outcomes, families string }
	type listed struct {
		row
		value string
	}
	of := func(c *cell) listed {
		l := listed{row: row{name: name(c), outcomes: " | " + p.outcomes(c)}}
		if values != "" {
			l.value = value(c)
		}
		return l
	}
	families := map[listed]string{}
	for _, c := range p.cells {
		if l := of(c); c.table == table && !strings.Contains(families[l], c.family.String()) {
			families[l] += ", " + c.family.String()
		}
	}
	var rows []row
	lists := map[row][]string{}
	for _, c := range p.cells {
		if c.table != table {
			continue
		}
		l := of(c)
		l.families = families[l]
		if !slices.Contains(rows, l.row) {
			rows = append(rows, l.row)
		}
		if !slices.Contains(lists[l.row], value(c)) {
			lists[l.row] = append(lists[l.row], value(c))
		}
	}
	heads := []string{names}
	if values != "" {
		heads = append(heads, values)
	}
	heads = append(heads, "result")
	fmt.Fprintf(p, "\n| %s |\n|%s\n", strings.Join(heads, " | "), strings.Repeat("---|", len(heads)))
	for _, r := range rows {
		fmt.Fprint(p, "| ", code(r.name))
		if strings.Count(r.families, ",") == 1 {
			fmt.Fprint(p, r.families)
		}
		alike := func(o row) bool { return o.name == r.name && o.families == r.families && o != r }
		switch list := strings.Replace(codes(lists[r]), codes(numeric("")), comparisons, 1); {
		case values != "":
			fmt.Fprint(p, " | ", list)
		case slices.ContainsFunc(rows, alike):
			fmt.Fprint(p, ", ", list)
		}
		fmt.Fprint(p, r.outcomes, " |\n")
	}
}

// outcomes lists the routers at which the outcome of the cell c differs from "equal". If there are
// none, it returns "equal".
func (p *interopReport) outcomes(c *cell) string {
	var out []string
	for _, r := range p.routers {
		if got := p.results[r.Name()][c]; got.outcome != equal {
			out = append(out, fmt.Sprintf("%s: **%s** (%s)", r.Name(), got.outcome, expectedOf(r.Name(), c).mark))
		}
	}
	if len(out) == 0 {
		return string(equal)
	}
	return strings.Join(out, "; ")
}

// known writes the table of known deviations.
func (p *interopReport) known() {
	fmt.Fprint(p, "\n## Why a cell is not equal\n\n| | router | cells | reason | announced, for instance | seen then |\n|---|---|---|---|---|---|\n")
	for _, k := range interopKnown() {
		var first *cell
		n := 0
		for _, c := range p.cells {
			if k.cells(c) {
				if n++; first == nil {
					first = c
				}
			}
		}
		fmt.Fprintf(p, "| %s | %s | %d %s | %s | %s | %s |\n", k.mark, k.router, n, k.outcome, k.why, code(first.rule.String()),
			formatDetail(p.results[k.router][first]))
	}
}

// formatDetail formats the detail of a result: the router's table entry, or how the session ended.
func formatDetail(r result) string {
	if r.outcome == lost {
		// The text after the semicolon depends on how often the speaker reconnected.
		how, _, _ := strings.Cut(r.detail, ";")
		return how
	}
	return code(r.detail)
}

// code formats text as inline code for a Markdown table. It escapes "|", which would end the cell.
func code(text string) string {
	if text == "" {
		return ""
	}
	return "`" + strings.ReplaceAll(text, "|", `\|`) + "`"
}

// codes formats texts as a comma-separated list of inline code.
func codes(texts []string) string {
	var out []string
	for _, text := range texts {
		out = append(out, code(text))
	}
	return strings.Join(out, ", ")
}

// unsafe writes the table of encodings that tidegate does not send. Encodings with the same results
// share a row.
func (p *interopReport) unsafe(beyond map[string][]result) {
	fmt.Fprint(p, `
## Outside of the safe subset

tidegate sends none of these: the codec does not write them, or CheckSafe refuses them. Another speaker sent them here, each over its own
session. [Their octets](../../integration/interop_unsafe_test.go) are IPv4 rules, unless marked.

| what | held back by | frr | bird |
|---|---|---|---|
`)
	var rows []string
	names := map[string][]string{}
	for n, u := range unsafeRules() {
		row := "codec"
		if u.checked {
			row = "CheckSafe"
		}
		for _, router := range unsafeRouters() {
			row += " | " + unsafeOutcome(beyond[router][n])
		}
		if names[row] == nil {
			rows = append(rows, row)
		}
		name := u.what
		if u.family == flowspec.IPv6 && !strings.Contains(name, "IPv6") {
			name += " (IPv6)"
		}
		names[row] = append(names[row], name)
	}
	for _, row := range rows {
		fmt.Fprintf(p, "| %s | %s |\n", strings.Join(names[row], "; "), row)
	}
}

// unsafeOutcome formats a result for the table of unsafe encodings.
func unsafeOutcome(got result) string {
	if got.outcome == equal {
		return string(equal)
	}
	if parts := strings.Split(got.detail, "; "); got.outcome == changed && len(parts) > 2 {
		// Omit the destination and the action, which are correct.
		got.detail = strings.Join(parts[1:len(parts)-1], "; ")
	}
	cell := "**" + string(got.outcome) + "**"
	if got.outcome == lost || got.outcome == changed {
		cell += ": " + formatDetail(got)
	}
	return cell
}

// comparePage compares text with docs/contributing/interop.md. If the variable named by
// interopWrite is set, it overwrites the page instead.
func comparePage(t *testing.T, text string) {
	t.Helper()
	if os.Getenv(interopWrite) != "" {
		if err := os.WriteFile(interopPage, []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
		return
	}
	have, err := os.ReadFile(interopPage)
	if err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff(strings.Split(string(have), "\n"), strings.Split(text, "\n")); diff != "" {
		t.Errorf("docs/contributing/interop.md differs from the results (-page +got); set %s=1 to rewrite it:\n%s", interopWrite, diff)
	}
}
