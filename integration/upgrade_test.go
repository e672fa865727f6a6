package integration_test

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/tidegate/tidegate/integration/compat"
	"github.com/tidegate/tidegate/policy"
)

// TestRollingUpgradeKeepsRulesAnnounced upgrades a cluster from the build of each earlier cluster
// level, node by node, as docs/guide/cluster.md describes. The old speakers keep running under the
// new nodes. The witness router must never lose its rule, and the cluster level must rise only with
// "cluster finalize".
func TestRollingUpgradeKeepsRulesAnnounced(t *testing.T) {
	t.Run(compat.Level2, func(t *testing.T) { testUpgrade(t, compat.Level2, 2, false) })
	t.Run(compat.Level3, func(t *testing.T) { testUpgrade(t, compat.Level3, 3, false) })
	t.Run(compat.Level4, func(t *testing.T) { testUpgrade(t, compat.Level4, 4, false) })
	t.Run(compat.Level5, func(t *testing.T) { testUpgrade(t, compat.Level5, 5, false) })
	t.Run(compat.Level6, func(t *testing.T) { testUpgrade(t, compat.Level6, 6, false) })
	t.Run(compat.Level7, func(t *testing.T) { testUpgrade(t, compat.Level7, 7, false) })
	// When all nodes are killed at once, the newest log entries are only in the journals, and no
	// running node can supply them.
	t.Run(compat.Level3+", all nodes killed at once", func(t *testing.T) { testUpgrade(t, compat.Level3, 3, true) })
}

// testUpgrade upgrades a cluster from the build of the given commit, which writes the given cluster
// level. If atOnce is true, it first kills and restarts all nodes together.
func testUpgrade(t *testing.T, commit string, level int, atOnce bool) {
	old, err := compat.Build(t.Context(), commit)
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
	if atOnce {
		for _, m := range c.members {
			m.process.Kill()
			if _, err := os.Stat(filepath.Join(filepath.Dir(m.file), m.id, "data", "raft.db-journal")); err != nil {
				t.Fatal(err)
			}
		}
		for _, m := range c.members {
			c.start(m)
		}
		ready(level)
	}
	for i, m := range c.members {
		m.process.Kill()
		c.start(m)
		ready(level)
		order(fmt.Sprintf("203.0.113.%d", 201+i))
	}
	journals := func() (n int) {
		for _, m := range c.members {
			if _, err := os.Stat(filepath.Join(filepath.Dir(m.file), m.id, "data", "raft.db-journal")); err == nil {
				n++
			}
		}
		return n
	}
	if n := journals(); n > 0 && level == 2 {
		t.Errorf("%d nodes have a journal at cluster level 2, want 0 because the old version cannot read it", n)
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
