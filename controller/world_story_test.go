package controller

import (
	"crypto/sha256"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/reason"
)

// The stories that are kept: of so many worlds, from their beginning on.
const (
	storyWorlds = 60
	storySteps  = 2500
)

// A changed hash does not say what changed, so the beginnings of some stories are also kept as text. These seeds have the most
// kinds of answer early on.
var readableSeeds = []int{2, 11, 12, 31, 38}

// readableLines is about what a reviewer reads of a diff.
const readableLines = 150

const howToRenewStories = `The engine's decisions have changed. If testdata/stories does not show how, write the stories of both versions and compare them:

    go test ./controller -run '^TestPropertyStories$' -args -world.stories=DIRECTORY

If the change fixes a bug, update the golden files and name the bug in the commit message:

    go test ./controller -run '^TestPropertyStories$' -args -update`

// TestPropertyStories: the same signals and orders have the same outcome as before. A story has the codes of all answers, and
// the mitigations and routes with their times; the words of an answer may change.
func TestPropertyStories(t *testing.T) {
	var stories [storyWorlds]string
	t.Run("worlds", func(t *testing.T) {
		for i := range stories {
			t.Run(fmt.Sprint("seed ", i+1), func(t *testing.T) {
				t.Parallel()
				w, err := live(uint64(i+1), storySteps, faults{})
				if err != nil {
					t.Fatal(err)
				}
				stories[i] = strings.Join(w.facts, "\n") + "\n"
			})
		}
	})
	var got strings.Builder
	for i, s := range stories {
		fmt.Fprintf(&got, "seed %d: %d lines, %.8x\n", i+1, strings.Count(s, "\n"), sha256.Sum256([]byte(s)))
		if dir := flagged[string](flagStories); dir != "" {
			if err := os.WriteFile(filepath.Join(dir, storyFile(i+1)), []byte(s), 0o600); err != nil {
				t.Fatal(err)
			}
		}
	}
	checkStory(t, "stories.txt", got.String())
	for _, seed := range readableSeeds {
		lines := strings.SplitAfter(stories[seed-1], "\n")
		beginning := strings.Join(lines[:min(len(lines), readableLines)], "")
		checkStory(t, filepath.Join("stories", storyFile(seed)), beginning)
	}
}

func storyFile(seed int) string { return fmt.Sprintf("seed-%02d.txt", seed) }

// checkStory compares a text with a file in testdata, which -update writes first.
func checkStory(t *testing.T, name, got string) {
	t.Helper()
	golden := filepath.Join("testdata", name)
	if *update {
		if err := os.WriteFile(golden, []byte(got), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	want, err := os.ReadFile(golden)
	if err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff(strings.Split(string(want), "\n"), strings.Split(got, "\n")); diff != "" {
		t.Errorf("%s: the simulations differ from the golden file (-want +got):\n%s\n%s", golden, diff, howToRenewStories)
	}
}

func (w *world) fact(format string, args ...any) {
	w.facts = append(w.facts, fmt.Sprintf("%10s ", w.now.Truncate(time.Millisecond))+fmt.Sprintf(format, args...))
}

// tellAnswer notes what somebody was answered. Repetitions change nothing and are most of all answers.
func (w *world) tellAnswer(who string, v policy.Verdict) {
	if v.Reason.Code != reason.Repetition {
		w.fact("%s: %s M%d", who, v.Reason.Code, v.Mitigation)
	}
}

// tellEntry notes what the last entry changed.
func (w *world) tellEntry() {
	s := w.newest()
	for m := range s.Mitigations() {
		if m.Changed == s.Index() {
			w.fact("M%d phase %d step %d until %s %s", m.ID, m.Phase, m.Step, m.Expires.Format(time.RFC3339Nano), m.End)
		}
	}
	for _, r := range s.Routes() {
		switch {
		case r.Changed != s.Index():
		case r.Kind == wanted.RTBH:
			w.fact("blackhole %s", r.Rule.Match)
		default:
			w.fact("rule %s", r.Rule)
		}
	}
}
