//go:build slow

package upgrade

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

// TestOldCommandsAndFlagsStillExist checks that every command of the last release still exists,
// with all its flags.
func TestOldCommandsAndFlagsStillExist(t *testing.T) {
	old := releasePrograms(t).Tidegate
	now := currentBinary(t)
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
