package drill

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"time"

	"github.com/tidegate/tidegate/internal/cli/client"
	"github.com/tidegate/tidegate/internal/lab/topology"
	"github.com/tidegate/tidegate/internal/lib/sleep"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// Config specifies where and how drills run.
type Config struct {
	// Topology is the path of the lab's topology file.
	Topology string
	// Binary is the path of the tidegate program under test. If it is empty, the running program is
	// used.
	Binary string
	// Version is the version of the program under test, as shown in the report.
	Version string
	// Dir is the directory that keeps the logs of the lab's nodes. If it is empty, the logs are
	// removed with the lab.
	Dir string
	// People is true if human participants respond to the scenario's calls. Otherwise the drill
	// performs the expected actions itself and marks the events as played.
	People bool
	// OnEvent receives each event as it happens. OnProgress receives the state of the run several
	// times a second. Neither callback may block.
	OnEvent    func(Event)
	OnProgress func(Progress)
}

// Testbed is a lab with a running cluster, in which scenarios run one after another. Create it with
// Open and release it with Close.
type Testbed struct {
	cfg         Config
	net         *topology.Network
	description string // lab description for the report
	// deployed is true if containerlab created the lab.
	deployed bool
	links    []topology.Link
	admin    *client.Client
	operator *client.Client // client with the operator role
	approver *client.Client // client with the approver role
	// nodes holds one admin client per controller, in the order of the controllers' names.
	nodes   []*client.Client
	servers []string
	// nodeByPrefix maps the interface addresses of the lab's nodes, and the customers' /24
	// prefixes, to node names.
	nodeByPrefix  map[netip.Prefix]string
	baseInventory []*pb.Document
}

// Timeouts and polling interval of the drill. The timeouts are far longer than a healthy lab needs.
const (
	readyTimeout = 60 * time.Second
	pollInterval = 50 * time.Millisecond
	rpcTimeout   = 5 * time.Second
)

// controllerNames returns the names of the lab nodes that form the cluster.
func controllerNames() []string { return []string{"n1", "n2", "n3"} }

// apiPort is the TCP port on which the controllers serve the API.
const apiPort = "7400"

// Open starts the lab and its cluster, and waits until the cluster is healthy. If it fails, it
// removes everything that it created.
func Open(ctx context.Context, t *topology.Topology, cfg Config) (*Testbed, error) {
	a := &Testbed{cfg: cfg, nodeByPrefix: map[netip.Prefix]string{}, description: "a lab of network namespaces with real packets", deployed: t.Deployed(), links: t.Links}
	if a.deployed {
		a.description = fmt.Sprintf("lab %s, deployed by containerlab, with real packets", t.Name)
	}
	var err error
	if a.baseInventory, err = loadInventory(t); err != nil {
		return nil, err
	}
	// The controllers are started later, after their data disks have been mounted.
	if a.net, err = topology.Up(ctx, t, topology.Options{Dir: cfg.Dir, Binary: cfg.Binary, Publish: cfg.People, Without: controllerNames()}); err != nil {
		return nil, err
	}
	if err := a.startCluster(ctx); err != nil {
		return nil, errors.Join(preferContextCause(ctx, err), a.Close())
	}
	return a, nil
}

// preferContextCause returns the cause of ctx's cancellation if err is not nil and ctx is done,
// because err is then probably just a consequence. Otherwise it returns err.
func preferContextCause(ctx context.Context, err error) error {
	if err != nil && ctx.Err() != nil {
		return context.Cause(ctx)
	}
	return err
}

// startCluster records the nodes' addresses, starts the controllers, connects the API clients and
// resets the cluster to the lab's inventory.
func (a *Testbed) startCluster(ctx context.Context) error {
	for _, n := range a.net.Nodes() {
		if n.IsNonLinux() {
			continue
		}
		if err := a.recordAddresses(n); err != nil {
			return err
		}
	}
	var servers []string
	for _, id := range controllerNames() {
		n := a.net.Node(id)
		if n == nil {
			return fmt.Errorf("cannot run the drill: the topology has no node %s", id)
		}
		if !a.deployed {
			// In a deployed lab, the controllers are already running and use the host's disk.
			if err := errors.Join(n.Do(mountDataDisk), n.Start()); err != nil {
				return err
			}
		}
		servers = append(servers, net.JoinHostPort(n.Address().String(), apiPort))
	}
	a.servers = servers
	for _, s := range servers {
		c, err := a.newClient("admin", s)
		if err != nil {
			return err
		}
		a.nodes = append(a.nodes, c)
	}
	var err, err2, err3 error
	a.admin, err = a.newClient("admin", servers...)
	a.operator, err2 = a.newClient("operator", servers...)
	a.approver, err3 = a.newClient("approver", servers...)
	if err := errors.Join(err, err2, err3); err != nil {
		return err
	}
	return a.resetLab(ctx)
}

// newClient creates an API client with the certificate of role. It uses the given servers, or all
// controllers if none are given.
func (a *Testbed) newClient(role string, servers ...string) (*client.Client, error) {
	if len(servers) == 0 {
		servers = a.servers
	}
	return client.New(client.Config{Servers: servers, TLSDir: a.net.TLSDir(role), RetryFor: rpcTimeout, Dial: a.dial})
}

// dial connects to an address in the management network from vantageNode, which scenarios may not
// disconnect.
func (a *Testbed) dial(ctx context.Context, address string) (net.Conn, error) {
	return a.net.Node(vantageNode).Dial(ctx, address)
}

// vantageNode is the lab node from which the drill connects to the cluster.
const vantageNode = "witness"

// recordAddresses adds the interface addresses of n to nodeByPrefix, so that responders for test
// traffic can be started on the right node.
func (a *Testbed) recordAddresses(n *topology.Node) error {
	return n.Do(func() error {
		all, err := net.InterfaceAddrs()
		if err != nil {
			return fmt.Errorf("cannot list the addresses of %s: %w", n.Name(), err)
		}
		for _, each := range all {
			if p, err := netip.ParsePrefix(each.String()); err == nil && !p.Addr().IsLoopback() && !p.Addr().IsLinkLocalUnicast() {
				a.nodeByPrefix[netip.PrefixFrom(p.Addr(), p.Addr().BitLen())] = n.Name()
				if p.Bits() == customerPrefixBits && p.Addr().Is4() {
					// A customer node responds on every address of its prefix.
					a.nodeByPrefix[p.Masked()] = n.Name()
				}
			}
		}
		return nil
	})
}

// customerPrefixBits is the length of the IPv4 prefix that a customer node has on its loopback
// interface.
const customerPrefixBits = 24

// nodeWithAddress returns the name of the lab node that has the address, or "" if no node has it.
func (a *Testbed) nodeWithAddress(address netip.Addr) string {
	if node := a.nodeByPrefix[netip.PrefixFrom(address, address.BitLen())]; node != "" {
		return node
	}
	return a.nodeByPrefix[netip.PrefixFrom(address, customerPrefixBits).Masked()]
}

// ConnectionInstructions returns instructions that show participants how to connect to the lab's cluster.
func (a *Testbed) ConnectionInstructions() string {
	return a.net.ConnectionInstructions("tidegate mitigation list")
}

// Close closes the API clients and shuts down the lab.
func (a *Testbed) Close() error {
	for _, c := range append(slices.Clone(a.nodes), a.admin, a.operator, a.approver) {
		if c != nil {
			_ = c.Close() // The error is irrelevant, because the servers are about to stop.
		}
	}
	return a.net.Close()
}

// resetLab returns the lab to its initial state: the cluster is healthy, has the lab's base
// inventory and announces no rules.
func (a *Testbed) resetLab(ctx context.Context) error {
	ctx, cancel := context.WithTimeoutCause(ctx, readyTimeout, fmt.Errorf("the lab did not return to its initial state within %s", readyTimeout))
	defer cancel()
	if err := a.retry(ctx, a.checkHealthy); err != nil {
		return err
	}
	if err := a.retry(ctx, a.restoreInventory); err != nil {
		return err
	}
	if err := a.retry(ctx, func(ctx context.Context) error {
		_, err := a.admin.Mitigations.WithdrawAll(ctx, &pb.WithdrawAllRequest{RequestId: newID(), Reason: "the drill is over", BreakGlass: true})
		return err
	}); err != nil {
		return err
	}
	if err := a.retry(ctx, a.checkNoRules); err != nil {
		return err
	}
	// The restored inventory may require BGP sessions that are not established yet.
	return a.retry(ctx, a.checkHealthy)
}

// restoreInventory applies the lab's base inventory and prunes all other documents. It approves the
// change if the change requires approval.
func (a *Testbed) restoreInventory(ctx context.Context) error {
	r, err := a.admin.Inventory.Plan(ctx, &pb.PlanRequest{Documents: a.baseInventory, Prune: true})
	if err != nil {
		return err
	}
	done, err := a.admin.Inventory.Apply(ctx, &pb.ApplyRequest{
		RequestId: newID(), Reason: "inventory of the lab", Documents: a.baseInventory, Prune: true, AllowRemovals: r.GetPlan().GetRemovalsToAllow(),
	})
	if err != nil || done.GetVerdict().GetApproval() == "" {
		return err
	}
	_, err = a.approver.Approvals.Approve(ctx, &pb.ApproveRequest{RequestId: newID(), Reason: "the drill is over", Id: done.GetVerdict().GetApproval()})
	return err
}

// checkHealthy returns an error if the cluster has no leader, a node is not serving, or a BGP
// session with a router is not established.
func (a *Testbed) checkHealthy(ctx context.Context) error {
	s, err := a.admin.Cluster.Status(ctx, &pb.StatusRequest{})
	if err != nil {
		return err
	}
	if s.GetLeader() == "" {
		return errors.New("the cluster has no leader")
	}
	for _, n := range s.GetNodes() {
		switch {
		case !n.GetAnswered() || !n.GetServing():
			return fmt.Errorf("node %s is not serving: %s %s", n.GetId(), n.GetDetail(), n.GetUnready())
		case n.GetSessionsEstablished() < n.GetSessionsWanted():
			return fmt.Errorf("node %s has %d of %d sessions with routers", n.GetId(), n.GetSessionsEstablished(), n.GetSessionsWanted())
		}
	}
	return nil
}

// retry calls the given function, with a timeout for each attempt, until it succeeds or ctx is
// done. In the latter case, the returned error includes the last failure.
func (a *Testbed) retry(ctx context.Context, try func(context.Context) error) error {
	return sleep.Until(ctx, pollInterval, func(ctx context.Context) error {
		ctx, cancel := context.WithTimeout(ctx, rpcTimeout)
		defer cancel()
		return try(ctx)
	})
}

// LabOf returns the nodes and links of t, to which scenarios may refer.
func LabOf(t *topology.Topology) Lab {
	out := Lab{Linked: func(a, b string) bool {
		return slices.ContainsFunc(t.Links, func(l topology.Link) bool {
			forward := l.A.Node == a && l.B.Node == b
			reverse := l.A.Node == b && l.B.Node == a
			return forward || reverse
		})
	}}
	for _, n := range t.Nodes {
		out.Nodes = append(out.Nodes, n.Name)
	}
	return out
}
