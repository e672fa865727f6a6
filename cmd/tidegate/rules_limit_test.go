package main

import (
	"fmt"
	"strings"
	"testing"

	"github.com/tidegate/tidegate/internal/cli/oncall"
)

// TestRulesShowsRateLimitOfEveryMitigation checks that the rules command shows every shared rate
// limit, even with more mitigations than fit on the first page.
func TestRulesShowsRateLimitOfEveryMitigation(t *testing.T) {
	s := newShell(t)
	if code, _, stderr := s.run(s.pki.Admin, strings.Replace(inventory, "max_prefix: 100", "max_prefix: 1000", 1), "apply", "-f", "-"); code != 0 {
		t.Fatalf("apply: exit code %d, want 0: %s", code, stderr)
	}
	const limits = oncall.FirstRulePageSize + 2
	for i := range limits {
		// Each mitigation has two targets, and so two rules that share its limit.
		targets := fmt.Sprintf("203.0.113.%d,203.0.113.%d", 16+i, 128+i)
		if code, _, stderr := s.run(s.pki.Operator, "", "mitigation", "start", "--target", targets, "--rate", "80Mbps", "--reason", "x"); code != 0 {
			t.Fatalf("mitigation start --target %s: exit code %d, want 0: %s", targets, code, stderr)
		}
	}
	if _, stdout, _ := s.run(s.pki.Operator, "", "rules"); strings.Count(stdout, "rate 80Mbps (shared)") != 2*limits {
		t.Errorf("rules shows the shared limit in %d rows, want %d:\n%s", strings.Count(stdout, "rate 80Mbps (shared)"), 2*limits, stdout)
	}
}
