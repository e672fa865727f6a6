package fastnetmon

import (
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"github.com/tidegate/tidegate/bgp/flowspec"
)

// These constants limit how much of a report is read.
const (
	MaxReport  = 4 << 20 // bytes; the rest is ignored
	maxSamples = 10_000
)

// AttackDetails holds the parsed report that FastNetMon writes to standard input. Fields that the
// report lacks are zero.
type AttackDetails struct {
	// Type is syn_flood, icmp_flood, udp_flood, ip_fragmentation or unknown.
	Type string
	// Protocol is the protocol of most packets. FastNetMon also writes "tcp" if it has no data.
	Protocol string
	// These fields are rates toward the victim, in packets per second.
	Total, TCP, SYN, UDP, ICMP, Fragments float64
	// Megabits is the rate toward the victim in Mbit/s (10^6). Text reports round it down.
	Megabits   float64
	PacketSize float64 // average, in bytes
	Flows      float64 // flows per second
	Samples    []Sample
	Known      int // number of recognised lines

	// FlowList is true if Samples comes from the flow lists of a text report rather than from a
	// packet dump. These lists are truncated for each protocol, and lack TCP flags and fragment
	// marks.
	FlowList bool
	// Block is the ID of a partial block, in which FastNetMon Advanced filters the attack with
	// FlowSpec rules instead of banning the host. It is empty for a ban. Only FastNetMon Advanced
	// sets this field and those that follow.
	Block string
	// Status is true if the call is a status update for a ban or a partial block.
	Status bool
	Rules  []flowspec.Match
	// Skipped holds messages that explain why some of FastNetMon's FlowSpec rules were not used.
	Skipped []string
}

// Sample describes one packet or flow toward the victim.
type Sample struct {
	Protocol        string // udp, tcp, icmp, unknown
	Source          netip.Addr
	SourcePort      uint16
	DestinationPort uint16
	// Fragment is true for an IP fragment. Only a first fragment has valid ports.
	Fragment bool
	Packets  uint64
	Flags    uint16 // TCP flags; for a flow, their union
}

// ParseReport parses FastNetMon's text report about victim. It skips lines that it does not
// recognise, because the format differs between versions and a missing rate must not prevent a
// signal.
func ParseReport(text []byte, victim netip.Addr) AttackDetails {
	var r AttackDetails
	var flows string // This is the protocol of the flow list that is being read, if any.
	var packets []Sample
	for line := range strings.SplitSeq(string(text[:min(len(text), MaxReport)]), "\n") {
		line = strings.TrimSpace(line)
		if r.parseField(line) {
			flows = ""
			continue
		}
		if p, ok := parseFlowListHeading(line); ok {
			flows = p
			r.Known++
			continue
		}
		if s, ok := parseFlow(line, flows); ok && s.to == victim && len(r.Samples) < maxSamples {
			r.Samples = append(r.Samples, s.Sample)
			r.Known++
		}
		if s, ok := parsePacket(line); ok && s.to == victim && len(packets) < maxSamples {
			packets = append(packets, s.Sample)
			r.Known++
		}
	}
	r.FlowList = len(packets) == 0
	if !r.FlowList {
		// Prefer the packet dump. The flow lists describe the same traffic, but do not mark
		// fragments.
		r.Samples = packets
	}
	return r
}

// parseField stores the value from a line of the form "Name: value unit". It reports whether the
// name is known and the value is valid.
func (r *AttackDetails) parseField(line string) bool {
	name, value, ok := strings.Cut(line, ": ")
	if !ok {
		return false
	}
	value = strings.TrimSpace(value)
	var number *float64
	switch name {
	case "Attack type":
		r.Type = truncateWord(value)
	case "Attack protocol":
		r.Protocol = truncateWord(value)
	case "Total incoming traffic":
		number = &r.Megabits
	case "Total incoming pps":
		number = &r.Total
	case "Total incoming flows":
		number = &r.Flows
	case "Incoming tcp pps":
		number = &r.TCP
	case "Incoming syn tcp pps":
		number = &r.SYN
	case "Incoming udp pps":
		number = &r.UDP
	case "Incoming icmp pps":
		number = &r.ICMP
	case "Incoming ip fragmented pps":
		number = &r.Fragments
	case "Average packet size for incoming traffic":
		number = &r.PacketSize
	default:
		return false
	}
	if number != nil && !parseNumber(value, number) {
		return false
	}
	r.Known++
	return true
}

// parseNumber stores the number at the start of text in out, if that number is a valid rate, and
// reports whether it did.
func parseNumber(text string, out *float64) bool {
	word, _, _ := strings.Cut(text, " ")
	n, err := strconv.ParseFloat(word, 64)
	if err != nil || !isPlausibleRate(n) {
		return false
	}
	*out = n
	return true
}

// isPlausibleRate reports whether n is a plausible rate. It rejects NaN, negative and extremely
// large values.
func isPlausibleRate(n float64) bool { return n >= 0 && n < 1e15 }

// parseFlowListHeading returns the lowercase protocol from the heading of a flow list, such as "UDP
// flows: 199".
func parseFlowListHeading(line string) (string, bool) {
	name, count, ok := strings.Cut(line, " flows: ")
	if !ok {
		return "", false
	}
	if _, err := strconv.ParseUint(count, 10, 32); err != nil {
		return "", false
	}
	switch p := strings.ToLower(name); p {
	case "udp", "tcp", "icmp":
		return p, true
	default:
		return "", false
	}
}

// addressedSample is a Sample together with its destination address.
type addressedSample struct {
	Sample
	to netip.Addr
}

// parseFlow parses a line of a flow list, such as "203.0.113.10:40001 < 198.51.100.1:53 7294 bytes
// 7 packets".
func parseFlow(line, protocol string) (addressedSample, bool) {
	f := strings.Fields(line)
	if protocol == "" || len(f) != 7 {
		return addressedSample{}, false
	}
	if f[1] != "<" || f[4] != "bytes" || f[6] != "packets" {
		return addressedSample{}, false
	}
	packets, err := strconv.ParseUint(f[5], 10, 40)
	if err != nil {
		return addressedSample{}, false
	}
	return withEndpoints(f[2], f[0], Sample{Protocol: protocol, Packets: packets})
}

// parsePacket parses a line of a packet dump, such as "2026-11-24 16:07:43.206989 198.51.100.180:53
// > 203.0.113.10:40180 protocol: udp frag: 0 packets: 1 size: 1042 bytes ttl: 64 sample ratio: 1".
func parsePacket(line string) (addressedSample, bool) {
	f := strings.Fields(line)
	if len(f) < 7 || f[3] != ">" {
		return addressedSample{}, false
	}
	s := Sample{Packets: 1}
	ratio := uint64(1)
	for i := 5; i+1 < len(f); i++ {
		switch f[i] {
		case "protocol:":
			s.Protocol = strings.ToLower(truncateWord(f[i+1]))
		case "flags:":
			for name := range strings.SplitSeq(f[i+1], ",") {
				if bit := slices.Index([]string{"fin", "syn", "rst", "psh", "ack", "urg"}, name); bit >= 0 {
					s.Flags |= 1 << bit
				}
			}
		case "frag:":
			s.Fragment = f[i+1] != "0"
		case "packets:":
			// A value that is not a number counts as zero.
			s.Packets, _ = strconv.ParseUint(f[i+1], 10, 40)
		case "ratio:":
			ratio, _ = strconv.ParseUint(f[i+1], 10, 20)
		}
	}
	if s.Protocol == "" {
		return addressedSample{}, false
	}
	s.Packets *= ratio
	return withEndpoints(f[2], f[4], s)
}

// withEndpoints parses from and to as ADDRESS:PORT, and returns s with these addresses and ports.
func withEndpoints(from, to string, s Sample) (addressedSample, bool) {
	src, sport, ok := parseHostPort(from)
	if !ok {
		return addressedSample{}, false
	}
	dst, dport, ok := parseHostPort(to)
	s.Source = src
	s.SourcePort = sport
	s.DestinationPort = dport
	return addressedSample{s, dst}, ok
}

// parseHostPort parses ADDRESS:PORT. The port follows the last colon, so an IPv6 address needs no
// brackets.
func parseHostPort(text string) (netip.Addr, uint16, bool) {
	host, portText, ok := strings.CutLast(text, ":")
	if !ok {
		return netip.Addr{}, 0, false
	}
	port, err := strconv.ParseUint(portText, 10, 16)
	if err != nil {
		return netip.Addr{}, 0, false
	}
	a, err := netip.ParseAddr(strings.Trim(host, "[]"))
	if err != nil || a.Zone() != "" {
		return netip.Addr{}, 0, false
	}
	return a.Unmap(), uint16(port), true
}

// truncateWord limits a value from a report to 64 bytes.
func truncateWord(s string) string { return s[:min(len(s), 64)] }
