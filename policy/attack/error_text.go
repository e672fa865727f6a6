// This file must keep recognising the "; " that separates the problem from the advice in an error
// of package flowspec. The type of that error is unexported, so only its text is available here.
// TestRedirectIPProblemOmitsAdvice fails if the separator changes.

package attack

import "strings"

// withoutAdvice returns the text of an error from package flowspec without the advice at its end.
func withoutAdvice(err error) string {
	problem, _, _ := strings.Cut(err.Error(), "; ")
	return problem
}
