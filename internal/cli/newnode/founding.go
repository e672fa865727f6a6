package newnode

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"go.yaml.in/yaml/v4"

	"github.com/tidegate/tidegate/internal/node"
)

// joinSetting keeps a node that has lost its data from founding a second cluster, even on a newly
// installed machine.
const joinSetting = "join: true"

// hasRun reports whether the node with the configuration cfg has data on this machine.
func hasRun(cfg *node.Config) bool {
	_, err := os.Lstat(filepath.Join(cfg.DataDir, "raft.db"))
	return err == nil
}

// joins reports whether nodes that are added to the one with the configuration cfg join an existing
// cluster. Otherwise they found it together with that node.
func joins(cfg *node.Config) bool {
	return cfg.Cluster.Join || hasRun(cfg) || cfg.ExistingPeersFile() != ""
}

// membersAfterAdding returns the local node, whose configuration is cfg, the other members that cfg
// lists, and the new nodes. It omits listed members that a new node replaces.
func (p *ClusterSpec) membersAfterAdding(cfg *node.Config) []node.Member {
	var added []node.Member
	for _, n := range p.Others {
		added = append(added, p.member(n))
	}
	members := slices.DeleteFunc(slices.Clone(cfg.Cluster.Members), func(m node.Member) bool { return clashes(m, added) })
	if p.needsMemberAddress(cfg) {
		members = slices.DeleteFunc(members, func(m node.Member) bool { return m.ID == cfg.Node })
		members = slices.Insert(members, 0, p.member(p.Self))
	}
	return append(members, added...)
}

// clashes reports whether m has the name or an address of one of the others.
func clashes(m node.Member, others []node.Member) bool {
	return slices.ContainsFunc(others, func(o node.Member) bool { return o.ID == m.ID || o.API == m.API || o.Raft == m.Raft })
}

// recordPeers adds the new nodes to the config file of the local node, which has the configuration
// cfg, and adds joinSetting if that node has founded its cluster. It returns a note for the
// operator, which is empty if the file needs no change.
func (p *ClusterSpec) recordPeers(cfg *node.Config) string {
	var added []string
	data, err := os.ReadFile(p.ConfigFile())
	if err == nil && !cfg.Cluster.Join && hasRun(cfg) {
		data, err = withJoinSetting(data)
		added = append(added, strconv.Quote(joinSetting))
	}
	for _, n := range slices.Backward(p.Others) {
		// A node that gets a new address gets a whole new section; see prepareExistingNode.
		if m := p.member(n); err == nil && !clashes(m, cfg.Cluster.Members) && !p.needsMemberAddress(cfg) {
			data, err = withMember(data, m)
			added = slices.Insert(added, 0, n.Name)
		}
	}
	if err == nil && added == nil {
		return ""
	}
	if err == nil {
		_, err = node.ParseConfig(p.ConfigFile(), p.Dir, data)
	}
	if err == nil {
		err = overwriteFile(p.ConfigFile(), data)
	}
	const purpose = "so that the node never starts a second cluster if it loses its data"
	if err != nil {
		step := fmt.Sprintf("set %q", joinSetting)
		if !joins(cfg) {
			step = "list all members"
		}
		return fmt.Sprintf("Caution: %s in the cluster section of %s, %s. The file cannot be changed: %v.", step, p.ConfigFile(), purpose, err)
	}
	return fmt.Sprintf("Added %s to %s, %s.", strings.Join(added, ", "), p.ConfigFile(), purpose)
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

// withJoinSetting returns the text of a config file with joinSetting in its cluster section.
func withJoinSetting(data []byte) ([]byte, error) {
	if off := regexp.MustCompile(`(?m)^(\s+)join: false\b`); off.Match(data) {
		return off.ReplaceAll(data, []byte("${1}"+joinSetting)), nil
	}
	var file struct{ Cluster yaml.Node }
	if err := yaml.Unmarshal(data, &file); err != nil {
		return nil, err
	}
	return withFirstEntry(data, &file.Cluster, joinSetting)
}

// withMember returns the text of a config file with m in its list of members.
func withMember(data []byte, m node.Member) ([]byte, error) {
	var file struct{ Cluster struct{ Members yaml.Node } }
	if err := yaml.Unmarshal(data, &file); err != nil {
		return nil, err
	}
	return withFirstEntry(data, &file.Cluster.Members, memberText(m))
}

// withFirstEntry returns the YAML text data with entry at the beginning of a mapping or sequence
// that was parsed from it. It leaves the comments and the layout alone.
func withFirstEntry(data []byte, parent *yaml.Node, entry string) ([]byte, error) {
	lines := strings.Split(string(data), "\n")
	if len(parent.Content) == 0 || parent.Content[0].Line > len(lines) {
		return nil, errors.New("the section was not found")
	}
	next := parent.Content[0]
	if parent.Kind == yaml.SequenceNode && parent.Style != yaml.FlowStyle {
		next, entry = parent, "- "+entry // Such a sequence begins at its first dash.
	}
	line := []rune(lines[next.Line-1])
	column := min(next.Column-1, len(line))
	separator := "\n" + strings.Repeat(" ", column)
	if parent.Style == yaml.FlowStyle {
		separator = ", "
	}
	lines[next.Line-1] = string(slices.Insert(line, column, []rune(entry+separator)...))
	return []byte(strings.Join(lines, "\n")), nil
}
