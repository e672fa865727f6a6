package topology

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"strings"

	"github.com/tidegate/tidegate/internal/lab/netns"
)

// These are the Docker labels that containerlab sets on its containers.
const (
	labLabel  = "containerlab"
	nodeLabel = "clab-node-name"
	// rootLabel holds the node's name if the node is a router with one container per line card.
	rootLabel = "clab-root-node-name"
	kindLabel = "clab-node-kind"
	fileLabel = "clab-topo-file"
	toolLabel = "tool-type" // marks containers that are not nodes
)

// container holds the fields of the `docker inspect` output that this package uses.
type container struct {
	Name  string
	State struct {
		Running bool
		Pid     int
	}
	Config struct {
		Image  string
		Labels map[string]string
	}
}

// LoadDeployed loads the topology of a lab that containerlab has deployed, and checks that all its
// containers are running. It reads the given topology file or, if the argument file is empty, the
// file from which the lab was deployed. Nodes may be of any kind.
//
// Up attaches to such a lab instead of creating one, and Network.Close leaves it running.
func LoadDeployed(ctx context.Context, lab, file string) (*Topology, error) {
	if err := CheckRequirements(); err != nil {
		return nil, err
	}
	all, err := listContainers(ctx, lab)
	if err != nil {
		return nil, err
	}
	deployed := map[string][]container{}
	for _, c := range all {
		labels := c.Config.Labels
		node := cmp.Or(labels[rootLabel], labels[nodeLabel])
		deployed[node] = append(deployed[node], c)
		file = cmp.Or(file, labels[fileLabel])
	}
	t, err := LoadAnyNodeKind(file)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("%w; use --topology to give the current path of the topology file of lab %q", err, lab)
	}
	if err != nil {
		return nil, err
	}
	t.deployed = deployed
	for _, n := range t.Nodes {
		if len(deployed[n.Name]) == 0 {
			return nil, fmt.Errorf("lab %q has no container for node %s: redeploy the whole lab with containerlab deploy --reconfigure -t %s", lab, n.Name, file)
		}
		for _, c := range deployed[n.Name] {
			switch kind := c.Config.Labels[kindLabel]; {
			case !c.State.Running:
				return nil, fmt.Errorf("node %s of lab %q is not running: see docker logs %s", n.Name, lab, c.name())
			case kind != cmp.Or(n.Kind, kindLinux):
				return nil, fmt.Errorf("node %s of lab %q was deployed as kind %q but has a different kind in %s: redeploy the lab", n.Name, lab, kind, file)
			}
		}
	}
	return t, nil
}

func (c *container) name() string { return strings.TrimPrefix(c.Name, "/") }

// listContainers returns the Docker containers of the named containerlab lab, including stopped
// ones. It returns an error if there are none.
func listContainers(ctx context.Context, lab string) ([]container, error) {
	ids, err := runDocker(ctx, "ps", "--all", "--quiet", "--no-trunc", "--filter", "label="+labLabel)
	if errors.Is(err, exec.ErrNotFound) {
		return nil, fmt.Errorf("cannot find lab %q: docker is not installed; run this on the machine where containerlab deployed the lab, or without --deployed", lab)
	}
	if err != nil {
		return nil, fmt.Errorf("cannot find lab %q: the Docker engine that containerlab deployed it with must run here: %w", lab, err)
	}
	var all, out []container
	if names := strings.Fields(string(ids)); len(names) > 0 {
		text, err := runDocker(ctx, append([]string{"inspect", "--type", "container"}, names...)...)
		if err != nil {
			return nil, err
		}
		if err := json.Unmarshal(text, &all); err != nil {
			return nil, fmt.Errorf("cannot parse the output of docker inspect: %w", err)
		}
	}
	labs := map[string]bool{}
	for _, c := range all {
		if c.Config.Labels[toolLabel] != "" {
			continue
		}
		labs[c.Config.Labels[labLabel]] = true
		if c.Config.Labels[labLabel] == lab {
			out = append(out, c)
		}
	}
	switch {
	case len(labs) == 0:
		return nil, fmt.Errorf("cannot find lab %q: containerlab has deployed no lab on this machine; first run containerlab deploy -t FILE", lab)
	case len(out) == 0:
		return nil, fmt.Errorf("cannot find lab %q: the deployed labs are %s (by the name key of the topology file)", lab, strings.Join(slices.Sorted(maps.Keys(labs)), ", "))
	}
	return out, nil
}

func runDocker(ctx context.Context, args ...string) ([]byte, error) {
	cmd := exec.CommandContext(ctx, "docker", args...)
	var complaint bytes.Buffer
	cmd.Stderr = &complaint
	out, err := cmd.Output()
	if err != nil {
		return nil, fmt.Errorf("cannot run docker %s: %w: %s", args[0], err, bytes.TrimSpace(complaint.Bytes()))
	}
	return out, nil
}

// runDocker runs a docker subcommand on the node's containers and returns its output.
func (n *Node) runDocker(verb string, options ...string) (string, error) {
	out, err := runDocker(context.Background(), slices.Concat([]string{verb}, options, n.containers)...)
	return string(out), err
}

// restartContainers starts the node's containers again after Kill. They get a new network
// namespace, without the topology's links.
func (n *Node) restartContainers() error {
	_, err := n.runDocker("start")
	if err != nil {
		return err
	}
	out, err := n.runDocker("inspect", "--format", "{{.State.Pid}}")
	if err != nil {
		return err
	}
	pid, err := strconv.ParseInt(strings.Fields(out + " ?")[0], 10, 64)
	if err != nil || pid == 0 {
		return fmt.Errorf("node %s exited right after it was started: see docker logs %s", n.Name(), n.containers[0])
	}
	n.pid.Store(pid)
	return nil
}

// Image returns the image of the node's first container. It returns an empty string if containerlab
// has not deployed the lab.
func (n *Node) Image() string {
	for _, c := range n.network.topology.deployed[n.Name()] {
		return c.Config.Image
	}
	return ""
}

// IsNonLinux reports whether the node is of a kind other than "linux", such as a vendor's router. This
// package does not enter the namespace of such a node, only those of its neighbours.
func (n *Node) IsNonLinux() bool { return n.spec.Kind != "" }

// Deployed reports whether containerlab has deployed the lab.
func (t *Topology) Deployed() bool { return t.deployed != nil }

// attachToDeployed returns a Network for a lab that containerlab has deployed. It enters the
// network namespace of each node of kind "linux".
func attachToDeployed(t *Topology, o Options) (*Network, error) {
	o.Dir = t.LabDir()
	if o.Binary == "" {
		var err error
		if o.Binary, err = os.Executable(); err != nil {
			return nil, fmt.Errorf("cannot find this program: %w", err)
		}
	}
	n := &Network{topology: t, options: o}
	for _, spec := range t.Nodes {
		node := &Node{spec: spec, network: n}
		for _, c := range t.deployed[spec.Name] {
			node.containers = append(node.containers, c.name())
		}
		node.pid.Store(int64(t.deployed[spec.Name][0].State.Pid))
		n.nodes = append(n.nodes, node)
		if node.IsNonLinux() {
			continue
		}
		var err error
		if node.ns, err = netns.OfProcess(t.deployed[spec.Name][0].State.Pid); err != nil {
			node.ns = nil
			return nil, errors.Join(fmt.Errorf("node %s: %w", spec.Name, err), n.Close())
		}
		if err := node.ns.Do(node.checkManagementAddress); err != nil {
			return nil, errors.Join(err, n.Close())
		}
	}
	return n, nil
}

// checkManagementAddress returns an error if the current network namespace lacks the node's
// management address. That happens if the Docker engine runs on another machine, where the
// container's PID denotes a different process than here.
func (n *Node) checkManagementAddress() error {
	all, err := net.InterfaceAddrs()
	if err != nil {
		return fmt.Errorf("cannot list the addresses of %s: %w", n.Name(), err)
	}
	if !slices.ContainsFunc(all, func(a net.Addr) bool {
		p, err := netip.ParsePrefix(a.String())
		return err == nil && p.Addr() == n.spec.Management
	}) {
		return fmt.Errorf("node %s does not have its address %s: run this on the machine of the Docker engine, and deploy the lab with the same file", n.Name(), n.spec.Management)
	}
	return nil
}

// setLinkFilter starts or stops dropping all packets on the links between nodes a and b of a
// deployed lab. If b is ManagementLAN, it filters a's management interface instead. It filters at
// every link end that is on a node of kind "linux", so that a packet is dropped before the
// receiving end can mirror it.
func (n *Network) setLinkFilter(a, b string, on bool) error {
	var ends []Endpoint
	if b == ManagementLAN {
		ends = append(ends, Endpoint{a, managementInterface})
	}
	for _, l := range n.topology.Links {
		if l.connects(a, b) {
			ends = append(ends, l.A, l.B)
		}
	}
	ends = slices.DeleteFunc(ends, func(e Endpoint) bool { return n.Node(e.Node) == nil || n.Node(e.Node).IsNonLinux() })
	if len(ends) == 0 {
		return fmt.Errorf("cannot cut the link between %q and %q: they share no link with an endpoint on a node of kind linux", a, b)
	}
	var errs []error
	for _, e := range ends {
		errs = append(errs, n.Node(e.Node).setDropRules("tidegate_cut_"+strings.NewReplacer("-", "_", ".", "_").Replace(e.Interface), e.Interface, "", "", on))
	}
	return errors.Join(errs...)
}

// setPartitionFilter starts or stops dropping the packets between two nodes on the management
// network of a deployed lab. It filters on both nodes, because a node that is killed loses its
// filter when it restarts with a new network namespace.
func (n *Network) setPartitionFilter(a, b string, on bool) error {
	ends := []*Node{n.Node(a), n.Node(b)}
	if ends[0] == nil || ends[1] == nil || ends[0] == ends[1] {
		return fmt.Errorf("cannot partition %q from %q: name two different nodes of the lab", a, b)
	}
	var errs []error
	done := false
	for i, here := range ends {
		there := ends[1-i]
		if _, err := os.Stat(fmt.Sprintf("/proc/%d/ns/net", here.pid.Load())); err != nil || here.IsNonLinux() {
			continue
		}
		address := there.spec.Management.String()
		errs = append(errs, here.setDropRules("tidegate_part_"+strings.ReplaceAll(there.Name(), "-", "_"), managementInterface, "ip saddr "+address, "ip daddr "+address, on))
		done = true
	}
	if !done {
		return fmt.Errorf("cannot partition %q from %q: neither is a running node of kind linux", a, b)
	}
	return errors.Join(errs...)
}

// setDropRules installs an nftables table that drops packets at one of the node's interfaces, or
// removes the table if the argument on is false. The arguments in and out are the nftables matches
// of the ingress and egress rules. An empty match drops all packets.
func (n *Node) setDropRules(table, device, in, out string, on bool) error {
	// The table is added first, because deleting a missing table would fail.
	rules := fmt.Sprintf("add table netdev %[1]s\ndelete table netdev %[1]s\n", table)
	if on {
		rules += fmt.Sprintf(`add table netdev %[1]s
add chain netdev %[1]s comes { type filter hook ingress device "%[2]s" priority -450; }
add chain netdev %[1]s goes { type filter hook egress device "%[2]s" priority -450; }
add rule netdev %[1]s comes %[3]s drop
add rule netdev %[1]s goes %[4]s drop
`, table, device, in, out)
	}
	cmd := exec.Command("nsenter", "--target", fmt.Sprint(n.pid.Load()), "--net", "--", "nft", "-f", "-")
	cmd.Stdin = strings.NewReader(rules)
	if text, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("cannot filter at %s of node %s: %w: %s", device, n.Name(), err, text)
	}
	return nil
}
