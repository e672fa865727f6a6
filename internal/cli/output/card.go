package output

import (
	"slices"
	"strings"
	"unicode/utf8"
)

// maxCardLines is the height of a card without -o wide. It leaves room for the prompt and the
// previous command in a terminal of 24 lines.
const maxCardLines = 15

// card collects the labelled values that describe an attack or an incident, so that they can be
// shortened to fit one screen.
type card struct {
	p      *Printer
	fields []*cardField
}

// cardField is a label with its wrapped lines.
type cardField struct {
	label string
	style cellStyle
	lines []string
	// essential is true if the field must not be shortened.
	essential bool
	// command is printed below the lines. It is never wrapped, so that it can be copied.
	command string
}

// add appends a field in which each text starts a new line. A field without text is not printed.
func (c *card) add(label string, texts ...string) *cardField {
	f := &cardField{label: label}
	for _, text := range texts {
		if text != "" {
			f.lines = append(f.lines, wrap(c.p.localizeTimes(oneLine(text)), c.p.width()-labelWidth)...)
		}
	}
	c.fields = append(c.fields, f)
	return f
}

// addNextAction appends the advice for the next action, with its command on a line of its own.
func (c *card) addNextAction(text, command string) {
	c.add("Next", text).command = oneLine(command)
}

// height returns the number of terminal lines that the card occupies.
func (c *card) height() int {
	width := c.p.width()
	n := 0
	for _, f := range c.fields {
		n += len(f.lines) + (utf8.RuneCountInString(f.command)+width-1)/width
	}
	return n
}

// shorten removes the last line of the longest field, and reports whether there was one to remove.
// Every field keeps its first line. Of equally long fields, the last is the least important.
func (c *card) shorten() bool {
	longest := &cardField{}
	for _, f := range slices.Backward(c.fields) {
		if !f.essential && len(f.lines) > len(longest.lines) {
			longest = f
		}
	}
	last := len(longest.lines) - 2
	if last < 0 {
		return false
	}
	longest.lines = append(longest.lines[:last], truncate(longest.lines[last]+" …", c.p.width()-labelWidth))
	return true
}

// print prints the card. Without -o wide, it first shortens the card to maxCardLines.
func (c *card) print() {
	p := c.p
	for !p.Wide && c.height() > maxCardLines {
		if !c.shorten() {
			break
		}
	}
	for _, f := range c.fields {
		p.printLabelledLines(f.label, f.style, f.lines)
		if f.command != "" {
			indent := min(labelWidth, max(0, p.width()-utf8.RuneCountInString(f.command)))
			p.Sentence("%s%s", strings.Repeat(" ", indent), f.command)
		}
	}
}
