package newnode

import (
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"

	"github.com/tidegate/tidegate/api/auth"
	"github.com/tidegate/tidegate/api/auth/pki"
	"github.com/tidegate/tidegate/internal/node"
)

// generatedFile lists the digest of each text file as WriteDeployment last generated it, which
// reveals later edits.
const generatedFile = "generated.json"

// WriteDeployment makes the spec's directory hold the CA, the admin certificate and, for each node,
// a directory with the content of its /etc/tidegate. It returns the files that it has changed, which
// are none if it is repeated. It renews the certificates that expire soon.
func (p *ClusterSpec) WriteDeployment() (changed []string, err error) {
	if err := p.validateNewNodes(nil); err != nil {
		return nil, err
	}
	nodes := append([]Node{p.Self}, p.Others...)
	texts, err := p.deploymentTexts(nodes)
	if err != nil {
		return nil, err
	}
	digests, err := p.dropEditedFiles(texts)
	if err != nil {
		return nil, err
	}
	texts[generatedFile] = digests
	for _, dir := range p.keyDirs(nodes) {
		texts[filepath.Join(dir, ".gitignore")] = "# This directory holds private keys.\n*\n"
	}
	before := p.snapshot(nodes)
	own := fileOwner{-1, -1} // The owner is set on the nodes.
	if err := own.mkdir(p.Dir); err != nil {
		return nil, err
	}
	if err := pki.Provide(p.CADir(), p.Cluster, pki.Holder{Dir: p.AdminDir(), Role: auth.Admin, Name: p.Person}); err != nil {
		return nil, err
	}
	for _, n := range nodes {
		if err := p.writeNodeSecrets(own, p.CADir(), n); err != nil {
			return nil, err
		}
	}
	for path, text := range texts {
		if err := own.putFile(p.Dir, path, []byte(text)); err != nil {
			return nil, err
		}
	}
	after := p.snapshot(nodes)
	maps.DeleteFunc(after, func(path, digest string) bool { return before[path] == digest })
	return slices.Sorted(maps.Keys(after)), nil
}

// SiteOf returns the directory in which WriteDeployment generated the node's config file, or "" if
// the file is not part of such a directory.
func SiteOf(cfg *node.Config) string {
	site := filepath.Join(filepath.Dir(cfg.File), "..")
	if _, err := os.Stat(filepath.Join(site, generatedFile)); err != nil {
		return ""
	}
	return site
}

// deploymentTexts returns the nodes' config files and collector options, by path. All nodes list all
// members and none has join: true, so the same file founds the cluster and later rejoins it.
func (p *ClusterSpec) deploymentTexts(nodes []Node) (map[string]string, error) {
	var members []node.Member
	for _, n := range nodes {
		members = append(members, p.member(n))
	}
	texts := map[string]string{}
	for _, n := range nodes {
		text, err := p.configText(n, members, false)
		if err != nil {
			return nil, err
		}
		texts[filepath.Join(n.Name, FileName)] = text
		if len(p.Exporters) > 0 {
			texts[filepath.Join(n.Name, FlowsFile)] = p.flowsFileText(n)
		}
	}
	return texts, nil
}

// dropEditedFiles removes manually edited files from texts, so that the edits are preserved. It
// fails if such a file would now be generated differently. It returns the new text of generatedFile.
func (p *ClusterSpec) dropEditedFiles(texts map[string]string) (string, error) {
	generated := map[string]string{}
	data, err := os.ReadFile(filepath.Join(p.Dir, generatedFile))
	if err == nil {
		err = json.Unmarshal(data, &generated)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return "", fmt.Errorf("cannot read %q: %w", filepath.Join(p.Dir, generatedFile), err)
	}
	for _, path := range slices.Sorted(maps.Keys(texts)) {
		file, wanted := filepath.Join(p.Dir, path), digestOf([]byte(texts[path]))
		current, err := os.ReadFile(file)
		switch {
		case errors.Is(err, fs.ErrNotExist):
		case err != nil:
			return "", err
		case digestOf(current) == generated[path] || digestOf(current) == wanted:
		case wanted == generated[path]:
			delete(texts, path)
		default:
			return "", fmt.Errorf("%q was edited, and would be overwritten; move it away, repeat this command, and then repeat the edits", file)
		}
		generated[path] = wanted
	}
	data, err = json.MarshalIndent(generated, "", "  ")
	return string(data) + "\n", err
}

func digestOf(data []byte) string { return fmt.Sprintf("%x", sha256.Sum256(data)) }

// keyDirs returns the directories of the CA, the administrator and the nodes, relative to the spec's.
func (p *ClusterSpec) keyDirs(nodes []Node) []string {
	dirs := []string{filepath.Base(p.CADir()), filepath.Base(p.AdminDir())}
	for _, n := range nodes {
		dirs = append(dirs, n.Name)
	}
	return dirs
}

// snapshot returns the digest of each readable file of the CA, the administrator and the nodes, by
// its path in the spec's directory.
func (p *ClusterSpec) snapshot(nodes []Node) map[string]string {
	out, root := map[string]string{}, os.DirFS(p.Dir)
	for _, dir := range p.keyDirs(nodes) {
		// The function below returns no error, so neither does WalkDir.
		_ = fs.WalkDir(root, dir, func(path string, _ fs.DirEntry, _ error) error {
			if data, err := fs.ReadFile(root, path); err == nil {
				out[path] = digestOf(data)
			}
			return nil
		})
	}
	return out
}
