//go:build slow

package integration_test

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/tidegate/tidegate/policy/record"
)

// TestQualifyCommand checks that every check of "router qualify" has the outcome "exact" on the
// nftables edge router, even if the leader is killed during the run. The result must be stored and
// audited, and no other router may receive a test rule.
func TestQualifyCommand(t *testing.T) {
	s := startQualifySite(t, qualifyInventory)
	run := s.qualify("qualify")
	s.leader().process.Kill()
	s.wantEnd(run, 0, "qualified")
	var stored struct {
		Qualification struct{ State, By string }
		Checks        []struct{ Name, Outcome, Detail string }
	}
	s.as("viewer").readJSON(&stored, "router", "status", "edge1", "--consistent")
	if stored.Qualification.State != "qualified" || stored.Qualification.By != "operator/test" || len(stored.Checks) < 150 {
		t.Errorf("stored qualification = %+v with %d checks, want state qualified by operator/test with at least 150 checks", stored.Qualification, len(stored.Checks))
	}
	for _, c := range stored.Checks {
		if c.Outcome != "exact" {
			t.Errorf("check = %+v, want the outcome exact", c)
		}
	}
	if announced, _ := s.witness.UpdateCounts(); announced > 0 {
		t.Errorf("another router of the group received %d rules, want 0", announced)
	}
	if _, err := os.Stat(filepath.Join(s.lab.Dir(), "measured.yaml")); err == nil {
		t.Error("measured.yaml was written, want no profile because no check differs")
	}
	if audit := s.as("admin").mustRun("audit", "list", "-o", "json"); !strings.Contains(audit, `"PutQualification"`) {
		t.Errorf("the audit log has no PutQualification record, want one:\n%s", audit)
	}
}

// TestInterruptedQualifyLeavesNoTestRules checks that a new mitigation and withdraw-all each cancel
// a running "router qualify" and remove its test rules. If the command is killed, the rules must
// expire, even without a leader.
func TestInterruptedQualifyLeavesNoTestRules(t *testing.T) {
	s := startQualifySite(t, qualifyInventory)
	operator := s.as("operator")
	// A new mitigation cancels the run, which exits with 3 (refused).
	run := s.qualify("interrupted")
	id := operator.startMitigation("--target", "203.0.113.7", "--match", "proto udp sport 53", "--discard")
	s.wantEnd(run, 3, "carries mitigations")
	eventually(t, "the edge has the mitigation", func(context.Context) error {
		if status := s.edgeStatus(); !strings.Contains(status, "203.0.113.7/32") {
			return errors.New(status)
		}
		return nil
	})
	operator.mustRun("mitigation", "withdraw", id, "--reason", "test")

	// The command withdraw-all cancels the run.
	run = s.qualify("withdrawn")
	if said := operator.mustRun("mitigation", "withdraw-all", "--reason", "test"); !strings.Contains(said, "qualification of router edge1 is cancelled") {
		t.Errorf("withdraw-all printed\n%s\nwant it to report that the qualification of edge1 is cancelled", said)
	}
	s.wantEnd(run, 3, "has ended")

	// The command is killed, and so are two of the three nodes. The test rules are still on the
	// router at first, and must then expire.
	s.qualify("killed").Kill()
	if status := operator.mustRun("cluster", "status"); !strings.Contains(status, "not qualified; test in progress") {
		t.Errorf("cluster status printed\n%s\nwant it to contain \"not qualified; test in progress\"", status)
	}
	s.members[0].process.Kill()
	s.members[1].process.Kill()
	s.waitTestRules(true, waitTimeout)
	s.waitTestRules(false, record.TestRuleLifetime+waitTimeout/4)
}
