package integration_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/tidegate/tidegate/integration/routers"
)

// TestUnitsAreHardened checks that "systemd-analyze security" rates the exposure of each shipped
// service at no more than 2.0 out of 10.
func TestUnitsAreHardened(t *testing.T) {
	if _, err := exec.LookPath("systemd-analyze"); err != nil {
		routers.Missing(t, "the Debian package systemd (systemd-analyze is not in PATH)")
	}
	for _, name := range []string{"tidegate", "tidegate-speaker", "tidegate-import", "tidegate-flows", "tidegate-enforce"} {
		out, err := exec.CommandContext(t.Context(), "systemd-analyze", "security", "--offline=true", "--threshold=20", "--no-pager",
			"../cmd/packaging/"+name+".service").CombinedOutput()
		if err != nil {
			t.Errorf("systemd-analyze security %s: %v\n%s", name, err, out)
		}
	}
}

// TestUnitsRestartAfterACrash checks that each shipped unit has the settings that restart it after
// a crash, without a core dump. Without GOTRACEBACK=crash, a Go program that crashes exits with 2,
// which is also the exit code for an invalid configuration.
func TestUnitsRestartAfterACrash(t *testing.T) {
	units, err := filepath.Glob("../cmd/packaging/*.service")
	if err != nil || len(units) == 0 {
		t.Fatalf("found no service units (error %v), want at least one", err)
	}
	for _, unit := range units {
		text, err := os.ReadFile(unit)
		for _, line := range []string{"Restart=on-", "Environment=GOTRACEBACK=crash", "LimitCORE=1"} {
			if !strings.Contains(string(text), "\n"+line) {
				t.Errorf("%s has no line that begins with %q (read error: %v)", unit, line, err)
			}
		}
	}
}
