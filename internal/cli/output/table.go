package output

import (
	"cmp"
	"fmt"
	"io"
	"math"
	"slices"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"
)

// cellStyle is the ANSI SGR parameter that sets the colour or weight of a cell on a terminal.
type cellStyle string

const (
	normal cellStyle = ""
	bold   cellStyle = "1"
	dim    cellStyle = "2"
	red    cellStyle = "31"
	green  cellStyle = "32"
	yellow cellStyle = "33"
)

// cell is a text together with its terminal style.
type cell struct {
	text  string
	style cellStyle
}

func plainCells(texts ...string) []cell {
	out := make([]cell, len(texts))
	for i, t := range texts {
		out[i] = cell{text: t}
	}
	return out
}

// colourize returns the text of c, wrapped in the ANSI escape sequences for its style if colour is
// enabled.
func (p *Printer) colourize(c cell) string {
	if !p.Colour || c.style == normal || c.text == "" {
		return c.text
	}
	return "\x1b[" + string(c.style) + "m" + c.text + "\x1b[0m"
}

// table holds the heading, pending rows and layout of a text table. Columns are separated by two
// spaces, and the last column is not padded.
type table struct {
	head      []string
	rows      [][]cell
	emptyText string // printed if the table has no rows

	// The next three fields name columns by their heading. They have no effect if Printer.Wide is
	// set, which prints all columns in full.
	wideOnly []string // columns shown only with -o wide
	// optional lists the columns that may be omitted. They are dropped in this order until the
	// table fits.
	optional []string
	// truncatable lists the columns that may be truncated. They are shortened in this order until
	// the table fits.
	truncatable []string

	shown []int // indexes of the printed columns
	// widths holds the untruncated width of each column over the rows printed so far. It is nil
	// until the first row is printed.
	widths []int
}

func (t *table) add(cells ...cell) { t.rows = append(t.rows, cells) }

// printTable prints the remaining rows of t, or t.emptyText if the table has had no rows at all.
func (p *Printer) printTable(t *table) {
	p.flushRows(t)
	if t.widths == nil {
		fmt.Fprintln(p.W, t.emptyText)
	}
}

// flushRows prints the rows that were added since the last call, and the heading before the first
// row. If a column needs more space than before, it is wider from these rows on.
func (p *Printer) flushRows(t *table) {
	rows := t.rows
	t.rows = nil
	if len(rows) == 0 {
		return
	}
	if t.widths == nil {
		t.widths = make([]int, len(t.head))
		head := make([]cell, len(t.head))
		for i, h := range t.head {
			head[i] = cell{h, bold}
		}
		rows = slices.Insert(rows, 0, head)
	}
	for _, r := range rows {
		for i := range r {
			r[i].text = oneLine(r[i].text)
			t.widths[i] = max(t.widths[i], utf8.RuneCountInString(r[i].text))
		}
	}
	widths := p.fitColumns(t)
	for _, r := range rows {
		var b strings.Builder
		for _, i := range t.shown {
			c := cell{truncate(r[i].text, widths[i]), r[i].style}
			b.WriteString(p.colourize(c) + strings.Repeat(" ", widths[i]-utf8.RuneCountInString(c.text)+columnGap))
		}
		fmt.Fprintln(p.W, strings.TrimRight(b.String(), " "))
	}
}

const (
	columnGap = 2 // spaces between columns
	// A column is truncated to readableWidth before an optional column is omitted. It is never
	// truncated below minColumnWidth.
	readableWidth, minColumnWidth = 20, 10
)

// fitColumns returns the column widths with which t best fits the output. On the first call for a
// table, it also chooses which columns are shown.
func (p *Printer) fitColumns(t *table) []int {
	room := cmp.Or(p.Width, p.width())
	if p.Wide {
		room = math.MaxInt
	}
	if t.shown == nil {
		for i, h := range t.head {
			if p.Wide || !slices.Contains(t.wideOnly, h) {
				t.shown = append(t.shown, i)
			}
		}
		for _, h := range t.optional {
			if !t.shrinkColumns(slices.Clone(t.widths), room, readableWidth) {
				t.shown = slices.DeleteFunc(t.shown, func(i int) bool { return t.head[i] == h })
			}
		}
	}
	widths := slices.Clone(t.widths)
	if !t.shrinkColumns(widths, room, readableWidth) {
		t.shrinkColumns(widths, room, minColumnWidth)
	}
	return widths
}

// shrinkColumns reduces the widths of the truncatable columns until the table is at most room
// characters wide. It makes no column narrower than floor, and reports whether the table then fits.
func (t *table) shrinkColumns(widths []int, room, floor int) bool {
	total := -columnGap
	for _, i := range t.shown {
		total += widths[i] + columnGap
	}
	for _, h := range t.truncatable {
		if i := slices.Index(t.head, h); slices.Contains(t.shown, i) {
			by := max(0, min(total-room, widths[i]-floor))
			widths[i] -= by
			total -= by
		}
	}
	return total <= room
}

// oneLine replaces line breaks and other control characters with spaces.
func oneLine(text string) string {
	return strings.Map(func(r rune) rune {
		if unicode.IsControl(r) {
			return ' '
		}
		return r
	}, text)
}

// labelWidth is the width of the label column in output that consists of labelled values.
const labelWidth = 13

// printField prints a label and its value, and wraps the value to the output width. It prints
// nothing if the value is empty.
func (p *Printer) printField(name string, value string) { p.printStyledField(name, cell{text: value}) }

// printStyledField is like printField for a value with a style.
func (p *Printer) printStyledField(name string, c cell) {
	if c.text == "" {
		return
	}
	p.printLabelledLines(name, c.style, wrap(p.localizeTimes(c.text), p.width()-labelWidth))
}

// printLabelledLines prints lines that are already wrapped, the first of them beside the label.
func (p *Printer) printLabelledLines(name string, style cellStyle, lines []string) {
	for _, line := range lines {
		fmt.Fprintf(p.W, "%s%s%s\n", p.colourize(cell{name, bold}), strings.Repeat(" ", max(1, labelWidth-len(name))), p.colourize(cell{line, style}))
		name = ""
	}
}

// printListField prints the values that firstValues selects, one per line under a single label.
func (p *Printer) printListField(name string, values []string, limit int) {
	for _, v := range p.firstValues(values, limit) {
		p.printField(name, v)
		name = " "
	}
}

// firstValues returns the first limit values and a count of the rest. It returns all values if
// limit is zero, p.Wide is set, or only one would be counted.
func (p *Printer) firstValues(values []string, limit int) []string {
	if p.Wide || limit <= 0 || len(values) <= limit+1 {
		return values
	}
	return append(slices.Clone(values[:limit]), fmt.Sprintf("and %d more (-o wide prints all)", len(values)-limit))
}

// wrap breaks text at white space into lines that are at most room characters long. A word that
// exceeds this length is not split.
func wrap(text string, room int) []string {
	var out []string
	var line string
	for word := range strings.FieldsSeq(text) {
		switch {
		case line == "":
			line = word
		case utf8.RuneCountInString(line)+1+utf8.RuneCountInString(word) > room:
			out = append(out, line)
			line = word
		default:
			line += " " + word
		}
	}
	return append(out, line)
}

// WriteWrapped writes prefix and text to w, wrapped to width. Continuation lines are indented by the
// length of prefix.
func WriteWrapped(w io.Writer, prefix, text string, width int) {
	for i, l := range wrap(text, max(width-utf8.RuneCountInString(prefix), 40)) {
		if i > 0 {
			prefix = strings.Repeat(" ", utf8.RuneCountInString(prefix))
		}
		fmt.Fprintln(w, prefix+l)
	}
}

// FormatDuration formats d compactly with at most two units, such as 350ms, 9m58s, 1h2m or 365d.
func FormatDuration(d time.Duration) string {
	switch {
	case d < 0:
		return "-" + FormatDuration(-d)
	case d == 0:
		return "0s"
	case d < time.Second:
		return d.Round(time.Millisecond).String()
	case d < 10*time.Second:
		return trimZeroUnits(d.Round(100 * time.Millisecond).String())
	case d < time.Hour:
		return trimZeroUnits(d.Round(time.Second).String())
	case d < 48*time.Hour:
		return trimZeroUnits(d.Round(time.Minute).String())
	default:
		hours := d.Round(time.Hour) / time.Hour
		return strings.Replace(fmt.Sprintf("%dd%dh", hours/24, hours%24), "d0h", "d", 1)
	}
}

// trimZeroUnits removes trailing zero units from a duration, so that 1h0m0s becomes 1h and 10m0s
// becomes 10m.
func trimZeroUnits(s string) string {
	if t, ok := strings.CutSuffix(s, "m0s"); ok {
		s = t + "m"
	}
	if t, ok := strings.CutSuffix(s, "h0m"); ok {
		s = t + "h"
	}
	return s
}

func formatProtoDuration(d *durationpb.Duration) string {
	if d == nil {
		return ""
	}
	return FormatDuration(d.AsDuration())
}

// formatTime formats t as a time of day with its zone, and adds the date if it differs from that of
// p.Now. It returns "" if t is nil.
func (p *Printer) formatTime(t *timestamppb.Timestamp) string {
	if t == nil {
		return ""
	}
	return formatTimeIn(t.AsTime(), p.Now, p.Location)
}

func formatTimeIn(t, now time.Time, loc *time.Location) string {
	if loc == nil {
		loc = time.UTC
	}
	at, now := t.In(loc), now.In(loc)
	if at.Format(time.DateOnly) == now.Format(time.DateOnly) {
		return at.Format("15:04:05 MST")
	}
	return at.Format("2006-01-02 15:04:05 MST")
}

// formatShortTime formats t to the minute for a narrow column. It adds the date and the year if
// they differ from those of p.Now, and returns "-" if t is nil.
func (p *Printer) formatShortTime(t *timestamppb.Timestamp) string {
	if t == nil {
		return "-"
	}
	loc := p.Location
	if loc == nil {
		loc = time.UTC
	}
	at := t.AsTime().In(loc)
	if at.Format(time.DateOnly) == p.Now.In(loc).Format(time.DateOnly) {
		return at.Format("15:04")
	}
	if at.Year() != p.Now.In(loc).Year() {
		return at.Format("2006-01-02 15:04")
	}
	return at.Format("01-02 15:04")
}

// formatTimeAndDistance formats t followed by its distance from p.Now, such as "12:00:00 UTC (in
// 9m)". It returns "" if t is nil.
func (p *Printer) formatTimeAndDistance(t *timestamppb.Timestamp) string {
	if t == nil {
		return ""
	}
	if d := t.AsTime().Sub(p.Now); d >= 0 {
		return fmt.Sprintf("%s (in %s)", p.formatTime(t), FormatDuration(d))
	}
	return fmt.Sprintf("%s (%s ago)", p.formatTime(t), p.formatAge(t))
}

// formatAge formats the time that has elapsed since t, or returns "-" if t is nil.
func (p *Printer) formatAge(t *timestamppb.Timestamp) string {
	if t == nil {
		return "-"
	}
	return FormatDuration(max(0, p.Now.Sub(t.AsTime())))
}

// firstAndCount returns the first value and the number of further values, such as "a +2". It
// returns "-" for an empty list.
func firstAndCount(values []string) string {
	switch len(values) {
	case 0:
		return "-"
	case 1:
		return values[0]
	default:
		return fmt.Sprintf("%s +%d", values[0], len(values)-1)
	}
}

func orDash(s string) string {
	if s == "" {
		return "-"
	}
	return s
}

// truncate shortens text to at most n runes, and ends it with an ellipsis if it was longer.
func truncate(text string, n int) string {
	r := []rune(text)
	if len(r) <= n {
		return text
	}
	return string(r[:n-1]) + "…"
}
