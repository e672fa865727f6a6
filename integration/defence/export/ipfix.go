package export

import (
	"net/netip"
	"slices"
	"time"

	"github.com/tidegate/tidegate/integration/defence/traffic"
)

const (
	idleTimeout       = 15 * time.Second
	templateInterval  = 10 * time.Second
	recordsPerMessage = 17
	// sweepInterval is the interval, in milliseconds, at which the flow cache is checked for
	// expired flows.
	sweepInterval = 20

	// Set IDs of RFC 7011 section 3.3.2.
	templateSet        = 2
	optionsTemplateSet = 3

	// Template IDs, which an exporter chooses from 256 up.
	samplingSet = 300
	ipv4Set     = 304
	ipv6Set     = 306
)

// flowKey identifies a flow by its 5-tuple and direction. Non-initial fragments have port 0.
type flowKey struct {
	source, destination         [16]byte
	sourcePort, destinationPort uint16
	protocol                    uint8
	outbound                    bool
}

type flow struct {
	flowKey
	flags           uint8
	packets, octets uint64
	first, last     int64 // Unix milliseconds
}

// ipfixEncoder aggregates samples in a flow cache, and exports each flow as IPFIX when its active
// or idle timeout expires.
type ipfixEncoder struct {
	sampling      uint32
	active, idle  int64 // milliseconds
	flows         map[flowKey]*flow
	due           map[int64][]*flow // flows to check, by sweep number
	nextSweep     int64             // number of the next sweep
	sequence      uint32
	nextTemplates time.Time
	body, message []byte
}

func newIPFIX(sampling int, active time.Duration) *ipfixEncoder {
	return &ipfixEncoder{
		sampling: uint32(sampling), active: active.Milliseconds(), idle: min(active, idleTimeout).Milliseconds(),
		flows: map[flowKey]*flow{}, due: map[int64][]*flow{},
	}
}

func (x *ipfixEncoder) Encode(now time.Time, samples []traffic.Packet, send func([]byte)) {
	milli := now.UnixMilli()
	if x.nextSweep == 0 {
		x.nextSweep = milli / sweepInterval
	}
	if !now.Before(x.nextTemplates) {
		x.nextTemplates = now.Add(templateInterval)
		x.sendTemplates(now, send)
	}
	for i := range samples {
		x.addPacket(&samples[i], milli)
	}
	ipv4, ipv6 := x.removeExpiredFlows(milli)
	x.sendFlows(now, ipv4Set, ipv4, send)
	x.sendFlows(now, ipv6Set, ipv6, send)
}

func (x *ipfixEncoder) addPacket(p *traffic.Packet, now int64) {
	key := flowKey{p.Source.As16(), p.Destination.As16(), p.SourcePort, p.DestinationPort, p.Protocol, p.Outbound}
	// Echo requests are exported with port 0, as by an exporter that does not report ICMP types.
	const echoRequest = 8
	if p.Has(traffic.ICMP) && p.ICMPType != echoRequest {
		key.destinationPort = uint16(p.ICMPType) << 8
	}
	f := x.flows[key]
	if f == nil {
		f = &flow{flowKey: key, first: now}
		x.flows[key] = f
		x.scheduleExpiryCheck(f, now+x.idle)
	}
	f.flags |= p.Flags
	f.packets++
	f.octets += uint64(p.Length)
	f.last = now
}

func (x *ipfixEncoder) scheduleExpiryCheck(f *flow, at int64) {
	sweep := (at + sweepInterval - 1) / sweepInterval
	x.due[sweep] = append(x.due[sweep], f)
}

// removeExpiredFlows removes the flows whose timeout has passed from the cache, and returns them by
// address family.
func (x *ipfixEncoder) removeExpiredFlows(now int64) (ipv4, ipv6 []*flow) {
	for ; x.nextSweep <= now/sweepInterval; x.nextSweep++ {
		for _, f := range x.due[x.nextSweep] {
			end := min(f.first+x.active, f.last+x.idle)
			if end > now {
				x.scheduleExpiryCheck(f, end)
				continue
			}
			delete(x.flows, f.flowKey)
			if netip.AddrFrom16(f.source).Is4In6() {
				ipv4 = append(ipv4, f)
			} else {
				ipv6 = append(ipv6, f)
			}
		}
		delete(x.due, x.nextSweep)
	}
	return ipv4, ipv6
}

func (x *ipfixEncoder) sendTemplates(now time.Time, send func([]byte)) {
	// Pairs of information element and length, for the protocol, ports, TCP flags, packets, octets,
	// start time, end time and interfaces.
	fields := []uint16{4, 1, 7, 2, 11, 2, 6, 1, 2, 8, 1, 8, 152, 8, 153, 8, 10, 4, 14, 4}
	send(x.buildMessage(now, templateSet, append16(append16(nil, ipv4Set, 12, 8, 4, 12, 4), fields...)))
	send(x.buildMessage(now, templateSet, append16(append16(nil, ipv6Set, 12, 27, 16, 28, 16), fields...)))
	send(x.buildMessage(now, optionsTemplateSet, append16(nil, samplingSet, 2, 1, 149, 4, 34, 4)))
	send(x.buildMessage(now, samplingSet, append32(nil, 1, x.sampling)))
	x.sequence++
}

func (x *ipfixEncoder) sendFlows(now time.Time, set uint16, flows []*flow, send func([]byte)) {
	for batch := range slices.Chunk(flows, recordsPerMessage) {
		b := x.body[:0]
		for _, f := range batch {
			b = appendAddresses(b, netip.AddrFrom16(f.source).Unmap(), netip.AddrFrom16(f.destination).Unmap())
			b = append(b, f.protocol)
			b = append16(b, f.sourcePort, f.destinationPort)
			b = append(b, f.flags)
			b = append64(b, f.packets, f.octets, uint64(f.first), uint64(f.last))
			input, output := interfaceIndexes(f.outbound)
			b = append32(b, input, output)
		}
		x.body = b
		send(x.buildMessage(now, set, b))
		x.sequence += uint32(len(batch))
	}
}

// buildMessage returns an IPFIX message with a single set. The result is valid until the next call.
func (x *ipfixEncoder) buildMessage(now time.Time, set uint16, body []byte) []byte {
	b := append16(x.message[:0], 10, uint16(20+len(body)))
	b = append32(b, uint32(now.Unix()), x.sequence, 1)
	b = append16(b, set, uint16(4+len(body)))
	x.message = append(b, body...)
	return x.message
}
