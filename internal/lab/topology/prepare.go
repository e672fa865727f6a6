package topology

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/tidegate/tidegate/api/auth"
	"github.com/tidegate/tidegate/api/auth/pki"
)

// IdentityLabel is the label of a node that talks to the cluster: ROLE/NAME, as in "tidegate pki issue". Its certificate
// is in the node's directory, under tls.
const IdentityLabel = "tidegate-identity"

// people are those outside of the nodes who talk to the cluster, by role.
func people() map[string]string {
	return map[string]string{"admin": "root", "approver": "carol", "operator": "alice", "detector": "flowmon"}
}

// tlsDir is the --tls-dir of somebody with that role.
func tlsDir(dir, role string) string { return filepath.Join(dir, "pki", role) }

// place replaces containerlab's words for directories at the beginning of a path.
func place(path, dir, node string) string {
	if rest, ok := strings.CutPrefix(path, nodeDir); ok {
		return filepath.Join(dir, node, rest)
	}
	if rest, ok := strings.CutPrefix(path, labDir); ok {
		return filepath.Join(dir, rest)
	}
	return path
}

// LabDir is the directory that containerlab keeps the lab's files in.
func (t *Topology) LabDir() string { return filepath.Join(t.Dir, "clab-"+t.Name) }

// Prepare makes what the nodes find in their directories below dir when they start: certificates of an authority of the
// lab's own, and the directories that they keep data in. What is there already stays, so that a lab can go on.
func Prepare(t *Topology, dir string) error {
	authority := filepath.Join(dir, "pki", "authority")
	ca, err := pki.ReadCA(authority)
	if errors.Is(err, fs.ErrNotExist) {
		if ca, err = pki.NewCA(t.Name); err == nil {
			err = ca.Write(authority, false)
		}
	}
	if err != nil {
		return fmt.Errorf("cannot create the CA of the lab: %w", err)
	}
	for role, name := range people() {
		if err := issue(ca, tlsDir(dir, role), role, name); err != nil {
			return err
		}
	}
	for _, n := range t.Nodes {
		for _, b := range n.Binds {
			if strings.HasPrefix(b.Source, nodeDir) {
				if err := os.MkdirAll(place(b.Source, dir, n.Name), 0o700); err != nil {
					return fmt.Errorf("cannot make a directory of node %s: %w", n.Name, err)
				}
			}
		}
		identity, ok := n.Labels[IdentityLabel]
		if !ok {
			continue
		}
		role, name, _ := strings.Cut(identity, "/")
		var hosts []string
		if role == string(auth.Member) {
			hosts = []string{n.Management.String(), n.Name}
			for _, p := range n.Ports {
				hosts = append(hosts, p.Host.Addr().String())
			}
		}
		if err := issue(ca, filepath.Join(dir, n.Name, "tls"), role, name, hosts...); err != nil {
			return fmt.Errorf("node %s, label %s: %w", n.Name, IdentityLabel, err)
		}
	}
	return nil
}

// IssueMember writes a member's certificate for the node's address into a directory.
func (n *Node) IssueMember(dir string) error {
	ca, err := pki.ReadCA(filepath.Join(n.network.Dir(), "pki", "authority"))
	if err != nil {
		return err
	}
	return issue(ca, dir, string(auth.Member), n.Name(), n.Address().String())
}

func issue(ca *pki.CA, dir, role, name string, hosts ...string) error {
	if _, err := os.Stat(auth.FilesIn(dir).Key); err == nil {
		return nil
	}
	b, err := ca.Issue(auth.Role(role), name, hosts...)
	if err != nil {
		return err
	}
	return b.Write(dir, true) // what is there is half of a start that was cut short
}
