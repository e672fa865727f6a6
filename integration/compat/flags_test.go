//go:build slow

package compat

import (
	"os/exec"
	"slices"
	"strings"
	"testing"
)

// completions returns the commands or flags that a program offers as shell completions of the last
// word.
func completions(t *testing.T, program string, words ...string) (names []string) {
	t.Helper()
	out, err := exec.CommandContext(t.Context(), program, append([]string{"__complete"}, words...)...).Output()
	if err != nil {
		t.Fatalf("completing %q: %v", words, err)
	}
	for line := range strings.Lines(string(out)) {
		if name, _, described := strings.Cut(line, "\t"); described && name != "help" {
			names = append(names, name)
		}
	}
	return names
}

// TestOldCommandsAndFlagsStillExist checks that every command of 3952a20a and 265e2f47 still
// exists, with all its flags.
func TestOldCommandsAndFlagsStillExist(t *testing.T) {
	now := currentBinary(t)
	for _, commit := range []string{Level6, Level7} {
		t.Run(commit, func(t *testing.T) { compareCommands(t, buildPrograms(t, commit).Tidegate, now) })
	}
}

// compareCommands fails the test for each command or flag that the old program offers and the
// current one does not.
func compareCommands(t *testing.T, old, now string) {
	t.Helper()
	all := [][]string{nil}
	for i := 0; i < len(all); i++ {
		for _, start := range []string{"", "-"} {
			words := slices.Concat(all[i], []string{start})
			got := completions(t, now, words...)
			for _, name := range completions(t, old, words...) {
				if !slices.Contains(got, name) {
					t.Errorf("completions of tidegate %s = %q, want them to include %s", strings.Join(all[i], " "), got, name)
				}
				if !strings.HasPrefix(name, "-") && !slices.Contains(all[i], name) {
					all = append(all, slices.Concat(all[i], []string{name}))
				}
			}
		}
	}
	if len(all) < 100 {
		t.Errorf("compared %d commands, want at least 100", len(all))
	}
}
