//go:build slow

package integration_test

import (
	"errors"
	"testing"
	"time"
)

// TestRestartWithLargeStateIsFast kills a node that has 20,000 mitigations and 120,000 audit
// records. After a restart, it must have all mitigations. Its budget for becoming ready is 5 s.
func TestRestartWithLargeStateIsFast(t *testing.T) {
	c := newCluster(t)
	c.members = c.members[:1]
	c.startNodes("in-process")
	c.waitReady()
	admin := c.as("admin")
	admin.mustRun("apply", "-f", c.write("attacked.yaml", underAttackDocuments()))
	detector := c.newBulkDetector()
	// 50,000 attacks start and end, which leaves two audit records each. The 20,000 attacks that
	// stay active add one record each.
	const over = 50_000
	for i := fullSize; i < fullSize+over; i += 500 {
		if err := errors.Join(detector.begin(t.Context(), i, 500), detector.end(t.Context(), i, 500)); err != nil {
			t.Fatal(err)
		}
	}
	detector.startAll(t, fullSize)
	var audit struct{ Newest int }
	if admin.readJSON(&audit, "audit", "list", "--limit", "1"); audit.Newest < fullSize+2*over {
		t.Errorf("the newest audit record is number %d, want at least %d", audit.Newest, fullSize+2*over)
	}
	var before struct{ Total int }
	admin.readJSON(&before, "mitigation", "list", "--limit", "1")

	node := c.members[0]
	node.process.Kill()
	began := time.Now()
	c.start(node)
	c.waitReady()
	took := time.Since(began)
	t.Logf("ready after %s", took.Round(time.Millisecond))
	if took > 5*time.Second {
		overBudget(t, "the restart took %s, want at most 5s", took)
	}
	var after struct{ Mitigations []any } // the command fetches these in many pages
	if admin.readJSON(&after, "mitigation", "list", "--limit", "100000"); before.Total < fullSize || len(after.Mitigations) != before.Total {
		t.Errorf("got %d mitigations before the restart and %d after it, want equal numbers of at least %d", before.Total, len(after.Mitigations), fullSize)
	}
}
