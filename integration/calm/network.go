package main

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"slices"
	"strings"
	"time"
)

const (
	ticksPerSecond = 4 // export rounds per second
	routerCount    = 2
	// counterInterval is the number of seconds between counter samples. The value is a common
	// setting of sFlow agents.
	counterInterval = 20
	maxCustomers    = 4096 // each has a /22 of 100.64.0.0/10
)

func toAddr(a uint32) netip.Addr {
	return netip.AddrFrom4([4]byte(appendUint32s(make([]byte, 0, 4), a)))
}

// modelTime converts a second of the model to a time. Second 0 is midnight on a Monday.
func modelTime(t int) time.Time { return time.Date(2026, 10, 5, 0, 0, t, 0, time.UTC) }

// measuredCustomer is a customer together with its packet sampler, its port counters and the true
// statistics of its line.
type measuredCustomer struct {
	*customer
	sampler     *rand.Rand
	port        portCounters
	groundTruth map[int]lineStats // keyed by second / truthStep
}

// network holds the customers and floods of a run, and generates their traffic.
type network struct {
	run
	sites  []*measuredCustomer
	floods []*flood
}

func newNetwork(r run) *network {
	n := &network{run: r}
	names := strings.Split(r.only, ",")
	for i := range r.customers {
		s := &measuredCustomer{
			customer:    newCustomer(r.seed, i),
			sampler:     rand.New(rand.NewPCG(^r.seed, hash64(uint64(i)))),
			port:        portCounters{index: uint32(100 + i), speed: giga},
			groundTruth: map[int]lineStats{},
		}
		if s.capacity > giga {
			s.port.speed = 10 * giga
		}
		if r.only == "" || slices.Contains(names, s.id) || slices.Contains(names, s.name) {
			n.sites = append(n.sites, s)
		}
	}
	n.planFloods()
	if r.singleCustomer != "" {
		n.sites = slices.DeleteFunc(n.sites, func(s *measuredCustomer) bool { return s.id != r.singleCustomer })
		n.floods = slices.DeleteFunc(n.floods, func(f *flood) bool { return f.victim.id != r.singleCustomer })
	}
	return n
}

// inventoryYAML returns the Router and Customer documents as YAML. The argument capacity selects
// the value that is stated for each line: "true" for its real capacity, "port" for the port's
// speed, or "none" for no value.
func (n *network) inventoryYAML(capacity string) []byte {
	const settings = "asn: 65001, group: edge, profile: bird, validation: ibgp-9117, max_prefix: 3000, families: [ipv4]"
	var b []byte
	for i := range uint32(routerCount) {
		b = fmt.Appendf(b, "---\n{kind: Router, name: edge%d, address: %s, %s}\n", i+1, toAddr(firstRouter+i), settings)
	}
	for _, s := range n.sites {
		b = fmt.Appendf(b, "---\n{kind: Customer, id: %s, official: [%s/22], links: [{prefix: %s/31}]", s.id, toAddr(s.network), toAddr(s.link-1))
		switch capacity {
		case "true":
			b = fmt.Appendf(b, ", capacity: %.0fMbps", s.capacity/mega)
		case "port":
			b = fmt.Appendf(b, ", capacity: %.0fMbps", s.port.speed/mega)
		}
		if n.counters {
			b = fmt.Appendf(b, `, ports: [{sflow: %s, interface: "%d"}]`, toAddr(firstRouter), s.port.index)
		}
		b = append(b, "}\n"...)
	}
	return b
}

// warmUp advances the traffic model from its start time (flag -origin) to the start of the flow
// export.
func (n *network) warmUp() {
	for _, s := range n.sites {
		for t := int(n.origin.Seconds()); t < n.startSecond(); t++ {
			s.generateTraffic(t)
			s.allocateCapacity(t, s.Rand)
		}
	}
}

// simulate generates the run's traffic and passes the exported datagrams to the function send. It
// calls the function step in the middle of each simulated second.
func (n *network) simulate(ctx context.Context, send datagramSink, step func(t int, now time.Time) error) error {
	n.warmUp()
	now := modelTime(n.startSecond())
	var routers [routerCount]*router
	for i := range routers {
		routers[i] = &router{address: firstRouter + uint32(i), sampling: uint32(n.sampling), boot: now.Add(-time.Hour), send: send}
		if n.ipfix {
			routers[i].cache = map[fiveTuple]*cacheEntry{}
		}
	}
	var due [ticksPerSecond][]packet
	for t := n.startSecond(); t < n.endSecond() && ctx.Err() == nil; t++ {
		for _, s := range n.sites {
			s.generateTraffic(t)
			s.allocateCapacity(t, s.Rand)
			s.recordLineStats(t)
			s.samplePackets(s.sampler, float64(n.sampling), func(p packet) {
				tick := s.sampler.IntN(ticksPerSecond)
				due[tick] = append(due[tick], p)
			})
			if n.counters && (t+s.number)%counterInterval == 0 {
				routers[0].exportCounters(&s.port, now)
			}
		}
		n.startFloods(t)
		for tick := range due {
			if tick == ticksPerSecond/2 {
				if err := step(t, now); err != nil {
					return err
				}
			}
			for i, p := range due[tick] {
				// Each source network enters through a fixed router.
				entry := routers[hash64(uint64(p.src>>12))%routerCount]
				entry.addSample(p, now)
				// Receivers acknowledge about every second packet.
				if ack, acknowledged := p.acknowledgement(); n.outbound && acknowledged && (i+tick)%2 == 0 {
					entry.addSample(ack, now)
				}
			}
			for _, e := range routers {
				if n.ipfix && tick == 0 {
					e.exportExpiredFlows(now)
				}
				e.flush(now)
			}
			due[tick] = due[tick][:0]
			now = now.Add(time.Second / ticksPerSecond)
		}
	}
	return ctx.Err()
}

// acknowledgement returns the packet with which a customer acknowledges p. It returns false unless p
// carries data of a TCP or QUIC connection.
func (p packet) acknowledgement() (packet, bool) {
	const ack, quicPort, ackLength = 0x10, 443, 64
	reply := packet{fiveTuple: fiveTuple{src: p.dst, dst: p.src, sport: p.dport, dport: p.sport, proto: p.proto}, length: ackLength}
	if p.proto == tcp {
		reply.flags = ack
		return reply, p.flags&ack != 0 && p.length > ackLength
	}
	return reply, p.sport == quicPort || p.dport == quicPort
}
