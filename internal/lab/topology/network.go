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

// Network is a topology at work. Make one with Up, end it with Close.
type Network struct {
	topology *Topology
	options  Options
	temp     bool // Dir goes with the lab
	// panel is where all cables meet: the switch of the management network, and one of two ports for each link, so that a
	// cable can be unplugged without touching what its ends are set to.
	panel  *netns.Namespace
	nodes  []*Node
	relays []*netns.Relay

	mu     sync.Mutex // guards closed
	closed bool
}

// Up realises a topology: namespaces, links, certificates, then each node's exec lines and main process. It removes what
// killed runs have left behind, and on an error everything that it has made. ctx bounds the start only.
func Up(ctx context.Context, t *Topology, o Options) (*Network, error) {
	if err := Possible(); err != nil {
		return nil, err
	}
	if err := netns.RemoveLeftovers(); err != nil {
		return nil, err
	}
	if t.deployed != nil {
		return enter(t, o)
	}
	n := &Network{topology: t, options: o}
	for _, name := range o.Without {
		if !slices.ContainsFunc(t.Nodes, func(s Spec) bool { return s.Name == name }) {
			return nil, fmt.Errorf("cannot leave out %q: there is no such node", name)
		}
	}
	for _, step := range []func(context.Context) error{n.directory, n.machines, n.cables, n.roots, n.executions, n.publish, n.mains} {
		err := step(ctx)
		if ctx.Err() != nil {
			err = fmt.Errorf("the lab was ended before it was up: %w", context.Cause(ctx))
		}
		if err != nil {
			return nil, errors.Join(err, n.Close())
		}
	}
	return n, nil
}

// Clean removes what killed labs have left behind.
func Clean() error {
	if err := Possible(); err != nil {
		return err
	}
	return netns.RemoveLeftovers()
}

// Possible is an error if this machine cannot realise any topology: it names all that is missing.
func Possible() error {
	missing := absent()
	if len(missing) == 0 {
		return nil
	}
	return fmt.Errorf("cannot make a lab here: it needs %s", strings.Join(missing, ", "))
}

func (n *Network) log(format string, args ...any) {
	if n.options.Log != nil {
		fmt.Fprintf(n.options.Log, format+"\n", args...)
	}
}

// directory makes the panel, whose name is that of a temporary directory too: so the next lab finds what a killed one has
// left. Then it makes the certificates.
func (n *Network) directory(context.Context) error {
	var err error
	if n.panel, err = netns.New(); err != nil {
		return err
	}
	if n.options.Binary == "" {
		if n.options.Binary, err = os.Executable(); err != nil {
			return fmt.Errorf("cannot find this program: %w", err)
		}
	}
	if n.options.Dir == "" {
		n.temp = true
		n.options.Dir, err = os.MkdirTemp("", n.panel.Name()+"-")
	} else if n.options.Dir, err = filepath.Abs(n.options.Dir); err == nil {
		err = os.MkdirAll(n.options.Dir, 0o700)
	}
	if err != nil {
		return fmt.Errorf("cannot make the directory of the lab: %w", err)
	}
	return Prepare(n.topology, n.options.Dir)
}

// machines makes a namespace for each node.
func (n *Network) machines(context.Context) error {
	for _, spec := range n.topology.Nodes {
		ns, err := netns.NewWithMounts()
		if err != nil {
			return err
		}
		n.nodes = append(n.nodes, &Node{spec: spec, network: n, ns: ns})
		for _, s := range spec.Sysctls { // before the interfaces come, which take the default of their kind
			if err := ns.Do(func() error { return netns.SetSysctl(s.Key, s.Value) }); err != nil {
				return fmt.Errorf("node %s: %w", spec.Name, err)
			}
		}
	}
	n.log("%d nodes", len(n.nodes))
	return nil
}

// cables plugs everything in.
func (n *Network) cables(context.Context) error {
	quiet := func() error { return netns.SetSysctl("net.ipv6.conf.default.disable_ipv6", "1") } // the panel itself says nothing
	if err := n.panel.Do(quiet); err != nil {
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
	if err := n.panel.Batch(panel...); err != nil {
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

// roots gives each node its own view of the file system.
func (n *Network) roots(context.Context) error {
	for _, node := range n.nodes {
		if err := node.root(); err != nil {
			return fmt.Errorf("node %s: %w", node.Name(), err)
		}
	}
	return nil
}

// executions runs the exec lines, those of different nodes side by side.
func (n *Network) executions(ctx context.Context) error {
	g, ctx := errgroup.WithContext(ctx)
	for _, node := range n.nodes {
		g.Go(func() error {
			for _, argv := range node.spec.Exec {
				if err := node.run(ctx, argv); err != nil {
					return err
				}
			}
			return nil
		})
	}
	return g.Wait()
}

// publish opens the ports.
func (n *Network) publish(context.Context) error {
	if !n.options.Publish {
		return nil
	}
	for _, node := range n.nodes {
		for _, p := range node.spec.Ports {
			r, err := node.ns.Relay(p.Host, netip.Addr{}, netip.AddrPortFrom(node.spec.Management, p.Node))
			if err != nil {
				if errors.Is(err, syscall.EADDRINUSE) {
					err = errors.New("somebody listens there, perhaps another lab: of two only one can be reached from this machine, so end that one first")
				}
				return fmt.Errorf("node %s: port %s: %w", node.Name(), p.Host, err)
			}
			n.relays = append(n.relays, r)
		}
	}
	return nil
}

// mains starts the main processes.
func (n *Network) mains(context.Context) error {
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

// Wait returns when ctx is done. Of each main process that ends before it tells the log, with its last lines.
func (n *Network) Wait(ctx context.Context) {
	var wg sync.WaitGroup
	for _, node := range n.nodes {
		main := node.process()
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

// Dir is where certificates, data and logs are.
func (n *Network) Dir() string { return n.options.Dir }

// TLSDir is the --tls-dir of somebody who talks to the cluster: "admin", "operator" or "detector".
func (n *Network) TLSDir(role string) string { return tlsDir(n.options.Dir, role) }

// Node returns the node of that name; nil if there is none.
func (n *Network) Node(name string) *Node {
	i := slices.IndexFunc(n.nodes, func(node *Node) bool { return node.spec.Name == name })
	if i < 0 {
		return nil
	}
	return n.nodes[i]
}

// Nodes are all nodes in the order of the file.
func (n *Network) Nodes() []*Node { return slices.Clone(n.nodes) }

// Cut unplugs every link between two nodes: nothing passes, and both see their interface without a carrier, its addresses
// and routes as they were. With ManagementLAN in place of b it is a's place in the management network.
func (n *Network) Cut(a, b string) error { return n.plug(a, b, "down") }

// Join plugs in again what Cut has unplugged.
func (n *Network) Join(a, b string) error { return n.plug(a, b, "up") }

func (n *Network) plug(a, b, state string) error {
	if n.topology.deployed != nil {
		return n.filterLinks(a, b, state == "down")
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
		return fmt.Errorf("cannot set a link %s: there is none between %q and %q", state, a, b)
	}
	return n.panel.Batch(lines...)
}

// Partition discards what the two nodes send each other over the management network, where both still reach everybody else.
func (n *Network) Partition(a, b string) error {
	if n.topology.deployed != nil {
		return n.filterPair(a, b, true)
	}
	table, err := n.parted(a, b)
	if err != nil {
		return err
	}
	return n.filter(fmt.Sprintf(`add table bridge %[1]s
add chain bridge %[1]s passes { type filter hook forward priority 0; policy accept; }
add rule bridge %[1]s passes ip saddr %[2]s ip daddr %[3]s drop
add rule bridge %[1]s passes ip saddr %[3]s ip daddr %[2]s drop
`, table, n.Node(a).spec.Management, n.Node(b).spec.Management))
}

// Heal ends a Partition.
func (n *Network) Heal(a, b string) error {
	if n.topology.deployed != nil {
		return n.filterPair(a, b, false)
	}
	table, err := n.parted(a, b)
	if err != nil {
		return err
	}
	return n.filter(fmt.Sprintf("add table bridge %[1]s\ndelete table bridge %[1]s\n", table)) // to delete it, it has to be there
}

// parted names the table that keeps two nodes apart.
func (n *Network) parted(a, b string) (string, error) {
	i, j := slices.Index(n.nodes, n.Node(a)), slices.Index(n.nodes, n.Node(b))
	if i < 0 || j < 0 || i == j {
		return "", fmt.Errorf("cannot part %q and %q: these are not two nodes", a, b)
	}
	return fmt.Sprintf("parted_%d_%d", min(i, j), max(i, j)), nil
}

func (n *Network) filter(rules string) error {
	return n.panel.Do(func() error {
		cmd := exec.Command("nft", "-f", "-")
		cmd.Stdin = strings.NewReader(rules)
		if out, err := cmd.CombinedOutput(); err != nil {
			return fmt.Errorf("cannot filter in the management network: %w: %s", err, out)
		}
		return nil
	})
}

// Close ends every process in the lab, also those that nobody here started, and removes all that Up has made. A second
// call does nothing.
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
		_ = os.Remove(filepath.Join(node.Dir(), "root")) // an empty directory; it goes with the rest if there is no rest
	}
	if n.temp { // while the panel is there, by whose name the next lab finds it if this process is killed now
		errs = append(errs, os.RemoveAll(n.options.Dir))
	}
	if n.panel != nil {
		errs = append(errs, n.panel.Close())
	}
	return errors.Join(errs...)
}
