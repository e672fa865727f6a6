package node

import (
	"os"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/tidegate/tidegate/bgp/remote"
)

// TestRosterLoadsSavedMembers checks that the speaker of a node that joined later learns the other
// members from the roster file, although its configuration lists only itself. The result of
// rejectedRuleTestDelay must reflect them, and a truncated file must not change the roster.
func TestRosterLoadsSavedMembers(t *testing.T) {
	cfg := singleNodeConfig(t)
	cfg.Node, cfg.DataDir = "n4", t.TempDir()
	cfg.Cluster.Members = []Member{{"n4", "192.0.2.4:7500", "192.0.2.4:7400"}}
	r := newRoster(cfg)
	if r.rejectedRuleTestDelay() != 0 || r.otherMembers() != nil {
		t.Errorf("before joining: rejectedRuleTestDelay() = %s, otherMembers() = %v; want 0s, nil", r.rejectedRuleTestDelay(), r.otherMembers())
	}
	if err := newRoster(cfg).save([]Member{{"n1", "192.0.2.1:7500", "192.0.2.1:7400"}, cfg.Cluster.Members[0], {"n5", "192.0.2.5:7500", "192.0.2.5:7400"}}); err != nil {
		t.Fatal(err)
	}
	r.load()
	if diff := cmp.Diff([]remote.Other{{Node: "n1", API: "192.0.2.1:7400"}, {Node: "n5", API: "192.0.2.5:7400"}}, r.otherMembers()); diff != "" {
		t.Errorf("otherMembers() (-want +got):\n%s", diff)
	}
	// The delay is 10 seconds for each member with a lower ID, which here is only n1.
	if r.rejectedRuleTestDelay() != 10*time.Second {
		t.Errorf("rejectedRuleTestDelay() = %s, want 10s", r.rejectedRuleTestDelay())
	}
	if err := os.WriteFile(cfg.rosterFile(), []byte("[{"), 0o600); err != nil {
		t.Fatal(err)
	}
	if r.load(); len(r.otherMembers()) != 2 {
		t.Errorf("after loading a truncated file: otherMembers() = %v, want the previous 2", r.otherMembers())
	}
}
