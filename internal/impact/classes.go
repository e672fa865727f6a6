package impact

import (
	"math"
	"net/netip"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/flow"
)

const (
	// majorHost is the share of the usual traffic from which a host has classes of its own. Smaller ones have too few samples.
	majorHost = 0.05
	// smallPacket separates acknowledgements and requests from data, in bytes.
	smallPacket = 200
	// firstUserPort is the first port that is not a system port (RFC 6335).
	firstUserPort = 1024
	// usualGrowth is how many times its usual rate a class may reach and still count as usual.
	usualGrowth = 1.5
	// growthErrors is how many standard errors it may add to that. Three keep chance below one in 700 for each class.
	growthErrors = 3
)

// class is a coarse kind of traffic. The harm check uses these instead of the detector's model, so that they do not share mistakes.
type class struct {
	host      netip.Addr // invalid for all minor hosts
	protocol  uint8
	service   uint16 // 0: no well-known port
	replies   bool
	small     bool
	handshake bool
}

// classifier tells unusual traffic from that of a baseline.
type classifier struct {
	major   map[netip.Addr]bool
	sources map[netip.Addr]bool
	usual   map[class]float64 // bits per second on the wire

	connections map[connection]bool // of TCP
}

func (v *Victim) newClassifier(b *Baseline) *classifier {
	c := &classifier{major: map[netip.Addr]bool{}, sources: map[netip.Addr]bool{}, usual: map[class]float64{}}
	c.connections = map[connection]bool{}
	hosts := map[netip.Addr]float64{}
	var total float64
	for i := range b.Records {
		r := &b.Records[i]
		load := v.rateOf(r, b.Duration).Wire()
		hosts[r.Destination] += load
		total += load
		c.sources[r.Source] = true
		if r.Protocol == protocolTCP {
			c.connections[connectionOf(r)] = true
		}
	}
	for host, load := range hosts {
		if load > majorHost*total {
			c.major[host] = true
		}
	}
	for i := range b.Records {
		r := &b.Records[i]
		c.usual[c.classOf(r)] += v.rateOf(r, b.Duration).Wire()
	}
	return c
}

func (c *classifier) classOf(r *flow.Record) class {
	out := class{protocol: r.Protocol, small: r.Bytes < smallPacket*r.Packets}
	out.handshake = r.Protocol == protocolTCP && r.Packets == 1 && uint16(r.TCPFlags)&flowspec.SYN != 0
	if c.major[r.Destination] {
		out.host = r.Destination
	}
	switch {
	case flow.IsService(r.DestinationPort):
		out.service = r.DestinationPort
	case flow.IsService(r.SourcePort):
		out.service = r.SourcePort
		out.replies = true
	case r.SourcePort < firstUserPort: // most reflectors
		out.replies = true
	}
	return out
}

// growth returns, for each class that has outgrown the baseline, the share of its current traffic that is new.
func (c *classifier) growth(v *Victim, s *flow.Samples) map[class]float64 {
	loads := map[class]float64{}
	variances := map[class]float64{}
	for i := range s.Records {
		r := &s.Records[i]
		k := c.classOf(r)
		load := v.rateOf(r, s.To.Sub(s.From)).Wire()
		loads[k] += load
		variances[k] += varianceOf(r, load)
	}
	out := map[class]float64{}
	for k, load := range loads {
		// The square root of a count has a constant variance, so this also holds for the few records that a busy store keeps.
		standardError := math.Sqrt(variances[k]/load) / 2
		if math.Sqrt(load)-growthErrors*standardError > math.Sqrt(usualGrowth*c.usual[k]) {
			out[k] = 1 - c.usual[k]/load
		}
	}
	return out
}

// varianceOf is the sampling variance of a record's load: the router chose its packets, and the store may have chosen the record.
func varianceOf(r *flow.Record, load float64) float64 {
	kept := 1 / max(r.Weight, 1)
	return load * load * (kept/float64(max(r.Packets, 1)) + 1 - kept)
}
