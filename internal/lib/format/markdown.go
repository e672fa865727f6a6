package format

import "strings"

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
