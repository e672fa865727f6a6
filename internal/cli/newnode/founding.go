package newnode

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"go.yaml.in/yaml/v4"

	"github.com/tidegate/tidegate/internal/node"
)

// peersDir is the subdirectory of a node's directory that holds its node.Cluster.PeersFile. The
// systemd unit and the Compose file make it writable for the node.
const peersDir = "peers"

// These settings of the cluster section keep a node that has lost its data from founding a second
// cluster. The first suits a node that has yet to found its cluster, and the second any other node.
const (
	peersFileSetting = "peers_file: " + peersDir + "/joined"
	joinSetting      = "join: true"
)

// splitBrainGuardSetting returns the setting that the existing node with the configuration cfg needs
// before it gets peers.
func splitBrainGuardSetting(cfg *node.Config) string {
	if _, err := os.Lstat(filepath.Join(cfg.DataDir, "raft.db")); err == nil {
		return joinSetting
	}
	return peersFileSetting
}

// addSplitBrainGuard adds the founding setting to the local node's config file, whose content is cfg.
// It returns a note for the operator, which is empty if the file needs no change.
func (p *ClusterSpec) addSplitBrainGuard(cfg *node.Config) string {
	setting := splitBrainGuardSetting(cfg)
	if cfg.Cluster.Join || setting == peersFileSetting && cfg.Cluster.PeersFile != "" {
		return ""
	}
	data, err := os.ReadFile(p.ConfigFile())
	if err == nil {
		data, err = withClusterSetting(data, setting)
	}
	if err == nil {
		_, err = node.ParseConfig(p.ConfigFile(), p.Dir, data)
	}
	if err == nil {
		err = overwriteFile(p.ConfigFile(), data)
	}
	const purpose = "so that the node never starts a second cluster if it loses its data"
	if err != nil {
		return fmt.Sprintf("Caution: set %q in the cluster section of %s, %s. The file cannot be changed: %v.", setting, p.ConfigFile(), purpose, err)
	}
	return fmt.Sprintf("Added %q to %s, %s.", setting, p.ConfigFile(), purpose)
}

// overwriteFile replaces the content of a file in place, which keeps its owner, mode and links. It
// first extends the file to its new size, so that a full disk leaves the old content intact.
func overwriteFile(path string, data []byte) (err error) {
	f, err := os.OpenFile(filepath.Clean(path), os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, f.Close()) }()
	oldSize, err := f.Seek(0, io.SeekEnd)
	if err != nil {
		return err
	}
	size := int64(len(data))
	if _, err := f.Write(data[min(oldSize, size):]); err != nil {
		return errors.Join(err, f.Truncate(oldSize))
	}
	if _, err := f.WriteAt(data, 0); err != nil {
		return err
	}
	return f.Truncate(size)
}

// withClusterSetting returns the text of a config file with setting as the first entry of its
// cluster section. It leaves the comments and the layout of the file alone.
func withClusterSetting(data []byte, setting string) ([]byte, error) {
	if off := regexp.MustCompile(`(?m)^(\s+)join: false\b`); setting == joinSetting && off.Match(data) {
		return off.ReplaceAll(data, []byte("${1}"+joinSetting)), nil
	}
	var file struct{ Cluster yaml.Node }
	if err := yaml.Unmarshal(data, &file); err != nil {
		return nil, err
	}
	lines := strings.Split(string(data), "\n")
	if len(file.Cluster.Content) == 0 || file.Cluster.Content[0].Line > len(lines) {
		return nil, errors.New("the section was not found")
	}
	first := file.Cluster.Content[0]
	line := []rune(lines[first.Line-1])
	column := min(first.Column-1, len(line))
	separator := "\n" + strings.Repeat(" ", column)
	if file.Cluster.Style == yaml.FlowStyle {
		separator = ", "
	}
	lines[first.Line-1] = string(slices.Insert(line, column, []rune(setting+separator)...))
	return []byte(strings.Join(lines, "\n")), nil
}
