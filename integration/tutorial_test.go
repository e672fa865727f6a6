package integration_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/tidegate/tidegate/integration/routers"
)

// tutorialTimeout bounds the whole tutorial.
const tutorialTimeout = 90 * time.Second

// retryWrapper is a script that is installed as tidegate in PATH. It retries a command on exit code
// 5 (unavailable), because a command waits only 5 s for a leader, and an election may take longer
// on a busy machine.
const retryWrapper = `#!/bin/sh
[ "$1" = serve ] && exec '%[1]s' "$@"
for i in 1 2 3; do
  '%[1]s' "$@"; code=$?
  [ $code = 5 ] || break
done
exit $code
`

// TestTutorialCommandsPrintShownOutput runs every "sh" block of docs/contributing/tutorial.md
// verbatim, in order and in one shell. It compares the output of each with the "text" block that
// follows, using matchesShownOutput.
func TestTutorialCommandsPrintShownOutput(t *testing.T) {
	t.Parallel()
	routers.Require(t)
	blocks := readBlocks(t, "contributing/tutorial.md")
	if len(blocks) < 10 {
		t.Fatalf("the tutorial has %d sh blocks, want at least 10", len(blocks))
	}
	l := newLab(t, func() (*routers.Lab, error) { return routers.New(routers.Config{}) })
	path := filepath.Join(l.Dir(), "bin")
	if err := errors.Join(os.Mkdir(path, 0o700), os.WriteFile(filepath.Join(path, "tidegate"), fmt.Appendf(nil, retryWrapper, binary), 0o700)); err != nil {
		t.Fatal(err)
	}
	script := "set -e\n"
	for i, b := range blocks {
		script += fmt.Sprintf("echo %q\n%s", blockMarker(i), b.commands)
	}
	file := writeFile(t, l, "tutorial.sh", script+fmt.Sprintf("echo %q\n", blockMarker(len(blocks))))
	ctx, cancel := context.WithTimeoutCause(context.Background(), tutorialTimeout, errors.New("the tutorial takes too long"))
	defer cancel()
	r, err := l.Run(ctx, []string{"PATH=" + path + ":" + os.Getenv("PATH")}, "bash", "-c", "exec 2>&1; . "+file)
	if err != nil {
		t.Errorf("running the tutorial: %v", err)
	}
	rest := r.Stdout
	for i, b := range blocks {
		_, after, began := strings.Cut(rest, blockMarker(i)+"\n")
		got, _, ended := strings.Cut(after, blockMarker(i+1)+"\n")
		if !began || !ended {
			t.Fatalf("line %d: the block did not finish (exit code %d):\n%s\nprinted:\n%s", b.line, r.Code, b.commands, after)
		}
		rest = after
		if b.shown != "" && !matchesShownOutput(b.shown, got) {
			t.Errorf("line %d:\n%s\nprinted:\n%s\nthe tutorial shows:\n%s", b.line, b.commands, got, b.shown)
		}
	}
}

// blockMarker returns the line that is printed before block i.
func blockMarker(i int) string { return fmt.Sprintf("--- block %d ---", i) }

// block is a code block of commands in the manual, with the output that the manual shows for it.
type block struct {
	line            int
	commands, shown string
}

// readBlocks returns the "sh" blocks of a page in the docs directory, each with the "text" block
// that follows it.
func readBlocks(t *testing.T, page string) []block {
	t.Helper()
	text, err := os.ReadFile(filepath.Join("..", "docs", page))
	if err != nil {
		t.Fatal(err)
	}
	var out []block
	var into *string
	line := 0
	for l := range strings.Lines(string(text)) {
		line++
		switch {
		case into != nil && l == "```\n":
			into = nil
		case into != nil:
			*into += l
		case l == "```sh\n":
			out = append(out, block{line: line})
			into = &out[len(out)-1].commands
		case l == "```text\n":
			if len(out) == 0 || out[len(out)-1].shown != "" {
				t.Fatalf("line %d: text block without a preceding sh block", line)
			}
			into = &out[len(out)-1].shown
		}
	}
	return out
}

// matchesShownOutput reports whether the output got matches the output shown in the manual line by
// line, ignoring trailing spaces. In the shown output, … matches any text within a line, or any
// number of lines if it is on a line of its own.
func matchesShownOutput(shown, got string) bool {
	pattern := "^"
	for l := range strings.Lines(shown) {
		l = strings.TrimRight(l, " \n")
		if l == "…" {
			pattern += `(?:.*\n)*?`
			continue
		}
		pattern += strings.ReplaceAll(regexp.QuoteMeta(l), "…", ".*") + ` *\n`
	}
	return regexp.MustCompile(pattern + "$").MatchString(got)
}

// TestShownOutputMatchesWithWildcards checks matchesShownOutput, in particular its … wildcard.
func TestShownOutputMatchesWithWildcards(t *testing.T) {
	for _, tt := range []struct {
		name, shown, got string
		want             bool
	}{
		{"equal lines", "a\nb\n", "a\nb\n", true},
		{"different line", "a\nb\n", "a\nc\n", false},
		{"extra line", "a\n", "a\nb\n", false},
		{"missing line", "a\nb\n", "a\n", false},
		{"wildcard within a line", "in … days\n", "in 3 days\n", true},
		{"different text after the wildcard", "in … days\n", "in 3 nights\n", false},
		{"wildcard within a line matches no line break", "in … days\n", "in 3\n days\n", false},
		{"wildcard line matches several lines", "a\n…\nd\n", "a\nb\nc\nd\n", true},
		{"wildcard line matches zero lines", "a\n…\nd\n", "a\nd\n", true},
		{"missing line after the wildcard line", "a\n…\nd\n", "a\nb\nc\n", false},
		{"dot is literal", "a.c\n", "abc\n", false},
	} {
		t.Run(tt.name, func(t *testing.T) {
			if got := matchesShownOutput(tt.shown, tt.got); got != tt.want {
				t.Errorf("matchesShownOutput(%q, %q) = %v, want %v", tt.shown, tt.got, got, tt.want)
			}
		})
	}
}
