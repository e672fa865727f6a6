// Package snmp polls routers by SNMP. Meter measures how much arrives by interfaces, for package upstream, which knows what is behind them,
// or how much leaves toward customers, for package detection.
// Junos reads the counters of FlowSpec rules, for package counters.
package snmp

import (
	"context"
	"net/netip"
	"sync"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
)

// Port is an interface of a router.
type Port struct {
	Agent     netip.AddrPort // where the router answers SNMP
	Interface string         // its ifName, ifDescr or ifIndex
}

// Load is what arrives by a Port, or what leaves by it.
type Load struct {
	Name    string                  // of the interface, as the router says it
	Rate    flowspec.BytesPerSecond // on the wire
	At      time.Time               // of the last counters
	Over    time.Duration           // before At, of which Rate is the average
	Down    bool
	Packets float64 // per second

	// Only of an outbound Meter:
	Speed       flowspec.BytesPerSecond // 0: not known
	Discards    float64                 // packets per second
	HasDiscards bool
}

// Meter asks routers for their counters. Make one with New. One goroutine calls it.
type Meter struct {
	open     func(context.Context, netip.AddrPort) (session, error)
	agents   map[netip.AddrPort]*agent
	outbound bool
	asking   sync.WaitGroup
}

// New makes a Meter that asks nobody yet.
func New(c Config) *Meter { return &Meter{open: c.open, agents: make(map[netip.AddrPort]*agent)} }

// NewOutbound makes a Meter of what interfaces send and discard.
func NewOutbound(c Config) *Meter {
	m := New(c)
	m.outbound = true
	return m
}

// Ask asks the routers of these ports once, and forgets all other ports. It does not wait for the answers, and asks no router that still owes one.
// Call it every second: when a router has new counters is known as exactly as it is asked.
func (m *Meter) Ask(ctx context.Context, ports []Port) {
	names := make(map[netip.AddrPort][]string)
	for _, p := range ports {
		names[p.Agent] = append(names[p.Agent], p.Interface)
		if m.agents[p.Agent] == nil {
			m.agents[p.Agent] = &agent{at: p.Agent, open: m.open, outbound: m.outbound}
		}
	}
	for at, a := range m.agents {
		switch {
		case !a.begin(names[at]):
		case names[at] == nil:
			a.close()
			delete(m.agents, at)
		default:
			m.asking.Go(func() { a.ask(ctx) })
		}
	}
}

// Load returns what arrives by a port. If that is not known, why says what is wrong; the name of the router belongs before it.
func (m *Meter) Load(p Port, now time.Time) (l Load, why string) {
	if a := m.agents[p.Agent]; a != nil {
		return a.load(p.Interface, now)
	}
	return Load{}, justAsked
}

// Close waits for the last answers.
func (m *Meter) Close() {
	m.asking.Wait()
	for _, a := range m.agents {
		a.close()
	}
}
