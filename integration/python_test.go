package integration_test

import (
	"context"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/tidegate/tidegate/integration/routers"
)

// python returns a Python interpreter that has the gRPC modules. The first one in PATH may not be
// Debian's.
func python(t *testing.T) string {
	t.Helper()
	for _, name := range []string{"python3", "/usr/bin/python3"} {
		path, err := exec.LookPath(name)
		if err == nil && exec.CommandContext(t.Context(), path, "-c", "import grpc, grpc_tools.protoc").Run() == nil {
			return path
		}
	}
	routers.Missing(t, "the Debian packages python3-grpcio and python3-grpc-tools")
	return ""
}

// TestPythonDetectorExampleMatchesREADME runs the example in docs/reference/python-detector with
// the commands of its README. They generate stubs from the .proto files, and stream the start, an
// update and the end of an attack over mutual TLS. The printed verdicts must match the README. The
// attack may end before its rule is announced, so the test only checks that the router has no rule
// afterwards.
func TestPythonDetectorExampleMatchesREADME(t *testing.T) {
	t.Parallel()
	py := python(t)
	s := startSingle(t)
	commands := docsExample(t, "reference/python-detector/README.md", "sh")
	stubs := filepath.Join(s.lab.Dir(), "stubs")
	if err := os.Mkdir(stubs, 0o700); err != nil {
		t.Fatal(err)
	}
	for old, now := range map[string]string{
		"python3": py, "_out=.": "_out=" + stubs, "PYTHONPATH=.": "PYTHONPATH=" + stubs, "127.0.0.1:7400 flowmon": s.api + " " + filepath.Join(s.lab.Dir(), "n1", "pki", "detector"),
	} {
		if !strings.Contains(commands, old) {
			t.Fatalf("the README's commands do not contain %q:\n%s", old, commands)
		}
		commands = strings.ReplaceAll(commands, old, now)
	}
	ctx, cancel := context.WithTimeoutCause(t.Context(), 2*waitTimeout, errors.New("timed out"))
	defer cancel()
	cmd := exec.CommandContext(ctx, "sh", "-ec", commands)
	cmd.Dir = ".."
	cmd.Env = append(os.Environ(), "PYTHONDONTWRITEBYTECODE=1")
	var errs strings.Builder
	cmd.Stderr = &errs
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("the README's commands failed: %v\n%s%s", err, out, errs.String())
	}
	if diff := cmp.Diff(docsExample(t, "reference/python-detector/README.md", "text"), string(out)); diff != "" {
		t.Errorf("verdicts (-page +got):\n%s", diff)
	}
	s.waitTable()
}
