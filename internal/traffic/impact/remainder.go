package impact

import (
	"cmp"
	"maps"
	"math"
	"net/netip"
	"slices"

	"github.com/tidegate/tidegate/internal/flow"
	"github.com/tidegate/tidegate/internal/line/congestion"
	"github.com/tidegate/tidegate/internal/traffic/signature"
)

const (
	// requestLength is the mean packet length, in bytes, below which a Remainder is measured in
	// packets instead of bytes. A server receives mostly acknowledgements, and its few large
	// packets would make a byte count erratic.
	requestLength = 2 * smallPacketLength
	// minLongConnectionShare is the share of the baseline that long connections must carry for
	// their drop to describe the whole line. A single one may slow down for its own reasons.
	minLongConnectionShare = 0.25
	// dnsPort is the port of DNS (RFC 1035).
	dnsPort = 53
)

// Remainder is the share of the baseline TCP traffic that still arrives. TCP backs off when it
// loses packets, so this measures harm regardless of where the loss occurs. The zero value means
// that the samples are inconclusive.
type Remainder struct {
	Share float64
	// Samples is the effective number of current samples that are expected if the traffic has not
	// dropped.
	Samples float64
	// BaselineSamples is the effective number of baseline samples on which that expectation is
	// based.
	BaselineSamples float64
	// Lull is the lowest value of the field Share that is to be expected in normal operation,
	// estimated from the traffic's variation in the baseline.
	Lull float64
	// Unexplained is the share of the baseline that Share leaves out because its sender may have
	// finished, although a flood or a rule may as well have stopped it.
	Unexplained float64
	// DNS is true if the traffic is mostly DNS queries. They finish before they can back off, so a
	// steady rate does not rule out harm.
	DNS bool
}

// UpperBound returns the upper confidence bound of the share.
func (r Remainder) UpperBound() float64 {
	if r.Samples == 0 {
		return 1
	}
	return min(poissonInterval(r.Share*r.Samples).high/r.Samples, 1)
}

// StandardErrorsBelow returns the number of standard errors by which r.Share is below the given share. It
// includes the baseline's sampling error.
func (r Remainder) StandardErrorsBelow(share float64) float64 {
	// The square root of a count has a variance of 1/4. Anscombe's correction of 3/8 keeps that
	// true for very few samples.
	const anscombe = 3.0 / 8
	if r.Samples == 0 {
		return 0
	}
	standardError := math.Sqrt(1/r.Samples+share/r.BaselineSamples) / 2
	return (math.Sqrt(share) - math.Sqrt(r.Share+anscombe/r.Samples)) / standardError
}

// measureRemainder returns the Remainder of the traffic to the prefixes in the first list,
// excluding those in the second. It uses only TCP classes that have not grown, and ignores
// handshakes, because failing clients repeat them. The argument mayBeSilenced is true if a flood or
// a rule may have stopped senders completely.
func (c *baselineComparison) measureRemainder(to, except []netip.Prefix, mayBeSilenced bool) Remainder {
	isIndicator := func(r *flow.Record) bool {
		if r.Protocol != protocolTCP || !anyPrefixContains(to, r.Destination) || anyPrefixContains(except, r.Destination) {
			return false
		}
		k := c.classOf(r)
		return !k.handshake && c.grown[k] == 0
	}
	var usual signature.Rate
	var history rateTally
	var indicators []*flow.Record
	for i := range c.baseline.Records {
		if r := &c.baseline.Records[i]; isIndicator(r) && r.Rate > 0 && !c.ignores(r.Destination) {
			usual = usual.Plus(c.rateOf(r, c.baseline.Duration))
			indicators = append(indicators, r)
			history.add(r, new(sampleFromRecord(r, c.baseline.Duration)), c.baseline)
		}
	}
	amount := signature.Rate.WireBits
	if usual.MeanLength() < requestLength {
		amount = func(r signature.Rate) float64 { return r.Packets }
	}
	var baselineVariance, dns float64
	senders := map[netip.Addr]float64{}
	for _, r := range indicators {
		one := amount(c.rateOf(r, c.baseline.Duration))
		senders[r.Source] += one
		baselineVariance += samplingVariance(r, one)
		if c.classOf(r).service == dnsPort {
			dns += one
		}
	}
	largeFrom := congestion.LargeSender * amount(usual)
	if c.transfer {
		largeFrom = cmp.Or(dominantSenderLoad(senders), largeFrom)
	}
	expected := c.loadOfOngoingSenders(senders, largeFrom, isIndicator)
	// Beside a transfer, the large senders are not expected, so their traffic must not count either.
	isLeftOut := func(r *flow.Record) bool {
		return c.transfer && senders[r.Source] >= largeFrom
	}
	var unexplained float64
	if mayBeSilenced && len(senders) > 0 {
		// Assume that at most one sender, the largest, has finished by itself.
		expected = max(expected, amount(usual)-slices.Max(slices.Collect(maps.Values(senders))))
		unexplained = 1 - expected/amount(usual)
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
		if isIndicator(r) && !isLeftOut(r) {
			one := amount(c.rateOf(r, period))
			load += one
			variance += samplingVariance(r, one)
		}
	}
	// Add one typical sample, so that the weight per sample is defined even if no traffic is left.
	typical := packetsPerSample * amount(usual) / usual.Packets / period.Seconds()
	perSample := (variance + typical*typical) / (load + typical)
	return Remainder{
		Share: load / expected, Samples: expected / perSample, Unexplained: unexplained, DNS: dns > amount(usual)/2,
		BaselineSamples: amount(usual) * amount(usual) / baselineVariance, Lull: 1 / (1 + confidenceZ*history.relativeDriftAfter(0)),
	}
}

// measureLongConnections returns the Remainder of the baseline's large TCP connections that still
// send. It is inconclusive unless they carried at least minLongConnectionShare of the baseline. Even
// then, its field Unexplained covers those that sent until the baseline's end, but no longer do.
func (c *baselineComparison) measureLongConnections() Remainder {
	before := map[connection]float64{}
	recent := map[connection]bool{}
	period := c.current.To.Sub(c.current.From)
	var usual float64
	for i := range c.baseline.Records {
		r := &c.baseline.Records[i]
		load := c.rateOf(r, c.baseline.Duration).WireBits()
		usual += load
		if r.Protocol != protocolTCP {
			continue
		}
		before[connectionOf(r)] += load
		if !c.baseline.Learned && c.baseline.To.Sub(r.Time) < period {
			recent[connectionOf(r)] = true
		}
	}
	var expected, load, variance float64
	ongoing := map[connection]bool{}
	for i := range c.current.Records {
		r := &c.current.Records[i]
		k := connectionOf(r)
		if r.Protocol != protocolTCP || before[k] <= congestion.LargeSender*usual {
			continue
		}
		if !ongoing[k] {
			ongoing[k] = true
			expected += before[k]
		}
		one := c.rateOf(r, period).WireBits()
		load += one
		variance += samplingVariance(r, one)
	}
	if incomplete := len(c.current.Silent) > 0 || c.current.Lost > flow.MaxLost; incomplete {
		return Remainder{}
	}
	var silent float64
	for k := range recent {
		if !ongoing[k] && before[k] > congestion.LargeSender*usual {
			silent += before[k] / usual
		}
	}
	if load == 0 || expected < minLongConnectionShare*usual {
		return Remainder{Unexplained: silent}
	}
	expectedSamples := expected * load / variance
	baselineSamples := expectedSamples * c.baseline.Duration.Seconds() / period.Seconds()
	return Remainder{Share: load / expected, Samples: expectedSamples, BaselineSamples: baselineSamples, Unexplained: silent}
}

// dominantSenderLoad returns the load from which a sender must be left out, so that none of the
// remaining senders is large among them. Otherwise the end of a few medium downloads would look
// like a collapse. It returns 0 if there are too few senders for any to remain.
func dominantSenderLoad(senders map[netip.Addr]float64) float64 {
	var sum, limit float64
	for _, load := range slices.Sorted(maps.Values(senders)) {
		sum += load
		if load < congestion.LargeSender*sum {
			limit = congestion.LargeSender * sum
		}
	}
	return limit
}

// loadOfOngoingSenders returns the baseline load without the large senders whose transfers may
// simply have finished. A sender is large from the load largeFrom. It is left out if its known
// connections no longer appear, because a transfer that is only slowed down by congestion keeps
// sending. All large senders are left out if the unusual traffic looks like a new transfer.
func (c *baselineComparison) loadOfOngoingSenders(senders map[netip.Addr]float64, largeFrom float64, isIndicator func(*flow.Record) bool) (sum float64) {
	sending := map[netip.Addr]bool{}
	for i := range c.current.Records {
		if r := &c.current.Records[i]; !c.transfer && isIndicator(r) && c.connections[connectionOf(r)] {
			sending[r.Source] = true
		}
	}
	for sender, load := range senders {
		if load < largeFrom || sending[sender] {
			sum += load
		}
	}
	return sum
}
