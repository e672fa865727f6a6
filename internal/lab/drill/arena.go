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
	"github.com/tidegate/tidegate/internal/sleep"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// Config says where and how drills are played.
type Config struct {
	// Topology is the file of the lab.
	Topology string
	// Binary is the program that is tried; empty: this one.
	Binary string
	// Version is that of the program, for the report.
	Version string
	// Dir keeps the logs of the lab's nodes; empty: they go with the lab.
	Dir string
	// People: calls are for the people who watch. Else the drill does what is expected of them, and says so.
	People bool
	// Tell gets every event as it happens, Watch the state of the run several times a second. Neither may block.
	Tell  func(Event)
	Watch func(Live)
}

// Testbed is a lab with a cluster at work, in which scenarios are played one after the other. Make one with Open, end it
// with Close.
type Testbed struct {
	cfg   Config
	net   *topology.Network
	where string // the lab in words
	// deployed: containerlab made the lab.
	deployed bool
	links    []topology.Link
	admin    *client.Client
	people   *client.Client   // an operator
	second   *client.Client   // who approves what takes a second person
	nodes    []*client.Client // admin, one for each controller, in the order of their names
	servers  []string
	owner    map[netip.Prefix]string // of what the nodes have at their interfaces
	base     []*pb.Document
}

// The patience of the engine, far beyond what a healthy lab needs.
const (
	wholeWithin = 60 * time.Second
	lookEvery   = 50 * time.Millisecond
	callWithin  = 5 * time.Second
)

// controllers are the nodes of the cluster.
func controllers() []string { return []string{"n1", "n2", "n3"} }

// apiPort is where the nodes serve the API.
const apiPort = "7400"

// Open starts the lab and its cluster, and waits until it is whole. On an error nothing is left.
func Open(ctx context.Context, t *topology.Topology, cfg Config) (*Testbed, error) {
	a := &Testbed{cfg: cfg, owner: map[netip.Prefix]string{}, where: "a lab of network namespaces with real packets", deployed: t.Deployed(), links: t.Links}
	if a.deployed {
		a.where = fmt.Sprintf("lab %s, deployed by containerlab, with real packets", t.Name)
	}
	var err error
	if a.base, err = inventory(t); err != nil {
		return nil, err
	}
	// The controllers start when they have their disks.
	if a.net, err = topology.Up(ctx, t, topology.Options{Dir: cfg.Dir, Binary: cfg.Binary, Publish: cfg.People, Without: controllers()}); err != nil {
		return nil, err
	}
	if err := a.begin(ctx); err != nil {
		return nil, errors.Join(interrupted(ctx, err), a.Close())
	}
	return a, nil
}

// interrupted is err, or why ctx ended if it did: what failed because of that is no news.
func interrupted(ctx context.Context, err error) error {
	if err != nil && ctx.Err() != nil {
		return context.Cause(ctx)
	}
	return err
}

func (a *Testbed) begin(ctx context.Context) error {
	for _, n := range a.net.Nodes() {
		if n.Foreign() {
			continue
		}
		if err := a.addresses(n); err != nil {
			return err
		}
	}
	var servers []string
	for _, id := range controllers() {
		n := a.net.Node(id)
		if n == nil {
			return fmt.Errorf("cannot play: the topology has no node %s", id)
		}
		if !a.deployed { // there they run, and their disk is the machine's
			if err := errors.Join(n.Do(disk), n.Start()); err != nil {
				return err
			}
		}
		servers = append(servers, net.JoinHostPort(n.Address().String(), apiPort))
	}
	a.servers = servers
	for _, s := range servers {
		c, err := a.connect("admin", s)
		if err != nil {
			return err
		}
		a.nodes = append(a.nodes, c)
	}
	var err, err2, err3 error
	a.admin, err = a.connect("admin", servers...)
	a.people, err2 = a.connect("operator", servers...)
	a.second, err3 = a.connect("approver", servers...)
	if err := errors.Join(err, err2, err3); err != nil {
		return err
	}
	return a.reset(ctx)
}

// connect makes a client in a role: of these servers, or of all.
func (a *Testbed) connect(role string, servers ...string) (*client.Client, error) {
	if len(servers) == 0 {
		servers = a.servers
	}
	return client.New(client.Config{Servers: servers, TLSDir: a.net.TLSDir(role), Patience: callWithin, Dial: a.dial})
}

// dial reaches the management network from a node in it that no scenario breaks.
func (a *Testbed) dial(ctx context.Context, address string) (net.Conn, error) {
	return a.net.Node(vantage).Dial(ctx, address)
}

// vantage is the node from which the drill talks to the cluster.
const vantage = "witness"

// addresses notes which addresses the node has, so that answers can be given there.
func (a *Testbed) addresses(n *topology.Node) error {
	return n.Do(func() error {
		all, err := net.InterfaceAddrs()
		if err != nil {
			return fmt.Errorf("cannot list the addresses of %s: %w", n.Name(), err)
		}
		for _, each := range all {
			if p, err := netip.ParsePrefix(each.String()); err == nil && !p.Addr().IsLoopback() && !p.Addr().IsLinkLocalUnicast() {
				a.owner[netip.PrefixFrom(p.Addr(), p.Addr().BitLen())] = n.Name()
				if p.Bits() == wholeNetwork && p.Addr().Is4() {
					a.owner[p.Masked()] = n.Name() // a customer answers at all of its addresses
				}
			}
		}
		return nil
	})
}

// wholeNetwork is the length of a prefix that a customer has on its loopback interface.
const wholeNetwork = 24

// at is the node that has an address.
func (a *Testbed) at(address netip.Addr) string {
	if node := a.owner[netip.PrefixFrom(address, address.BitLen())]; node != "" {
		return node
	}
	return a.owner[netip.PrefixFrom(address, wholeNetwork).Masked()]
}

// Welcome says how people reach the lab's cluster.
func (a *Testbed) Welcome() string { return a.net.Welcome("tidegate mitigation list") }

// Close ends the lab and removes all of it.
func (a *Testbed) Close() error {
	for _, c := range append(slices.Clone(a.nodes), a.admin, a.people, a.second) {
		if c != nil {
			_ = c.Close() // the other end is about to go
		}
	}
	return a.net.Close()
}

// reset makes the lab as it was at its begin: whole, with its own inventory, and nothing announced.
func (a *Testbed) reset(ctx context.Context) error {
	ctx, cancel := context.WithTimeoutCause(ctx, wholeWithin, fmt.Errorf("the lab is not as it should be after %s", wholeWithin))
	defer cancel()
	if err := a.until(ctx, a.whole); err != nil {
		return err
	}
	if err := a.until(ctx, a.restore); err != nil {
		return err
	}
	if err := a.until(ctx, func(ctx context.Context) error {
		_, err := a.admin.Mitigations.WithdrawAll(ctx, &pb.WithdrawAllRequest{RequestId: newID(), Reason: "the drill is over", BreakGlass: true})
		return err
	}); err != nil {
		return err
	}
	if err := a.until(ctx, a.clean); err != nil {
		return err
	}
	return a.until(ctx, a.whole) // with the sessions that the inventory asks for
}

// restore gives the cluster the inventory of the lab, and takes away all else.
func (a *Testbed) restore(ctx context.Context) error {
	r, err := a.admin.Plan(ctx, &pb.PlanRequest{Documents: a.base, Prune: true})
	if err != nil {
		return err
	}
	done, err := a.admin.Apply(ctx, &pb.ApplyRequest{
		RequestId: newID(), Reason: "inventory of the lab", Documents: a.base, Prune: true, AllowRemovals: r.GetPlan().GetRemovalsToAllow(),
	})
	if err != nil || done.GetVerdict().GetApproval() == "" {
		return err
	}
	_, err = a.second.Approvals.Approve(ctx, &pb.ApproveRequest{RequestId: newID(), Reason: "the drill is over", Id: done.GetVerdict().GetApproval()})
	return err
}

// whole is an error while the cluster has no leader, a node does not answer, or a session with a router is missing.
func (a *Testbed) whole(ctx context.Context) error {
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
			return fmt.Errorf("node %s does not serve: %s %s", n.GetId(), n.GetDetail(), n.GetUnready())
		case n.GetSessionsEstablished() < n.GetSessionsWanted():
			return fmt.Errorf("node %s has %d of %d sessions with routers", n.GetId(), n.GetSessionsEstablished(), n.GetSessionsWanted())
		}
	}
	return nil
}

// until tries again and again until ctx ends; then its error says what was wrong last.
func (a *Testbed) until(ctx context.Context, try func(context.Context) error) error {
	return sleep.Until(ctx, lookEvery, func(ctx context.Context) error {
		ctx, cancel := context.WithTimeout(ctx, callWithin)
		defer cancel()
		return try(ctx)
	})
}

// LabOf says what scenarios may name in a topology.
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
