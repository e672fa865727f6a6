package impact

import (
	"math"
	"net/netip"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/flow"
)

const (
	// majorHostShare is the share of the baseline traffic above which a host gets its own traffic
	// classes. Smaller hosts have too few samples for that.
	majorHostShare = 0.05
	// smallPacketLength is the length, in bytes, that separates acknowledgements and requests from
	// data packets.
	smallPacketLength = 200
	// firstUserPort is the first port that is not a system port (RFC 6335).
	firstUserPort = 1024
	// maxUsualGrowth is the multiple of its baseline rate that a traffic class may reach and still
	// count as normal.
	maxUsualGrowth = 1.5
	// growthStandardErrors is the number of standard errors by which a class must exceed
	// maxUsualGrowth to count as grown. Three keep the chance of a false positive below one in 700
	// for each class.
	growthStandardErrors = 3
)

// trafficClass is a coarse category of traffic. Session.Health uses these classes instead of the
// detector's model of services, so that it does not repeat the detector's mistakes.
type trafficClass struct {
	host      netip.Addr // zero unless the host is a major one
	protocol  uint8
	service   uint16 // well-known port, or 0 if there is none
	replies   bool
	small     bool
	handshake bool
}

// classifier distinguishes anomalous traffic from the traffic of a baseline.
type classifier struct {
	majorHosts map[netip.Addr]bool
	sources    map[netip.Addr]bool
	// usual is the baseline rate of each class, in bits per second on the wire.
	usual map[trafficClass]float64

	connections map[connection]bool // TCP connections in the baseline
}

func (v *Victim) newClassifier(b *Baseline) *classifier {
	c := &classifier{majorHosts: map[netip.Addr]bool{}, sources: map[netip.Addr]bool{}, usual: map[trafficClass]float64{}}
	c.connections = map[connection]bool{}
	hosts := map[netip.Addr]float64{}
	var total float64
	for i := range b.Records {
		r := &b.Records[i]
		load := v.rateOf(r, b.Duration).WireBits()
		hosts[r.Destination] += load
		total += load
		c.sources[r.Source] = true
		if r.Protocol == protocolTCP {
			c.connections[connectionOf(r)] = true
		}
	}
	for host, load := range hosts {
		if load > majorHostShare*total {
			c.majorHosts[host] = true
		}
	}
	for i := range b.Records {
		r := &b.Records[i]
		c.usual[c.classOf(r)] += v.rateOf(r, b.Duration).WireBits()
	}
	return c
}

func (c *classifier) classOf(r *flow.Record) trafficClass {
	out := trafficClass{protocol: r.Protocol, small: r.Bytes < smallPacketLength*r.Packets}
	out.handshake = r.Protocol == protocolTCP && r.Packets == 1 && uint16(r.TCPFlags)&flowspec.SYN != 0
	if c.majorHosts[r.Destination] {
		out.host = r.Destination
	}
	switch {
	case flow.IsServicePort(r.DestinationPort):
		out.service = r.DestinationPort
	case flow.IsServicePort(r.SourcePort):
		out.service = r.SourcePort
		out.replies = true
	case r.SourcePort < firstUserPort: // Most reflectors respond from a system port.
		out.replies = true
	}
	return out
}

// newTrafficShares returns, for each class that has grown significantly beyond the baseline, the
// share of its current traffic that is new.
func (c *classifier) newTrafficShares(v *Victim, s *flow.Samples) map[trafficClass]float64 {
	loads := map[trafficClass]float64{}
	variances := map[trafficClass]float64{}
	for i := range s.Records {
		r := &s.Records[i]
		k := c.classOf(r)
		load := v.rateOf(r, s.To.Sub(s.From)).WireBits()
		loads[k] += load
		variances[k] += samplingVariance(r, load)
	}
	out := map[trafficClass]float64{}
	for k, load := range loads {
		// Compare square roots, because the square root of a count has a constant variance. The
		// test is then also valid for the few records that a busy flow store keeps.
		standardError := math.Sqrt(variances[k]/load) / 2
		if math.Sqrt(load)-growthStandardErrors*standardError > math.Sqrt(maxUsualGrowth*c.usual[k]) {
			out[k] = 1 - c.usual[k]/load
		}
	}
	return out
}

// samplingVariance returns the variance of a load that was estimated from one record. It accounts
// for packet sampling by the router and for record sampling by the store.
func samplingVariance(r *flow.Record, load float64) float64 {
	kept := 1 / max(r.Weight, 1)
	return load * load * (kept/float64(max(r.Packets, 1)) + 1 - kept)
}
