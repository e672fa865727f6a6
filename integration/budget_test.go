package integration_test

import (
	"flag"
	"testing"
)

var enforceBudgets = flag.Bool("budgets", false, "fail tests that exceed a limit on time or CPU")

// overBudget reports that a measurement exceeds a limit on time or CPU. That fails the test only in
// `make bench-budgets`, because it also happens when other work slows the machine down.
func overBudget(t *testing.T, format string, args ...any) {
	t.Helper()
	if *enforceBudgets {
		t.Errorf(format, args...)
	} else {
		t.Logf("over budget: "+format, args...)
	}
}
