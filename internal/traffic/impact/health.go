package impact

import (
	"context"
	"maps"
	"net/netip"
	"slices"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/flow"
	"github.com/tidegate/tidegate/internal/line/congestion"
	"github.com/tidegate/tidegate/internal/traffic/signature"
)

const (
	// healthSamples is the sample limit for Session.Health. It leaves 40 samples of the baseline
	// traffic during a flood with a hundred times its packet rate.
	healthSamples = 4000
	// healthPeriod is the shortest period that Session.Health samples. It is long enough to average
	// out the bursts of ordinary transfers.
	healthPeriod = 20 * time.Second
	// fewNetworks is the number of source networks (IPv4 /16, IPv6 /32) from which a CDN or a set
	// of partners sends most of its traffic. Traffic from more networks does not count as a
	// transfer.
	fewNetworks = 30
	// partnerNetworks is the number of source networks from which a single job, such as a backup or
	// a download, sends most of its traffic. Dozens of unrelated networks seldom start one
	// together.
	partnerNetworks = 8
	// samplesPerNetwork is the number of samples that are required for each counted source network.
	// It lowers fewNetworks and partnerNetworks when samples are scarce, because any 30 samples
	// come from at most 30 networks.
	samplesPerNetwork = 4
	// webPort is the port of HTTPS and QUIC.
	webPort = 443
	// minRecurrenceRecords is the number of flow records that are needed to sample the connections
	// of a download repeatedly. With fewer records, traffic from webPort is assumed to be a
	// download.
	minRecurrenceRecords = 200
	// maxTransferFlows is an upper bound of the number of flows in transfers from dozens of
	// networks. A single host with random source ports produces more.
	maxTransferFlows = 10000
	// maxCrowdGrowth is the multiple of its baseline rate that a flash crowd may bring to a
	// service. Higher growth means that the service barely existed before.
	maxCrowdGrowth = 100
	// pulsePeakRatio is the ratio of peak to mean rate above which traffic counts as a pulse wave.
	// It corresponds to senders that pause for a third of the time, which independent clients do
	// not do in unison.
	pulsePeakRatio = 1.5
)

// Health describes the traffic on a customer's line relative to its baseline, based on flow samples
// alone.
type Health struct {
	From, To time.Time // the sampled period
	// Baseline is true if there is a usable baseline. Without one, all traffic counts as unusual.
	Baseline bool
	// Incomplete is true if an exporter is silent or datagrams were lost, so that the samples may
	// miss a flood.
	Incomplete bool
	// The field Usual is the rate of the baseline traffic, and Kept is the part of it that the
	// rules pass.
	Usual, Kept signature.Rate
	// Ordinary is the current traffic without any excess, and Continuing is the part of it that
	// comes from the baseline's sources.
	Ordinary, Continuing signature.Rate
	// UsualTCP is true if most of the baseline traffic is TCP, whose rate drops when it loses
	// packets.
	UsualTCP bool
	// The field Unusual is the traffic in excess of the baseline that the rules pass. If that
	// traffic arrives in pulses, Unusual is the rate during a pulse, whereas MeanUnusual is always
	// the mean.
	Unusual, MeanUnusual signature.Rate
	// Filtered is the traffic in excess of the baseline that the rules should drop, but that no
	// router reports as dropped.
	Filtered signature.Rate
	// UnusualVariance is the sampling variance of Unusual.Wire.
	UnusualVariance float64
	// TCP is true if most of the Unusual traffic is TCP. The following flags also describe the
	// majority of that traffic.
	TCP bool
	// Requests is true if the unusual traffic consists of small packets.
	Requests bool
	// Transfer is true if the unusual traffic consists of large packets from few networks, in
	// recurring flows or TCP.
	Transfer bool
	// Unresponsive is true if the unusual traffic shows no sign of congestion control: it is
	// neither TCP nor QUIC, or it is TCP without the PSH flag.
	Unresponsive bool
	// FullSize is true if the unusual traffic consists of full-sized packets.
	FullSize bool
	// Tunnel is true if the unusual traffic has the headers of a tunnel, or comes from a single
	// network, as a tunnel on another port would.
	Tunnel bool
	// KnownSources is true if the unusual traffic comes from addresses in the baseline.
	KnownSources bool
	// Partners is true if KnownSources is, or if the unusual traffic comes from as few networks as a
	// single download or tunnel uses.
	Partners bool
	// Familiar is true if the unusual traffic goes to services in the baseline.
	Familiar bool
	// Pulses is true if the unusual traffic arrives in pulses.
	Pulses bool
	// Limited is true if the unusual traffic has passed through a rate limit.
	Limited bool
	// Host is the destination that receives the most unusual traffic.
	Host netip.Addr
	// Spread is true if Host receives at most half of the unusual traffic.
	Spread bool

	// The field Left is the share of the customer's baseline TCP traffic that still arrives.
	// LeftUnderRules is the same share for the destinations of the rules only.
	Left, LeftUnderRules Remainder
	// LongConnections is the same share for the baseline's large connections that are still open.
	// They back off furthest, whereas short connections keep arriving and repeat their packets.
	LongConnections Remainder
}

// MayBeLegitimateTransfer reports whether the unusual traffic has the form of a transfer, and a
// further sign of being one. A tunnel or a stream shows no congestion control, but it comes from
// partners or goes to a known service.
func (h *Health) MayBeLegitimateTransfer() bool {
	return h.Transfer && (!h.Unresponsive || h.Partners || h.Familiar)
}

// Health samples the latest traffic to a whole customer and compares it with the baseline. The
// victim should come from CustomerVictim.
func (m *Session) Health(ctx context.Context, v *Victim, rules Rules, now time.Time) (*Health, error) {
	end, period, err := m.observer.latestUnlessStalled(ctx, v, now)
	if err != nil {
		return nil, err
	}
	before, err := m.loadBaseline(ctx, v, end)
	if err != nil {
		return nil, err
	}
	period = max(period, healthPeriod)
	// With NetFlow or IPFIX, a spoofed flood has a record for each packet. In a uniform sample, it
	// would displace the few records of the long connections that show the harm.
	q := flow.SampleQuery{From: end.Add(-period), To: end, Targets: v.Targets, Limit: healthSamples, WithLongFlows: true}
	current, err := m.observer.query(ctx, q)
	if err == nil && (hasLongFlows(current, period) || hasFewLargeRecords(current, period)) {
		longer := min(max(time.Minute, current.TypicalRecordDuration()), BaselinePeriod)
		q.From = end.Add(-longer)
		current, err = m.observer.query(ctx, q)
	}
	if err != nil {
		return nil, err
	}
	if err := checkSamplingRates(current.Records); err != nil {
		return nil, err
	}
	return m.computeHealth(v, before.baseline, current, rules), nil
}

// baselineComparison holds the state for comparing a customer's current traffic with its baseline.
type baselineComparison struct {
	*Victim
	*classifier
	baseline *Baseline
	current  *flow.Samples
	grown    map[trafficClass]float64
	policers *policerLoads
	// transfer is true if the unusual traffic may be legitimate transfers.
	transfer bool
}

func (m *Session) computeHealth(v *Victim, b *Baseline, current *flow.Samples, rules Rules) *Health {
	h := &Health{Baseline: b != nil && !v.baselineContainsFlood(b), Incomplete: len(current.Silent) > 0 || current.Lost > flow.MaxLost}
	h.From = current.From
	h.To = current.To
	if !h.Baseline {
		b = &Baseline{}
	}
	classes := m.classes
	if reusable := h.Baseline && len(v.Exempt) == 0; !reusable {
		classes = v.newClassifier(b)
	} else if classes == nil {
		classes = v.newClassifier(b)
		m.classes = classes
	}
	c := baselineComparison{Victim: v, classifier: classes, baseline: b, current: current, policers: v.computePolicerLoads(rules.Rules, current)}
	c.grown = c.newTrafficShares(v, current)
	tcp := 0.0
	for i := range b.Records {
		r := &b.Records[i]
		rate := v.rateOf(r, b.Duration)
		h.Usual = h.Usual.Plus(rate)
		h.Kept = h.Kept.Plus(rate.Times(c.policers.expectedPassShare(r)))
		if r.Protocol == protocolTCP {
			tcp += rate.Bits
		}
	}
	for i := range current.Records {
		r := &current.Records[i]
		rate := v.rateOf(r, current.To.Sub(current.From)).Times(1 - c.grown[c.classOf(r)])
		h.Ordinary = h.Ordinary.Plus(rate)
		if c.sources[r.Source] {
			h.Continuing = h.Continuing.Plus(rate)
		}
	}
	h.UsualTCP = tcp > h.Usual.Bits/2
	c.describeUnusualTraffic(h, rules)
	c.transfer = h.MayBeLegitimateTransfer() && h.FullSize
	var ruled []netip.Prefix
	for _, rule := range rules.Rules {
		ruled = append(ruled, destinationPrefix(rule.Match))
	}
	mayBeLegitimate := h.MayBeLegitimateTransfer() || h.Partners || h.Familiar
	flooded := !mayBeLegitimate && !h.Limited && h.Unusual.WireBits() > h.Usual.WireBits()
	h.Left = c.measureRemainder(v.Targets, rules.Hidden, flooded)
	h.LeftUnderRules = c.measureRemainder(slices.Compact(ruled), rules.Hidden, !c.transfer)
	h.LongConnections = c.measureLongConnections()
	return h
}

// baselineContainsFlood reports whether the baseline's non-TCP traffic alone clearly exceeds the
// line's capacity. This happens if it was sampled during a flood, as after a slow ramp-up or a
// restart of the collector.
func (v *Victim) baselineContainsFlood(b *Baseline) bool {
	var load float64
	for i := range b.Records {
		if r := &b.Records[i]; r.Protocol != protocolTCP {
			load += v.rateOf(r, b.Duration).WireBits()
		}
	}
	return v.Capacity > 0 && load > congestion.TransferMargin*v.Capacity
}

// connection identifies a flow by its addresses and ports.
type connection struct{ from, to netip.AddrPort }

func connectionOf(r *flow.Record) connection {
	return connection{netip.AddrPortFrom(r.Source, r.SourcePort), netip.AddrPortFrom(r.Destination, r.DestinationPort)}
}

// fewFlowsIndicateTransfer reports whether a small number of flows counts as evidence of a transfer. That
// evidence is weak. It is ignored for traffic from partners, which already gets wide margins, and if
// the baseline has too little TCP traffic for a drop in its rate to reveal a flood.
func (h *Health) fewFlowsIndicateTransfer() bool { return !h.Partners && h.UsualTCP }

// networksOfOneJob returns the number of source networks from which a single job would send most of
// the unusual traffic. A tunnel has one peer, unlike a download from several mirrors.
func (h *Health) networksOfOneJob() int {
	if h.FullSize && !h.TCP && h.Unresponsive {
		return 1
	}
	return partnerNetworks
}

// pushedLoads returns the sum of the loads whose TCP records may have the PSH flag, and the part of
// it that does not belong to a connection of the baseline. Flags that are all zero were not exported.
func (c *baselineComparison) pushedLoads(loads []float64) (all, inNewConnections float64) {
	for i, load := range loads {
		r := &c.current.Records[i]
		mayBePushed := r.TCPFlags == 0 || uint16(r.TCPFlags)&flowspec.PSH != 0
		if r.Protocol != protocolTCP || !mayBePushed {
			continue
		}
		all += load
		if !c.connections[connectionOf(r)] {
			inNewConnections += load
		}
	}
	return all, inNewConnections
}

// suggestsRecurringFlow reports whether a record by itself suggests a flow of many packets. If there
// are too few records for flows to recur among them, a download counts as such a flow.
func (c *baselineComparison) suggestsRecurringFlow(r *flow.Record) bool {
	download := r.SourcePort == webPort && len(c.current.Records) < minRecurrenceRecords
	return r.Packets > 1 || download
}

func usesWebPort(r *flow.Record) bool { return r.SourcePort == webPort || r.DestinationPort == webPort }

// describeUnusualTraffic sets h.Unusual, h.Filtered and the fields that characterize the unusual
// traffic.
func (c *baselineComparison) describeUnusualTraffic(h *Health, rules Rules) {
	var total, tcp, quic, limited, recurring, fullSize, known float64
	networks := map[netip.Prefix]float64{}
	hosts := map[netip.Addr]float64{}
	seen := map[connection]bool{}
	loads := make([]float64, len(c.current.Records))
	var sampled int
	for i := range c.current.Records {
		r := &c.current.Records[i]
		offered := c.rateOf(r, c.current.To.Sub(c.current.From)).Times(c.grown[c.classOf(r)])
		passed := c.policers.actualPassShare(r, rules)
		if r.Status != flow.Dropped {
			h.Filtered = h.Filtered.Plus(offered.Times(1 - passed))
		}
		rate := offered.Times(passed)
		load := rate.WireBits()
		if load == 0 {
			continue
		}
		h.Unusual = h.Unusual.Plus(rate)
		h.UnusualVariance += samplingVariance(r, load)
		loads[i] = load
		total += load
		sampled += int(r.Packets)
		networks[providerNetwork(r.Source)] += load
		hosts[r.Destination] += load
		if hosts[r.Destination] > hosts[h.Host] {
			h.Host = r.Destination
		}
		if r.Protocol == protocolTCP {
			tcp += load
		} else if usesWebPort(r) {
			quic += load
		}
		if r.Bytes >= signature.FullDatagram*r.Packets {
			fullSize += load
		}
		if c.sources[r.Source] {
			known += load
		}
		if n := c.policers.ruleFor(r); n >= 0 && IsRateLimit(c.policers.rules[n]) {
			limited += load
		}
		if seen[connectionOf(r)] || c.suggestsRecurringFlow(r) {
			recurring += load
		}
		seen[connectionOf(r)] = true
	}
	ascending := slices.Sorted(maps.Values(networks))
	fromLargest := func(n int) (sum float64) {
		n = min(n, 1+sampled/samplesPerNetwork, len(ascending))
		for _, load := range ascending[len(ascending)-n:] {
			sum += load
		}
		return sum
	}
	most := func(load float64) bool { return load > total/2 }
	bulk := h.Unusual.HasLargePackets()
	h.Requests = !bulk
	h.TCP = most(tcp)
	h.FullSize = most(fullSize)
	mayBeQUIC := most(quic) && h.FullSize
	h.Unresponsive = !mayBeQUIC
	// A TCP sender with enough data to fill a line also fills its segments, and pushes some.
	mayBeRealData := true
	if h.TCP {
		pushed, newPushed := c.pushedLoads(loads)
		h.Unresponsive = signature.LacksPSHFlag(newPushed/tcp, float64(sampled))
		mayBeRealData = h.FullSize || !signature.LacksPSHFlag(pushed/tcp, float64(sampled))
	}
	h.Tunnel = most(max(c.loadWithTunnelHeaders(loads), fromLargest(1)))
	h.KnownSources = most(known)
	h.Partners = h.KnownSources || most(fromLargest(h.networksOfOneJob()))
	connections := h.TCP || most(recurring)
	fewFlows := c.hasFewFlows(loads)
	hasFlows := connections || (fewFlows && h.fewFlowsIndicateTransfer())
	h.Transfer = bulk && hasFlows && most(fromLargest(fewNetworks)) && mayBeRealData
	h.Familiar = most(c.loadToKnownServices(loads, connections || fewFlows))
	h.Limited = most(limited)
	h.Spread = !most(hosts[h.Host])
	c.scaleToPulseRate(h, loads, total)
}

// hasFewFlows reports whether the records with a load belong to fewer than maxTransferFlows flows.
// Two samples from n flows belong to the same flow with probability 1/n, regardless of the sampling
// rate. It counts only records of one packet, because longer ones are kept with another probability.
func (c *baselineComparison) hasFewFlows(loads []float64) bool {
	seen := map[connection]bool{}
	var records, sharing int
	for i, load := range loads {
		r := &c.current.Records[i]
		if load == 0 {
			continue
		}
		if r.Packets <= 1 {
			records++
			if seen[connectionOf(r)] {
				sharing++
			}
		}
		seen[connectionOf(r)] = true
	}
	// One pair may be a coincidence, so it is subtracted.
	return (sharing-1)*maxTransferFlows > records*records/2
}

// scaleToPulseRate raises h.Unusual from the mean rate to the rate during a pulse, and keeps the
// mean in h.MeanUnusual. The argument loads holds the rate in excess of the baseline for each
// current record, and total is their sum.
func (c *baselineComparison) scaleToPulseRate(h *Health, loads []float64, total float64) {
	h.MeanUnusual = h.Unusual
	if !h.Limited && total > 0 { // A policer flattens pulses, so rate-limited traffic is skipped.
		peak := 1 + c.pulseExcess(loads)/total
		h.Pulses = peak > pulsePeakRatio
		h.Unusual = h.Unusual.Times(peak)
		h.UnusualVariance *= peak * peak
	}
}

// loadToKnownServices returns the sum of the loads that go to services in the baseline. Ports that
// are not well known share one traffic class. That class counts only if the argument connections is
// true, which means that the flows recur. This excludes a flood to random ports.
func (c *baselineComparison) loadToKnownServices(loads []float64, connections bool) (sum float64) {
	for i, load := range loads {
		k := c.classOf(&c.current.Records[i])
		if c.grown[k] < 1-1.0/maxCrowdGrowth && (k.service != 0 || connections) {
			sum += load
		}
	}
	return sum
}

// loadWithTunnelHeaders returns the sum of the loads whose records have the headers of a tunnel.
func (c *baselineComparison) loadWithTunnelHeaders(loads []float64) (sum float64) {
	for i, load := range loads {
		r := &c.current.Records[i]
		if sample := sampleFromRecord(r, r.Duration); sample.HasTunnelHeader() {
			sum += load
		}
	}
	return sum
}

// providerNetwork returns the IPv4 /16 or IPv6 /32 that contains a, which is the size of a typical
// allocation.
func providerNetwork(a netip.Addr) netip.Prefix {
	if a.Is4() {
		return netip.PrefixFrom(a, 16).Masked()
	}
	return netip.PrefixFrom(a, 32).Masked()
}
