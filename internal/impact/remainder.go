package impact

import (
	"maps"
	"math"
	"net/netip"
	"slices"

	"github.com/tidegate/tidegate/internal/congestion"
	"github.com/tidegate/tidegate/internal/detect/signature"
	"github.com/tidegate/tidegate/internal/flow"
)

const (
	// requestLength is the mean packet length, in bytes, below which packets are counted instead of bytes. A server gets mostly
	// acknowledgements, and its few large packets would decide the figure by chance.
	requestLength = 2 * smallPacket
	// dnsPort is that of DNS (RFC 1035).
	dnsPort = 53
)

// Remainder is how much of the usual TCP traffic is still sent. TCP backs off when it loses packets, so this measures harm wherever the
// loss is. The zero value says that the samples cannot tell.
type Remainder struct {
	Share           float64
	Samples         float64 // how many of equal weight are expected without a fall
	BaselineSamples float64 // on how many that expectation rests
	Lull            float64 // the share to which this traffic falls by itself, judging by how it varied during the baseline
	DNS             bool    // it is mostly DNS queries, which end before they can back off, so only a fall means anything
}

// AtMost returns the upper confidence bound of the share.
func (r Remainder) AtMost() float64 {
	if r.Samples == 0 {
		return 1
	}
	return min(counted(r.Share*r.Samples).high/r.Samples, 1)
}

// ErrorsBelow returns by how many standard errors the estimate is below a share. The baseline's sampling error counts too.
func (r Remainder) ErrorsBelow(share float64) float64 {
	// The square root of a count has a variance of a quarter. Anscombe's 3/8 of a sample keep that true for very few.
	const anscombe = 3.0 / 8
	if r.Samples == 0 {
		return 0
	}
	standardError := math.Sqrt(1/r.Samples+share/r.BaselineSamples) / 2
	return (math.Sqrt(share) - math.Sqrt(r.Share+anscombe/r.Samples)) / standardError
}

// remainder measures some destinations. Only classes that have not grown can tell, and no handshakes: failing clients repeat those.
// Cut says that a flood or a rule may have silenced senders.
func (c *comparison) remainder(to, except []netip.Prefix, cut bool) Remainder {
	tells := func(r *flow.Record) bool {
		if r.Protocol != protocolTCP || !contains(to, r.Destination) || contains(except, r.Destination) {
			return false
		}
		k := c.classOf(r)
		return !k.handshake && c.grown[k] == 0
	}
	var usual signature.Rate
	var history tally
	var witnesses []*flow.Record
	for i := range c.baseline.Records {
		if r := &c.baseline.Records[i]; tells(r) && r.Rate > 0 && !c.ignores(r.Destination) {
			usual = usual.Plus(c.rateOf(r, c.baseline.Duration))
			witnesses = append(witnesses, r)
			history.add(r, new(sampleOf(r, c.baseline.Duration)), c.baseline)
		}
	}
	amount := signature.Rate.Wire
	if usual.MeanLength() < requestLength {
		amount = func(r signature.Rate) float64 { return r.Packets }
	}
	var baselineVariance, dns float64
	senders := map[netip.Addr]float64{}
	for _, r := range witnesses {
		one := amount(c.rateOf(r, c.baseline.Duration))
		senders[r.Source] += one
		baselineVariance += varianceOf(r, one)
		if c.classOf(r).service == dnsPort {
			dns += one
		}
	}
	expected := c.lasting(senders, amount(usual), tells)
	if cut && len(senders) > 0 { // then only one of them is taken to have finished
		expected = max(expected, amount(usual)-slices.Max(slices.Collect(maps.Values(senders))))
	}
	incomplete := len(c.current.Records) == 0 || len(c.current.Silent) > 0 || c.current.Lost > flow.MaxLost
	if incomplete || expected <= 0 {
		return Remainder{}
	}
	period := c.current.To.Sub(c.current.From)
	var load, variance, packetsPerSample float64
	for i := range c.current.Records {
		r := &c.current.Records[i]
		packetsPerSample = max(packetsPerSample, float64(r.Rate)*r.Weight)
		if tells(r) {
			one := amount(c.rateOf(r, period))
			load += one
			variance += varianceOf(r, one)
		}
	}
	// One typical sample is added, so that the weight is known even if nothing is left.
	typical := packetsPerSample * amount(usual) / usual.Packets / period.Seconds()
	perSample := (variance + typical*typical) / (load + typical)
	return Remainder{
		Share: load / expected, Samples: expected / perSample, DNS: dns > amount(usual)/2,
		BaselineSamples: amount(usual) * amount(usual) / baselineVariance, Lull: 1 / (1 + z*history.drift(0)),
	}
}

// lasting returns the usual load without the transfers that may simply have finished: those whose connections have fallen silent, or
// all large ones where one job follows another. A transfer that a congested line slows down keeps sending.
func (c *comparison) lasting(senders map[netip.Addr]float64, usual float64, tells func(*flow.Record) bool) (sum float64) {
	sending := map[netip.Addr]bool{}
	for i := range c.current.Records {
		if r := &c.current.Records[i]; !c.transfer && tells(r) && c.connections[connectionOf(r)] {
			sending[r.Source] = true
		}
	}
	for sender, load := range senders {
		if load < congestion.LargeSender*usual || sending[sender] {
			sum += load
		}
	}
	return sum
}
