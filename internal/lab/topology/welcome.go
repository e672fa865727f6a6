package topology

import (
	"fmt"
	"path/filepath"
	"strings"
)

// SupportedKeysHelp returns help text that lists the keys that a topology file may contain.
func SupportedKeysHelp() string {
	return `A topology has name, mgmt (network, ipv4-subnet, ipv4-gw) and topology (defaults, kinds with linux, nodes,
links). A node, of kind linux, has mgmt-ipv4, entrypoint, cmd, exec, env, binds, sysctls, ports and labels; defaults and linux accept
all but mgmt-ipv4, exec, binds and ports. A link has two endpoints, NODE:INTERFACE. Anything else is refused. These keys apply only to containers:
` + strings.Join(containerOnlyKeys(), ", ") + ".\n"
}

// ApplyCommand returns the command line that applies the lab's inventory to its cluster.
func (t *Topology) ApplyCommand() string {
	return fmt.Sprintf(`tidegate apply -f %s --reason "inventory of the lab"`, filepath.Join(t.Dir, "inventory"))
}

// ConnectionInstructions returns instructions for connecting to the cluster of a lab whose files are in dir. The
// instructions suggest the given command as the next step.
func (t *Topology) ConnectionInstructions(dir, command string) string {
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

// ConnectionInstructions returns instructions for connecting to the cluster, with command as the suggested next
// step. Unless containerlab has deployed the lab, they also explain how to run commands on a node.
func (n *Network) ConnectionInstructions(command string) string {
	if n.topology.deployed != nil {
		return n.topology.ConnectionInstructions(n.options.Dir, command)
	}
	return n.topology.ConnectionInstructions(n.options.Dir, command) + fmt.Sprintf(`
Logs: %s
To run something on a node, as root: ip netns exec NAMESPACE COMMAND
%s
Ctrl-C stops the lab and removes it completely.
`, filepath.Join(n.options.Dir, "NODE", "log"), n.namespaceList())
}

// namespaceList returns one line for each node, with the node's name and the name of its namespace.
func (n *Network) namespaceList() string {
	var b strings.Builder
	for _, node := range n.nodes {
		fmt.Fprintf(&b, "  %-10s %s\n", node.Name(), node.ns.Name())
	}
	return b.String()
}
