//go:build slow

package integration_test

import (
	"context"
	"fmt"
	"os"
	"strings"
	"testing"
)

// TestSpeakerFollowsClusterWithoutController kills a node's controller process while its BGP
// speaker process keeps running. The speaker must still follow the cluster's decisions: it
// withdraws a rule that overlaps a newly protected prefix, announces a rule for the remaining
// addresses, and removes the rule of a withdrawn mitigation. It must exit when its node is removed
// from the cluster.
func TestSpeakerFollowsClusterWithoutController(t *testing.T) {
	c := startClusterWith(t, "supervised")
	const wide, kept = "dst 203.0.113.200/30 => discard", "dst 203.0.113.10/32 => discard"
	c.as("operator").startMitigation("--target", "203.0.113.200/30", "--discard")
	id := c.as("operator").startMitigation("--target", "203.0.113.10", "--discard")
	c.waitTables([]string{wide, kept}, c.members...)
	leader := c.leader()
	dead := remaining(c.members, leader)[0]
	alive := remaining(c.members, dead)
	pid := c.speaker(dead, "status").Speaker.Pid
	dead.process.Kill()

	// Protect half of the /30. Only the other half may keep a rule.
	block := c.write("block.yaml", "kind: ProtectedBlock\nname: late\npurpose: infrastructure\nprefixes: [203.0.113.200/31]\n")
	answer := c.asOn(alive, "admin").mustRun("apply", "-f", block, "--reason", "a link")
	rules := []string{"dst 203.0.113.202/31 => discard"}
	for _, r := range c.routers {
		eventually(t, r.Name()+" no longer has the wide rule", func(ctx context.Context) error {
			got, err := r.Table(ctx)
			if err != nil {
				return err
			}
			for _, s := range got {
				if s.Rule.String() == r.Shown(parseRules(t, []string{wide})[0]).String() {
					return fmt.Errorf("still has %s from %s", s.Rule, s.From)
				}
			}
			return nil
		})
	}
	if strings.Contains(answer, dead.id+" does not answer") {
		t.Errorf("apply reports that the dead node does not answer, want no such warning because its speaker has withdrawn the rule:\n%s", answer)
	}
	// Withdraw the second mitigation. The routers must still have a path from all three nodes.
	c.asOn(alive, "operator").mustRun("mitigation", "withdraw", id, "--reason", "over")
	c.waitTables(rules, c.members...)

	c.asOn(alive, "admin").mustRun("cluster", "remove", dead.id, "--reason", "its controller is dead")
	eventually(t, "the speaker of the removed node exits", func(context.Context) error {
		if line, err := os.ReadFile(fmt.Sprintf("/proc/%d/cmdline", pid)); err == nil && len(line) > 0 {
			return fmt.Errorf("process %d is still running", pid)
		}
		return nil
	})
	if got := c.asOn(alive, "viewer").mustRun("cluster", "status"); strings.Contains(got, "may carry rules") {
		t.Errorf("cluster status contains \"may carry rules\", want no such warning after the speaker has exited:\n%s", got)
	}
}
