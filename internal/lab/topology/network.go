package topology

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"

	"golang.org/x/sync/errgroup"

	"github.com/tidegate/tidegate/internal/lab/netns"
)

// Network is a running topology. Create it with Up and stop it with Close.
type Network struct {
	topology *Topology
	options  Options
	tempDir  bool // Close removes options.Dir
	// patchPanel is the namespace in which all links meet. It holds the bridge of the management
	// network and a two-port bridge for each link, so that a link can be unplugged without changing
	// the configuration of its ends.
	patchPanel *netns.Namespace
	nodes      []*Node
	relays     []*netns.Relay

	mu     sync.Mutex // guards closed
	closed bool
}

// Up starts a topology. It creates the certificates, namespaces and links, and then runs each
// node's exec lines and main process. If t comes from Deployed, Up attaches to the running lab
// instead.
//
// Up first removes the leftovers of killed runs. On an error, it undoes its own work. ctx limits
// only the startup.
func Up(ctx context.Context, t *Topology, o Options) (*Network, error) {
	if err := CheckRequirements(); err != nil {
		return nil, err
	}
	if err := netns.RemoveLeftovers(); err != nil {
		return nil, err
	}
	if t.deployed != nil {
		return attachToDeployed(t, o)
	}
	n := &Network{topology: t, options: o}
	for _, name := range o.Without {
		if !slices.ContainsFunc(t.Nodes, func(s Spec) bool { return s.Name == name }) {
			return nil, fmt.Errorf("cannot omit node %q: there is no such node", name)
		}
	}
	for _, step := range []func(context.Context) error{n.prepareDirectory, n.createNamespaces, n.createLinks, n.mountRoots, n.runExecLines, n.publishPorts, n.startMainProcesses} {
		err := step(ctx)
		if ctx.Err() != nil {
			err = fmt.Errorf("the lab was stopped before it was up: %w", context.Cause(ctx))
		}
		if err != nil {
			return nil, errors.Join(err, n.Close())
		}
	}
	return n, nil
}

// Clean removes the namespaces, processes and temporary directories that killed labs have left
// behind.
func Clean() error {
	if err := CheckRequirements(); err != nil {
		return err
	}
	return netns.RemoveLeftovers()
}

// CheckRequirements returns an error that lists the missing prerequisites if this machine cannot
// run a lab.
func CheckRequirements() error {
	missing := missingRequirements()
	if len(missing) == 0 {
		return nil
	}
	return fmt.Errorf("cannot create a lab on this machine: it needs %s", strings.Join(missing, ", "))
}

func (n *Network) log(format string, args ...any) {
	if n.options.Log != nil {
		fmt.Fprintf(n.options.Log, format+"\n", args...)
	}
}

// prepareDirectory creates the patch panel namespace, the lab's directory and the certificates. A
// temporary directory is named after that namespace, so that the next run can find and remove it if
// this process is killed.
func (n *Network) prepareDirectory(context.Context) error {
	var err error
	if n.patchPanel, err = netns.New(); err != nil {
		return err
	}
	if n.options.Binary == "" {
		if n.options.Binary, err = os.Executable(); err != nil {
			return fmt.Errorf("cannot find this program: %w", err)
		}
	}
	if n.options.Dir == "" {
		n.tempDir = true
		n.options.Dir, err = os.MkdirTemp("", n.patchPanel.Name()+"-")
	} else if n.options.Dir, err = filepath.Abs(n.options.Dir); err == nil {
		err = os.MkdirAll(n.options.Dir, 0o700)
	}
	if err != nil {
		return fmt.Errorf("cannot create the lab directory: %w", err)
	}
	return Prepare(n.topology, n.options.Dir)
}

// createNamespaces creates a namespace for each node and applies the node's sysctls.
func (n *Network) createNamespaces(context.Context) error {
	for _, spec := range n.topology.Nodes {
		ns, err := netns.NewWithMounts()
		if err != nil {
			return err
		}
		n.nodes = append(n.nodes, &Node{spec: spec, network: n, ns: ns})
		for _, s := range spec.Sysctls { // set them before interfaces inherit the defaults
			if err := ns.Do(func() error { return netns.SetSysctl(s.Key, s.Value) }); err != nil {
				return fmt.Errorf("node %s: %w", spec.Name, err)
			}
		}
	}
	n.log("%d nodes", len(n.nodes))
	return nil
}

// createLinks connects each node to the management network and creates the topology's links, as
// veth pairs that end at bridges in the patch panel.
func (n *Network) createLinks(context.Context) error {
	// Disable IPv6 so that the patch panel sends no packets of its own.
	quiet := func() error { return netns.SetSysctl("net.ipv6.conf.default.disable_ipv6", "1") }
	if err := n.patchPanel.Do(quiet); err != nil {
		return err
	}
	panel := []string{"link add mgmt type bridge forward_delay 0 mcast_snooping 0", "link set mgmt up"}
	inside := map[*Node][]string{}
	plug := func(port string, node *Node, name, into string) {
		panel = append(panel, fmt.Sprintf("link add %s type veth peer name %s netns %s", port, name, node.ns.Name()),
			fmt.Sprintf("link set %s master %s up", port, into))
		inside[node] = append(inside[node], "link set "+name+" up")
	}
	for i, node := range n.nodes {
		plug(fmt.Sprintf("m%d", i), node, managementInterface, "mgmt")
		address := netip.PrefixFrom(node.spec.Management, n.topology.Management.Bits())
		inside[node] = append(inside[node], fmt.Sprintf("address add %s dev %s", address, managementInterface))
	}
	for i, l := range n.topology.Links {
		into := fmt.Sprintf("c%d", i)
		panel = append(panel, "link add "+into+" type bridge forward_delay 0 mcast_snooping 0", "link set "+into+" up")
		plug(fmt.Sprintf("a%d", i), n.Node(l.A.Node), l.A.Interface, into)
		plug(fmt.Sprintf("b%d", i), n.Node(l.B.Node), l.B.Interface, into)
	}
	if err := n.patchPanel.Batch(panel...); err != nil {
		return err
	}
	for _, node := range n.nodes {
		if err := node.ns.Batch(inside[node]...); err != nil {
			return err
		}
	}
	n.log("%d links, and the management network %s", len(n.topology.Links), n.topology.Management)
	return nil
}

// mountRoots gives each node its own root file system.
func (n *Network) mountRoots(context.Context) error {
	for _, node := range n.nodes {
		if err := node.mountRoot(); err != nil {
			return fmt.Errorf("node %s: %w", node.Name(), err)
		}
	}
	return nil
}

// runExecLines runs the exec lines of each node in order. Different nodes run concurrently.
func (n *Network) runExecLines(ctx context.Context) error {
	g, ctx := errgroup.WithContext(ctx)
	for _, node := range n.nodes {
		g.Go(func() error {
			for _, argv := range node.spec.Exec {
				if err := node.runCommand(ctx, argv); err != nil {
					return err
				}
			}
			return nil
		})
	}
	return g.Wait()
}

// publishPorts forwards the published host ports to the nodes, if Options.Publish is set.
func (n *Network) publishPorts(context.Context) error {
	if !n.options.Publish {
		return nil
	}
	for _, node := range n.nodes {
		for _, p := range node.spec.Ports {
			r, err := node.ns.Relay(p.Host, netip.Addr{}, netip.AddrPortFrom(node.spec.Management, p.Node))
			if err != nil {
				if errors.Is(err, syscall.EADDRINUSE) {
					err = errors.New("already in use, perhaps by another lab; only one lab can be reached from this machine, so stop the other one first")
				}
				return fmt.Errorf("node %s: port %s: %w", node.Name(), p.Host, err)
			}
			n.relays = append(n.relays, r)
		}
	}
	return nil
}

// startMainProcesses starts the main process of each node that is not listed in Options.Without.
func (n *Network) startMainProcesses(context.Context) error {
	for _, node := range n.nodes {
		if slices.Contains(n.options.Without, node.Name()) {
			continue
		}
		if err := node.Start(); err != nil {
			return fmt.Errorf("%w; install it, or leave it out with --without %s", err, node.Name())
		}
	}
	return nil
}

// Wait blocks until ctx is done. If a node's main process exits before then, Wait logs that with
// the last lines of its output.
func (n *Network) Wait(ctx context.Context) {
	var wg sync.WaitGroup
	for _, node := range n.nodes {
		main := node.mainProcess()
		if main == nil {
			continue
		}
		wg.Go(func() {
			select {
			case <-main.Ended():
				n.log("node %v", main.Check())
			case <-ctx.Done():
			}
		})
	}
	<-ctx.Done()
	wg.Wait()
}

// Dir returns the directory that holds the lab's certificates, data and logs.
func (n *Network) Dir() string { return n.options.Dir }

// TLSDir returns the --tls-dir of the client certificate for a role: "admin", "approver",
// "operator" or "detector".
func (n *Network) TLSDir(role string) string { return tlsDir(n.options.Dir, role) }

// Node returns the node with the given name, or nil if there is none.
func (n *Network) Node(name string) *Node {
	i := slices.IndexFunc(n.nodes, func(node *Node) bool { return node.spec.Name == name })
	if i < 0 {
		return nil
	}
	return n.nodes[i]
}

// Nodes returns all nodes in the order of the topology file.
func (n *Network) Nodes() []*Node { return slices.Clone(n.nodes) }

// DisconnectLinks disconnects all links between nodes a and b. If b is ManagementLAN, it disconnects a from the
// management network. The interfaces lose their carrier but keep their addresses and routes. In a
// lab that containerlab has deployed, DisconnectLinks drops the packets instead.
func (n *Network) DisconnectLinks(a, b string) error { return n.setLinkState(a, b, "down") }

// ReconnectLinks reconnects the links that DisconnectLinks has disconnected.
func (n *Network) ReconnectLinks(a, b string) error { return n.setLinkState(a, b, "up") }

func (n *Network) setLinkState(a, b, state string) error {
	if n.topology.deployed != nil {
		return n.setLinkFilter(a, b, state == "down")
	}
	var lines []string
	if b == ManagementLAN {
		if i := slices.Index(n.nodes, n.Node(a)); i >= 0 {
			lines = append(lines, fmt.Sprintf("link set m%d %s", i, state))
		}
	}
	for i, l := range n.topology.Links {
		if l.connects(a, b) {
			lines = append(lines, fmt.Sprintf("link set a%d %s", i, state), fmt.Sprintf("link set b%d %s", i, state))
		}
	}
	if len(lines) == 0 {
		return fmt.Errorf("cannot set a link %s: there is no link between %q and %q", state, a, b)
	}
	return n.patchPanel.Batch(lines...)
}

// Partition drops the packets between two nodes on the management network. Both can still reach all
// other nodes.
func (n *Network) Partition(a, b string) error {
	if n.topology.deployed != nil {
		return n.setPartitionFilter(a, b, true)
	}
	table, err := n.partitionTableName(a, b)
	if err != nil {
		return err
	}
	return n.applyNftRules(fmt.Sprintf(`add table bridge %[1]s
add chain bridge %[1]s passes { type filter hook forward priority 0; policy accept; }
add rule bridge %[1]s passes ip saddr %[2]s ip daddr %[3]s drop
add rule bridge %[1]s passes ip saddr %[3]s ip daddr %[2]s drop
`, table, n.Node(a).spec.Management, n.Node(b).spec.Management))
}

// Heal removes the partition between two nodes that Partition created.
func (n *Network) Heal(a, b string) error {
	if n.topology.deployed != nil {
		return n.setPartitionFilter(a, b, false)
	}
	table, err := n.partitionTableName(a, b)
	if err != nil {
		return err
	}
	// The table is added first, because deleting a missing table would fail.
	return n.applyNftRules(fmt.Sprintf("add table bridge %[1]s\ndelete table bridge %[1]s\n", table))
}

// partitionTableName returns the name of the nftables table that partitions two nodes. The order of
// a and b does not matter.
func (n *Network) partitionTableName(a, b string) (string, error) {
	i, j := slices.Index(n.nodes, n.Node(a)), slices.Index(n.nodes, n.Node(b))
	if i < 0 || j < 0 || i == j {
		return "", fmt.Errorf("cannot partition %q from %q: name two different nodes of the lab", a, b)
	}
	return fmt.Sprintf("parted_%d_%d", min(i, j), max(i, j)), nil
}

func (n *Network) applyNftRules(rules string) error {
	return n.patchPanel.Do(func() error {
		cmd := exec.Command("nft", "-f", "-")
		cmd.Stdin = strings.NewReader(rules)
		if out, err := cmd.CombinedOutput(); err != nil {
			return fmt.Errorf("cannot filter in the management network: %w: %s", err, out)
		}
		return nil
	})
}

// Close kills all processes in the lab, including those that this package did not start, and
// removes the namespaces and any temporary directory. A lab that containerlab has deployed keeps
// running. Further calls do nothing.
func (n *Network) Close() error {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.closed {
		return nil
	}
	n.closed = true
	var errs []error
	for _, r := range n.relays {
		errs = append(errs, r.Close())
	}
	for _, node := range n.nodes {
		if node.ns == nil {
			continue
		}
		errs = append(errs, node.ns.Close())
		if len(node.containers) > 0 {
			continue
		}
		_ = os.Remove(filepath.Join(node.Dir(), "root")) // an empty mount point
	}
	if n.tempDir {
		// Remove the directory before the patch panel. If this process is killed now, the next run
		// finds the directory by the panel's name.
		errs = append(errs, os.RemoveAll(n.options.Dir))
	}
	if n.patchPanel != nil {
		errs = append(errs, n.patchPanel.Close())
	}
	return errors.Join(errs...)
}
