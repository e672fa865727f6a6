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

// tone is how a cell looks on a terminal.
type tone string

const (
	normal tone = ""
	bold   tone = "1"
	dim    tone = "2"
	red    tone = "31"
	green  tone = "32"
	yellow tone = "33"
)

// cell is a piece of text and how it looks.
type cell struct {
	text string
	tone tone
}

func plainCells(texts ...string) []cell {
	out := make([]cell, len(texts))
	for i, t := range texts {
		out[i] = cell{text: t}
	}
	return out
}

func (p *Printer) paint(c cell) string {
	if !p.Colour || c.tone == normal || c.text == "" {
		return c.text
	}
	return "\x1b[" + string(c.tone) + "m" + c.text + "\x1b[0m"
}

// table is rows under a heading. Columns are two spaces apart, the last one is not padded.
type table struct {
	head  []string
	rows  [][]cell
	empty string // printed instead of a heading over nothing

	// These name columns by their heading. Printer.Wide prints all columns in full.
	wide     []string // omitted
	optional []string // omitted in this order while the table does not fit
	elastic  []string // truncated in this order while the table does not fit

	shown  []int // indexes of the columns that are printed
	widths []int // untruncated, of what is printed already; nil: nothing is
}

func (t *table) add(cells ...cell) { t.rows = append(t.rows, cells) }

func (p *Printer) table(t *table) {
	p.rows(t)
	if t.widths == nil {
		fmt.Fprintln(p.W, t.empty)
	}
}

// rows prints the rows that were added since the last call, the first ones under the heading. A column that needs more room than before gets
// wider from there on.
func (p *Printer) rows(t *table) {
	rows := t.rows
	if t.rows = nil; len(rows) == 0 {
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
	widths := p.fit(t)
	for _, r := range rows {
		var b strings.Builder
		for _, i := range t.shown {
			c := cell{cut(r[i].text, widths[i]), r[i].tone}
			b.WriteString(p.paint(c) + strings.Repeat(" ", widths[i]-utf8.RuneCountInString(c.text)+gap))
		}
		fmt.Fprintln(p.W, strings.TrimRight(b.String(), " "))
	}
}

const (
	gap = 2 // between columns
	// An elastic column is truncated to readable before an optional column is omitted, and never below narrowest.
	readable, narrowest = 20, 10
)

// fit returns the width of each column, and chooses the columns at the first call.
func (p *Printer) fit(t *table) []int {
	room := cmp.Or(p.Width, p.width())
	if p.Wide {
		room = math.MaxInt
	}
	if t.shown == nil {
		for i, h := range t.head {
			if p.Wide || !slices.Contains(t.wide, h) {
				t.shown = append(t.shown, i)
			}
		}
		for _, h := range t.optional {
			if !t.shrink(slices.Clone(t.widths), room, readable) {
				t.shown = slices.DeleteFunc(t.shown, func(i int) bool { return t.head[i] == h })
			}
		}
	}
	widths := slices.Clone(t.widths)
	if !t.shrink(widths, room, readable) {
		t.shrink(widths, room, narrowest)
	}
	return widths
}

// shrink narrows elastic columns, to floor at most, and reports whether the table then fits.
func (t *table) shrink(widths []int, room, floor int) bool {
	total := -gap
	for _, i := range t.shown {
		total += widths[i] + gap
	}
	for _, h := range t.elastic {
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

// label is the width of the left column of a card.
const label = 13

// line prints "name   value" of a card, wrapped; an empty value is left out.
func (p *Printer) line(name string, value string) { p.toned(name, cell{text: value}) }

func (p *Printer) toned(name string, c cell) {
	if c.text == "" {
		return
	}
	room := p.width() - label
	for i, part := range wrap(p.local(c.text), room) {
		if i > 0 {
			name = ""
		}
		fmt.Fprintf(p.W, "%s%s%s\n", p.paint(cell{name, bold}), strings.Repeat(" ", max(1, label-len(name))), p.paint(cell{part, c.tone}))
	}
}

// lines prints one value a line under one name; at most limit of them when limit is above 0, unless p is wide.
func (p *Printer) lines(name string, values []string, limit int) {
	for i, v := range values {
		truncated := !p.Wide && limit > 0 && len(values) > limit+1
		if truncated && i == limit {
			p.line(" ", fmt.Sprintf("and %d more (-o wide prints all)", len(values)-limit))
			return
		}
		if i > 0 {
			name = " "
		}
		p.line(name, v)
	}
}

// wrap breaks text at spaces into lines of at most room columns; a longer word stays whole.
func wrap(text string, room int) []string {
	var out []string
	var line string
	for _, word := range strings.Fields(text) {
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

// Paragraph prints text wrapped to the width, later lines indented like the first one's prefix.
func Paragraph(w io.Writer, prefix, text string, width int) {
	for i, l := range wrap(text, max(width-utf8.RuneCountInString(prefix), 40)) {
		if i > 0 {
			prefix = strings.Repeat(" ", utf8.RuneCountInString(prefix))
		}
		fmt.Fprintln(w, prefix+l)
	}
}

// Short is a duration as people say it: 350ms, 9m58s, 1h2m, 365d, with at most two units.
func Short(d time.Duration) string {
	switch {
	case d < 0:
		return "-" + Short(-d)
	case d == 0:
		return "0s"
	case d < time.Second:
		return d.Round(time.Millisecond).String()
	case d < 10*time.Second:
		return trimUnits(d.Round(100 * time.Millisecond).String())
	case d < time.Hour:
		return trimUnits(d.Round(time.Second).String())
	case d < 48*time.Hour:
		return trimUnits(d.Round(time.Minute).String())
	default:
		hours := d.Round(time.Hour) / time.Hour
		return strings.Replace(fmt.Sprintf("%dd%dh", hours/24, hours%24), "d0h", "d", 1)
	}
}

// trimUnits turns 1h0m0s into 1h and 10m0s into 10m.
func trimUnits(s string) string {
	if t, ok := strings.CutSuffix(s, "m0s"); ok {
		s = t + "m"
	}
	if t, ok := strings.CutSuffix(s, "h0m"); ok {
		s = t + "h"
	}
	return s
}

func short(d *durationpb.Duration) string {
	if d == nil {
		return ""
	}
	return Short(d.AsDuration())
}

// clock is a time of day with its zone, and with the date when it is not that of Now.
func (p *Printer) clock(t *timestamppb.Timestamp) string {
	if t == nil {
		return ""
	}
	return clock(t.AsTime(), p.Now, p.Location)
}

func clock(t, now time.Time, loc *time.Location) string {
	if loc == nil {
		loc = time.UTC
	}
	at, now := t.In(loc), now.In(loc)
	if at.Format(time.DateOnly) == now.Format(time.DateOnly) {
		return at.Format("15:04:05 MST")
	}
	return at.Format("2006-01-02 15:04:05 MST")
}

// minute is a time for a narrow column, with the day if that is not today.
func (p *Printer) minute(t *timestamppb.Timestamp) string {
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

// when is a time and how far it is away.
func (p *Printer) when(t *timestamppb.Timestamp) string {
	if t == nil {
		return ""
	}
	if d := t.AsTime().Sub(p.Now); d >= 0 {
		return fmt.Sprintf("%s (in %s)", p.clock(t), Short(d))
	}
	return fmt.Sprintf("%s (%s ago)", p.clock(t), p.ago(t))
}

// ago is how long ago t was.
func (p *Printer) ago(t *timestamppb.Timestamp) string {
	if t == nil {
		return "-"
	}
	return Short(max(0, p.Now.Sub(t.AsTime())))
}

// first is the first of values and how many more there are.
func first(values []string) string {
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

// cut shortens text to at most n columns.
func cut(text string, n int) string {
	r := []rune(text)
	if len(r) <= n {
		return text
	}
	return string(r[:n-1]) + "…"
}
