package profile

import (
	"bytes"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/tidegate/tidegate/bgp/flowspec"
)

// TestReferencePageMatchesProfiles checks that docs/reference/profiles.md matches the profiles.
// With -update it regenerates the page.
func TestReferencePageMatchesProfiles(t *testing.T) {
	golden(t, "../../docs/reference/profiles.md", reference(t))
}

// pageWriter builds the reference page. It numbers sources in the order of their first citation,
// and labels the parts of a source with letters.
type pageWriter struct {
	bytes.Buffer
	sources []Source // the cited documents, with Part cleared
	parts   [][]string
}

func (w *pageWriter) cite(s Source) string {
	document := s
	document.Part = ""
	n := slices.Index(w.sources, document)
	if n < 0 {
		n = len(w.sources)
		w.sources, w.parts = append(w.sources, document), append(w.parts, nil)
	}
	if s.Part == "" {
		return fmt.Sprintf("[%d]", n+1)
	}
	i := slices.Index(w.parts[n], s.Part)
	if i < 0 {
		i = len(w.parts[n])
		w.parts[n] = append(w.parts[n], s.Part)
	}
	return fmt.Sprintf("[%d%c]", n+1, 'a'+i)
}

func (w *pageWriter) listSources() {
	w.WriteString("## Sources\n\n")
	for i, s := range w.sources {
		fmt.Fprintf(w, "%d. %s", i+1, s)
		for n, part := range w.parts[i] {
			fmt.Fprintf(w, "; **%c** %s", 'a'+n, part)
		}
		w.WriteString("\n")
	}
}

// row writes one table row. It escapes vertical bars, which would otherwise end a cell.
func (w *pageWriter) row(cells ...string) {
	for i := range cells {
		cells[i] = strings.ReplaceAll(cells[i], "|", "\\|")
	}
	fmt.Fprintf(w, "| %s |\n", strings.Join(cells, " | "))
}

func (w *pageWriter) head(cells ...string) {
	w.row(cells...)
	w.WriteString("|" + strings.Repeat("---|", len(cells)) + "\n")
}

// matrix writes a table with a column for each profile, merging equal columns and equal rows.
// Profiles that support everything are listed below the table instead.
func (w *pageWriter) matrix(corner string, rows [][]string) {
	table := append([][]string{append([]string{corner}, Names()...)}, rows...)
	table = mergeEqualRows(transposed(mergeEqualRows(transposed(table))))
	moveCitationToHeader(table)
	var columns [][]string
	var unrestricted []string
	for _, column := range transposed(table) {
		if slices.ContainsFunc(column[1:], func(cell string) bool { return cell != "yes" }) {
			columns = append(columns, column)
		} else {
			unrestricted = append(unrestricted, column[0])
		}
	}
	table = transposed(columns)
	w.head(table[0]...)
	for _, row := range table[1:] {
		w.row(row...)
	}
	w.WriteString("\n")
	if len(unrestricted) > 0 {
		fmt.Fprintf(w, "All are supported by %s.\n\n", strings.Join(unrestricted, " and by "))
	}
}

// moveCitationToHeader moves the most frequent citation of each column from its cells to its
// header, if it occurs at least twice.
func moveCitationToHeader(table [][]string) {
	source := regexp.MustCompile(` \[\w+\]`)
	for column := 1; column < len(table[0]); column++ {
		count := map[string]int{}
		most := ""
		for _, row := range table[1:] {
			for _, s := range source.FindAllString(row[column], -1) {
				if count[s]++; count[s] > count[most] {
					most = s
				}
			}
		}
		if count[most] < 2 {
			continue
		}
		table[0][column] += most
		for _, row := range table[1:] {
			row[column] = strings.ReplaceAll(row[column], most, "")
		}
	}
}

// mergeEqualRows merges rows that differ only in their first cell, and joins the names in these
// cells.
func mergeEqualRows(rows [][]string) [][]string {
	var out [][]string
	for _, row := range rows {
		i := slices.IndexFunc(out, func(o []string) bool { return slices.Equal(o[1:], row[1:]) })
		if i < 0 {
			out = append(out, slices.Clone(row))
			continue
		}
		out[i][0] += "; " + row[0]
	}
	return out
}

func transposed(rows [][]string) [][]string {
	out := make([][]string, len(rows[0]))
	for _, row := range rows {
		for i, c := range row {
			out[i] = append(out[i], c)
		}
	}
	return out
}

func reference(t *testing.T) []byte {
	w := &pageWriter{}
	w.WriteString(`# Router profiles

<!-- Written from bgp/profile by go test ./bgp/profile -run TestReferencePageMatchesProfiles -update. Change it there. -->

A profile says what a router model does with rules, and what they cost there. A rule that the router would ignore or approximate is refused with the
reason, or split into rules that together take exactly the same packets. [Configuration](configuration.md#router) says how to choose one.
[Qualify your router](../guide/routers.md#qualify-a-router) to check its profile, and [restrict the profile](routers.md#restricted-profiles) where it differs.

Numbers in brackets are [sources](#sources); one in the head of a column holds for all cells without their own. A star means *assumed*: neither
published nor measured. What nobody states counts as *no*. A dash is an unpublished limit: state ` + "`max_entries`" + ` to have entries counted.

`)
	w.overview()
	w.components()
	w.actions()
	w.prices(t)
	w.facts()
	w.runs()
	w.listSources()
	return w.Bytes()
}

func (w *pageWriter) limit(n int, s Source) string {
	if n == 0 {
		return "–"
	}
	return fmt.Sprintf("%d %s", n, w.cite(s))
}

func (w *pageWriter) overview() {
	w.head("profile", "model", "does what", "rules validated", "entries", "rules/s", "RTBH", "tested with")
	for _, p := range All() {
		tested := "**untested**"
		if e, ok := p.Tested(); ok {
			tested = e.Software
		}
		w.row("`"+p.Name+"`", p.Title, p.Enforces.String(), w.limit(p.Limits.MaxRules, p.Limits.MaxRulesSource),
			w.limit(p.Limits.MaxEntries, p.Limits.MaxEntriesSource), w.limit(p.Limits.RulesPerSecond, p.Limits.RulesPerSecondSource),
			w.yesNo(p.RTBH), tested)
	}
	w.WriteString("\n")
}

// yesNo returns the table cell for s: "yes" or "no", a star if that is only assumed, and the
// citation.
func (w *pageWriter) yesNo(s Support) string {
	word := "no"
	if s.OK {
		word = "yes"
	}
	if s.Basis == Assumed {
		word += "\\*"
	}
	if s.Source == noStatementSource() {
		return word
	}
	return word + " " + w.cite(s.Source)
}

func (w *pageWriter) components() {
	w.WriteString("## Components\n\n")
	for _, f := range []flowspec.Family{flowspec.IPv4, flowspec.IPv6} {
		var rows [][]string
		for typ := flowspec.DestinationPrefix; typ <= flowspec.FlowLabel; typ++ {
			if !typ.In(f) {
				continue
			}
			cells := []string{fmt.Sprintf("%d %s", typ, typ)}
			for _, p := range All() {
				c := p.Component(f, typ)
				cell := w.yesNo(c.Support)
				if limits := limitsOf(c); c.OK && limits != "" {
					cell += ", " + limits
				}
				cells = append(cells, cell)
			}
			rows = append(rows, cells)
		}
		w.matrix(f.String(), rows)
	}
	w.WriteString("No profile takes an IPv6 offset, more than five operator and value pairs in a component, or `!=`: common routers reset\nthe session. Such rules are split or refused.\n\n")
}

func limitsOf(c ComponentSupport) string {
	var out []string
	if c.OneValue {
		out = append(out, "a single value")
	}
	if c.OneMask {
		out = append(out, "one mask")
	}
	if c.Bits != 0 {
		out = append(out, fmt.Sprintf("bits 0x%x", c.Bits))
	}
	if c.NoNot {
		out = append(out, "no negation")
	}
	return strings.Join(out, ", ")
}

func (w *pageWriter) actions() {
	w.WriteString("## Actions\n\nFor the daemons *yes* means carried.\n\n")
	var rows [][]string
	for _, a := range allAbilities() {
		cells := []string{a.String()}
		for _, p := range All() {
			s := p.Action(a)
			cell := w.yesNo(s.Support)
			if s.NotIPv6 != (Support{}) {
				cell += "; IPv6: " + w.yesNo(s.NotIPv6)
			}
			if s.Encoding != "" {
				cell += ", " + s.Encoding
			}
			cells = append(cells, cell)
		}
		rows = append(rows, cells)
	}
	w.matrix("action", rows)
}

func (w *pageWriter) prices(t *testing.T) {
	w.WriteString(`## Prices

In ternary memory (TCAM) a range takes as many entries as the prefixes that make it up, and a rule every combination of its components' entries. All
but one of the figures published for NCS 5500 come out so; other hardware has no
published figures and is priced alike. ` + "`tidegate mitigation preview`" + ` prints what rules cost on each router, and names cheaper ranges.

`)
	var rows [][]string
	for _, text := range []string{
		"dst 203.0.113.0/24",
		"dst 203.0.113.0/24 proto udp sport 53",
		"dst 203.0.113.0/24 proto udp sport 53|123",
		"dst 203.0.113.0/24 proto udp frag any:is-fragment",
		"dst 203.0.113.0/24 proto udp len >=512",
		"dst 203.0.113.0/24 proto udp len >=257",
		"dst 203.0.113.0/24 proto udp sport 53|123 len >=257",
		"dst 203.0.113.0/24 proto udp sport 1024-65535",
		"dst 203.0.113.0/24 proto udp sport 1025-65534",
		"dst 203.0.113.0/24 proto udp port 53",
	} {
		r := mustRule(t, text+" => discard")
		cells := []string{"`" + text + "`"}
		for _, p := range All() {
			cells = append(cells, fmt.Sprint(p.Price(r).Entries))
		}
		rows = append(rows, cells)
	}
	cells := []string{"unit"}
	for _, p := range All() {
		cells = append(cells, p.costModel.unit())
	}
	w.matrix("rule", append(rows, cells))
}

// facts writes the quirks and unsupported combinations. Each appears once, under a heading that
// lists all profiles to which it applies.
func (w *pageWriter) facts() {
	var order []string
	profiles := map[string][]string{}
	for _, p := range All() {
		for _, fact := range factsOf(w, p) {
			if profiles[fact] == nil {
				order = append(order, fact)
			}
			profiles[fact] = append(profiles[fact], p.Name)
		}
	}
	var headings []string
	under := map[string][]string{}
	for _, fact := range order {
		h := strings.Join(profiles[fact], ", ")
		if under[h] == nil {
			headings = append(headings, h)
		}
		under[h] = append(under[h], fact)
	}
	w.WriteString("## What else is known\n\n")
	for _, h := range headings {
		fmt.Fprintf(w, "### %s\n\n- %s\n\n", h, strings.Join(under[h], "\n- "))
	}
}

func factsOf(w *pageWriter, p *Profile) []string {
	var out []string
	for _, q := range p.Quirks {
		out = append(out, q.Text+" "+w.cite(q.Source))
	}
	var pairs []string
	for _, c := range p.NotTogether {
		pairs = append(pairs, fmt.Sprintf("%s with %s %s", c.A, c.B, w.cite(c.Source)))
	}
	if len(pairs) > 0 {
		out = append(out, "One rule cannot combine "+strings.Join(pairs, ", or ")+".")
	}
	return out
}

// runs writes a table of the passed, skipped and failed steps of each recorded run.
func (w *pageWriter) runs() {
	w.WriteString("## Recorded runs\n\nA profile is tested for what a run against the real software showed. " +
		"The [records](https://github.com/tidegate/tidegate/blob/main/bgp/profile/evidence) have the system, what each\nrouter printed, and what was observed of graceful restart and max-prefix.\n\n")
	w.head("profile", "date", "passed", "skipped", "failed")
	for _, e := range recordedRuns() {
		ended := map[Result][]string{}
		for _, s := range e.Steps {
			text := s.Name
			if s.Result == Failed {
				text += ": " + s.Seen
			}
			ended[s.Result] = append(ended[s.Result], text)
		}
		w.row("`"+e.Profile+"`", e.Date, strings.Join(ended[Passed], ", "), strings.Join(ended[Skipped], ", "), strings.Join(ended[Failed], "; "))
	}
	w.WriteString("\n")
}
