// Package probes measures customers' lines with ICMP echo requests. The customer's end of a point-to-point link lies behind the line's
// queue, and our end in front of it, so loss and delay between the two are those of the line. Package line judges them.
//
// Only the leader sends requests. Followers copy its calibrations and summaries (memory.go), and collectors poll its echoes (poll.go).
package probes

import (
	"context"
	"log/slog"
	"net/netip"
	"sync"
	"time"

	"github.com/tidegate/tidegate/internal/congestion"
	"github.com/tidegate/tidegate/policy"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

const (
	// tick is how often replies are read and requests sent. Five ticks are just above fastInterval.
	tick = 52 * time.Millisecond
	// takeoverWait lets a deposed leader notice that and stop, so that no address is probed by two nodes.
	takeoverWait = time.Second
	// refreshEvery is how often the leader reads the inventory, and retries a denied socket.
	refreshEvery = time.Second
)

// Token identifies a request. It is random, so that only the receiver of a request can answer it.
type Token [16]byte

// Reply is a received echo reply.
type Reply struct {
	From  netip.Addr
	Token Token
	At    time.Time
	Hops  int // links that it has crossed; 0: From is an address of this machine
}

// Network sends echo requests. No method blocks.
type Network interface {
	// Open prepares an address family, unless that is done. Its error tells an operator what to do.
	Open(ipv6 bool) error
	// Send sends an IP packet of size octets.
	Send(to netip.Addr, size int, token Token) error
	// Receive returns the replies since the last call.
	Receive() []Reply
	// Close undoes Open.
	Close()
}

// Deps is what a Prober needs.
type Deps struct {
	Network Network // nil: probes are not enabled on this node
	State   func() *policy.State
	Leads   func() bool
	Now     func() time.Time
	Logger  *slog.Logger
}

// Prober probes the links while its node leads. It is safe for concurrent use.
type Prober struct {
	deps Deps

	mu        sync.Mutex // guards the fields below
	scheduler *scheduler // nil unless this node leads
	// What the leader last said, by customer.
	copied    map[string]*pb.ProbeSummary
	copiedAt  time.Time
	leaderOff bool
}

// New returns a Prober that sends nothing until Run.
func New(deps Deps) *Prober { return &Prober{deps: deps} }

// Enabled reports whether this node probes while it leads.
func (p *Prober) Enabled() bool { return p.deps.Network != nil }

// Run probes until ctx ends.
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

func (p *Prober) step() {
	p.mu.Lock()
	defer p.mu.Unlock()
	leads := p.deps.Leads()
	switch {
	case leads && p.scheduler == nil:
		p.scheduler = newScheduler(p.deps, p.copied)
	case leads:
		p.scheduler.step()
	case p.scheduler != nil:
		p.keep(p.scheduler.summaries())
		p.scheduler = nil
		p.deps.Network.Close()
	}
}

// Want returns the latest echoes of a customer, and has it probed more often for a while. It returns the zero value on a follower.
func (p *Prober) Want(id string) congestion.Probes {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.scheduler == nil || p.scheduler.customers[id] == nil {
		return congestion.Probes{}
	}
	now := p.deps.Now()
	c := p.scheduler.customers[id]
	c.want(now)
	return c.probes(now)
}
