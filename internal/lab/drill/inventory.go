package drill

import (
	_ "embed" // for policies.yaml
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"github.com/tidegate/tidegate/internal/cli/client"
	"github.com/tidegate/tidegate/internal/config/manifest"
	"github.com/tidegate/tidegate/internal/config/strict"
	"github.com/tidegate/tidegate/internal/lab/network"
	"github.com/tidegate/tidegate/internal/lab/topology"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

//go:embed policies.yaml
var policies []byte

// loadInventory returns the documents in the inventory directory next to the topology file, plus
// the drill's embedded policies.
func loadInventory(t *topology.Topology) ([]*pb.Document, error) {
	docs, _, err := manifest.Load(filepath.Join(t.Dir, "inventory"), nil)
	if err != nil {
		return nil, err
	}
	ours, err := manifest.Parse("policies.yaml", policies)
	if err != nil {
		return nil, err
	}
	return manifest.Protos(append(docs, ours...)), nil
}

// tempDirPrefix is the name prefix of the temporary directory into which the embedded topology is
// unpacked. The process ID follows the prefix.
const tempDirPrefix = "tidegate-drill-"

// Clean removes the temporary directories that killed drills have left behind. Package topology
// cleans up their labs.
func Clean() { removeStaleTempDirs(os.TempDir()) }

// removeStaleTempDirs removes the subdirectories of the given directory that were created by drill
// processes which no longer exist. It ignores errors, because a directory that cannot be removed
// belongs to another user.
func removeStaleTempDirs(in string) {
	// Glob fails only if the pattern is malformed.
	all, _ := filepath.Glob(filepath.Join(in, tempDirPrefix+"*-*"))
	for _, dir := range all {
		pid, _, _ := strings.Cut(strings.TrimPrefix(filepath.Base(dir), tempDirPrefix), "-")
		id, err := strconv.Atoi(pid)
		if err == nil && errors.Is(syscall.Kill(id, 0), syscall.ESRCH) {
			_ = os.RemoveAll(dir)
		}
	}
}

// Topology loads a containerlab topology file. If file is empty, it unpacks the embedded topology
// into a temporary directory. The caller must call the returned function remove after the lab has
// shut down.
func Topology(file string) (t *topology.Topology, remove func() error, err error) {
	remove = func() error { return nil }
	if file == "" {
		dir, err := os.MkdirTemp("", fmt.Sprintf("%s%d-", tempDirPrefix, os.Getpid()))
		if err != nil {
			return nil, nil, fmt.Errorf("cannot create a directory for the topology: %w", err)
		}
		Clean()
		remove = func() error { return os.RemoveAll(dir) }
		if err := os.CopyFS(dir, network.Files); err != nil {
			return nil, nil, errors.Join(fmt.Errorf("cannot unpack the topology: %w", err), remove())
		}
		file = filepath.Join(dir, network.TopologyFile)
	}
	if t, err = topology.Load(file); err == nil {
		err = checkRequiredNodes(t)
	}
	if err != nil {
		err = errors.Join(err, remove())
		if wrong, ok := errors.AsType[*strict.Error](err); ok {
			err = &client.UsageError{Text: wrong.Error()}
		}
		return nil, nil, err
	}
	return t, remove, nil
}

// checkRequiredNodes returns an error if the topology lacks a node that every drill needs.
func checkRequiredNodes(t *topology.Topology) error {
	needed := slices.Concat(controllerNames(), edgeRouterNames(), customerNodeNames(), []string{DetectorNode, vantageNode, "attacker", "visitor", "office"})
	var missing []string
	for _, name := range needed {
		if !slices.ContainsFunc(t.Nodes, func(n topology.Spec) bool { return n.Name == name }) {
			missing = append(missing, name)
		}
	}
	if len(missing) == 0 {
		return nil
	}
	return &client.UsageError{Text: fmt.Sprintf("cannot run drills in lab %s: it has no node %s; start from a copy of internal/lab/network/tidegate.clab.yml",
		t.Name, strings.Join(missing, ", "))}
}
