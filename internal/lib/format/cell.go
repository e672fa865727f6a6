package format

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
