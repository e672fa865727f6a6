package integration_test

import (
	"context"
	"fmt"
	"testing"

	"github.com/tidegate/tidegate/integration/upgrade"
	"github.com/tidegate/tidegate/policy"
)

// TestRollingUpgradeKeepsRulesAnnounced upgrades a cluster of the last release node by node, as
// docs/guide/cluster.md describes. The old speakers keep running under the new nodes. The witness
// router must never lose its rule, and the cluster level must rise only with "cluster finalize".
func TestRollingUpgradeKeepsRulesAnnounced(t *testing.T) {
	old, err := upgrade.Build(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	present := binary
	binary = old.Tidegate
	t.Cleanup(func() { binary = present })
	c := startClusterWith(t, "supervised")
	c.as("operator").startMitigation("--target", "203.0.113.200", "--discard")
	wanted := []string{"dst 203.0.113.200/32 => discard"}
	c.waitTables(wanted, c.members...)
	first := parseRules(t, wanted)[0]

	// From here on, each node that restarts runs the current build.
	binary = present
	// order starts another mitigation and waits until all nodes announce all rules so far.
	order := func(address string) {
		t.Helper()
		c.as("operator").startMitigation("--target", address, "--discard")
		wanted = append(wanted, "dst "+address+"/32 => discard")
		c.waitTables(wanted, c.members...)
	}
	type status struct {
		Level int
		Nodes []struct {
			ID, Unready string
			Answered    bool
			Level       int
		}
	}
	// ready waits until all nodes are ready, and checks that the cluster is at the given level.
	ready := func(level int) {
		t.Helper()
		var s status
		eventually(t, "all nodes are ready", func(context.Context) error {
			s = status{} // reset, because the JSON omits empty fields
			c.as("viewer").status(&s)
			for _, n := range s.Nodes {
				if !n.Answered || n.Unready != "" {
					return fmt.Errorf("got the status %+v, want all nodes to respond and be ready", s)
				}
			}
			return nil
		})
		if s.Level != level {
			t.Errorf("the cluster is at level %d, want %d", s.Level, level)
		}
	}
	for i, m := range c.members {
		m.process.Kill()
		c.start(m)
		ready(upgrade.ReleaseLevel)
		order(fmt.Sprintf("203.0.113.%d", 201+i))
	}
	eventually(t, "cluster finalize succeeds", func(context.Context) error { // it fails if a node does not respond within a second
		if r := c.as("admin").run("cluster", "finalize", "--reason", "all are upgraded"); r.Code != 0 {
			return fmt.Errorf("exit code %d: %s", r.Code, oneLine(r))
		}
		return nil
	})
	ready(int(policy.LevelMax))
	order("203.0.113.204")
	order("203.0.113.205")
	if gaps := c.witness.AbsentIntervals(first.Match.Key()); len(gaps) > 0 {
		t.Errorf("the witness router lost %s during %v, want no gap", first, gaps)
	}
	c.checkAnnouncedDestinations()
}
