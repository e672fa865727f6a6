package impact

import (
	"context"
	"maps"
	"net/netip"
	"slices"
	"time"

	"github.com/tidegate/tidegate/internal/congestion"
	"github.com/tidegate/tidegate/internal/detect/signature"
	"github.com/tidegate/tidegate/internal/flow"
)

const (
	// healthSamples leaves the usual traffic 40 samples beside a flood of a hundred times its packets.
	healthSamples = 4000
	// healthPeriod averages over the bursts of ordinary transfers.
	healthPeriod = 20 * time.Second
	// fewNetworks is how many source networks (/16, IPv6 /32) a CDN or a set of partners sends most of its traffic from.
	fewNetworks = 30
	// partnerNetworks is the same for one job, such as a backup or a download. Dozens of strangers seldom begin one together.
	partnerNetworks = 8
	// samplesPerNetwork lowers both for thin sampling: any 30 samples come from at most 30 networks.
	samplesPerNetwork = 4
	// webPort is that of HTTPS and QUIC.
	webPort = 443
	// recurrenceRecords show that the connections of a download recur. With fewer, traffic from webPort is assumed to be one.
	recurrenceRecords = 200
	// mostFlows is more than the transfers from dozens of networks have, and fewer than one host makes up with random source ports.
	mostFlows = 10000
	// crowdGrowth is how many times its usual rate a crowd may bring to a service. Beyond that, the service hardly existed.
	crowdGrowth = 100
	// pulseWave is the ratio of peak to mean of senders that pause for a third of the time. Independent clients never do so together.
	pulseWave = 1.5
)

// Health is the state of a customer's line according to flow samples alone.
type Health struct {
	From, To   time.Time // the sampled period
	Baseline   bool      // without one, all traffic is unusual
	Incomplete bool      // an exporter is silent or datagrams were lost, so a flood may be missing
	// Usual is the baseline, and Kept the part of it that the rules pass.
	Usual, Kept signature.Rate
	UsualTCP    bool // most of Usual is TCP, which falls if it is harmed
	// Unusual is the traffic beyond the baseline that the rules pass. If it pulses, this is the rate of a pulse, unlike MeanUnusual.
	Unusual, MeanUnusual signature.Rate
	// Filtered is the traffic beyond the baseline that the rules should drop, and that no router reports as dropped.
	Filtered signature.Rate
	// UnusualVariance is the sampling variance of Unusual.Wire.
	UnusualVariance float64
	// These describe the larger part of Unusual.
	TCP      bool
	Requests bool       // it is small packets
	Transfer bool       // it is large packets from few networks, in recurring flows or TCP
	FullSize bool       // its packets are as large as a path allows
	Partners bool       // it comes from senders that the baseline has, or from a handful of networks
	Familiar bool       // it goes to services that the baseline has
	Pulses   bool       // it starts and stops
	Limited  bool       // it has passed a rate limit
	Host     netip.Addr // receives more of it than any other
	Spread   bool       // Host receives less than half

	// Left is about the whole customer, and LeftUnderRules about the destinations of the rules.
	Left, LeftUnderRules Remainder
}

// Health samples the latest traffic to a whole customer, as CustomerVictim returns it.
func (m *Session) Health(ctx context.Context, v *Victim, rules Rules, now time.Time) (*Health, error) {
	end, period, err := m.observer.Latest(ctx, v, now)
	if err != nil {
		return nil, err
	}
	before, err := m.reference(ctx, v, end)
	if err != nil {
		return nil, err
	}
	period = max(period, healthPeriod)
	current, err := m.observer.sample(ctx, v, end.Add(-period), end, healthSamples)
	if err == nil && (hasLongFlows(current, period) || hasFewLargeRecords(current, period)) {
		longer := min(max(time.Minute, current.Interval()), BaselinePeriod)
		current, err = m.observer.sample(ctx, v, end.Add(-longer), end, healthSamples)
	}
	if err != nil {
		return nil, err
	}
	if err := checkRates(current.Records); err != nil {
		return nil, err
	}
	return m.health(v, before.baseline, current, rules), nil
}

// comparison is a customer's current traffic beside its baseline.
type comparison struct {
	*Victim
	*classifier
	baseline *Baseline
	current  *flow.Samples
	grown    map[class]float64
	policers *policers
	transfer bool // the unusual traffic may be transfers
}

func (m *Session) health(v *Victim, b *Baseline, current *flow.Samples, rules Rules) *Health {
	h := &Health{Baseline: b != nil && !v.holdsFlood(b), Incomplete: len(current.Silent) > 0 || current.Lost > flow.MaxLost}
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
	c := comparison{Victim: v, classifier: classes, baseline: b, current: current, policers: v.policersOf(rules.Rules, current)}
	c.grown = c.growth(v, current)
	tcp := 0.0
	for i := range b.Records {
		r := &b.Records[i]
		rate := v.rateOf(r, b.Duration)
		h.Usual = h.Usual.Plus(rate)
		h.Kept = h.Kept.Plus(rate.Times(c.policers.passes(r)))
		if r.Protocol == protocolTCP {
			tcp += rate.Bits
		}
	}
	h.UsualTCP = tcp > h.Usual.Bits/2
	c.describeUnusual(h, rules)
	c.transfer = h.Transfer && h.FullSize
	var ruled []netip.Prefix
	for _, rule := range rules.Rules {
		ruled = append(ruled, destination(rule.Match))
	}
	mayBeLegitimate := h.Transfer || h.Partners || h.Familiar
	flooded := !mayBeLegitimate && !h.Limited && h.Unusual.Wire() > h.Usual.Wire()
	h.Left = c.remainder(v.Targets, rules.Hidden, flooded)
	h.LeftUnderRules = c.remainder(slices.Compact(ruled), rules.Hidden, !c.transfer)
	return h
}

// holdsFlood reports whether a baseline was sampled during a flood, as after a slow ramp or the restart of a collector.
func (v *Victim) holdsFlood(b *Baseline) bool {
	var load float64
	for i := range b.Records {
		if r := &b.Records[i]; r.Protocol != protocolTCP {
			load += v.rateOf(r, b.Duration).Wire()
		}
	}
	return v.Capacity > 0 && load > congestion.TransferMargin*v.Capacity
}

// connection is the addresses and ports of a flow.
type connection struct{ from, to netip.AddrPort }

func connectionOf(r *flow.Record) connection {
	return connection{netip.AddrPortFrom(r.Source, r.SourcePort), netip.AddrPortFrom(r.Destination, r.DestinationPort)}
}

// describeUnusual sets Unusual and what is known of its senders.
func (c *comparison) describeUnusual(h *Health, rules Rules) {
	var total, tcp, limited, recurring, fullSize, known float64
	networks := map[netip.Prefix]float64{}
	hosts := map[netip.Addr]float64{}
	seen := map[connection]bool{}
	loads := make([]float64, len(c.current.Records))
	var sampled, records, sharing int
	for i := range c.current.Records {
		r := &c.current.Records[i]
		offered := c.rateOf(r, c.current.To.Sub(c.current.From)).Times(c.grown[c.classOf(r)])
		passed := c.policers.passed(r, rules)
		if r.Status != flow.Dropped {
			h.Filtered = h.Filtered.Plus(offered.Times(1 - passed))
		}
		rate := offered.Times(passed)
		load := rate.Wire()
		if load == 0 {
			continue
		}
		h.Unusual = h.Unusual.Plus(rate)
		h.UnusualVariance += varianceOf(r, load)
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
		}
		if r.Bytes >= signature.FullDatagram*r.Packets {
			fullSize += load
		}
		if c.sources[r.Source] {
			known += load
		}
		if n := c.policers.ruleFor(r); n >= 0 && Limits(c.policers.rules[n]) {
			limited += load
		}
		download := r.SourcePort == webPort && len(c.current.Records) < recurrenceRecords
		if seen[connectionOf(r)] || r.Packets > 1 || download {
			recurring += load
		}
		if seen[connectionOf(r)] {
			sharing++
		}
		seen[connectionOf(r)] = true
		records++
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
	bulk := h.Unusual.Bulk()
	h.Requests = !bulk
	h.TCP = most(tcp)
	h.FullSize = most(fullSize)
	h.Partners = most(known) || most(fromLargest(partnerNetworks))
	connections := h.TCP || most(recurring)
	// Two samples of n flows share one once in n times, whatever the sampling rate. One such pair may be chance.
	fewFlows := (sharing-1)*mostFlows > records*records/2
	// A small number of flows is weak evidence. It does not count for partners, which get wide
	// margins, nor if there is no baseline TCP traffic whose drop could reveal a flood.
	trustFewFlows := fewFlows && !h.Partners && h.UsualTCP
	hasFlows := connections || trustFewFlows
	h.Transfer = bulk && hasFlows && most(fromLargest(fewNetworks))
	h.Familiar = most(c.familiar(loads, connections || fewFlows))
	h.Limited = most(limited)
	h.Spread = !most(hosts[h.Host])
	c.addPulses(h, loads, total)
}

// addPulses raises Unusual from its mean to the peak of its pulses. Loads are those of the current records, and total is their sum.
func (c *comparison) addPulses(h *Health, loads []float64, total float64) {
	h.MeanUnusual = h.Unusual
	if !h.Limited && total > 0 { // a policer flattens pulses
		peak := 1 + c.pulse(loads)/total
		h.Pulses = peak > pulseWave
		h.Unusual = h.Unusual.Times(peak)
		h.UnusualVariance *= peak * peak
	}
}

// familiar adds up the loads that go to services of the baseline. All unlisted ports share a class, which counts only if the flows recur.
// That excludes a flood to random ports.
func (c *comparison) familiar(loads []float64, connections bool) (sum float64) {
	for i, load := range loads {
		k := c.classOf(&c.current.Records[i])
		if c.grown[k] < 1-1.0/crowdGrowth && (k.service != 0 || connections) {
			sum += load
		}
	}
	return sum
}

// providerNetwork is the /16 or /32 of an address, the size of a typical allocation.
func providerNetwork(a netip.Addr) netip.Prefix {
	if a.Is4() {
		return netip.PrefixFrom(a, 16).Masked()
	}
	return netip.PrefixFrom(a, 32).Masked()
}
