// Package harness holds what every test of real tidegate processes needs to set up a cluster: the
// nodes' addresses, certificates and configuration files, and the checks that a node is ready and
// that a write has reached all nodes.
//
// Its callers are the integration tests, the benchmarks and package faults. They start the
// processes themselves, because each does so in its own way: in a namespace, on a simulated
// machine, or with measurements.
package harness

import (
	"cmp"
	"fmt"
	"net/netip"
	"strings"
)

const (
	// ClusterName is the cluster's name in certificates and configuration files.
	ClusterName = "lab"
	// ASN is the AS number of the nodes.
	ASN = 65001
)

// Node holds the settings of one node. Relative paths start at its configuration file.
type Node struct {
	ID string
	// Address is the node's BGP router ID, and the source address of its sessions.
	Address netip.Addr
	// API, HTTP and Raft are the addresses on which the node listens.
	API, HTTP, Raft string
	// DataDir is the data directory. The default is ID/data.
	DataDir string
	// TLSDir is the directory of the node's certificate. The default is ID/tls.
	TLSDir string
}

func (n Node) tlsDir() string { return cmp.Or(n.TLSDir, n.ID+"/tls") }

// NewNode returns a node that listens on the usual ports of an address. No other test may use that
// address, so it is normally in a network namespace.
func NewNode(id string, address netip.Addr) Node {
	at := func(port uint16) string { return netip.AddrPortFrom(address, port).String() }
	return Node{ID: id, Address: address, API: at(7400), HTTP: at(7401), Raft: at(7500)}
}

// Config returns the node's configuration file for a cluster of the given members. Each of the
// settings is a further line of the section "cluster", such as "join: true".
func (n Node) Config(members []Node, settings ...string) string {
	var b strings.Builder
	fmt.Fprintf(&b, "node: %s\ndata_dir: %s\napi: %s\nhttp: %s\n", n.ID, cmp.Or(n.DataDir, n.ID+"/data"), n.API, n.HTTP)
	fmt.Fprintf(&b, "tls: {ca: %s/ca.pem, cert: %[1]s/cert.pem, key: %[1]s/key.pem}\n", n.tlsDir())
	fmt.Fprintf(&b, "bgp: {asn: %d, router_id: %s, local_address: %[2]s}\n", ASN, n.Address)
	fmt.Fprintf(&b, "cluster:\n  name: %s\n  raft: %s\n", ClusterName, n.Raft)
	for _, setting := range settings {
		fmt.Fprintf(&b, "  %s\n", setting)
	}
	b.WriteString("  members:\n")
	for _, m := range members {
		fmt.Fprintf(&b, "    - {id: %s, raft: %q, api: %q}\n", m.ID, m.Raft, m.API)
	}
	return b.String()
}

// CertificateCommands returns the arguments of the tidegate commands that create a certificate
// authority, a certificate for each member, and one for each role in a directory of that name.
func CertificateCommands(members []Node, roles ...string) [][]string {
	commands := [][]string{{"pki", "init", "--dir", "authority", "--cluster", ClusterName}}
	for _, m := range members {
		commands = append(commands, []string{"pki", "issue", "member/" + m.ID, "--dir", "authority", "--host", m.Address.String(), "--out", m.tlsDir()})
	}
	for _, role := range roles {
		commands = append(commands, []string{"pki", "issue", role + "/test", "--dir", "authority", "--out", role})
	}
	return commands
}
