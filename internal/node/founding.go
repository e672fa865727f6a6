package node

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/tidegate/tidegate/internal/lib/atomicfile"
)

// peersFileText is the content of Cluster.PeersFile. Only the file's existence matters.
const peersFileText = `This node has been in a cluster with other nodes. While this file exists, the node does not start a
new cluster if its data directory is empty. Delete the file only if all other nodes are gone for good.
`

// secondClusterWarning is shown by a node for which Config.bootstrapsAlone is true although it
// has peers.
const secondClusterWarning = "with an empty data directory, this node would start a second cluster: " +
	"add join: true to the cluster section of its config file"

// waitsToJoin reports whether the node waits for an existing cluster if its data directory is
// empty, instead of founding a new one. A peers file that cannot be examined counts as present.
func (c Config) waitsToJoin() bool {
	if c.Cluster.Join || c.Cluster.PeersFile == "" {
		return c.Cluster.Join
	}
	_, err := os.Lstat(c.Cluster.PeersFile)
	return !errors.Is(err, fs.ErrNotExist)
}

// bootstrapsAlone reports whether the node would elect itself if its data directory were empty.
func (c Config) bootstrapsAlone() bool { return c.IsSingleNode() && !c.waitsToJoin() }

// createPeersFile creates Cluster.PeersFile if it is configured and still has an effect.
func (c Config) createPeersFile() error {
	if c.Cluster.PeersFile == "" || c.waitsToJoin() {
		return nil
	}
	if err := os.MkdirAll(filepath.Dir(c.Cluster.PeersFile), 0o750); err != nil {
		return err
	}
	return atomicfile.Write(c.Cluster.PeersFile, []byte(peersFileText))
}

// guardAgainstSecondCluster records that this node has peers, and warns if its config file would
// still let it found a second cluster. It is called periodically.
func (w *wiring) guardAgainstSecondCluster() {
	cfg, warning := w.n.cfg, ""
	if w.controller.State().MemberCount() > 1 {
		err := cfg.createPeersFile()
		if cfg.bootstrapsAlone() && cfg.File != "" {
			// The next start reads the file again, and the operator may have corrected it.
			if current, err := ReadConfig(cfg.File); err == nil {
				cfg = current
			}
		}
		switch {
		case cfg.Cluster.Join:
		case err != nil:
			warning = "cannot write cluster.peers_file: make its directory writable, or add join: true to the cluster section"
		case cfg.bootstrapsAlone():
			warning = secondClusterWarning
		}
	}
	w.controller.SetWarning(warning)
}
