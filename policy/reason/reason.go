// Package reason defines the explanations that accompany decisions and validation errors. A Reason
// pairs a stable Code with a sentence for operators, and a Violation describes one invalid field
// and its fix. The package also has helpers that format lists and durations for such sentences.
//
// policy/decide, policy/inventory and the controller produce these values. The API and the CLI
// present them.
package reason

import (
	"fmt"
	"strings"
)

// MaxListed is the maximum number of items that List prints.
const MaxListed = 8

// List formats up to MaxListed items with the function text, separated by commas, and appends the
// number of omitted items. It returns "none" for an empty list.
func List[T any](items []T, text func(T) string) string {
	if len(items) == 1 {
		return text(items[0])
	}
	var b strings.Builder
	for i, v := range items {
		if i == MaxListed {
			fmt.Fprintf(&b, " and %d more", len(items)-i)
			break
		}
		if i > 0 {
			b.WriteString(", ")
		}
		b.WriteString(text(v))
	}
	if len(items) == 0 {
		return "none"
	}
	return b.String()
}

// Code is the stable, machine-readable part of a Reason, in lower_snake_case. New codes may be
// added, but a code is never reused.
type Code string

// Textf returns a Reason with the code c and a text formatted as by fmt.Sprintf.
func (c Code) Textf(format string, args ...any) Reason {
	return Reason{c, fmt.Sprintf(format, args...)}
}

// Reason explains a decision with a stable code and a sentence that an on-call network engineer can
// understand quickly.
type Reason struct {
	Code Code
	Text string
}
