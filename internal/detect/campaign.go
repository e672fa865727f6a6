package detect

import (
	"net/netip"
	"slices"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/line/congestion"
	"github.com/tidegate/tidegate/internal/traffic/signature"
	"github.com/tidegate/tidegate/policy/space"
)

// campaign tracks an attack on many customers that may be too weak, or too sparsely sampled, to be
// detected at each customer alone.
type campaign struct {
	secondsLeft float64          // time until the campaign ends
	members     []*customerState // customers that have excess now
	derivedAt   float64          // derivedAt is the value of Detector.observedSeconds at the last derivation.
	signatures  []flowspec.Match
}

// circuit is a connection whose capacity several customers share. Its campaign is active while the
// meters show the circuit as full, and for campaignHold afterwards.
type circuit struct {
	campaign
	capacity  float64
	customers []*customerState
	load      customerLoad // sum of the customers' loads
	// fullLeft is the remaining time, in seconds, for which the circuit counts as recently full.
	fullLeft float64
}

// wasRecentlyFull reports whether the circuit has been full within the last campaignHold seconds.
// It returns false if c is nil.
func (c *circuit) wasRecentlyFull() bool { return c != nil && c.fullLeft > 0 }

// customerLoad is the load that a customer puts on its line and its shared circuit.
type customerLoad struct {
	passing, variance, usual signature.Rate
	offered                  float64 // bits per second before rate limits
}

// plus returns l plus o if sign is 1, or l minus o if sign is -1.
func (l customerLoad) plus(o customerLoad, sign float64) customerLoad {
	return customerLoad{
		passing:  l.passing.Plus(o.passing.Times(sign)),
		variance: l.variance.Plus(o.variance.Times(sign)),
		usual:    l.usual.Plus(o.usual.Times(sign)),
		offered:  l.offered + sign*o.offered,
	}
}

// load returns the customer's load. During an anomaly it uses the result of the last analysis,
// because the meters mistake a long flow record for a burst.
func (s *customerState) load() customerLoad {
	l := customerLoad{passing: s.usual, offered: s.usual.Bits}
	if s.anomaly != nil && s.anomaly.analyzedAt > 0 {
		l = s.anomaly.load
	}
	l.usual = s.usual
	if s.anomaly != nil && s.anomaly.age > 0 {
		// The meters' normal rates include the start of the excess, so use the reference traffic
		// instead.
		l.usual = s.anomaly.reference.load
	}
	return l
}

// bottleneckWithout returns the circuit as a bottleneck that carries the load of all its customers,
// minus the argument own.
func (c *circuit) bottleneckWithout(own customerLoad) signature.Bottleneck {
	others := c.load.plus(own, -1)
	return signature.Bottleneck{
		Capacity:      signature.Rate{Bits: c.capacity},
		Usual:         c.load.usual,
		Elsewhere:     others.passing,
		Variance:      signature.Rate{Bits: max(others.variance.Bits, 0), Packets: max(others.variance.Packets, 0)},
		Neighbours:    others.usual,
		RivalsOffered: max(others.offered-others.usual.Bits, 0),
		RivalsPassed:  max(others.passing.Bits-others.usual.Bits, 0),
	}
}

// groupByCircuit rebuilds d.circuits from the shared circuits that the customers declare.
func (d *Detector) groupByCircuit() {
	byName := map[string]*circuit{}
	d.circuits = nil
	for _, s := range d.customerStates {
		s.circuit = nil
		if s.Circuit == "" || s.CircuitCapacity <= 0 {
			continue
		}
		if byName[s.Circuit] == nil {
			byName[s.Circuit] = &circuit{capacity: s.CircuitCapacity}
			d.circuits = append(d.circuits, byName[s.Circuit])
		}
		s.circuit = byName[s.Circuit]
		s.circuit.customers = append(s.circuit.customers, s)
	}
}

// triggerCampaigns opens anomalies for customers that receive unwanted traffic at the same time,
// and for customers with excess traffic on a full shared circuit.
func (d *Detector) triggerCampaigns(elapsed float64) {
	var all meter
	var affected int
	customers := d.customerStates
	if len(d.foreignCustomers) > 0 {
		customers = slices.Concat(d.customerStates, d.foreignCustomers)
	}
	for _, s := range customers {
		m := s.unwanted
		if m.recent.Reaches(s.threshold) {
			// Cap each customer at its threshold, so that one large victim does not start a
			// campaign.
			m.recent = m.recent.Times(min(s.threshold.Bits/m.recent.Bits, s.threshold.Packets/m.recent.Packets))
			m.variance = 0
		}
		all.add(&m)
		if m.growth().Reaches(s.threshold.Times(campaignMemberShare)) {
			affected++
		}
	}
	threshold := signature.Rate{Bits: campaignBits, Packets: campaignPackets}
	triggered := affected >= minCampaignCustomers && all.significantExcess().Reaches(threshold)
	d.advanceCampaign(&d.networkCampaign, triggered, elapsed, customers, func(s *customerState) signature.Rate { return s.unwanted.growth() })

	for _, c := range d.circuits {
		var bits float64
		c.load = customerLoad{}
		for _, s := range c.customers {
			bits += s.recent.WireBits()
			c.load = c.load.plus(s.load(), 1)
		}
		d.advanceCampaign(&c.campaign, bits > c.capacity, elapsed, c.customers, func(s *customerState) signature.Rate {
			whole := meter{recent: s.recent, usual: s.usual}
			return whole.growth()
		})
		// The meters mistake a long flow record for a burst, so the analyses that the campaign
		// starts must confirm the load.
		c.fullLeft = min(c.fullLeft-elapsed, c.secondsLeft)
		if c.load.passing.WireBits() >= congestion.NearlyFull*c.capacity {
			c.fullLeft = c.secondsLeft
		}
	}
}

// advanceCampaign advances a campaign's timer, and restarts it if triggered is true. While the
// campaign is active, each customer whose growth reaches campaignMemberShare of its threshold
// becomes a member and gets an anomaly.
func (d *Detector) advanceCampaign(c *campaign, triggered bool, elapsed float64, customers []*customerState, growth func(*customerState) signature.Rate) {
	c.secondsLeft -= elapsed
	if triggered {
		c.secondsLeft = campaignHold
	}
	c.members = c.members[:0]
	if c.secondsLeft <= 0 {
		c.signatures = nil
		return
	}
	for _, s := range customers {
		if excess := growth(s); excess.Reaches(s.threshold.Times(campaignMemberShare)) {
			d.markExcessInAllZones(s)
			d.openAnomaly(s)
			s.anomaly.recordExcess(excess)
			c.members = append(c.members, s)
		}
	}
}

// deriveCampaignSignatures derives the signatures of each campaign from the pooled samples of its
// members.
func (d *Detector) deriveCampaignSignatures() {
	// The members share no bottleneck, so only unwanted traffic justifies a common signature.
	d.deriveFromPooledSamples(&d.networkCampaign, func(in *signature.Input, _ customerLoad) { in.Learning = true })
	for _, c := range d.circuits {
		d.deriveFromPooledSamples(&c.campaign, func(in *signature.Input, own customerLoad) { in.Line = c.bottleneckWithout(own) })
	}
	for _, t := range d.transits {
		d.deriveTransitSignatures(t)
	}
}

// deriveFromPooledSamples updates a campaign's signatures, at most once per campaignDeriveInterval.
// The function setBottleneck completes the input, given the load of the pooled members.
func (d *Detector) deriveFromPooledSamples(c *campaign, setBottleneck func(in *signature.Input, own customerLoad)) {
	if len(c.members) < 2 || d.observedSeconds-c.derivedAt < campaignDeriveInterval {
		return
	}
	c.derivedAt = d.observedSeconds
	members := c.members[:min(len(c.members), maxPooledCustomers)]
	var signatures []flowspec.Match
	for _, everything := range []netip.Prefix{netip.PrefixFrom(netip.IPv4Unspecified(), 0), netip.PrefixFrom(netip.IPv6Unspecified(), 0)} {
		family := space.FamilyOf(everything)
		in, own := d.pooledInput(members, everything)
		setBottleneck(&in, own)
		in.Previous = slices.DeleteFunc(slices.Clone(c.signatures), func(m flowspec.Match) bool { return m.Family != family })
		in.Without = d.cluster.unsupported[family]
		in.Routers = d.cluster.routerBudgets(family, len(members), nil)
		in.Protected = d.cluster.isProtected
		if r := signature.Derive(in); r.Verdict == signature.Separable {
			in.Previous = r.Matches()
		}
		signatures = append(signatures, in.Previous...)
	}
	c.signatures = signatures
}

// pooledInput builds a derivation input that treats the members as one target. The argument
// everything is the default route of the address family to use. Traffic that existing rules match
// is omitted. The second result is the load of the members that have samples.
func (d *Detector) pooledInput(members []*customerState, everything netip.Prefix) (in signature.Input, own customerLoad) {
	targets := []netip.Prefix{everything}
	current := sampleWindow{Seconds: 1}
	baseline := sampleWindow{Seconds: 1}
	for _, s := range members {
		window := s.anomaly.inboundWindow(longWindow)
		window.Samples = slices.DeleteFunc(window.Samples, func(x sample) bool {
			_, covered := s.matchingAttack(&x, x.link)
			excluded := x.exempt || x.link || covered != nil
			return excluded || !everything.Contains(x.destination())
		})
		if len(window.Samples) == 0 {
			continue
		}
		current.add(sampleWindow{d.downsample(window.Samples, windowSamples), window.Seconds})
		learned := s.baselineOf(targets, false, maxPerZone/len(members), &d.downsampler)
		baseline.add(learned)
		in.Learning = in.Learning || d.isBaselineTooShort(learned)
		in.Services = append(in.Services, s.Services...)
		own = own.plus(s.load(), 1)
	}
	current.Samples = d.downsample(current.Samples, windowSamples)
	baseline.Samples = d.downsample(baseline.Samples, maxPerZone)
	in.Current = current.sentTo(targets)
	in.Baseline = baseline.sentTo(targets)
	return in, own
}

// campaignSignaturesFor returns the signatures of the network-wide campaign, of the campaign on the
// customer's shared circuit, and of those on the transit circuits on which it is a victim.
func (d *Detector) campaignSignaturesFor(s *customerState) []flowspec.Match {
	signatures := d.networkCampaign.signatures
	if s.circuit != nil {
		signatures = slices.Concat(signatures, s.circuit.signatures)
	}
	for _, t := range d.transits {
		if _, victim := t.victims[s.ID]; victim {
			signatures = slices.Concat(signatures, t.signatures)
		}
	}
	return signatures
}
