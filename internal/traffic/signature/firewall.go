package signature

import (
	"math"
	"net/netip"
	"slices"
)

// A stateful firewall creates a session for each new flow, and fails at a packet rate that leaves
// most of the line idle. Probes end at the customer's router, so they cannot show that failure.
// This file treats the rate of new flows as a load of its own.

// The ports of the services whose legitimate clients use a new flow for each request.
const (
	dnsPort = 53
	ntpPort = 123
)

// The lengths of the shortest valid requests, in octets and including the UDP header.
const (
	minDNSQueryLength   = 8 + 12 + 5 // a header and a question for the root (RFC 1035 section 4.1)
	minNTPRequestLength = 8 + 48     // RFC 5905 section 7.3
)

// Firewall holds what is known about the customer's firewall. Rates are in new flows per second.
type Firewall struct {
	// Capacity is the stated rate that the firewall admits, or 0 if none is stated.
	Capacity float64
	// Usual is the customer's rate before the new traffic began.
	Usual float64
	// Failing is true if the customer's new connections have dropped although its line has room.
	Failing bool
}

// hasCapacity reports whether a capacity is stated, and the usual rate does not disprove it.
func (f *Firewall) hasCapacity() bool { return f.Capacity > f.Usual }

// freeCapacity returns the rate that a flood may add to the usual one. Without a capacity, that is a rate
// which does not count as a surge at the given threshold.
func (f *Firewall) freeCapacity(threshold Rate) float64 {
	if !f.hasCapacity() {
		return max(f.Usual, safeFlowShare*threshold.Packets)
	}
	return max(targetUtilization*f.Capacity-f.Usual, minLimitShare*f.Capacity)
}

// OpensFlow reports whether the packet is of a kind that occurs once in a flow: a TCP handshake, or
// a DNS or NTP message. Such packets account for most new flows in legitimate traffic.
func (s *Sample) OpensFlow() bool {
	return s.handshakeFlags() != 0 || s.isDNSOrNTP(s.SrcPort) || s.isDNSOrNTP(s.DstPort)
}

// isDNSOrNTP reports whether the packet is UDP and the given one of its ports is that of DNS or NTP.
func (s *Sample) isDNSOrNTP(port uint16) bool {
	return s.Protocol == protoUDP && s.hasPortHeader() && (port == dnsPort || port == ntpPort)
}

// isDNSOrNTPRequest reports whether the packet has the port and the length of a DNS or NTP request.
func (s *Sample) isDNSOrNTPRequest() bool {
	shortest := uint32(minDNSQueryLength)
	if s.DstPort == ntpPort {
		shortest = minNTPRequestLength
	}
	return s.isDNSOrNTP(s.DstPort) && s.Length >= s.ipHeaderLength()+shortest && s.minLength() <= maxTransactionLength
}

// mayBeDNSOrNTPClients reports whether the samples, whose traits are t, may be the requests of real
// DNS or NTP clients, or the responses to the targets' own requests. Such traffic gets no rule for
// the firewall's sake: its servers are often not behind the firewall, and a drop in other
// connections may be a coincidence.
func mayBeDNSOrNTPClients(t *trafficTraits, samples []*annotatedSample) bool {
	if t.requested && holdsForMajority(samples, func(p *annotatedSample) bool { return p.isDNSOrNTP(p.SrcPort) }) {
		return true
	}
	// Real queries come from resolvers, whose addresses recur. A time server has millions of
	// clients, which look like spoofed sources.
	return holdsForMajority(samples, func(p *annotatedSample) bool {
		return p.isDNSOrNTPRequest() && (p.DstPort == ntpPort || t.effectiveSources <= maxResolvers)
	})
}

// isFlowSurge reports whether the traffic t has lasted and opens several times the usual number of
// new flows, or more than the stated capacity admits.
func (d *derivation) isFlowSurge(t *trafficTraits) bool {
	flows := t.provenExcess().Packets
	multiplies := flows > max(flowSurgeFactor*d.Firewall.Usual, d.Threshold.Packets)
	// The load in bits hardly shows small packets, so their surge may seem brief for a long time.
	lasts := !d.Brief || d.Assessment.Lasting
	return t.senders == Flowless && lasts && !d.Learning && (multiplies || d.exceedsConnectionCapacity(t))
}

func (d *derivation) exceedsConnectionCapacity(t *trafficTraits) bool {
	return d.Firewall.hasCapacity() && t.provenExcess().Packets+d.Firewall.Usual > d.Firewall.Capacity
}

// isFloodWithoutService reports whether the samples, whose traits are t, are a surge of new flows to
// ports or addresses that offer no service. Such traffic is useless to the customer, so a match
// that spares the baseline needs no proof of an overload.
func (d *derivation) isFloodWithoutService(t *trafficTraits, samples []*annotatedSample) bool {
	if !d.isUnexpectedFlowless(t) || !d.isFlowSurge(t) {
		return false
	}
	// Resolvers and clocks may begin to send requests from any address at any time.
	mayBeExpected := func(p *annotatedSample) bool { return matchesAny(d.Services, p) || p.isDNSOrNTP(p.SrcPort) }
	if holdsForMajority(samples, mayBeExpected) || mayBeDNSOrNTPClients(t, samples) {
		return false
	}
	return d.goesToUnusedAddresses(t, samples) || d.goesToClosedPorts(t, samples)
}

// mayHitUnseenService reports whether the candidate is wide, and too few packets of the targets were
// sampled to rule out a thin service within it, such as a single telephone call (hard/13). Many
// addresses that together have no baseline sample count as unused instead (fresh/09). The argument t
// holds the traits of the candidate's traffic.
func (d *derivation) mayHitUnseenService(s *matchSearch, t *trafficTraits) bool {
	sampled := sumSamples(d.Baseline.annotatedSamples()).sampled
	unused := sampled == 0 && d.goesToUnusedAddresses(t, s.attack)
	return sampled < minBaselineSamples && !s.isNarrow() && !unused
}

// goesToUnusedAddresses reports whether most of the samples are spread over many addresses that
// have no baseline traffic. A few such addresses may be new servers, and many may be clients that
// have just opened connections.
func (d *derivation) goesToUnusedAddresses(t *trafficTraits, samples []*annotatedSample) bool {
	used := map[netip.Addr]bool{}
	for _, p := range d.baseline.samples {
		used[p.Dst] = used[p.Dst] || !p.assumed
	}
	unused := map[netip.Addr]bool{}
	for _, p := range samples {
		if !used[p.Dst] {
			unused[p.Dst] = true
		}
	}
	toUnused := holdsForMajority(samples, func(p *annotatedSample) bool { return unused[p.Dst] })
	return toUnused && len(unused) > maxNewHosts && !t.connections
}

// goesToClosedPorts reports whether most of the samples are neither responses, as to a survey that
// the customer runs, nor requests to a service. The samples must be unlike the baseline, so only a
// service that is just starting needs to be recognized.
func (d *derivation) goesToClosedPorts(t *trafficTraits, samples []*annotatedSample) bool {
	source, sourceShare := dominantKey(samples, func(p *annotatedSample) uint16 { return p.SrcPort })
	fromServicePort := sourceShare > minFixedPortShare && source < highEphemeralPort
	mayBeResponse := func(p *annotatedSample) bool { return !p.hasPortHeader() || p.SrcPort < firstUserPort }
	if fromServicePort || holdsForMajority(samples, mayBeResponse) {
		return false
	}
	port, share := dominantKey(samples, func(p *annotatedSample) uint16 { return p.DstPort })
	switch {
	case share < minFixedPortShare:
		return true
	case t.tcp:
		// An open port also receives the segments of established connections.
		established := filterSamples(d.current, func(p *annotatedSample) bool { return p.DstPort == port && p.mayBeEstablishedTCP() })
		return len(established) < minServiceSamples
	}
	// The clients of other new services, such as a game, have recurring flows.
	return !samples[0].isDNSOrNTP(port)
}

// findFlowSurge returns the part of the excess, whose traits are t, that is a surge of new flows,
// or nil if there is none. It also reports whether the evidence of an overloaded firewall justifies
// a limit on this surge. An active limit for the firewall counts as evidence, because it hides the
// harm.
func (d *derivation) findFlowSurge(excess []*annotatedSample, t trafficTraits) (surge []*annotatedSample, needsLimit bool) {
	surge = excess
	// Very many TCP connections also seem to have no recurring flows.
	if t.senders != Flowless || (t.tcp && t.connections) {
		surge = filterSamples(excess, (*annotatedSample).OpensFlow)
		if len(surge) < minTraitSamples {
			return nil, false
		}
		t = d.traitsOf(surge)
	}
	if !d.isFlowSurge(&t) {
		return nil, false
	}
	limited := slices.ContainsFunc(d.Proposed, func(p Proposal) bool { return p.ForFirewall })
	overloaded := d.Firewall.Failing || d.exceedsConnectionCapacity(&t)
	return surge, limited || (overloaded && !mayBeDNSOrNTPClients(&t, surge))
}

// discardRelievesFirewall reports whether one of the proposals discards most of a surge of new
// flows, and leaves no more than a stated capacity admits. Such a discard drops less legitimate
// traffic than a limit on the surge.
func (d *derivation) discardRelievesFirewall(proposals []Proposal, surge []*annotatedSample) bool {
	return slices.ContainsFunc(proposals, func(p Proposal) bool {
		discarded := excessShare(surge, func(s *annotatedSample) bool { return matchesAny(p.Matches, s) })
		remaining := (1 - discarded) * sumSamples(surge).excess.Packets
		fits := !d.Firewall.hasCapacity() || remaining <= d.Firewall.freeCapacity(d.Threshold)
		return p.Limit == 0 && discarded >= dominantShare && fits
	})
}

// proposeFlowLimit returns a rate limit that reduces a surge of new flows to the rate that the
// firewall has free, or nil if it would not help. The argument floods holds the candidate matches.
// The surge may consist of real clients, so it is never discarded.
func (r *reliefPlanner) proposeFlowLimit(surge []*annotatedSample, floods []matchSearch) []Proposal {
	running := r.activeOption()
	p := reliefOption{limits: running.limits}
	if excessShare(surge, running.isRateLimited) < dominantShare {
		var chosen []classRules
		for _, s := range floods {
			flood := r.pruneLimitConditions(s.candidateMatch, r.signatures)
			chosen = append(chosen, classRules{limits: flood.flowSpecMatches()})
		}
		p = r.combineRules(chosen)
	}
	if !r.isFeasible(&p) {
		return nil
	}
	other, offered := r.splitLoad(&p)
	free := r.Firewall.freeCapacity(r.Threshold)
	p.limit = 8 * offered.MeanLength() * free
	if onLine := r.line.FreeCapacity(other, offered); onLine > 0 {
		p.limit = min(p.limit, onLine)
	}
	if math.Abs(p.limit-running.limit) <= LimitTolerance*running.limit {
		p.limit = running.limit
	}
	p = r.scoreOption(p)
	admitted := (r.Firewall.Usual + free) / (r.Firewall.Usual + offered.Packets)
	noRules := reliefOption{outcome: Outcome{With: min(admitted, r.unmitigatedShare)}}
	if p.outcome.With < noRules.outcome.With+minChangeGain {
		return nil
	}
	proposals := r.buildProposals(&p, &noRules)
	proposals[0].ForFirewall = true
	return proposals
}

// mayOnlyOverloadFirewall reports whether the samples are a flood without a service for which the
// line has room.
func (d *derivation) mayOnlyOverloadFirewall(samples []*annotatedSample) bool {
	t := d.traitsOf(samples)
	fitsLine := d.Line.Utilization(t.excess, d.Line.Usual) < 1 && !d.Assessment.Suspected
	return fitsLine && d.isFloodWithoutService(&t, samples)
}
