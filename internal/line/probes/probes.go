// Package probes measures customers' lines with ICMP echo requests. The customer's end of a
// point-to-point link is behind the line's queue and our end is in front of it, so the difference
// in loss and delay between the two ends is caused by the line. Package congestion interprets the
// results.
//
// Package node runs a Prober on each node, but only the leader sends requests. Its scheduler
// identifies the ends of each link (ends.go), calibrates the link, and then probes it within a rate
// budget. Through package api, followers copy the leader's calibrations and summaries
// (replication.go), and collectors poll its echoes (poll.go).
package probes

import (
	"context"
	"log/slog"
	"net/netip"
	"sync"
	"time"

	"github.com/tidegate/tidegate/internal/line/congestion"
	"github.com/tidegate/tidegate/policy"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

const (
	// tick is the interval at which replies are read and requests are sent. Five ticks are slightly
	// longer than fastInterval.
	tick = 52 * time.Millisecond
	// takeoverWait delays the first request to a link. It gives a deposed leader time to stop, so
	// that two nodes do not probe the same address.
	takeoverWait = time.Second
	// refreshInterval is the interval at which the leader rereads the inventory and retries a
	// socket that it could not open.
	refreshInterval = time.Second
)

// Token identifies an echo request. It is random, so that a host that did not see the request
// cannot forge a reply.
type Token [16]byte

// Request is an echo request to be sent.
type Request struct {
	To    netip.Addr
	Token Token
	Size  int // of the IP packet, in bytes
	TTL   int // 0 for the system's default
}

// Reply is a received echo reply, or a router's report that a request has expired.
type Reply struct {
	// From is the destination of the request.
	From  netip.Addr
	Token Token
	At    time.Time
	// Local is true if From is an address of this machine.
	Local bool
	// Expired is true if the request's TTL ran out before it reached From.
	Expired bool
}

// Network sends echo requests and receives the replies. Its methods do not block.
type Network interface {
	// Open opens the socket for an address family, unless it is already open. The error message is
	// meant for the operator.
	Open(ipv6 bool) error
	// Source returns the source address of requests to the given address. The result is false if
	// there is no route.
	Source(to netip.Addr) (netip.Addr, bool)
	// Send sends an echo request.
	Send(Request) error
	// Receive returns the replies that have arrived since the last call.
	Receive() []Reply
	// Close closes all sockets. Open may be called again afterwards.
	Close()
}

// Deps holds the dependencies of a Prober.
type Deps struct {
	// Network is nil if probes are disabled on this node.
	Network Network
	State   func() *policy.State
	Leads   func() bool
	Now     func() time.Time
	Logger  *slog.Logger
}

// Prober probes customers' links while its node is the leader. It is safe for concurrent use.
type Prober struct {
	deps Deps

	mu        sync.Mutex // guards the fields below
	scheduler *scheduler // nil unless this node is the leader
	// leaderSummaries holds the latest summaries from the leader, keyed by customer ID.
	leaderSummaries   map[string]*pb.ProbeSummary
	leaderSummariesAt time.Time
	leaderOff         bool
	// ownSources holds this node's source addresses. clusterSources holds those of all nodes, with
	// the time at which each was last reported.
	ownSources     []netip.Addr
	ownSourcesAt   time.Time
	clusterSources map[netip.Addr]time.Time
}

// New returns a Prober. It sends no requests until Run is called.
func New(deps Deps) *Prober {
	return &Prober{deps: deps, clusterSources: map[netip.Addr]time.Time{}}
}

// Enabled reports whether this node is configured to send probes while it is the leader.
func (p *Prober) Enabled() bool { return p.deps.Network != nil }

// Run probes the links whenever this node is the leader, until ctx is done.
func (p *Prober) Run(ctx context.Context) error {
	if !p.Enabled() {
		<-ctx.Done()
		return nil
	}
	defer p.deps.Network.Close()
	ticker := time.NewTicker(tick)
	defer ticker.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-ticker.C:
			p.step()
		}
	}
}

// step runs one tick. It creates the scheduler when the node becomes the leader, and discards it
// when the node loses leadership.
func (p *Prober) step() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.refreshSources(p.deps.Now())
	leads := p.deps.Leads()
	switch {
	case leads && p.scheduler == nil:
		p.scheduler = newScheduler(p.deps, p.leaderSummaries)
	case leads:
		p.scheduler.step()
	case p.scheduler != nil:
		p.storeSummaries(p.scheduler.summaries())
		p.scheduler = nil
		p.deps.Network.Close()
	}
}

// PrioritizeAndGetEchoes returns the latest echoes of a customer, and gives the customer probing priority for
// priorityDuration. It returns the zero value on a follower or for an unknown customer.
func (p *Prober) PrioritizeAndGetEchoes(id string) congestion.Probes {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.scheduler == nil || p.scheduler.customers[id] == nil {
		return congestion.Probes{}
	}
	now := p.deps.Now()
	c := p.scheduler.customers[id]
	c.prioritize(now)
	return c.worstLinkProbes(now)
}
