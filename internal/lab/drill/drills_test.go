package drill_test

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/tidegate/tidegate/integration/routers"
	"github.com/tidegate/tidegate/internal/cli/client"
	"github.com/tidegate/tidegate/internal/lab/drill"
	"github.com/tidegate/tidegate/internal/lab/topology"
)

// tidegateBinary returns the path of the binary under test. It builds one unless $TIDEGATE_BIN is
// set.
func tidegateBinary(t *testing.T) string {
	t.Helper()
	if given := os.Getenv("TIDEGATE_BIN"); given != "" {
		path, err := filepath.Abs(given)
		if err != nil {
			t.Fatal(err)
		}
		return path
	}
	out := filepath.Join(t.TempDir(), "tidegate")
	build := exec.Command("go", "build", "-buildvcs=false", "-o", out, "github.com/tidegate/tidegate/cmd/tidegate")
	build.Env = append(os.Environ(), "CGO_ENABLED=0")
	if text, err := build.CombinedOutput(); err != nil {
		t.Fatalf("cannot build tidegate: %v\n%s", err, text)
	}
	return out
}

// requireLab skips the test if this machine cannot create a lab, or lacks FastNetMon or BIRD. In CI
// it fails the test instead.
func requireLab(t *testing.T) {
	t.Helper()
	if err := topology.CheckRequirements(); err != nil {
		routers.Missing(t, strings.TrimPrefix(err.Error(), "cannot create a lab on this machine: it needs "))
	}
	for _, each := range []string{"fastnetmon", "bird"} {
		if _, err := exec.LookPath(each); err != nil {
			routers.Missing(t, each)
		}
	}
}

// TestScenarios runs every built-in scenario in one lab, or three of them with -short. Each must
// meet its objectives, and the statistics over all runs must meet their targets. The report is kept
// in $TIDEGATE_DRILLS, if that is set.
//
//suite:root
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

// TestLabGuideScenarioAndCommandsWork follows docs/contributing/lab.md. It writes the page's
// scenario to the file that the page names, and runs the page's shell blocks in order.
//
//suite:slow
func TestLabGuideScenarioAndCommandsWork(t *testing.T) {
	text, err := os.ReadFile("../../../docs/contributing/lab.md")
	if err != nil {
		t.Fatal(err)
	}
	block := func(kind string) []string {
		var out []string
		for _, m := range regexp.MustCompile("(?s)```"+kind+"\n(.*?)```").FindAllStringSubmatch(string(text), -1) {
			out = append(out, m[1])
		}
		return out
	}
	scenarios, commands := block("yaml scenario"), block("sh")
	if len(scenarios) != 1 || len(commands) < 2 {
		t.Fatalf("lab.md has %d scenarios and %d shell blocks, want 1 and at least 2", len(scenarios), len(commands))
	}
	where, remove, err := drill.Topology("")
	if err != nil {
		t.Fatal(err)
	}
	_, err = drill.Read("our-spring.yaml", []byte(scenarios[0]), drill.LabOf(where))
	if err := errors.Join(err, remove()); err != nil {
		t.Fatal(err)
	}
	requireLab(t)
	dir := t.TempDir()
	if err := errors.Join(os.WriteFile(filepath.Join(dir, "our-spring.yaml"), []byte(scenarios[0]), 0o600), os.Symlink(tidegateBinary(t), filepath.Join(dir, "tidegate"))); err != nil {
		t.Fatal(err)
	}
	cmd := exec.CommandContext(t.Context(), "bash", "-e", "-c", strings.Join(commands, ""))
	cmd.Dir, cmd.Env = dir, append(os.Environ(), "PATH="+dir+":"+os.Getenv("PATH"))
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Errorf("the shell blocks of lab.md failed: %v, want success\n%s", err, out)
	}
}

// TestParseTargetsRejectsInvalidPairs checks that a target mapping is a usage error if a side is
// missing or malformed, or if the sides differ in prefix length or address family.
func TestParseTargetsRejectsInvalidPairs(t *testing.T) {
	for _, bad := range []string{"203.0.113.10", "203.0.113.10=x", "203.0.113.0/24=192.0.2.0/25", "203.0.113.10=2001:db8::1"} {
		if _, err := drill.ParseTargets([]string{bad}); client.ExitCodeFor(err) != client.ExitUsage {
			t.Errorf("ParseTargets(%q) error = %v, want a usage error", bad, err)
		}
	}
}
