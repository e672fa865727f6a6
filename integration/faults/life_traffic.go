package faults

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/tidegate/tidegate/integration/routers"
	"github.com/tidegate/tidegate/internal/lab/sim"
	"github.com/tidegate/tidegate/internal/lib/sleep"
)

const (
	// lifeCustomers is the number of customers. The first has the manual mitigations, and each check
	// attacks two others.
	lifeCustomers = 64
	samplingRate  = 4000
	// exportInterval is the time between two batches of samples.
	exportInterval = 200 * time.Millisecond
	// samplesPerDatagram is the number of samples that fit into one unfragmented datagram.
	samplesPerDatagram = 10
	sFlowPort          = 6343
)

func customerID(c int) string { return fmt.Sprintf("c%d", c) }

// serverOf returns the address of a customer's web server.
func serverOf(c int) netip.Prefix {
	return netip.PrefixFrom(netip.AddrFrom4([4]byte{198, 18, byte(c), 10}), 32)
}

// target returns the attacked address.
func (a *attack) target() netip.Prefix {
	if a.onLink {
		return netip.PrefixFrom(netip.AddrFrom4([4]byte{198, 19, byte(a.customer), 2}), 32)
	}
	return serverOf(a.customer)
}

// lifeDocuments returns the documents of the router and the customers.
func lifeDocuments() string {
	text := fmt.Sprintf("---\n{kind: Router, name: bird, address: %s, port: %d, asn: %d, group: edge, profile: bird, "+
		"validation: disabled-by-import-policy, max_prefix: 3000}\n", labAddress(routerHost), routers.Port, routerASN)
	for c := range lifeCustomers {
		text += fmt.Sprintf("---\n{kind: Customer, id: %s, official: [198.18.%d.0/24], capacity: 1Gbps, links: [{prefix: 198.19.%[2]d.0/30}]}\n",
			customerID(c), c)
	}
	return text
}

// exporter sends the router's sFlow to the collectors: web traffic for every customer, and the
// running attacks. The traffic exists only as samples.
type exporter struct {
	conn *net.UDPConn
	stop context.CancelFunc
	wg   sync.WaitGroup

	mu         sync.Mutex // guards collectors and victims
	collectors map[netip.Addr]bool
	victims    []netip.Prefix
}

func startExporter(ns *routers.Namespace, seed uint64) (*exporter, error) {
	e := &exporter{collectors: make(map[netip.Addr]bool)}
	err := ns.Do(func() (err error) {
		e.conn, err = net.ListenUDP("udp", net.UDPAddrFromAddrPort(netip.AddrPortFrom(labAddress(routerHost), 0)))
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("cannot export flows: %w", err)
	}
	var ctx context.Context
	ctx, e.stop = context.WithCancel(context.Background())
	e.wg.Go(func() { e.run(ctx, rand.New(rand.NewPCG(seed, 3))) })
	return e, nil
}

func (e *exporter) close() error {
	e.stop()
	err := e.conn.Close()
	e.wg.Wait()
	return err
}

// setCollector starts or stops the export to an address.
func (e *exporter) setCollector(address netip.Addr, on bool) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.collectors[address] = on
}

// setAttacks makes the flows show those of the attacks that are running.
func (e *exporter) setAttacks(attacks []*attack) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.victims = nil
	for _, a := range attacks {
		if a.running {
			e.victims = append(e.victims, a.target())
		}
	}
}

func (e *exporter) run(ctx context.Context, rng *rand.Rand) {
	web := sim.Stream{PPS: 4000, Protocol: 6, To: sim.Values{{443}}, Size: sim.Values{{52, 900}}, Flags: sim.Values{{16}}, Sources: 3000}
	began, last := time.Now(), time.Now()
	datagram := sim.SFlow{Agent: labAddress(routerHost)}
	sampled := 0
	for sleep.For(ctx, exportInterval) == nil {
		// A batch covers the time since the last one, so that the rates hold on a busy machine.
		seconds := time.Since(last).Seconds()
		last = time.Now()
		var samples []sim.FlowSample
		sample := func(target netip.Prefix, stream sim.Stream) {
			const ethernetHeader = 14
			for _, r := range sim.Sample(rng, target, samplingRate, seconds, stream) {
				sampled++
				samples = append(samples, sim.FlowSample{
					Sequence: sampled, Source: 1, Rate: samplingRate, Pool: sampled * samplingRate, Input: 1,
					Header: sim.SampleFrame(r), Length: ethernetHeader + int(r.Bytes),
				})
			}
		}
		for c := range lifeCustomers {
			sample(serverOf(c), web)
		}
		e.mu.Lock()
		for _, target := range e.victims {
			sample(target, sim.ReflectionFlood())
		}
		for datagram.Samples = range slices.Chunk(samples, samplesPerDatagram) {
			datagram.Sequence++
			datagram.Uptime = time.Since(began)
			for address, on := range e.collectors {
				if on {
					// Like a router, the exporter ignores a collector that is down.
					_, _ = e.conn.WriteToUDPAddrPort(datagram.Bytes(), netip.AddrPortFrom(address, sFlowPort))
				}
			}
		}
		e.mu.Unlock()
	}
}
