package newnode

import (
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/tidegate/tidegate/internal/node"
)

// TestAddNodesPreventsSecondCluster checks that AddNodes sets "join: true" in the file of a first
// node that has already run, in any YAML layout, so that it cannot found a second cluster. The file
// must list the new nodes too, as must theirs. A node that never ran founds the cluster with them.
func TestAddNodesPreventsSecondCluster(t *testing.T) {
	const (
		head    = "# A comment.\nnode: n1\ndata_dir: data\nbgp: {asn: 65001, router_id: 192.0.2.1}\n" + tlsLine + "\n"
		raft    = `raft: "` + selfAddress + `:7500"`
		members = `members: [{id: n1, ` + raft + `, api: "` + selfAddress + `:7400"}]`
		block   = "cluster:\n    name: tidegate\n    " + raft + "\n    " + members + "\n"
	)
	for _, tt := range []struct {
		name, section string
		hasRun        bool
	}{
		{"block style", block, true},
		{"flow style", "cluster: {name: tidegate, " + raft + ", " + members + "}\n", true},
		{"Windows line ends", strings.ReplaceAll(block, "\n", "\r\n"), true},
		{"members in block style", strings.Replace(block, members, "members:\n    - id: n1\n      "+raft+"\n      api: "+selfAddress+":7400", 1), true},
		{"indented members", strings.Replace(block, members, "members: # all\n      -   "+members[10:len(members)-1], 1), true},
		{"join is off", block + "    join: false # default\n", true},
		{"the node never ran", block, false},
	} {
		t.Run(tt.name, func(t *testing.T) {
			p := newSpec(t)
			p.ASN, p.Self = 65001, Node{"n1", netip.MustParseAddr(selfAddress)}
			if err := p.CreateCluster(); err != nil {
				t.Fatal(err)
			}
			files := map[string]string{p.ConfigFile(): head + tt.section}
			if tt.hasRun {
				files[filepath.Join(p.Dir, "data", "raft.db")] = ""
			}
			for name, text := range files {
				if err := os.MkdirAll(filepath.Dir(name), 0o700); err != nil {
					t.Fatal(err)
				}
				if err := os.WriteFile(name, []byte(text), 0o600); err != nil {
					t.Fatal(err)
				}
			}
			before, err := node.ReadConfig(p.ConfigFile())
			if err != nil {
				t.Fatal(err)
			}
			p.copyFromConfig(&before)
			p.Others = []Node{{"n2", netip.MustParseAddr("127.99.0.2")}, {"n3", netip.MustParseAddr("127.99.0.3")}}
			required, err := p.AddNodes(&before)
			if err != nil {
				t.Fatal(err)
			}
			after, err := node.ReadConfig(p.ConfigFile())
			if err != nil || after.Cluster.Join != tt.hasRun || len(after.Cluster.Members) != 3 {
				t.Errorf("cluster section = %+v, %v (note: %s); want 3 members, and join: %t", after.Cluster, err, required.Note, tt.hasRun)
			}
			added, err := node.ReadConfig(filepath.Join(p.Dir, "n3", FileName))
			if err != nil || added.Cluster.Join != tt.hasRun || len(added.Cluster.Members) != 3 {
				t.Errorf("cluster section of n3 = %+v, %v; want 3 members, and join: %t", added.Cluster, err, tt.hasRun)
			}
		})
	}
}
