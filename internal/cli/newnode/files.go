package newnode

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/fnv"
	"io/fs"
	"net"
	"net/netip"
	"os"
	"os/user"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/tidegate/tidegate/internal/lib/atomicfile"
	"github.com/tidegate/tidegate/internal/node"
)

const tlsLine = "tls: {ca: tls/ca.pem, cert: tls/cert.pem, key: tls/key.pem}"

// probesLine returns the line of a config file that turns probes on or off.
func probesLine(on bool) string { return fmt.Sprintf("probes: {enabled: %t}", on) }

// isPackaged reports whether the nodes use the directories of the OS packages.
func (p *ClusterSpec) isPackaged() bool { return p.Deploy || p.Dir == SystemDir }

// hostPort returns host:port for address a, where the port is the API port plus offset.
func (p *ClusterSpec) hostPort(a netip.Addr, offset uint16) string {
	return net.JoinHostPort(a.String(), strconv.Itoa(int(p.Port+offset)))
}

// localAddress returns the loopback address on which n's machine-local services listen.
func localAddress(n Node) netip.Addr {
	if n.Address.IsLoopback() {
		return n.Address
	}
	return netip.AddrFrom4([4]byte{127, 0, 0, 1})
}

// member returns n's entry for the cluster's member list, with the addresses at which other nodes
// reach it.
func (p *ClusterSpec) member(n Node) node.Member {
	return node.Member{ID: n.Name, API: p.hostPort(n.Address, 0), Raft: p.hostPort(n.Address, raftPortOffset)}
}

// configText returns the contents of n's config file. If join is true, the node is configured to
// join an existing cluster.
func (p *ClusterSpec) configText(n Node, members []node.Member, join bool) (string, error) {
	data := "data"
	if p.isPackaged() {
		data = systemData
	}
	text := fmt.Sprintf(`# Written by tidegate init. Validate it with "tidegate check". All settings are in docs/reference/configuration.md.
node: %s
data_dir: %s
api: %q # for people, detectors and the other nodes
`, n.Name, data, p.hostPort(n.Address, 0))
	unlessShared := func(key, line string) {
		if !p.shared.has(key) {
			text += line + "\n"
		}
	}
	// Metrics are served without authentication, so they listen on loopback.
	unlessShared("http", fmt.Sprintf("http: %q # metrics and readiness, without a certificate", p.hostPort(localAddress(n), httpPortOffset)))
	text += tlsLine + "\n"
	unlessShared("desk", fmt.Sprintf("desk: {listen: %q} # web UI", p.WebUIAddress(n)))
	if len(p.Exporters) > 0 {
		unlessShared("flows", p.flowsConfigLine(n))
	}
	unlessShared("probes", probesLine(p.Probes)+" # echo requests to customers' links")
	shared, err := p.shared.text(p.collectorURL(n))
	if err != nil {
		return "", err
	}
	text += shared + p.bgpConfigLine(n) + p.clusterSection(members, n)
	if p.shared.timing != "" {
		text += fmt.Sprintf("  timing: %q\n", p.shared.timing)
	}
	if join {
		text += "  " + joinSetting + " # with tidegate cluster join\n"
	}
	text += "  peers_file: " + node.PeersDir + "/joined # once this file exists, a node without data waits for the others\n"
	if _, err := node.ParseConfig(filepath.Join(n.Name, FileName), SystemDir, []byte(text)); err != nil {
		return "", fmt.Errorf("the resulting node configuration is invalid: %w", err)
	}
	return text, nil
}

// bgpConfigLine returns the line of n's config file with its AS number, router ID and local BGP
// address.
func (p *ClusterSpec) bgpConfigLine(n Node) string {
	return fmt.Sprintf("bgp: {asn: %d, router_id: %s, local_address: %q}\n", p.ASN, routerID(n.Address), n.Address)
}

// clusterSection returns the "cluster" section of n's config file.
func (p *ClusterSpec) clusterSection(members []node.Member, n Node) string {
	var b strings.Builder
	fmt.Fprintf(&b, "cluster:\n  name: %s\n  raft: %q # for the other nodes\n  members:\n", p.Cluster, p.member(n).Raft)
	for _, m := range members {
		fmt.Fprintf(&b, "    - %s\n", memberText(m))
	}
	return b.String()
}

// memberText returns m as an element of the list of members.
func memberText(m node.Member) string {
	return fmt.Sprintf("{id: %s, raft: %q, api: %q}", m.ID, m.Raft, m.API)
}

// routerID returns a if it is an IPv4 address. Otherwise it derives a non-zero ID from a hash of a,
// because a BGP identifier has four octets (RFC 6286).
func routerID(a netip.Addr) netip.Addr {
	if a.Is4() {
		return a
	}
	h := fnv.New32a()
	_, _ = h.Write(a.AsSlice()) // Writing to a hash cannot fail.
	return netip.AddrFrom4([4]byte(binary.BigEndian.AppendUint32(nil, h.Sum32()|1)))
}

// fileOwner identifies the user and group that are to own a node's files. IDs of -1 leave the
// ownership unchanged.
type fileOwner struct{ uid, gid int }

// lookupFileOwner returns systemUser if this process runs as root and that user exists. Otherwise
// it returns an owner that leaves the files with the current user.
func lookupFileOwner() (fileOwner, error) {
	if os.Geteuid() != 0 {
		return fileOwner{-1, -1}, nil
	}
	u, err := user.Lookup(systemUser)
	if err != nil {
		return fileOwner{-1, -1}, nil
	}
	uid, err := strconv.Atoi(u.Uid)
	if err != nil {
		return fileOwner{}, fmt.Errorf("cannot read the id of user %s: %w", systemUser, err)
	}
	gid, err := strconv.Atoi(u.Gid)
	if err != nil {
		return fileOwner{}, fmt.Errorf("cannot read the group of user %s: %w", systemUser, err)
	}
	return fileOwner{uid, gid}, nil
}

// chownAll recursively changes the owner of dir to o.
func (o fileOwner) chownAll(dir string) error {
	return filepath.WalkDir(dir, func(path string, _ fs.DirEntry, err error) error {
		if err == nil {
			err = os.Lchown(path, o.uid, o.gid)
		}
		if err != nil {
			return fmt.Errorf("cannot change the owner of %q to the node's user: %w", path, err)
		}
		return nil
	})
}

// mkdir creates dir, owned by o. If dir exists, mkdir leaves it unchanged and checks that it is
// writable.
func (o fileOwner) mkdir(dir string) error {
	_, err := os.Stat(dir)
	if errors.Is(err, fs.ErrNotExist) {
		if err = os.MkdirAll(dir, 0o750); err == nil {
			err = os.Lchown(dir, o.uid, o.gid)
		}
	} else if err == nil {
		var f *os.File
		if f, err = os.CreateTemp(dir, ".tidegate-init-*"); err == nil {
			err = errors.Join(f.Close(), os.Remove(f.Name()))
		}
	}
	if err != nil {
		return fmt.Errorf("cannot write to %q: %w; choose another --dir, or run this as root", dir, err)
	}
	return nil
}

// writeNewFile creates a file with mode 0600, owned by o. It fails if the file exists.
func (o fileOwner) writeNewFile(path, text string) error {
	f, err := os.OpenFile(path, os.O_CREATE|os.O_EXCL|os.O_WRONLY, 0o600)
	if err != nil {
		return fmt.Errorf("cannot write %q: %w", path, err)
	}
	_, err = f.WriteString(text)
	if err == nil {
		err = f.Chown(o.uid, o.gid)
	}
	if err = errors.Join(err, f.Close()); err != nil {
		return fmt.Errorf("cannot write %q: %w", path, err)
	}
	return nil
}

// putFile makes the file at path below dir have the given content, unless it already has. A new file
// has mode 0600, and it and its new directories are owned by o.
func (o fileOwner) putFile(dir, path string, data []byte) error {
	file := filepath.Join(dir, path)
	if old, err := os.ReadFile(file); err == nil && bytes.Equal(old, data) {
		return nil
	}
	for name := range strings.SplitSeq(filepath.Dir(path), string(filepath.Separator)) {
		dir = filepath.Join(dir, name)
		if err := o.mkdir(dir); err != nil {
			return err
		}
	}
	if err := atomicfile.Write(file, data); err != nil {
		return fmt.Errorf("cannot write %q: %w", file, err)
	}
	return os.Lchown(file, o.uid, o.gid)
}
