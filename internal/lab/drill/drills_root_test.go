//go:build root

package drill_test

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/tidegate/tidegate/internal/lab/drill"
)

// TestScenarios runs every built-in scenario in one lab, or three of them with -short. Each must
// meet its objectives, and the statistics over all runs must meet their targets. The report is kept
// in $TIDEGATE_DRILLS, if that is set.
func TestScenarios(t *testing.T) {
	requireLab(t)
	where, remove, err := drill.Topology("")
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = remove() }()
	names := []string{"all"}
	if testing.Short() {
		// TestDrillRunsInContainers covers an attack on a link.
		names = []string{"leader-killed", "fastnetmon-dns", "router-ignores-rule"}
	}
	all, err := drill.Find(names, drill.LabOf(where))
	if err != nil {
		t.Fatal(err)
	}
	store := drill.Store{Dir: t.TempDir()}
	if kept := os.Getenv("TIDEGATE_DRILLS"); kept != "" {
		store.Dir = kept
	}
	s := drill.Session{
		Config: drill.Config{Binary: tidegateBinary(t), Version: "under test"}, Store: store, Scenarios: all, Screen: &drill.Screen{W: t.Output()},
	}
	r, page, err := s.Run(t.Context(), where)
	if err != nil {
		t.Fatal(err)
	}
	for _, run := range r.Runs {
		t.Run(run.Record.Scenario, func(t *testing.T) {
			if run.Record.Broken != "" {
				t.Errorf("the run was aborted: %s; want it to complete", run.Record.Broken)
			}
			for _, o := range run.Result.Outcomes {
				if !o.Met {
					t.Errorf("objective %q is not met: got %s", o.Text, o.Got)
				}
			}
		})
	}
	var figures strings.Builder
	for _, f := range r.Figures() {
		t.Run(f.Name, func(t *testing.T) {
			if !f.Met {
				t.Errorf("the statistic is %s, which misses its target %s", f.Got, f.Target)
			}
		})
		fmt.Fprintf(&figures, "%s: %s", f.Name, f.Got)
		if f.Target != "" {
			fmt.Fprintf(&figures, " (target: %s)", f.Target)
		}
		fmt.Fprintln(&figures)
	}
	t.Logf("%s\n%s", page, figures.String())
	if err := os.WriteFile(filepath.Join(store.Dir, "figures.txt"), []byte(figures.String()), 0o600); err != nil {
		t.Error(err)
	}
}
