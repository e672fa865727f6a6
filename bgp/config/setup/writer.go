package setup

import (
	"regexp"
	"slices"
	"strings"
)

// A writer turns the output of a template into a router's configuration, and collects the steps
// that the operator must complete by hand.
//
// It drops blank lines and leading tabs, so a template shows its own structure with tabs and the
// router's indentation with spaces. A line is configuration unless it has one of these forms:
//
//	# TEXT        a comment on the next line, which appears only the first time
//	## TEXT       a comment that appears every time
//	@break        a blank line, which keeps the comments above it apart from the next line
//	@todo TEXT    a step for the operator
//	@once LINE    configuration that appears only the first time
//	@review LINE  configuration that is commented out, because the operator must review it first
//	@review       the same for all lines up to @end
type writer struct {
	commentPrefix string // "#" or "!", depending on the format
	out           strings.Builder
	todos         []string

	partial   string          // the beginning of the next line
	comments  []string        // written above the next line
	seen      map[string]bool // comments and @once lines
	reviewing bool            // between @review and @end
}

// Write implements io.Writer. It handles each line as soon as it is complete, so that the steps of
// a template and those of its placeholders stay in order.
func (w *writer) Write(p []byte) (int, error) {
	lines := strings.Split(w.partial+string(p), "\n")
	w.partial = lines[len(lines)-1]
	for _, line := range lines[:len(lines)-1] {
		if strings.TrimSpace(line) != "" {
			w.handleLine(strings.TrimLeft(line, "\t"))
		}
	}
	return len(p), nil
}

func (w *writer) handleLine(line string) {
	switch word, text, _ := strings.Cut(line, " "); {
	case w.seen[line]:
	case word == "#":
		w.seen[line] = true
		w.comments = append(w.comments, text)
	case word == "##":
		w.comments = append(w.comments, text)
	case word == "@break":
		w.flushComments("")
		w.out.WriteString("\n")
	case word == "@todo":
		w.addTodo(text)
	case word == "@once":
		w.seen[line] = true
		w.writeLine(text, w.reviewing)
	case line == "@review", line == "@end":
		w.reviewing = line == "@review"
	case word == "@review":
		w.writeLine(text, true)
	default:
		w.writeLine(line, w.reviewing)
	}
}

// writeLine writes a line of configuration, preceded by the pending comments at the same
// indentation.
func (w *writer) writeLine(line string, commentedOut bool) {
	if commentedOut {
		line = w.commentPrefix + " " + line
	}
	w.flushComments(line[:len(line)-len(strings.TrimLeft(line, " "))])
	w.out.WriteString(line + "\n")
}

// commentWidth is the column at which comments are wrapped.
const commentWidth = 110

// commentToken matches the units between which a comment may be wrapped: words, and quoted
// commands, which stay on one line so that they can be pasted.
var commentToken = regexp.MustCompile("(?:`[^`]*`|\"[^\"]*\"|\\S)+")

// flushComments writes the pending comments with the given indentation, wrapped at commentWidth.
func (w *writer) flushComments(indent string) {
	for _, text := range w.comments {
		line := indent + w.commentPrefix
		for _, word := range commentToken.FindAllString(text, -1) {
			if len(line)+1+len(word) > commentWidth {
				w.out.WriteString(line + "\n")
				line = indent + w.commentPrefix + "  "
			}
			line += " " + word
		}
		w.out.WriteString(line + "\n")
	}
	w.comments = nil
}

// addTodo records a step that the operator must complete by hand. It ignores duplicates.
func (w *writer) addTodo(text string) {
	if !slices.Contains(w.todos, text) {
		w.todos = append(w.todos, text)
	}
}

// finish ends the configuration with the list of steps, and returns it.
func (w *writer) finish() string {
	if len(w.todos) > 0 {
		w.comments = append(w.comments, "", "TO DO BY HAND:")
	}
	for _, todo := range w.todos {
		w.comments = append(w.comments, "- "+todo)
	}
	w.flushComments("")
	return w.out.String()
}
