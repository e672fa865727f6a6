package display

import "strings"

// SpreadsheetCell collapses text into one line, and prefixes an apostrophe if a spreadsheet would
// interpret the text as a formula.
func SpreadsheetCell(text string) string {
	text = strings.Join(strings.Fields(text), " ")
	if text != "" && strings.ContainsRune("=+-@", rune(text[0])) {
		return "'" + text
	}
	return text
}

// EscapeMarkdown escapes the characters that are special in Markdown or in embedded HTML, and replaces
// control characters with spaces.
func EscapeMarkdown(s string) string {
	var b strings.Builder
	for _, c := range s {
		switch {
		case strings.ContainsRune("\\`*_{}[]<>|#&~", c):
			b.WriteRune('\\')
			b.WriteRune(c)
		case c < ' ':
			b.WriteRune(' ')
		default:
			b.WriteRune(c)
		}
	}
	return b.String()
}
