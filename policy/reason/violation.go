package reason

import (
	"fmt"
	"strings"
)

// Violation describes one error in a document or a request: its location, the problem and a
// suggested fix.
type Violation struct {
	// Document identifies the document, such as "Customer/uni-a". It is empty for a request that is
	// not a document.
	Document string
	// Field is the field's path in YAML notation, such as "links[3].prefix". It is empty if the
	// violation concerns the whole document or request.
	Field   string
	Problem string // such as "203.0.113.1/30 has host bits"
	Fix     string // such as "write 203.0.113.0/30"
}

// String formats the violation as "DOCUMENT: FIELD: PROBLEM; FIX", and omits the empty parts.
func (v Violation) String() string {
	var b strings.Builder
	for _, s := range []string{v.Document, v.Field} {
		if s != "" {
			b.WriteString(s + ": ")
		}
	}
	b.WriteString(v.Problem)
	if v.Fix != "" {
		b.WriteString("; " + v.Fix)
	}
	return b.String()
}

// Sentence summarizes list as the first violation in full, followed by the number of further
// violations.
func Sentence(list []Violation) string {
	if len(list) == 0 {
		return "the request is malformed"
	}
	text := list[0].String()
	if n := len(list) - 1; n > 0 {
		text += fmt.Sprintf(" (and %d more)", n)
	}
	return text
}
