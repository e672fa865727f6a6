package drill_test

import (
	"os"
	"os/exec"
	"path/filepath"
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

// TestParseTargetsRejectsInvalidPairs checks that a target mapping is a usage error if a side is
// missing or malformed, or if the sides differ in prefix length or address family.
func TestParseTargetsRejectsInvalidPairs(t *testing.T) {
	for _, bad := range []string{"203.0.113.10", "203.0.113.10=x", "203.0.113.0/24=192.0.2.0/25", "203.0.113.10=2001:db8::1"} {
		if _, err := drill.ParseTargets([]string{bad}); client.ExitCodeFor(err) != client.ExitUsage {
			t.Errorf("ParseTargets(%q) error = %v, want a usage error", bad, err)
		}
	}
}
