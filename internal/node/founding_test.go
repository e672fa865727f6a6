package node

import (
	"os"
	"path/filepath"
	"slices"
	"testing"
)

// TestPeersFileMakesNodeWaitToJoin checks that a node that lists only itself may found a cluster
// until it has created its peers file, and waits to join from then on.
func TestPeersFileMakesNodeWaitToJoin(t *testing.T) {
	cfg := Config{Cluster: Cluster{Members: []Member{{ID: "n1"}}, PeersFile: filepath.Join(t.TempDir(), "peers", "joined")}}
	if cfg.waitsToJoin() {
		t.Error("waitsToJoin() = true for a node that never had peers, want false")
	}
	if err := cfg.createPeersFile(); err != nil {
		t.Fatal(err)
	}
	if !cfg.waitsToJoin() {
		t.Error("waitsToJoin() = false after the node had peers, want true")
	}
}

// TestCheckWarnsAboutSecondCluster checks that Check warns about a file that lists only its own node
// if that node has peers and would not wait for them.
func TestCheckWarnsAboutSecondCluster(t *testing.T) {
	for _, tt := range []struct {
		name, members string
		join, want    bool
	}{
		{name: "alone", members: `[{"ID":"n1"}]`},
		{name: "with a peer", members: `[{"ID":"n1"},{"ID":"n2"}]`, want: true},
		{name: "with a peer and the join setting", members: `[{"ID":"n1"},{"ID":"n2"}]`, join: true},
	} {
		c := &checker{cfg: Config{Node: "n1", DataDir: t.TempDir(), Cluster: Cluster{Members: []Member{{ID: "n1"}}, Join: tt.join}}}
		if err := os.WriteFile(c.cfg.rosterFile(), []byte(tt.members), 0o600); err != nil {
			t.Fatal(err)
		}
		c.checkMembership()
		if got := slices.ContainsFunc(c.findings, func(f Finding) bool { return f.Text == secondClusterWarning }); got != tt.want {
			t.Errorf("%s: findings = %v, want the warning: %t", tt.name, c.findings, tt.want)
		}
	}
}
