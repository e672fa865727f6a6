package detect

import (
	"encoding/binary"
	"math"
	"math/rand/v2"
	"net/netip"
	"slices"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/flow/decode"
	"github.com/tidegate/tidegate/internal/flow/missingfields"
	"github.com/tidegate/tidegate/internal/traffic/signature"
)

// firstUserPort is the first port above the system ports (RFC 6335 section 6).
const firstUserPort = 1024

// sample is the compact form of a flow. It occupies sampleSize bytes and contains no pointers. Its
// exported fields are saved in the state file.
type sample struct {
	Src, Dst                     [16]byte
	Weight                       float32 // number of real packets it represents
	Rate                         float32 // sampling rate (1 in Rate)
	SrcPort, DstPort             uint16
	Length, Count                uint16
	Protocol, TCPFlags, Fragment uint8
	FragmentKnown                bool
	// Learned is the value of Detector.observedSeconds when the sample arrived, plus 1. It is 0 in
	// files from earlier versions.
	Learned     uint32
	Unknown     missingfields.Fields
	LengthSlack uint8

	// span is the number of seconds over which the sample's packets are spread. It includes
	// exportDelay.
	span     uint16
	exporter uint16
	// exportDelay is the number of seconds between the flow's last packet and its export.
	exportDelay uint8
	class       trafficClass
	// dropped and forwarded hold the status that the router exported. The detector also sets
	// dropped if one of its rules matches the sample.
	dropped, forwarded bool
	// exempt is true if the sample comes from a trusted source or is covered by an exception. It is
	// then learned, but does not trigger detection.
	exempt bool
	// link is true if the destination is a link, which gets no rule. It is set only in the samples
	// of anomalies and of other shards' customers.
	link bool
}

const sampleSize = 68

// setFromFlow fills an empty sample from a flow. It writes in place, because copying a struct that
// was just written stalls the processor.
func (s *sample) setFromFlow(f *decode.Flow) {
	decode.PutAddress(&s.Src, f.Source)
	decode.PutAddress(&s.Dst, f.Destination)
	s.Weight = float32(f.Packets) * float32(f.Rate)
	// A record with more packets than Count can hold is stored as if it had been sampled more
	// sparsely. If Count times Rate were below Weight, the sample would look downsampled.
	divisor := max((f.Packets+math.MaxUint16-1)/math.MaxUint16, 1)
	s.Count = uint16((f.Packets + divisor - 1) / divisor)
	s.Rate = float32(f.Rate) * float32(divisor)
	s.SrcPort = f.SourcePort
	s.DstPort = f.DestinationPort
	s.Length = uint16(missingfields.MeanLength(f.Bytes, f.Packets))
	s.Protocol = f.Protocol
	s.TCPFlags = f.TCPFlags
	s.Fragment = f.Fragment
	s.FragmentKnown = f.FragmentKnown
	s.Unknown = f.Unknown
	s.LengthSlack = f.LengthSlack
	s.dropped = f.Dropped
	s.forwarded = f.Forwarded
	// Flows that waited in the exporter's cache may arrive in a burst, so the span includes that
	// delay.
	waited := min(max(f.Age, 0), typicalActiveTimeout*time.Second)
	s.exportDelay = uint8(waited / time.Second)
	s.span = uint16(min((max(f.Duration, 0)+waited+time.Second/2)/time.Second, math.MaxUint16))
	if f.Duration <= 0 && f.Packets > decode.FewPackets {
		s.span = uint16(min(f.Packets*inactiveTimeout, maxActiveTimeout))
	}
}

// source returns the source address in the address family of the destination. An IPv6 packet may
// claim to come from an IPv4-mapped address such as ::ffff:192.0.2.1.
func (s *sample) source() netip.Addr {
	if s.destination().Is6() {
		return netip.AddrFrom16(s.Src)
	}
	return netip.AddrFrom16(s.Src).Unmap()
}

func (s *sample) destination() netip.Addr { return netip.AddrFrom16(s.Dst).Unmap() }

// flowID identifies a flow by its 5-tuple.
type flowID struct {
	source, destination         [16]byte
	sourcePort, destinationPort uint16
	protocol                    uint8
}

func (s *sample) flow() flowID { return flowID{s.Src, s.Dst, s.SrcPort, s.DstPort, s.Protocol} }

// volume returns the total bits and packets that the sample represents. Divide it by a duration to
// get a rate.
func (s *sample) volume() signature.Rate {
	return signature.Rate{Bits: float64(s.Weight) * 8 * float64(s.Length), Packets: float64(s.Weight)}
}

func (s *sample) toSignatureSample() signature.Sample {
	out := signature.FromRecord(signature.Record{
		Source: s.source(), Destination: s.destination(), Protocol: s.Protocol, TCPFlags: s.TCPFlags,
		SourcePort: s.SrcPort, DestinationPort: s.DstPort, Fragment: s.Fragment, FragmentKnown: s.FragmentKnown,
		Packets: uint64(s.Count), Bytes: uint64(s.Count) * uint64(s.Length), Rate: uint64(s.Rate),
		Unknown: s.Unknown, LengthSlack: s.LengthSlack,
	})
	if s.Learned > 0 {
		out.Last = float64(s.Learned)
		out.First = out.Last - float64(s.span)
	}
	out.Packets = float64(s.Weight)
	return out
}

// matches reports whether any of the matches may match the sample.
func (s *sample) matches(matches []flowspec.Match) bool {
	expanded := s.toSignatureSample()
	for i := range matches {
		if expanded.MayMatch(&matches[i]) {
			return true
		}
	}
	return false
}

// trafficClass is a coarse kind of traffic. Each class has its own meter, so that a flood stands
// out even next to heavy traffic of another class.
type trafficClass uint8

const (
	classOther trafficClass = iota
	classFragment
	classUnwanted // see signature.Suspect
	classTCPControl
	classTCP   // first of three classes, by packet size
	classUDP   = classTCP + 3
	classCount = classUDP + 3
)

// classify sets the sample's traffic class. Traffic that matches a service that the customer
// declares is never classified as unwanted.
func (s *sample) classify(declared []flowspec.Match) {
	const tcp, udp = 6, 17
	// The size classes are below 200 bytes, below 1,200 bytes, and larger.
	size := trafficClass(min((int(s.Length)+800)/1000, 2))
	flags := uint16(s.TCPFlags)
	switch {
	case s.isSuspect() && !s.matches(declared):
		s.class = classUnwanted
	case s.Protocol != tcp && s.Protocol != udp:
		s.class = classOther
	case s.Fragment&flowspec.IsFragment != 0 || s.SrcPort == 0 && s.DstPort == 0:
		s.class = classFragment
	case s.Protocol == udp:
		s.class = classUDP + size
	case flags&flowspec.ACK == 0, flags&(flowspec.SYN|flowspec.RST) != 0 && size == 0:
		s.class = classTCPControl
	default:
		s.class = classTCP + size
	}
}

// isEstablished reports whether a protocol and TCP flags indicate an established TCP connection:
// ACK, with or without PSH. Such packets are most of the traffic, and are never classified as
// unwanted.
func isEstablished(protocol, flags uint8) bool {
	const tcp = 6
	return protocol == tcp && uint16(flags)&^flowspec.PSH == flowspec.ACK
}

// hasRealisticPSHShare reports whether the samples have the PSH flag as often as real TCP stacks set
// it. TCP segments whose flags were not exported count as having it.
func hasRealisticPSHShare(samples []*sample) bool {
	const tcp = 6
	var all, pushed, sampled float64
	for _, s := range samples {
		all += float64(s.Weight)
		sampled += float64(s.Count)
		mayBePushed := uint16(s.TCPFlags)&flowspec.PSH != 0 || s.Unknown.Has(missingfields.TCPFlags)
		if s.Protocol == tcp && mayBePushed {
			pushed += float64(s.Weight)
		}
	}
	return pushed > 0 && !signature.LacksPSHFlag(pushed/all, sampled)
}

// isSuspect is like signature.IsSuspectPacket, but dismisses most samples without converting them.
func (s *sample) isSuspect() bool {
	const udp = 17
	if isEstablished(s.Protocol, s.TCPFlags) || (s.Protocol == udp && !signature.IsAmplifierPort(s.SrcPort)) {
		return false
	}
	expanded := s.toSignatureSample()
	return signature.IsSuspectPacket(&expanded)
}

// stratum returns the sample's group for stratified downsampling. It is a hash of the destination
// host, the traffic class and the system port (below 1024), if there is one.
func (s *sample) stratum() uint8 {
	key := binary.BigEndian.Uint64(s.Dst[8:]) ^ uint64(s.class)<<32 ^ uint64(min(s.SrcPort, s.DstPort, firstUserPort))<<40
	return uint8(key * 0x9e3779b97f4a7c15 >> 56)
}

// downsampler drops samples at random and reweights the remaining ones, so that all sums stay
// unbiased (Horvitz-Thompson estimation).
type downsampler struct {
	random     *rand.Rand
	importance []float32
	strata     []uint8 // scratch space, one for each sample
}

// downsample reduces samples to about n, in place, and returns the shortened slice. Each stratum
// gets a share that is proportional to the square root of its packets, so that small services stay
// visible.
func (t *downsampler) downsample(samples []sample, n int) []sample {
	if len(samples) <= n {
		return samples
	}
	var weights, factors [256]float32 // Both arrays are indexed by stratum.
	t.strata = slices.Grow(t.strata[:0], len(samples))[:len(samples)]
	t.importance = slices.Grow(t.importance[:0], len(samples))[:len(samples)]
	for i := range samples {
		t.strata[i] = samples[i].stratum()
		t.importance[i] = samples[i].Weight
		weights[t.strata[i]] += samples[i].Weight
	}
	for i, weight := range &weights {
		factors[i] = float32(math.Sqrt(float64(weight)))
	}
	for i, stratum := range t.strata {
		t.importance[i] /= factors[stratum]
	}
	var scale float32
	for range 3 {
		// Heavy samples are certain to be kept, so their surplus probability is redistributed to
		// the others.
		room, rest := n, float32(0)
		for _, x := range t.importance {
			if x*scale >= 1 {
				room--
			} else {
				rest += x
			}
		}
		scale = max(scale, float32(room)/rest)
	}
	out := samples[:0]
	for i, x := range t.importance {
		if p := min(x*scale, 1); t.random.Float32() < p {
			samples[i].Weight /= p
			out = append(out, samples[i])
		}
	}
	return out
}

// sampleWindow holds the samples of a period, and the length of that period.
type sampleWindow struct {
	Samples []sample
	Seconds float64
}

// add adds the samples of the window o to p. It rescales the weights so that both windows keep
// their rates, and p then covers the longer of the two periods.
func (p *sampleWindow) add(o sampleWindow) {
	if o.Seconds <= 0 {
		return
	}
	if o.Seconds > p.Seconds {
		for i := range p.Samples {
			p.Samples[i].Weight *= float32(o.Seconds / p.Seconds)
		}
		p.Seconds = o.Seconds
	}
	p.Samples = slices.Grow(p.Samples, len(o.Samples))
	for _, s := range o.Samples {
		s.Weight *= float32(p.Seconds / o.Seconds)
		p.Samples = append(p.Samples, s)
	}
}

// sentBy returns the samples whose source is in one of the targets, as a signature.Window.
func (p *sampleWindow) sentBy(targets []netip.Prefix) signature.Window {
	w := signature.Window{Seconds: p.Seconds}
	for i := range p.Samples {
		if s := &p.Samples[i]; anyContains(targets, s.source()) {
			w.Samples = append(w.Samples, s.toSignatureSample())
		}
	}
	return w
}

// sentTo returns the samples whose destination is in one of the targets, as a signature.Window.
func (p *sampleWindow) sentTo(targets []netip.Prefix) signature.Window {
	w := signature.Window{Seconds: p.Seconds, Samples: make([]signature.Sample, 0, len(p.Samples))}
	for i := range p.Samples {
		if s := &p.Samples[i]; anyContains(targets, s.destination()) {
			w.Samples = append(w.Samples, s.toSignatureSample())
		}
	}
	return w
}

func anyContains(prefixes []netip.Prefix, a netip.Addr) bool {
	for _, p := range prefixes {
		if p.Contains(a) {
			return true
		}
	}
	return false
}
