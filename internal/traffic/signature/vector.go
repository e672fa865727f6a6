package signature

import (
	"fmt"
	"strings"
	"sync"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/lib/format"
	"github.com/tidegate/tidegate/policy/attack"
)

// amplifiers returns a map from the UDP source ports of amplifiers to their attack vectors.
//
//nolint:gochecknoglobals // A constant table, computed once.
var amplifiers = sync.OnceValue(func() map[uint16]attack.Vector {
	ports := map[uint16]attack.Vector{}
	for _, v := range attack.Vectors() {
		for _, r := range v.SourcePorts {
			ports[uint16(r.Lo)] = v.Name
		}
	}
	return ports
})

// amplifierPortSet has one bit for each key of amplifiers, and is faster to search.
var amplifierPortSet = sync.OnceValue(func() *[1 << 16 / 64]uint64 { //nolint:gochecknoglobals // A constant table.
	var set [1 << 16 / 64]uint64
	for port := range amplifiers() {
		set[port/64] |= 1 << (port % 64)
	}
	return &set
})

// IsAmplifierPort reports whether UDP packets from the port may be the responses of an amplifier.
// UDP packets from other ports are never suspect.
func IsAmplifierPort(port uint16) bool { return amplifierPortSet()[port/64]&(1<<(port%64)) != 0 }

// Vector returns the attack vector that a flood of such packets has.
func (s *Sample) Vector() attack.Vector { return (&annotatedSample{Sample: *s}).vector() }

func (p *annotatedSample) vector() attack.Vector {
	switch {
	case p.packetClass().fragment:
		return attack.VectorFragmentFlood
	case p.Protocol == protoUDP && amplifiers()[p.SrcPort] != "":
		return amplifiers()[p.SrcPort]
	case p.Protocol == protoUDP:
		return attack.VectorUDPFlood
	case p.Protocol == protoICMP || p.Protocol == protoICMPv6:
		return attack.VectorICMPFlood
	case p.Protocol == protoGRE:
		return attack.VectorGREFlood
	case p.Protocol == protoESP:
		return attack.VectorESPFlood
	case p.Protocol != protoTCP:
		return attack.VectorUnknown
	case p.handshakeFlags() == flowspec.SYN:
		return attack.VectorSYNFlood
	case p.handshakeFlags() != 0:
		return attack.VectorTCPAmplification
	case p.TCPFlags&signatureTCPFlags&^flowspec.ACK == flowspec.RST:
		return attack.VectorRSTFlood
	case p.TCPFlags&signatureTCPFlags&^flowspec.PSH == flowspec.ACK:
		return attack.VectorACKFlood
	}
	return attack.VectorTCPFlood
}

// packetNoun returns a plural noun phrase for the packets of an attack vector, such as "NTP
// answers".
func packetNoun(v attack.Vector) string {
	name := strings.ToUpper(string(v))
	switch v {
	case attack.VectorUnknown:
		return "IP packets"
	case attack.VectorFragmentFlood:
		return "IP fragments"
	case attack.VectorTCPAmplification:
		return "SYN-ACK packets"
	default:
		return strings.NewReplacer("_AMPLIFICATION", " answers", "_FLOOD", " packets", "_", "-").Replace(name)
	}
}

// setExplanation sets r's Explanation, which names the main vectors in the samples and compares
// their rate with the baseline. It also sets Senders, Sources, Vector and Protocol.
func (d *derivation) setExplanation(r *Result, samples []*annotatedSample) {
	t := d.traitsOf(samples)
	r.Senders = t.senders
	conclusion := d.conclusionText(r, samples)
	// Describe fragments by the vector of their first fragments, if enough of those were sampled.
	if named := filterSamples(samples, func(p *annotatedSample) bool { return !p.isLaterFragment() }); sumSamples(named).gain > sumSamples(samples).gain/minorPartDivisor {
		samples = named
	}
	r.Sources = t.sources
	r.Vector, _ = dominantKey(samples, (*annotatedSample).vector)
	r.Protocol, _ = dominantKey(samples, func(p *annotatedSample) uint8 { return p.Protocol })
	var names []string
	var usual Rate
	for all := sumSamples(samples).gain; len(names) < maxNamedVectors && sumSamples(samples).gain > all/minorPartDivisor; {
		v, _ := dominantKey(samples, (*annotatedSample).vector)
		names = append(names, packetNoun(v))
		usual = usual.Plus(sumSamples(filterSamples(d.baseline.samples, func(p *annotatedSample) bool { return p.vector() == v })).rate)
		samples = filterSamples(samples, func(p *annotatedSample) bool { return p.vector() != v })
	}
	before := "usually none"
	if usual.Bits > 0 {
		before = "usually " + format.Rate(usual.Bits)
	}
	r.Explanation = fmt.Sprintf("%s, %s from %s; %s.", strings.Join(names, " and "), format.Rate(t.rate.Bits), format.Plural(t.sources, "sampled source"), before)
	r.Explanation += conclusion
}

// doubtfulConclusion is conclusionText for a Doubtful result. The argument transit is the name of
// the full transit circuit, if any.
func (d *derivation) doubtfulConclusion(r *Result, transit string) string {
	if transit != "" {
		return " It may be legitimate, although it fills the transit circuit from " + transit + "."
	}
	if r.Unacknowledged {
		return " No acknowledgement was sampled: it is probably a flood."
	}
	if r.FirewallFails {
		return " It may be real DNS or NTP clients, but other new connections seem to be failing: check the customer's firewall."
	}
	if r.Amplified {
		return " It looks like amplification, but the samples do not prove that it is unsolicited."
	}
	if d.Health >= Impaired {
		return " It may be legitimate, but the usual traffic is degraded."
	}
	if !r.Overloaded {
		return " It may be legitimate, and no overload is proven."
	}
	return " It may be legitimate, although the line is overloaded: check the customer's capacity."
}

// conclusionText returns the end of the explanation, with a leading space. It states why the
// traffic gets its rules, or gets none.
func (d *derivation) conclusionText(r *Result, samples []*annotatedSample) string {
	bottleneck := "the line"
	transit := d.fullTransitName()
	if transit != "" {
		bottleneck = "the transit circuit from " + transit
	}
	overloads := "It overloads " + bottleneck
	unproven := d.findings.usesSearchedCapacity && !r.Overloaded && !d.Assessment.CongestionObserved()
	if unproven {
		overloads = "It may overload " + bottleneck
	}
	switch r.Verdict {
	case Surge:
		return " It looks like a legitimate surge."
	case Doubtful:
		return d.doubtfulConclusion(r, transit)
	case Inseparable:
		if len(r.Proposals) == 0 {
			return " No rule separates it from legitimate traffic, and no rule would reduce the harm."
		}
		if d.Learning {
			return " It overloads " + bottleneck + ", and there is no baseline yet: its dominant part is rate-limited."
		}
		p := r.Proposals[0]
		reason := overloads + ", and no rule is sure to spare all legitimate traffic"
		switch {
		case p.ForFirewall:
			reason = "It opens more new flows than the firewall is assumed to handle (see connection_capacity), so it is rate-limited"
		case r.Starves:
			reason = "It starves the usual traffic, so it is rate-limited; if it is a transfer, declare it as an exception"
		case p.Assumed && !d.findings.harmProven:
			reason = "It exceeds the customer's assumed capacity (set capacity and packet_capacity), so it is only rate-limited"
		case r.Senders != Flowless:
			reason = overloads + ", but its senders may be legitimate, so they are rate-limited"
		}
		return fmt.Sprintf(" %s: an estimated %s of the usual traffic arrives with the proposed rules, %s without.",
			reason, format.Percent(p.With), format.Percent(p.Without))
	default:
	}
	text := " It overloads the customer."
	if excessShare(samples, func(p *annotatedSample) bool { return p.unwanted }) > dominantShare {
		text = " Nobody asks for such traffic."
	} else if transit != "" {
		text = " It overloads " + bottleneck + "."
	} else if unproven {
		text = " It may overload the customer, and the rules spare the usual traffic."
	} else if len(d.Pooled) > 0 && !r.Overloaded {
		text = " It is part of an attack on many customers."
	} else if d.mayOnlyOverloadFirewall(samples) {
		text = " It opens new flows to ports or addresses that offer no service, which can overload a firewall."
	}
	if r.Coverage < fullCoverage {
		text += fmt.Sprintf(" The rules match %s of the excess traffic.", format.Percent(r.Coverage))
	}
	return text
}
