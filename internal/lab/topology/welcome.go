package topology

import (
	"fmt"
	"path/filepath"
	"strings"
)

// Subset says what a file may hold, for people who write one.
func Subset() string {
	return `A topology has name, mgmt (network, ipv4-subnet, ipv4-gw) and topology (defaults, kinds with linux, nodes,
links). A node, of kind linux, has mgmt-ipv4, entrypoint, cmd, exec, env, binds, sysctls, ports and labels; defaults and linux hold
all but mgmt-ipv4, exec, binds and ports. A link has two endpoints, NODE:INTERFACE. Anything else is refused. These have a meaning for containers only:
` + strings.Join(containersOnly(), ", ") + ".\n"
}

// Apply is the command that gives the cluster of a lab its inventory.
func (t *Topology) Apply() string {
	return fmt.Sprintf(`tidegate apply -f %s --reason "inventory of the lab"`, filepath.Join(t.Dir, "inventory"))
}

// Welcome says how to talk to the cluster of a lab whose files are in dir, and what to begin with.
func (t *Topology) Welcome(dir, command string) string {
	var servers []string
	for _, n := range t.Nodes {
		for _, p := range n.Ports {
			servers = append(servers, p.Host.String())
		}
	}
	return fmt.Sprintf(`
To talk to the cluster, in another shell:

  export TIDEGATE_SERVER=%s
  export TIDEGATE_TLS_DIR=%s
  tidegate cluster status
  %s

Other certificates: %s (operator), %s (detector)
`, strings.Join(servers, ","), tlsDir(dir, "admin"), command, tlsDir(dir, "operator"), tlsDir(dir, "detector"))
}

// Welcome says how to talk to the cluster, what to begin with, and how to enter a node.
func (n *Network) Welcome(command string) string {
	if n.topology.deployed != nil {
		return n.topology.Welcome(n.options.Dir, command)
	}
	return n.topology.Welcome(n.options.Dir, command) + fmt.Sprintf(`
Logs: %s
To run something on a node, as root: ip netns exec NAMESPACE COMMAND
%s
Ctrl-C ends the lab and removes all of it.
`, filepath.Join(n.options.Dir, "NODE", "log"), n.names())
}

// names are the namespaces of the nodes.
func (n *Network) names() string {
	var b strings.Builder
	for _, node := range n.nodes {
		fmt.Fprintf(&b, "  %-10s %s\n", node.Name(), node.ns.Name())
	}
	return b.String()
}
