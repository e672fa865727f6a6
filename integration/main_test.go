// Package integration_test tests the built program from the outside, with real processes, BGP
// sessions and routers. It contains no production code. The tests observe tidegate through exit
// codes, printed output and, above all, the tables of the routers that receive its rules.
//
// A test calls t.Parallel if it has its own network namespace, ports or loopback addresses. The
// others run alone, before the parallel ones: those that use fixed addresses of this namespace,
// and those that count packets, drive a browser or need both processors.
package integration_test

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
)

// binary is the program under test: $TIDEGATE_BIN, or one that TestMain builds.
var binary string

func TestMain(m *testing.M) { os.Exit(run(m)) }

func run(m *testing.M) int {
	if len(os.Args) == 3 && os.Args[1] == passPersistArgument { // snmpd runs this binary
		return passPersist(os.Args[2])
	}
	if binary = os.Getenv("TIDEGATE_BIN"); binary != "" {
		var err error
		if binary, err = filepath.Abs(binary); err == nil {
			_, err = os.Stat(binary)
		}
		if err != nil {
			fmt.Fprintf(os.Stderr, "cannot use TIDEGATE_BIN: %v\n", err)
			return 1
		}
		return m.Run()
	}
	dir, err := os.MkdirTemp("", "tidegate-integration-")
	if err != nil {
		fmt.Fprintf(os.Stderr, "cannot make a directory for the program: %v\n", err)
		return 1
	}
	defer func() { _ = os.RemoveAll(dir) }() // best effort: the directory is temporary anyway
	binary = filepath.Join(dir, "tidegate")
	build := exec.Command("go", "build", "-o", binary, "github.com/tidegate/tidegate/cmd/tidegate")
	build.Env = append(os.Environ(), "CGO_ENABLED=0")
	if out, err := build.CombinedOutput(); err != nil {
		fmt.Fprintf(os.Stderr, "cannot build tidegate: %v\n%s", err, out)
		return 1
	}
	return m.Run()
}
