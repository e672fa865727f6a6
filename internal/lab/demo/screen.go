package demo

import (
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/tidegate/tidegate/internal/cli/output"
)

// screen prints the demo's output: chapter headings, facts with the elapsed time, and checks with
// their results.
type screen struct {
	w      io.Writer
	colour bool
	width  int
	start  time.Time

	chapters, passedChecks int
}

func (s *screen) colourize(code, text string) string {
	if !s.colour {
		return text
	}
	return "\x1b[" + code + "m" + text + "\x1b[0m"
}

// printHeading prints the numbered heading of the next chapter.
func (s *screen) printHeading(format string, args ...any) {
	s.chapters++
	fmt.Fprintf(s.w, "\n%s\n", s.colourize("1", fmt.Sprintf("%d. %s", s.chapters, fmt.Sprintf(format, args...))))
}

// elapsed returns the formatted time since the start of the demo.
func (s *screen) elapsed() string { return fmt.Sprintf("%7.3fs", time.Since(s.start).Seconds()) }

// printFact prints a message, prefixed with the time since the start of the demo.
func (s *screen) printFact(format string, args ...any) {
	s.printWrapped(s.colourize("2", s.elapsed())+"       ", 15, fmt.Sprintf(format, args...))
}

// printDetail prints an indented line that belongs to the previous message.
func (s *screen) printDetail(format string, args ...any) {
	s.printWrapped(strings.Repeat(" ", 15)+"   ", 18, fmt.Sprintf(format, args...))
}

// printRow prints a table row without wrapping it.
func (s *screen) printRow(format string, args ...any) {
	fmt.Fprintln(s.w, strings.Repeat(" ", min(max(s.width-70, 0), 18))+fmt.Sprintf(format, args...))
}

// check prints a message marked "ok" or "FAIL". If the argument ok is false, it also returns the
// message as an *expectationError.
func (s *screen) check(ok bool, format string, args ...any) error {
	text := fmt.Sprintf(format, args...)
	if !ok {
		s.printWrapped(s.colourize("2", s.elapsed())+" "+s.colourize("31;1", "FAIL")+"  ", 15, text)
		return &expectationError{text: text}
	}
	s.passedChecks++
	s.printWrapped(s.colourize("2", s.elapsed())+" "+s.colourize("32", "ok")+"    ", 15, text)
	return nil
}

// printWrapped prints text after a prefix and wraps it to the screen width. indent is the visible
// width of the prefix, and further lines are indented by it.
func (s *screen) printWrapped(prefix string, indent int, text string) {
	var b strings.Builder
	output.WriteWrapped(&b, "", text, max(s.width-indent, 40))
	for i, l := range strings.Split(strings.TrimRight(b.String(), "\n"), "\n") {
		if i > 0 {
			prefix = strings.Repeat(" ", indent)
		}
		fmt.Fprintln(s.w, prefix+l)
	}
}

// expectationError is the error for a failed check of the demo.
type expectationError struct{ text string }

func (e *expectationError) Error() string { return "check failed: " + e.text }

// formatMillis formats a duration in milliseconds, with one decimal place below 100 ms.
func formatMillis(d time.Duration) string {
	if d < 100*time.Millisecond {
		return fmt.Sprintf("%.1f ms", float64(d)/float64(time.Millisecond))
	}
	return fmt.Sprintf("%.0f ms", float64(d)/float64(time.Millisecond))
}
