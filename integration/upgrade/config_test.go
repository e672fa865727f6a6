package upgrade

import (
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	nodeconfig "github.com/tidegate/tidegate/internal/node"
)

// initAddress returns the address of a node in the build's config files. Each build has its own
// loopback addresses, because the files use the default ports.
func (b build) initAddress(node int) string { return fmt.Sprintf("127.97.%d.%d", b.level, node) }

// TestOldConfigFilesLoad checks that all config files of each build are read.
func TestOldConfigFilesLoad(t *testing.T) {
	eachBuild(t, func(t *testing.T, b build) {
		b.record(t, recordConfig)
		var nodes []string
		must(t, filepath.WalkDir(b.path("config", "cluster"), func(path string, _ fs.DirEntry, err error) error {
			if err != nil || filepath.Ext(path) != ".yaml" {
				return err
			}
			cfg, err := nodeconfig.ReadConfig(path)
			nodes = append(nodes, fmt.Sprintf("%s of %d", cfg.Node, len(cfg.Cluster.Members)))
			return err
		}))
		slices.Sort(nodes)
		if diff := cmp.Diff([]string{"n1 of 3", "n2 of 3", "n3 of 3"}, nodes); diff != "" {
			t.Errorf("nodes in the config files (-want +got):\n%s", diff)
		}
	})
}

// TestOldInitFilesStartNodeAndCollector starts a node and its collector from the files that each
// build's "tidegate init" wrote, with new certificates. The collector must report to the node.
func TestOldInitFilesStartNodeAndCollector(t *testing.T) {
	now := currentBinary(t)
	eachBuild(t, func(t *testing.T, b build) {
		if b.level < 3 { // This build has no such command.
			return
		}
		address := b.initAddress(1)
		n := &node{t: t, dir: t.TempDir(), api: address + ":7400", http: address + ":7401"}
		n.mustRunCLI(now, "admin", "init --dir . --name n1 --asn 65001 --probes=false --exporter 127.0.0.1 --address "+address)
		n.writeFile("node.yaml", b.read(t, "config", "single", "node.yaml"))
		n.start(now, "serve", "--config", "node.yaml")
		n.awaitStatusOK("/readyz")
		if b.level < 4 { // These builds have no detector.
			return
		}
		_, quoted, _ := strings.Cut(string(b.read(t, "config", "single", "flows.env")), "OPTIONS=")
		options, err := strconv.Unquote(strings.TrimSpace(quoted))
		must(t, err)
		collector := &node{t: t, dir: n.dir}
		collector.start(now, append([]string{"flows"}, strings.Fields(options)...)...)
		n.await("a collector in detector status", func() bool {
			_, out := n.runCLI(now, "admin", "detector", "status", "--tls-dir", "admin", "-o", "json")
			return strings.Contains(string(out), `"collectors"`)
		})
	})
}
