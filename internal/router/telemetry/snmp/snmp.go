// Package snmp polls routers over SNMP.
//
// Meter measures the Load of interfaces. Package monitor/upstream uses it for inbound traffic on
// transit circuits, and package monitor/collectorhealth for outbound traffic toward customers.
// Junos is a telemetry.Reader that reads FlowSpec rule counters for package monitor/counters.
// Package node creates both.
package snmp

import (
	"context"
	"net/netip"
	"sync"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
)

// Port identifies an interface of a router.
type Port struct {
	Agent     netip.AddrPort // address of the router's SNMP agent
	Interface string         // ifName, ifDescr or ifIndex
}

// Load is the measured inbound or outbound traffic of a Port.
type Load struct {
	Name    string                  // the router's name for the interface
	Rate    flowspec.BytesPerSecond // includes Ethernet overhead
	At      time.Time               // time of the last sample used
	Over    time.Duration           // averaging window, which ends at the last sample
	Down    bool
	Packets float64                 // per second
	Speed   flowspec.BytesPerSecond // 0 if unknown
	Index   string                  // ifIndex

	// The remaining fields are set only by an outbound Meter.
	Discards    float64 // packets per second
	HasDiscards bool
}

// Meter polls the interface counters of routers and derives their loads. Create it with New or
// NewOutbound. It is not safe for concurrent use.
type Meter struct {
	open     func(context.Context, netip.AddrPort) (session, error)
	agents   map[netip.AddrPort]*agent
	outbound bool
	polls    sync.WaitGroup
}

// New returns a Meter for inbound traffic. It sends no requests until Poll is called.
func New(c Config) *Meter {
	return &Meter{open: c.openSession, agents: make(map[netip.AddrPort]*agent)}
}

// NewOutbound returns a Meter for the traffic that interfaces send and discard.
func NewOutbound(c Config) *Meter {
	m := New(c)
	m.outbound = true
	return m
}

// Poll starts one poll of each router in ports, and discards the state of all other ports. It does
// not wait for the responses, and skips routers whose previous poll is still in progress. Call it
// every second: the polling interval determines how precisely counter changes are timed.
func (m *Meter) Poll(ctx context.Context, ports []Port) {
	names := make(map[netip.AddrPort][]string)
	for _, p := range ports {
		names[p.Agent] = append(names[p.Agent], p.Interface)
		if m.agents[p.Agent] == nil {
			m.agents[p.Agent] = &agent{addr: p.Agent, open: m.open, outbound: m.outbound}
		}
	}
	for at, a := range m.agents {
		switch {
		case !a.tryBeginPoll(names[at]):
		case names[at] == nil:
			a.close()
			delete(m.agents, at)
		default:
			m.polls.Go(func() { a.poll(ctx) })
		}
	}
}

// Load returns the load of port p. If the load is unknown, the second result explains why, as a
// phrase that follows the router's name.
func (m *Meter) Load(p Port, now time.Time) (l Load, reason string) {
	if a := m.agents[p.Agent]; a != nil {
		return a.load(p.Interface, now)
	}
	return Load{}, reasonWarmingUp
}

// Close waits for the polls in progress and closes all sessions.
func (m *Meter) Close() {
	m.polls.Wait()
	for _, a := range m.agents {
		a.close()
	}
}
