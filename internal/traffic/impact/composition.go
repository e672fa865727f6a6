package impact

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/tidegate/tidegate/internal/flow"
	"github.com/tidegate/tidegate/internal/flow/missingfields"
	"github.com/tidegate/tidegate/internal/traffic/signature"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// The names of the breakdown dimensions that describe the operator's network. They are hidden from
// customers.
const (
	RouterDimension    = "router"
	InterfaceDimension = "interface"
)

const (
	// maxCurrentParts and maxUsualParts are the numbers of values that a breakdown lists from the
	// current traffic and from the baseline, so that it fits on a screen.
	maxCurrentParts = 8
	maxUsualParts   = 2
	// minParts is the number of values that a breakdown lists regardless of their shares. Further
	// values must reach minorShare, because ranking random ports or spoofed sources is meaningless.
	minParts   = 3
	minorShare = 0.01
	// maxChanceGrowth is the multiple of its baseline rate that a source may appear to reach
	// through sampling error alone, because each source has few samples.
	maxChanceGrowth = 3
	// notMeasured is the label for a property that the exporter does not report.
	notMeasured = "not measured"
	// sourceASDimension is the name of the dimension for the source AS, which has values only if
	// exporters send AS numbers.
	sourceASDimension = "source_as"

	protocolTCP = 6
	protocolUDP = 17
)

// dimension is a property by which traffic is broken down, such as the protocol. Its value function
// returns "" for a record to which it does not apply.
type dimension struct {
	name  string
	value func(*flow.Record) string
}

func dimensions() []dimension {
	return []dimension{
		{"protocol", protocolLabel},
		{"packet_size", sizeLabel},
		{"source_port", func(r *flow.Record) string { return portLabel(r, r.SourcePort) }},
		{"destination_port", func(r *flow.Record) string { return portLabel(r, r.DestinationPort) }},
		{"source", func(r *flow.Record) string { return r.Source.String() }},
		{"source_network", func(r *flow.Record) string { return flow.Network(r.Source).String() }},
		{sourceASDimension, sourceASLabel},
		{RouterDimension, routerLabel},
		{InterfaceDimension, interfaceLabel},
		{"tcp_flags", tcpFlagsLabel},
	}
}

func protocolLabel(r *flow.Record) string {
	if r.Unknown.Has(missingfields.Protocol) {
		return notMeasured
	}
	return protocolName(r.Protocol, 0)
}

func portLabel(r *flow.Record, port uint16) string {
	switch {
	case r.Protocol != protocolTCP && r.Protocol != protocolUDP:
		return ""
	case r.Unknown.Has(missingfields.Ports):
		return notMeasured
	case r.SourcePort == 0 && r.DestinationPort == 0:
		return protocolName(r.Protocol, 0) + " fragments or port 0"
	}
	return protocolName(r.Protocol, 0) + "/" + strconv.Itoa(int(port))
}

// sizeLabel returns the size range that contains the record's mean IP packet length, such as
// "64-127 bytes".
func sizeLabel(r *flow.Record) string {
	if r.Unknown.Has(missingfields.Length) {
		return notMeasured
	}
	length := r.Bytes / max(r.Packets, 1)
	from := uint64(0)
	for _, to := range []uint64{63, 127, 255, 511, 1023, 1279, 1500} {
		if length <= to {
			return fmt.Sprintf("%d-%d bytes", from, to)
		}
		from = to + 1
	}
	return "over 1500 bytes"
}

func tcpFlagsLabel(r *flow.Record) string {
	if r.Protocol != protocolTCP {
		return ""
	}
	if r.Unknown.Has(missingfields.TCPFlags) {
		return notMeasured
	}
	var set []string
	for bit, name := range []string{"FIN", "SYN", "RST", "PSH", "ACK", "URG", "ECE", "CWR"} {
		if r.TCPFlags&(1<<bit) != 0 {
			set = append(set, name)
		}
	}
	return cmp.Or(strings.Join(set, "+"), "none")
}

func sourceASLabel(r *flow.Record) string {
	if r.SourceAS == 0 {
		return ""
	}
	return fmt.Sprintf("AS%d", r.SourceAS)
}

func routerLabel(r *flow.Record) string {
	if !r.Exporter.IsValid() {
		return ""
	}
	return r.Exporter.String()
}

func interfaceLabel(r *flow.Record) string {
	if !r.Exporter.IsValid() || r.Input == 0 {
		return ""
	}
	return fmt.Sprintf("%s ifIndex %d", r.Exporter, r.Input)
}

// composition holds the traffic rates of a period, in total and by dimension and value.
type composition struct {
	total signature.Rate
	parts map[string]map[string]signature.Rate
}

func (v *Victim) compositionOf(records []flow.Record, period time.Duration) *composition {
	return v.compositionBy(dimensions(), records, period)
}

func (v *Victim) compositionBy(all []dimension, records []flow.Record, period time.Duration) *composition {
	c := &composition{parts: map[string]map[string]signature.Rate{}}
	for _, d := range all {
		c.parts[d.name] = map[string]signature.Rate{}
	}
	for i := range records {
		r := &records[i]
		rate := v.rateOf(r, period)
		if rate.Packets <= 0 {
			continue
		}
		c.total = c.total.Plus(rate)
		for _, d := range all {
			if value := d.value(r); value != "" {
				c.parts[d.name][value] = c.parts[d.name][value].Plus(rate)
			}
		}
	}
	return c
}

// rateOf returns a record's contribution to the victim's mean rate over a period. It returns zero
// if the victim ignores the record's destination.
func (v *Victim) rateOf(r *flow.Record, period time.Duration) signature.Rate {
	if period <= 0 || v.ignores(r.Destination) {
		return signature.Rate{}
	}
	scale := float64(r.Rate) * r.Weight / max(period, r.Duration).Seconds()
	return signature.Rate{Bits: 8 * float64(r.Bytes) * scale, Packets: float64(r.Packets) * scale}
}

// breakdowns returns the largest values of each dimension, with their baseline rates for
// comparison. The argument usual is the composition of the baseline, and may be nil.
func (c *composition) breakdowns(usual *composition) []*pb.Breakdown {
	var out []*pb.Breakdown
	for _, d := range dimensions() {
		values := c.largestValues(d.name, maxCurrentParts, nil)
		if d.name == "source" || d.name == "source_network" {
			// Rank sources by their growth, because among thousands of attackers the busiest
			// sources are the normal clients.
			values = c.largestValues(d.name, maxCurrentParts, usual)
		}
		if len(values) == 0 {
			continue
		}
		// A learned baseline records neither where its traffic entered nor its source AS.
		optional := d.name == RouterDimension || d.name == InterfaceDimension || d.name == sourceASDimension
		hasBaseline := usual != nil && usual.total.Packets > 0
		hasUsual := hasBaseline && (!optional || len(usual.parts[d.name]) > 0)
		if hasUsual {
			for _, value := range usual.largestValues(d.name, maxUsualParts, nil) {
				if !slices.Contains(values, value) && usual.packetShare(d.name, value) >= minorShare {
					values = append(values, value)
				}
			}
		}
		b := &pb.Breakdown{Dimension: d.name, Distinct: uint32(len(c.parts[d.name]))}
		for _, value := range values {
			part := &pb.TrafficPart{Value: value, BitsPerSecond: c.parts[d.name][value].Bits, Share: c.packetShare(d.name, value)}
			if hasUsual {
				part.UsualBitsPerSecond = new(usual.parts[d.name][value].Bits)
				part.UsualShare = new(usual.packetShare(d.name, value))
			}
			b.Parts = append(b.Parts, part)
		}
		out = append(out, b)
	}
	return out
}

func (c *composition) packetShare(dimension, value string) float64 {
	return min(c.parts[dimension][value].Packets/c.total.Packets, 1)
}

// largestValues returns up to n values of a dimension, ranked by their share of the packets or of
// the bytes, whichever is higher. If the baseline composition in the argument usual is not nil,
// only the traffic above maxChanceGrowth times the baseline counts.
func (c *composition) largestValues(dimension string, n int, usual *composition) []string {
	weights := make(map[string]float64, len(c.parts[dimension]))
	for value, rate := range c.parts[dimension] {
		var before signature.Rate
		if usual != nil {
			before = usual.parts[dimension][value]
		}
		rate.Packets -= maxChanceGrowth * before.Packets
		rate.Bits -= maxChanceGrowth * before.Bits
		weights[value] = max(rate.Packets/c.total.Packets, rate.Bits/max(c.total.Bits, 1))
		if before.Packets > 0 && weights[value] < minorShare {
			// Ignore a small excess of a value from the baseline. Otherwise two samples of a small
			// client would outrank one sample of an attacker.
			weights[value] = 0
		}
	}
	values := slices.SortedFunc(maps.Keys(weights), func(a, b string) int {
		return cmp.Or(cmp.Compare(weights[b], weights[a]), cmp.Compare(a, b))
	})
	n = min(n, len(values))
	for n > minParts && weights[values[n-1]] < minorShare {
		n--
	}
	return values[:n]
}
