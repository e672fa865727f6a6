package drill

import (
	_ "embed" // the policies of the lab
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"github.com/tidegate/tidegate/integration/lab"
	"github.com/tidegate/tidegate/internal/cli/client"
	"github.com/tidegate/tidegate/internal/config/manifest"
	"github.com/tidegate/tidegate/internal/config/strict"
	"github.com/tidegate/tidegate/internal/lab/topology"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

//go:embed policies.yaml
var policies []byte

// inventory is that of the lab, which lies beside its topology, with the policies of drills.
func inventory(t *topology.Topology) ([]*pb.Document, error) {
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

// unpacked begins the name of the directory that has the program's own topology; the id of the process follows.
const unpacked = "tidegate-drill-"

// Clean removes what killed drills have left in the directory for temporary files. Their labs are package topology's.
func Clean() { tidy(os.TempDir()) }

// tidy removes such directories of processes that were killed. What cannot be removed belongs to somebody else.
func tidy(in string) {
	all, _ := filepath.Glob(filepath.Join(in, unpacked+"*-*")) // the pattern is good
	for _, dir := range all {
		pid, _, _ := strings.Cut(strings.TrimPrefix(filepath.Base(dir), unpacked), "-")
		id, err := strconv.Atoi(pid)
		if err == nil && errors.Is(syscall.Kill(id, 0), syscall.ESRCH) {
			_ = os.RemoveAll(dir)
		}
	}
}

// Topology reads a containerlab file; for "" that of the program, which remove takes away when the lab is gone.
func Topology(file string) (t *topology.Topology, remove func() error, err error) {
	remove = func() error { return nil }
	if file == "" {
		dir, err := os.MkdirTemp("", fmt.Sprintf("%s%d-", unpacked, os.Getpid()))
		if err != nil {
			return nil, nil, fmt.Errorf("cannot make a directory for the topology: %w", err)
		}
		Clean()
		remove = func() error { return os.RemoveAll(dir) }
		if err := os.CopyFS(dir, lab.Files); err != nil {
			return nil, nil, errors.Join(fmt.Errorf("cannot unpack the topology: %w", err), remove())
		}
		file = filepath.Join(dir, lab.TopologyFile)
	}
	if t, err = topology.Load(file); err == nil {
		err = fits(t)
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

// fits is an error if a topology lacks a node that every drill needs.
func fits(t *topology.Topology) error {
	needed := slices.Concat(controllers(), edges(), customers(), []string{DetectorNode, vantage, "attacker", "visitor", "office"})
	var missing []string
	for _, name := range needed {
		if !slices.ContainsFunc(t.Nodes, func(n topology.Spec) bool { return n.Name == name }) {
			missing = append(missing, name)
		}
	}
	if len(missing) == 0 {
		return nil
	}
	return &client.UsageError{Text: fmt.Sprintf("no drill can be played in lab %s: it has no node %s; begin with a copy of integration/lab/tidegate.clab.yml",
		t.Name, strings.Join(missing, ", "))}
}
