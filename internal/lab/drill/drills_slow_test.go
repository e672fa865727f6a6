//go:build slow

package drill_test

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/tidegate/tidegate/internal/lab/drill"
)

// TestLabGuideScenarioAndCommandsWork follows docs/contributing/lab.md. It writes the page's
// scenario to the file that the page names, and runs the page's shell blocks in order.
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
