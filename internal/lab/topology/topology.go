// Package topology runs a lab from a containerlab topology file (https://containerlab.dev).
// containerlab runs such a file with containers. This package runs it in plain network namespaces,
// as root on any Linux machine. Both run the same command lines at the same addresses.
//
// Load parses a supported subset of the format into a Topology and rejects anything else. Up starts
// a Topology as a Network of Nodes, whose links and processes the caller can then disrupt. Deployed
// and Up attach to a lab that containerlab is already running.
//
// The package knows nothing about attacks or the expected behaviour of the cluster. Its callers,
// package drill and the command "tidegate lab", add that.
package topology

import (
	"io"
	"net/netip"
)

// ManagementLAN selects the management network when it is passed as the second node name to DisconnectLinks or
// Join.
const ManagementLAN = "mgmt"

// Topology is a parsed topology file. Create it with Load. Up does not modify it.
type Topology struct {
	// Name is the lab's name. It is used in the names of the lab's directory and CA.
	Name string
	// Dir is the directory of the topology file. Relative bind sources are resolved against it.
	Dir string
	// Management is the subnet of every node's eth0, and Gateway is an address in it that no node
	// uses.
	Management netip.Prefix
	Gateway    netip.Addr
	Nodes      []Spec // in file order
	Links      []Link
	anyKind    bool // kinds other than "linux" are allowed
	// deployed holds the containers of each node, keyed by node name. It is nil unless containerlab
	// has deployed the lab.
	deployed map[string][]container
}

// Spec holds the settings of one node in a topology file.
type Spec struct {
	Name string
	// Kind is the containerlab kind, or empty for "linux". For other kinds, only Name, Kind and
	// Management are set.
	Kind string
	// Management is the node's address on eth0.
	Management netip.Addr
	// Entrypoint and Cmd together form the command line of the node's main process. If both are
	// empty, the node has none.
	Entrypoint, Cmd []string
	// Exec holds command lines that run to completion, in order, after the links have been created.
	Exec    [][]string
	Env     []string // KEY=VALUE
	Binds   []Bind
	Sysctls []Sysctl
	Ports   []Port
	Labels  map[string]string
}

// Bind mounts the host's file or directory Source at the path Target on a node.
type Bind struct {
	Source, Target string
	ReadOnly       bool
}

// Sysctl is a kernel network setting of a node, such as net.ipv4.ip_forward.
type Sysctl struct{ Key, Value string }

// Port publishes a node's TCP port at an address of the host.
type Port struct {
	Host netip.AddrPort
	Node uint16
}

// Link is a virtual cable between the interfaces of two nodes.
type Link struct{ A, B Endpoint }

// connects reports whether the link joins the nodes a and b, in either order.
func (l Link) connects(a, b string) bool {
	forward := l.A.Node == a && l.B.Node == b
	backward := l.A.Node == b && l.B.Node == a
	return forward || backward
}

// Endpoint is one end of a Link.
type Endpoint struct{ Node, Interface string }

// Options configures how Up runs a topology. All fields are optional.
type Options struct {
	// Dir is the directory for certificates, data and logs, with one subdirectory per node. Up
	// creates it and Close keeps it. If Dir is empty, Up uses a temporary directory that Close
	// removes.
	Dir string
	// Binary is the program that nodes see at /tidegate. The default is the running executable.
	Binary string
	// Log receives progress messages, one per line. It may be nil.
	Log io.Writer
	// Publish makes the nodes' ports reachable at the host's addresses. Two labs cannot publish the
	// same ports at the same time.
	Publish bool
	// Without lists the nodes whose main process is not started.
	Without []string
}
