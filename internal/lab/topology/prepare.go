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

// IdentityLabel is the topology label of a node that needs a cluster certificate. Its value is
// ROLE/NAME, as in "tidegate pki issue". Prepare writes the certificate to the subdirectory tls of
// the node's directory.
const IdentityLabel = "tidegate-identity"

// clientNamesByRole returns the names in the client certificates that are issued for use outside
// the nodes, keyed by role.
func clientNamesByRole() map[string]string {
	return map[string]string{"admin": "root", "approver": "carol", "operator": "alice", "detector": "flowmon"}
}

// tlsDir returns the --tls-dir of the client certificate for a role, in the lab directory dir.
func tlsDir(dir, role string) string { return filepath.Join(dir, "pki", role) }

// expandDirVariables replaces a leading __clabNodeDir__ or __clabDir__ in path with the directory
// of the node or of the lab.
func expandDirVariables(path, dir, node string) string {
	if rest, ok := strings.CutPrefix(path, nodeDirVariable); ok {
		return filepath.Join(dir, node, rest)
	}
	if rest, ok := strings.CutPrefix(path, labDirVariable); ok {
		return filepath.Join(dir, rest)
	}
	return path
}

// LabDir returns the directory in which containerlab keeps the lab's files.
func (t *Topology) LabDir() string { return filepath.Join(t.Dir, "clab-"+t.Name) }

// Prepare creates the files under dir that the nodes need to start: the lab's CA, the certificates
// of nodes and clients, and the data directories. It keeps existing ones, so that a lab can be
// resumed.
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
	for role, name := range clientNamesByRole() {
		if err := issueIfMissing(ca, tlsDir(dir, role), role, name); err != nil {
			return err
		}
	}
	for _, n := range t.Nodes {
		for _, b := range n.Binds {
			if strings.HasPrefix(b.Source, nodeDirVariable) {
				if err := os.MkdirAll(expandDirVariables(b.Source, dir, n.Name), 0o700); err != nil {
					return fmt.Errorf("cannot create a directory for node %s: %w", n.Name, err)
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
		if err := issueIfMissing(ca, filepath.Join(dir, n.Name, "tls"), role, name, hosts...); err != nil {
			return fmt.Errorf("node %s, label %s: %w", n.Name, IdentityLabel, err)
		}
	}
	return nil
}

// IssueMemberCertificate writes a cluster member certificate for the node's name and address to dir, unless
// dir already has a key.
func (n *Node) IssueMemberCertificate(dir string) error {
	ca, err := pki.ReadCA(filepath.Join(n.network.Dir(), "pki", "authority"))
	if err != nil {
		return err
	}
	return issueIfMissing(ca, dir, string(auth.Member), n.Name(), n.Address().String())
}

func issueIfMissing(ca *pki.CA, dir, role, name string, hosts ...string) error {
	if _, err := os.Stat(auth.FilesIn(dir).Key); err == nil {
		return nil
	}
	b, err := ca.Issue(auth.Role(role), name, hosts...)
	if err != nil {
		return err
	}
	return b.Write(dir, true) // overwrite an interrupted run's files
}
