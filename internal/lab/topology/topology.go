// Package topology runs a lab from one file: a containerlab topology (https://containerlab.dev), which containerlab
// realises with containers, and this package in plain network namespaces, on any Linux machine as root. Both run the same
// command lines at the same addresses.
//
// It owns the reader of the file, which takes a stated subset and refuses the rest (Load), and the machines, links and
// processes that come of it (Up). It knows nothing of attacks or of what is expected of the cluster: package drill and the
// command "tidegate lab" bring that.
package topology

import (
	"io"
	"net/netip"
)

// ManagementLAN stands for the management network where a node is named, in Cut and Join.
const ManagementLAN = "mgmt"

// Topology is what a file says. Make one with Load; it is not changed by Up.
type Topology struct {
	// Name is part of what is made for the lab.
	Name string
	// Dir is where the file lies: binds are relative to it.
	Dir string
	// Management is the network that every node has eth0 in, and Gateway an address in it that no node has.
	Management netip.Prefix
	Gateway    netip.Addr
	Nodes      []Spec // in the order of the file
	Links      []Link
	anyKind    bool // nodes need not be linux
	// deployed are the containers of the nodes, by name, if containerlab has deployed the lab; else nil.
	deployed map[string][]container
}

// Spec is a node as the file describes it.
type Spec struct {
	Name string
	// Kind is containerlab's, if it is not "linux". Of such a node nothing is known but its address.
	Kind string
	// Management is the node's address on eth0.
	Management netip.Addr
	// Entrypoint and Cmd are the command line of the node's main process. Both empty: it has none.
	Entrypoint, Cmd []string
	// Exec are command lines that run to their end once the links are there, in this order.
	Exec    [][]string
	Env     []string // KEY=VALUE
	Binds   []Bind
	Sysctls []Sysctl
	Ports   []Port
	Labels  map[string]string
}

// Bind shows a file or directory of the machine at a path of the node.
type Bind struct {
	Source, Target string
	ReadOnly       bool
}

// Sysctl is a setting of the node's kernel network, such as net.ipv4.ip_forward.
type Sysctl struct{ Key, Value string }

// Port is a TCP port of the node that is reached at an address of the machine.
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

// Options say how a topology is realised. All may be left empty.
type Options struct {
	// Dir is where certificates, data and logs are kept, one directory per node; it is made and stays. Empty: a temporary
	// directory that Close removes.
	Dir string
	// Binary is the program that nodes call /tidegate. Empty: this program.
	Binary string
	// Log gets a line for each thing done; nil: nobody does.
	Log io.Writer
	// Publish makes the nodes' ports reachable at this machine's addresses. Two labs cannot do that at once.
	Publish bool
	// Without are nodes whose main process is not started.
	Without []string
}
