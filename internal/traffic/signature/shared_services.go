package signature

import (
	"cmp"
	"math"
	"net/netip"
	"slices"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/flow/missingfields"
	"github.com/tidegate/tidegate/policy/space"
)

// A collector that receives the flows of only some routers does not see the services whose traffic
// enters at the other routers. Collectors therefore describe their services to each other, each as
// one match, and a derivation also spares the described services that its own baseline lacks.

// serviceExtent holds the range of the destinations and of each header field in the packets of one
// service.
type serviceExtent struct {
	first         *annotatedSample
	hosts         netip.Prefix
	low, high     [noField]uint16
	unknownLength bool
	evidence      float64
}

// extentKey identifies a serviceExtent. A service's handshakes share its key, whereas non-initial
// fragments have one key per protocol.
type extentKey struct {
	serviceKey
	fragment bool
}

// DescribeServices returns a match for each service in the baseline window w, the best sampled
// first. Each match is the narrowest one that covers the service's hosts, ports and lengths.
func DescribeServices(w Window) []flowspec.Match {
	samples := w.annotatedSamples()
	if len(samples) == 0 {
		return nil
	}
	byKey := map[extentKey]*serviceExtent{}
	var all []*serviceExtent
	for _, p := range newBaseline(samples, &w, nil, samples[:1]).samples {
		key, isService := p.extentKey()
		if !isService {
			continue
		}
		if byKey[key] == nil {
			byKey[key] = &serviceExtent{first: p, hosts: netip.PrefixFrom(p.Dst, p.Dst.BitLen())}
			all = append(all, byKey[key])
		}
		byKey[key].add(p)
	}
	all = slices.DeleteFunc(all, func(e *serviceExtent) bool { return math.Round(e.evidence) < minServiceSamples })
	slices.SortStableFunc(all, func(a, b *serviceExtent) int { return cmp.Compare(b.evidence, a.evidence) })
	var out []flowspec.Match
	for _, e := range all[:min(len(all), maxDescribedServices)] {
		m, err := e.match()
		if err == nil {
			out = append(out, m)
		}
	}
	return out
}

// extentKey returns the key of the sample's serviceExtent. It returns false for samples that
// identify no service: assumed samples, ICMP, and samples whose protocol or ports were not
// exported.
func (p *annotatedSample) extentKey() (extentKey, bool) {
	key := extentKey{serviceKey: p.service.serviceKey}
	key.handshake = 0
	switch {
	case p.assumed || p.hasICMPHeader() || p.Unknown.Has(missingfields.Protocol|missingfields.Ports):
		return key, false
	case p.isLaterFragment():
		return extentKey{serviceKey: serviceKey{protocol: p.Protocol}, fragment: true}, true
	case p.hasPortHeader() && key.side == noField:
		// Traffic with few flows, such as a tunnel, is identified by its destination port.
		key.side = destinationPort
		key.port = p.DstPort
	}
	return key, true
}

func (e *serviceExtent) add(p *annotatedSample) {
	for f := range noField {
		if p == e.first || p.fieldValue(f) < e.low[f] {
			e.low[f] = p.fieldValue(f)
		}
		e.high[f] = max(e.high[f], p.fieldValue(f))
	}
	e.low[length] = min(e.low[length], uint16(p.minLength()))
	e.unknownLength = e.unknownLength || p.Unknown.Has(missingfields.Length)
	bits := min(e.hosts.Bits(), space.CommonBits(e.first.Dst, p.Dst))
	e.hosts = netip.PrefixFrom(p.Dst, bits).Masked()
	e.evidence += p.evidence
}

func (e *serviceExtent) match() (flowspec.Match, error) {
	between := func(t flowspec.ComponentType, f headerField) flowspec.Component {
		return flowspec.Values(t, flowspec.Range{Lo: uint64(e.low[f]), Hi: uint64(e.high[f])})
	}
	components := []flowspec.Component{flowspec.Destination(e.hosts), flowspec.Proto(e.first.Protocol)}
	if e.first.hasPortHeader() {
		components = append(components, between(flowspec.DestinationPort, destinationPort), between(flowspec.SourcePort, sourcePort))
	}
	if !e.unknownLength {
		components = append(components, between(flowspec.PacketLength, length))
	}
	if e.first.isLaterFragment() {
		components = append(components, flowspec.Fragments(flowspec.IsFragment))
	}
	return flowspec.NewMatch(space.FamilyOf(e.hosts), components...)
}

// assumeSharedServices adds synthetic samples for those services of other collectors that the
// baseline does not show. It returns the added samples.
func (b *baseline) assumeSharedServices(shared []flowspec.Match, target netip.Addr) []*annotatedSample {
	observed := filterSamples(b.samples, func(p *annotatedSample) bool { return !p.assumed })
	var missing []flowspec.Match
	for _, m := range shared {
		evidence := 0.0
		for _, p := range observed {
			if p.MayMatch(&m) {
				evidence += p.evidence
			}
			if evidence >= minServiceSamples {
				break
			}
		}
		if evidence < minServiceSamples {
			missing = append(missing, m)
		}
	}
	before := len(b.samples)
	for _, m := range missing {
		b.assumeDescribedService(m, target, min(max(sharedSampleBudget/len(missing), assumedServiceSamples), maxSamplesPerSharedService))
	}
	return b.samples[before:]
}

// assumeDescribedService adds n synthetic samples that are spread over m, a match from
// DescribeServices. For a TCP service, it also adds handshakes.
func (b *baseline) assumeDescribedService(m flowspec.Match, target netip.Addr, n int) {
	first := func(t flowspec.ComponentType) (lo, hi uint32, named bool) {
		_, named = m.Component(t)
		if ranges := m.Takes(t); len(ranges) > 0 {
			return uint32(ranges[0].Lo), uint32(min(ranges[0].Hi, math.MaxUint16)), named
		}
		return 0, 0, false
	}
	protocol, _, _ := first(flowspec.IPProtocol)
	lowTo, highTo, hasPorts := first(flowspec.DestinationPort)
	lowFrom, highFrom, _ := first(flowspec.SourcePort)
	shortest, longest, hasLength := first(flowspec.PacketLength)
	_, isFragment := m.Component(flowspec.Fragment)

	blank := Sample{Packet: flowspec.Packet{Dst: target, HasPorts: hasPorts}, Count: 1}
	if isFragment {
		blank.Fragment = flowspec.IsFragment
	}
	key := serviceKey{protocol: uint8(protocol), side: noField}
	switch {
	case hasPorts && highTo-lowTo <= highFrom-lowFrom:
		key = serviceKey{protocol: key.protocol, side: destinationPort, port: uint16(lowTo), handshake: flowspec.SYN}
	case hasPorts:
		key = serviceKey{protocol: key.protocol, side: sourcePort, port: uint16(lowFrom), handshake: flowspec.SYN | flowspec.ACK}
	}
	isConnection := hasPorts && protocol == protoTCP
	if isConnection {
		b.assumeHandshake(key, blank)
	}
	key.handshake = 0
	b.addAssumedService(key, blank, n, func(i int, p *annotatedSample) {
		// Different powers of i keep the fields independent of each other.
		p.SrcPort = 0
		p.DstPort = 0
		if hasPorts {
			p.SrcPort = uint16(spreadOverRange(i, lowFrom, highFrom))
			p.DstPort = uint16(spreadOverRange(i*i*i, lowTo, highTo))
		}
		p.Length = max(spreadOverRange(i*i, shortest, longest), p.ipHeaderLength())
		if !hasLength {
			p.markLengthUnknown()
		}
		if isConnection {
			p.TCPFlags = flowspec.ACK | flowspec.PSH*uint16(i%2)
		}
	})
}
