//go:build slow

package integration_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/tidegate/tidegate/integration/routers"
)

// TestLargeApplyIsAtomicWhenLeaderDies kills the leader while a large inventory is being applied.
// The apply must take effect completely or not at all. After a retry with the same request ID, it
// must have taken effect exactly once.
func TestLargeApplyIsAtomicWhenLeaderDies(t *testing.T) {
	c := newCluster(t)
	c.startNodes("in-process")
	c.waitReady()
	admin := c.as("admin")
	network := largeNetwork()
	admin.mustRun("apply", "-f", c.write("network.yaml", network))
	const customers = 20_000
	for i, after := range []time.Duration{200 * time.Millisecond, time.Second, 2 * time.Second, 3 * time.Second} {
		id := fmt.Sprint("round-", i)
		// Each round renames all customers.
		file := c.write("changed.yaml", strings.ReplaceAll(network, "Institute", fmt.Sprint("Round ", i, ", institute")))
		old := c.leader()
		answer := make(chan routers.Result, 1)
		go func() {
			defer close(answer) // also when run fails the test
			answer <- admin.run("apply", "-f", file, "--request-id", id)
		}()
		time.Sleep(after) // each round kills the leader at a different stage of the apply
		old.process.Kill()
		first := <-answer
		t.Logf("killed after %s: exit code %d\n%.400s%.400s", after, first.Code, first.Stdout, first.Stderr)
		// The apply may succeed (0), fail (1) or find the cluster unavailable (5).
		if first.Code != 0 && first.Code != 1 && first.Code != 5 {
			t.Errorf("leader killed after %s: apply exited with %d, want 0, 1 or 5", after, first.Code)
		}
		var left struct{ Plan struct{ Changed []any } }
		admin.readJSON(&left, "plan", "-f", file)
		if n := len(left.Plan.Changed); n != 0 && (n != customers || first.Code == 0) {
			t.Errorf("leader killed after %s, apply exited with %d: %d documents are not applied, want 0, or all %d if the apply failed", after, first.Code, n, customers)
		}
		admin.mustRun("apply", "-f", file, "--request-id", id)
		// The audit log must have the initial apply and one apply for each round so far.
		var audit struct{ Records []struct{ Reason string } }
		if admin.readJSON(&audit, "audit", "list", "--change", "PutDocument", "--limit", "10"); len(audit.Records) != 2+i {
			t.Errorf("the audit log has %d applies, want %d: %v", len(audit.Records), 2+i, audit.Records)
		}
		c.start(old)
		c.waitReady()
	}
}
