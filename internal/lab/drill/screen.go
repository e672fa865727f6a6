package drill

import (
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"sync"

	"github.com/tidegate/tidegate/internal/cli/output"
)

// Screen prints the progress of a drill. A pipe or file receives only complete lines, such as
// events. A terminal also gets a progress line at the bottom, which shows the current packet rates.
type Screen struct {
	W        io.Writer
	Width    int
	Terminal bool

	// mu guards progressShown and serializes the output.
	mu            sync.Mutex
	progressShown bool // true if the terminal currently ends with the progress line
}

// printScenarioStart prints the heading of a scenario, with its position in the session and a note
// on how it is run.
func (s *Screen) printScenarioStart(n, of int, x *Scenario, how string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.clearProgress()
	fmt.Fprintf(s.W, "\n%s (%d of %d; %s)\n", s.colourize("1", x.Name+": "+x.Title), n, of, how)
}

// PrintLine prints a formatted line, after it has erased the progress line.
func (s *Screen) PrintLine(format string, args ...any) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.clearProgress()
	fmt.Fprintf(s.W, format+"\n", args...)
}

// printEvent prints an event with its time, wrapped to the screen's width.
func (s *Screen) printEvent(e Event) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.clearProgress()
	who := e.Who
	if e.Played {
		who += ", played by the drill"
	}
	colour := map[Kind]string{FaultInjected: "35", FaultRepaired: "35", Called: "33", ApprovalRequested: "33", Acted: "33", Decided: "32", Installed: "32", Noted: "2", RulesReceived: "2"}[e.Kind]
	prefix := fmt.Sprintf("%8.3fs  ", float64(e.At)/1e9)
	var b strings.Builder
	output.WriteWrapped(&b, "", who+": "+e.Text, max(s.Width-len(prefix), 40))
	for i, l := range strings.Split(strings.TrimRight(b.String(), "\n"), "\n") {
		if i > 0 {
			prefix = strings.Repeat(" ", len(prefix))
		}
		fmt.Fprintln(s.W, prefix+s.colourize(colour, l))
	}
}

// printProgress redraws the progress line if the output is a terminal.
func (s *Screen) printProgress(l Progress) {
	if !s.Terminal {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.clearProgress()
	parts := []string{fmt.Sprintf("%8.1fs of %.0fs", float64(l.At)/1e9, float64(l.Lasts)/1e9)}
	for _, side := range l.Sides {
		parts = append(parts, fmt.Sprintf("%s %d/s sent, %d arrive", side.Side, side.Sent, side.Arrived))
	}
	text := strings.Join(parts, "   ")
	fmt.Fprint(s.W, text[:min(len(text), max(s.Width-1, 20))])
	s.progressShown = true
}

// printResult prints the score of a run and the objectives that it missed.
func (s *Screen) printResult(r Run) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.clearProgress()
	result := s.colourize("32;1", "passed")
	if !r.Result.Passed {
		result = s.colourize("31;1", "FAILED")
	}
	measured := ""
	if len(r.Record.Traffic) > 0 {
		measured = fmt.Sprintf("; first packet to effect %s, link loss %s", formatOptionalOffset(r.Slowest()), r.LinkLoss())
	}
	fmt.Fprintf(s.W, "  %s, score %d%s\n", result, r.Result.Score, measured)
	for _, o := range r.Result.Outcomes {
		if !o.Met {
			fmt.Fprintf(s.W, "    %s %s: %s\n", s.colourize("31", "missed"), o.Text, o.Got)
		}
	}
	if r.Record.Broken != "" {
		fmt.Fprintf(s.W, "    %s %s\n", s.colourize("31", "run aborted:"), r.Record.Broken)
	}
}

// PrintSummary prints the results for third-party routers, the pass counts and the statistics over
// all runs.
func (s *Screen) PrintSummary(r *Report) {
	s.PrintLine("")
	evidence := r.Evidence()
	for _, router := range slices.Sorted(maps.Keys(evidence)) {
		e := evidence[router]
		last := e.Steps[len(e.Steps)-1]
		s.PrintLine("%s (%s): %s %s: %s", router, e.Software, last.Name, last.Result, last.Seen)
		s.PrintLine("Record for profile %s: %s.profile.json, next to the report", e.Profile, router)
	}
	for _, x := range r.Steadiness() {
		s.PrintLine("%-24s passed %d of %d", x.Scenario, x.Passed, x.Runs)
	}
	for _, f := range r.Figures() {
		text := fmt.Sprintf("%s: %s", f.Name, f.Got)
		if f.Target != "" {
			text += " (target: " + f.Target
			if !f.Met {
				text += ", " + s.colourize("31;1", "missed")
			}
			text += ")"
		}
		s.PrintLine("%s", text)
	}
}

func (s *Screen) clearProgress() {
	if s.progressShown {
		fmt.Fprint(s.W, "\r\x1b[K")
		s.progressShown = false
	}
}

// colourize wraps text in the ANSI SGR code if the output is a terminal.
func (s *Screen) colourize(code, text string) string {
	if !s.Terminal || code == "" {
		return text
	}
	return "\x1b[" + code + "m" + text + "\x1b[0m"
}
