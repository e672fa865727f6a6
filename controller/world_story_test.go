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
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
)

// A story is the record of one simulation's decisions. The golden file covers the first storySteps
// steps of the seeds 1 to storyWorlds.
const (
	storyWorlds = 60
	storySteps  = 2500
)

// readableSeeds are the seeds whose first story lines are also stored as text, because a changed
// hash does not show what changed. These seeds produce the most kinds of verdict early on.
var readableSeeds = []int{2, 11, 12, 31, 38}

// readableLines is the number of story lines stored as text, about as many as a reviewer reads in a
// diff.
const readableLines = 150

const howToRenewStories = `The engine's decisions have changed. If testdata/stories does not show how, write the stories of both versions and compare them:

    go test ./controller -run '^TestPropertyStories$' -args -world.stories=DIRECTORY

If the change fixes a bug, update the golden files and name the bug in the commit message:

    go test ./controller -run '^TestPropertyStories$' -args -update`

// TestPropertyStories checks that 60 simulations produce the same decisions as recorded in
// testdata. A story contains the reason codes of the verdicts, and the mitigations and routes with
// their times. It omits the verdicts' texts, which may change.
func TestPropertyStories(t *testing.T) {
	var stories [storyWorlds]string
	t.Run("worlds", func(t *testing.T) {
		for i := range stories {
			t.Run(fmt.Sprint("seed ", i+1), func(t *testing.T) {
				t.Parallel()
				w, err := runWorld(uint64(i+1), storySteps, faults{})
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
		if dir := flagValue[string](flagStories); dir != "" {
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

// checkStory compares got with a file in testdata. With -update, it writes the file first.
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

// fact appends a line to the story. The format is part of the golden files.
func (w *world) fact(format string, args ...any) {
	w.facts = append(w.facts, fmt.Sprintf("%10s ", w.now.Truncate(time.Millisecond))+fmt.Sprintf(format, args...))
}

// recordVerdictFact adds a verdict to the story. It omits repetitions, which change nothing and
// make up most verdicts.
func (w *world) recordVerdictFact(who string, v record.Verdict) {
	if v.Reason.Code != reason.Repetition {
		w.fact("%s: %s M%d", who, v.Reason.Code, v.Mitigation)
	}
}

// recordEntryFacts adds the mitigations and routes that the last entry changed to the story.
func (w *world) recordEntryFacts() {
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
