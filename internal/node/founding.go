package node

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"

	"github.com/tidegate/tidegate/internal/lib/atomicfile"
)

// PeersDir is the directory beside the config file in which a node records that it has peers. The
// systemd unit and the Compose file make it writable.
const PeersDir = "peers"

// peersFileText is the content of a peers file. Only the file's existence matters.
const peersFileText = `This node has been in a cluster with other nodes. While this file exists, the node does not start a
new cluster if its data directory is empty. Delete the file only if all other nodes are gone for good.
`

// peersFiles returns the paths at which the node may record that it has peers, the preferred one
// first. By default that is beside the config file or, as that directory may be read-only, beside
// the data directory. Several nodes may share either place.
func (c Config) peersFiles() []string {
	switch {
	case c.Cluster.PeersFile != "":
		return []string{c.Cluster.PeersFile}
	case len(c.Cluster.Members) == 0:
		return nil
	}
	name := c.Cluster.Name + "." + c.Node
	besideData := filepath.Join(filepath.Clean(c.DataDir)+"-"+PeersDir, name)
	dir, err := filepath.Abs(filepath.Dir(c.File))
	if inData, _ := filepath.Rel(c.DataDir, dir); c.File == "" || err != nil || filepath.IsLocal(inData) {
		return []string{besideData}
	}
	return []string{filepath.Join(dir, PeersDir, name), besideData}
}

// ExistingPeersFile returns the path of the file which shows that the node has had peers, or "" if
// there is none. A file that cannot be examined counts as present.
func (c Config) ExistingPeersFile() string {
	for _, path := range c.peersFiles() {
		if _, err := os.Lstat(path); !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, syscall.ENOTDIR) {
			return path
		}
	}
	return ""
}

// waitsToJoin reports whether the node waits for an existing cluster if its data directory is
// empty, instead of founding a new one.
func (c Config) waitsToJoin() bool { return c.Cluster.Join || c.ExistingPeersFile() != "" }

// bootstrapsAlone reports whether the node would elect itself if its data directory were empty.
func (c Config) bootstrapsAlone() bool { return c.IsSingleNode() && !c.waitsToJoin() }

// writeAtFirstPlace writes a peers file, with suffix appended to its name, to the first place that
// allows it. It returns the path.
func (c Config) writeAtFirstPlace(suffix string) (string, error) {
	var errs []error
	for _, path := range c.peersFiles() {
		err := os.MkdirAll(filepath.Dir(path), 0o750)
		if err == nil {
			err = atomicfile.Write(path+suffix, []byte(peersFileText))
		}
		if err == nil {
			return path + suffix, nil
		}
		errs = append(errs, err)
	}
	return "", errors.Join(errs...)
}

// createPeersFile records that the node has peers, unless that is recorded already.
func (c Config) createPeersFile() error {
	if c.ExistingPeersFile() != "" {
		return nil
	}
	_, err := c.writeAtFirstPlace("")
	return err
}

// checkMayFound returns an error if a node without data would found a cluster alone, although it
// could not have recorded earlier peers.
func (c Config) checkMayFound() error {
	if len(c.Cluster.Members) == 0 || !c.bootstrapsAlone() {
		return nil
	}
	path, err := c.writeAtFirstPlace(".test")
	if err != nil {
		return fmt.Errorf("%w: %w; if it has peers, set join: true in the cluster section; for a first start, make %q writable, "+
			"or set cluster.peers_file to a writable path outside the data directory", ErrPeersFile, err, filepath.Dir(c.peersFiles()[0]))
	}
	return os.Remove(path)
}

// checkEmptyStart decides whether a node without data may start, and logs what it will wait for.
func (w *wiring) checkEmptyStart() error {
	cfg := w.n.cfg
	if empty, err := w.controller.Empty(); err != nil || !empty {
		return err
	}
	if path := cfg.ExistingPeersFile(); path != "" && !cfg.Cluster.Join {
		w.n.log.Warn("the data directory is empty, so this node waits for its cluster; to start a new one, delete the peers file and restart",
			"peers_file", path)
	}
	return cfg.checkMayFound()
}

// guardAgainstSecondCluster records that this node has peers, and warns if it cannot and its config
// file would let it found a second cluster. It is called periodically.
func (w *wiring) guardAgainstSecondCluster() {
	cfg, warning := w.n.cfg, ""
	if w.controller.State().MemberCount() > 1 && cfg.createPeersFile() != nil {
		// The next start reads the file again, and the operator may have corrected it.
		if current, err := ReadConfig(cfg.File); err == nil {
			cfg = current
		}
		if cfg.bootstrapsAlone() {
			warning = fmt.Sprintf("cannot record that it has peers: make %q writable, or add join: true to the cluster section",
				filepath.Dir(w.n.cfg.peersFiles()[0]))
		}
	}
	w.controller.SetWarning(warning)
}
