package detect

import (
	"encoding/binary"
	"math"
	"math/rand/v2"
	"net/netip"
	"slices"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/detect/signature"
	"github.com/tidegate/tidegate/internal/flow/decode"
	"github.com/tidegate/tidegate/internal/flow/missingfields"
)

// sample is a flow in sampleSize bytes, without pointers. Its exported fields are saved.
type sample struct {
	Src, Dst                     [16]byte
	Weight                       float32 // real packets that it stands for
	Rate                         float32 // of sampling
	SrcPort, DstPort             uint16
	Length, Count                uint16
	Protocol, TCPFlags, Fragment uint8
	FragmentKnown                bool
	Learned                      uint32 // Detector.observed when it arrived, from 1; 0 in the files of earlier versions
	Unknown                      missingfields.Fields
	LengthSlack                  uint8

	span               uint16 // seconds over which its packets are spread
	exporter           uint16
	waited             uint8 // of those, the seconds between its last packet and its export
	class              class
	dropped, forwarded bool // by the router
	passive            bool // it is learned, and raises no alarm
	link               bool // its destination gets no rule; set in episodes only
}

const sampleSize = 68

// Timeouts of exporters, in seconds.
const (
	usualTimeout = 60 // active
	// A record of unknown duration is spread over the longest time that it can have taken, so that a guess proves no overload:
	// the usual inactive timeout for each packet, up to the default active timeout of IOS XR and SR OS.
	inactiveTimeout, longestTimeout = 15, 1800
)

// set fills an empty sample from a flow. It writes in place, since copying a struct that was just written stalls the processor.
func (s *sample) set(f *decode.Flow) {
	decode.PutAddress(&s.Src, f.Source)
	decode.PutAddress(&s.Dst, f.Destination)
	s.Weight = float32(f.Packets) * float32(f.Rate)
	s.Rate = float32(f.Rate)
	s.SrcPort = f.SourcePort
	s.DstPort = f.DestinationPort
	s.Length = uint16(missingfields.MeanLength(f.Bytes, f.Packets))
	s.Count = uint16(min(f.Packets, math.MaxUint16))
	s.Protocol = f.Protocol
	s.TCPFlags = f.TCPFlags
	s.Fragment = f.Fragment
	s.FragmentKnown = f.FragmentKnown
	s.Unknown = f.Unknown
	s.LengthSlack = f.LengthSlack
	s.dropped = f.Dropped
	s.forwarded = f.Forwarded
	// Flows that waited in the exporter's cache may arrive in a burst, so the wait counts too.
	waited := min(max(f.Age, 0), usualTimeout*time.Second)
	s.waited = uint8(waited / time.Second)
	s.span = uint16(min((max(f.Duration, 0)+waited+time.Second/2)/time.Second, math.MaxUint16))
	if f.Duration <= 0 && f.Packets > decode.FewPackets {
		s.span = uint16(min(f.Packets*inactiveTimeout, longestTimeout))
	}
}

// source is in the family of the destination: an IPv6 packet may claim to come from ::ffff:192.0.2.1.
func (s *sample) source() netip.Addr {
	if s.destination().Is6() {
		return netip.AddrFrom16(s.Src)
	}
	return netip.AddrFrom16(s.Src).Unmap()
}

func (s *sample) destination() netip.Addr { return netip.AddrFrom16(s.Dst).Unmap() }

// volume returns the sample's bits and packets.
func (s *sample) volume() signature.Rate {
	return signature.Rate{Bits: float64(s.Weight) * 8 * float64(s.Length), Packets: float64(s.Weight)}
}

func (s *sample) expand() signature.Sample {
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

func (s *sample) matches(matches []flowspec.Match) bool {
	expanded := s.expand()
	for i := range matches {
		if expanded.MayMatch(&matches[i]) {
			return true
		}
	}
	return false
}

// class is a coarse kind of traffic. Each has its own trigger, so that a flood stands out next to much traffic of another kind.
type class uint8

const (
	classOther class = iota
	classFragment
	classUnwanted // see signature.Suspect
	classTCPControl
	classTCP // and the next two, by size
	classUDP = classTCP + 3
	classes  = classUDP + 3
)

// classify sets the sample's class. What the customer declares is never unwanted.
func (s *sample) classify(declared []flowspec.Match) {
	const tcp, udp = 6, 17
	size := class(min((int(s.Length)+800)/1000, 2)) // below 200 bytes, below 1,200, above
	flags := uint16(s.TCPFlags)
	switch {
	case !established(s.Protocol, s.TCPFlags) && s.suspect() && !s.matches(declared):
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

// established reports whether packets belong to an open TCP connection. They are most of the traffic, and never suspect.
func established(protocol, flags uint8) bool {
	const tcp = 6
	return protocol == tcp && uint16(flags)&^flowspec.PSH == flowspec.ACK
}

func (s *sample) suspect() bool {
	expanded := s.expand()
	return signature.Suspect(&expanded)
}

// stratum hashes the host, the class and the system port, if any, into a byte.
func (s *sample) stratum() uint8 {
	key := binary.BigEndian.Uint64(s.Dst[8:]) ^ uint64(s.class)<<32 ^ uint64(min(s.SrcPort, s.DstPort, 1024))<<40
	return uint8(key * 0x9e3779b97f4a7c15 >> 56)
}

// thinner reduces samples at random and reweights them, so that all sums stay unbiased (Horvitz-Thompson).
type thinner struct {
	random     *rand.Rand
	importance []float32
	strata     []uint8 // of each sample
}

// thin keeps about n samples, in place. Strata get room by the square root of their traffic, so that small services stay visible.
func (t *thinner) thin(samples []sample, n int) []sample {
	if len(samples) <= n {
		return samples
	}
	var weights, factors [256]float32 // by stratum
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
	for range 3 { // heavy samples are certain to stay, and leave their surplus to the others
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

// pool is the samples of some seconds.
type pool struct {
	Samples []sample
	Seconds float64
}

// add adds the samples of another period at their own rate. The pool then stands for the longer of both.
func (p *pool) add(o pool) {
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

// from returns the samples that the targets have sent.
func (p *pool) from(targets []netip.Prefix) signature.Window {
	w := signature.Window{Seconds: p.Seconds}
	for i := range p.Samples {
		if s := &p.Samples[i]; contains(targets, s.source()) {
			w.Samples = append(w.Samples, s.expand())
		}
	}
	return w
}

// window returns the samples toward the targets.
func (p *pool) window(targets []netip.Prefix) signature.Window {
	w := signature.Window{Seconds: p.Seconds, Samples: make([]signature.Sample, 0, len(p.Samples))}
	for i := range p.Samples {
		if s := &p.Samples[i]; contains(targets, s.destination()) {
			w.Samples = append(w.Samples, s.expand())
		}
	}
	return w
}

func contains(prefixes []netip.Prefix, a netip.Addr) bool {
	for _, p := range prefixes {
		if p.Contains(a) {
			return true
		}
	}
	return false
}
