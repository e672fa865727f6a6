// This file must keep recognising "IP prefix" in the errors of spelling.Prefix. That package has no
// parser for single addresses, and its Error type has no field for the kind of problem, so only the
// text identifies the problem. TestParseErrorsBecomeReadableViolations fails if that text is
// reworded.

package convert

import (
	"strings"

	"github.com/tidegate/tidegate/internal/config/spelling"
)

// addressProblem adapts an error from spelling.Prefix to a field that takes a single address.
func addressProblem(err *spelling.Error) string {
	return strings.Replace(err.Problem, "IP prefix", "IP address", 1)
}
