package signature

import (
	"slices"

	"github.com/tidegate/tidegate/internal/line/congestion"
)

// harmFindings holds what the evaluations of harm have established so far. Later evaluations and
// the choice of rate limits depend on it.
type harmFindings struct {
	// harmProven is true once some of the excess has been proven harmful.
	harmProven bool
	// usesSearchedCapacity is true if rate limits are based on Input.SearchedCapacity.
	usesSearchedCapacity bool
	// assumesCapacity is true if rate limits are based on an assumed capacity.
	assumesCapacity bool
	// starves is true if some of the excess is harmful only because it starves the baseline
	// traffic.
	starves bool
	// floodsFirewall is true if a flood of new flows without a service cannot be discarded safely,
	// and needs a rate limit instead.
	floodsFirewall bool
}

// evaluateHarm returns the strength of the evidence that the new traffic t overloads a bottleneck.
// The argument load is the targets' traffic that no rule matches so far. It also returns a copy of
// the earlier findings with its own added, which the caller may store.
func (d *derivation) evaluateHarm(t *trafficTraits, load sampleTotals, earlier harmFindings) (harmLevel, harmFindings) {
	// While the baseline is being learned, connections that exceed the capacity more likely mean
	// that the stated capacity is too low.
	mayBeConnections := t.senders != Flowless && (t.tcp || t.senders == FewNetworks)
	blamed := d.isBlamedForHarm(t)
	causesMeasuredCongestion := blamed && d.Assessment.IsMeasuredAs(congestion.Congested)
	displacesEarlierTraffic := causesMeasuredCongestion && d.Assessment.Usual >= congestion.Fallen
	tooEarlyToDecide := d.Learning && mayBeConnections && !displacesEarlierTraffic
	mayBeHarmlessBurst := d.Brief && !causesMeasuredCongestion && !d.isSpoofedBeyondAnyBurst(t)
	if tooEarlyToDecide || mayBeHarmlessBurst {
		return harmless, earlier
	}
	// A transfer displaces other traffic on a line of any size, so it does not justify using the
	// estimated capacity (Input.SearchedCapacity).
	searched := blamed || (earlier.usesSearchedCapacity && t.trafficKind() < congestion.Tunnel)
	lines := d.bottlenecks(searched)
	overloads := func(l Bottleneck) bool {
		if l.Transit != "" {
			return l.Full && l.isLoadCausedBy(t, load.rate) && harmsTransit(t, d.Health)
		}
		return l.isLoadCausedBy(t, load.rate) && isHarmful(t.senders, d.loadOn(l, t, load, earlier.harmProven))
	}
	assumed := lines[0].WithAssumedCapacity()
	exceedsAssumed := d.isUnexpectedFlowless(t) && assumed.Utilization(t.provenExcess()) > 1
	findings := earlier
	switch {
	case blamed && lines[0].mayBeCongestedBy(t, load.rate), slices.ContainsFunc(lines, overloads):
		findings.harmProven = true
		findings.usesSearchedCapacity = earlier.usesSearchedCapacity || searched
		return provenHarm, findings
	case d.starvesBaseline(t, load.rate):
		findings.harmProven = true
		findings.usesSearchedCapacity = true
		findings.starves = true
		return provenHarm, findings
	case exceedsAssumed && d.Health == Collapsed:
		findings.harmProven = true
		findings.assumesCapacity = true
		return provenHarm, findings
	case exceedsAssumed:
		findings.assumesCapacity = true
		return assumedHarm, findings
	}
	return harmless, earlier
}

// isSpoofedBeyondAnyBurst reports whether the traffic is proven to be spoofed, unlike the baseline, and
// far above the stated capacity. Waiting would then show only that an attack lasts.
func (d *derivation) isSpoofedBeyondAnyBurst(t *trafficTraits) bool {
	// The short connections of a flash crowd also seem to have no recurring flows.
	mayBeCrowd := t.connections && t.fullSize
	spoofed := d.isUnexpectedFlowless(t) && t.novel && !t.transactions && !mayBeCrowd
	return spoofed && d.Line.Utilization(d.Line.capAtPeak(t.provenExcess())) > congestion.UnconfirmedMargin
}

// starvesBaseline reports whether the new traffic t is the cause of a lasting starvation of the
// baseline traffic. The more its senders behave like a transfer, the deeper that must be.
func (d *derivation) starvesBaseline(t *trafficTraits, load Rate) bool {
	needed := congestion.Choked
	switch {
	case t.connections && t.halfFilled:
		// A sender that has enough data to fill a line also fills its packets.
		needed = congestion.Slowed
	case !t.connections && !t.mayHideTransfer, t.neverPushes, t.unacknowledged:
		needed = congestion.Starved
	}
	line := d.bottlenecks(true)[0]
	return d.Assessment.Starvation >= needed && line.Utilization(t.excess, line.Usual) > 1 && line.isLoadCausedBy(t, load)
}

// isUnexpectedFlowless reports whether the traffic has no recurring flows, and neither the baseline
// nor outbound samples suggest that the customer expects it. It returns false while the baseline is
// being learned.
func (d *derivation) isUnexpectedFlowless(t *trafficTraits) bool {
	mayBeExpected := t.familiar || t.requested || d.Learning
	return t.senders == Flowless && !mayBeExpected
}

// isUnexpectedImitation reports whether the traffic comes from unfamiliar bots that only imitate
// TCP, and no measurement shows room for it. That takes fewer samples than a proof of spoofing.
func (d *derivation) isUnexpectedImitation(t *trafficTraits) bool {
	provesImitation := t.botsImitateTCP && t.sampled*t.excess.MeanLength() >= minPushSampleOctets
	mayBeExpected := t.familiar || d.Learning
	hasRoom := d.PortHasRoom || d.Assessment.IsMeasuredAs(congestion.Clear)
	return provesImitation && !mayBeExpected && !hasRoom
}

// isBlamedForHarm reports whether the assessment of the customer's line attributes harm to the new
// traffic t. It also returns true, without proof of an overload, for spoofed traffic or an imitation
// of TCP that is several times the customer's normal load and that a rule can separate from the
// baseline. That exception does not apply if measurements show that the customer is unharmed.
func (d *derivation) isBlamedForHarm(t *trafficTraits) bool {
	hugeCrowd := t.connections && t.fullSize
	imitation := d.isUnexpectedImitation(t)
	// On a host with few samples, an imitation overlaps the services that are assumed there. A
	// collapse of the baseline traffic then justifies a rule, even before it is confirmed.
	distinct := t.novel || (imitation && d.Health == Collapsed)
	mayBeLegitimate := !distinct || t.transactions || hugeCrowd
	farAboveUsual := t.provenExcess().WireBits() > hostileLoadFactor*d.Line.Usual.WireBits()
	hostile := (d.isUnexpectedFlowless(t) || imitation) && !mayBeLegitimate && farAboveUsual
	if hostile && d.Assessment.Surged && !d.Assessment.Unharmed() {
		return true
	}
	return d.Assessment.Blames(t.trafficKind())
}

// mayBeCongestedBy reports whether the traffic t is large enough to have caused congestion on l.
// Traffic from only a few senders must exceed the capacity by itself.
func (l *Bottleneck) mayBeCongestedBy(t *trafficTraits, load Rate) bool {
	if t.senders == FewNetworks && !t.manySources {
		return l.Utilization(l.capAtPeak(t.provenExcess())) > congestion.CrowdMargin && l.Utilization(t.excess) > congestion.TransferMargin
	}
	return l.Utilization(t.excess, l.Usual) > 1 && l.isLoadCausedBy(t, load)
}

// isLoadCausedBy reports whether the traffic t is a real cause of the load on the bottleneck. It
// returns false if t is only a minor part of an overload, which a rule against t could not end.
func (l *Bottleneck) isLoadCausedBy(t *trafficTraits, load Rate) bool {
	rivals := Rate{Bits: l.RivalsPassed}
	own := l.Utilization(t.excess)
	if t.senders != FewNetworks && t.novel {
		own = l.Utilization(t.excess, rivals)
	}
	major := own >= min(majorLoadShare*l.Utilization(load, l.Elsewhere), congestion.NearlyFull)
	fullAnyway := l.Utilization(l.Elsewhere)-l.Utilization(rivals) > congestion.NearlyFull
	return major || (own >= minBurdenUtilization && !fullAnyway)
}

// loadOn returns the load figures for bottleneck l and the new traffic t, as input for isHarmful.
// If harmProven is true, some of the excess has already been proven harmful.
func (d *derivation) loadOn(l Bottleneck, t *trafficTraits, load sampleTotals, harmProven bool) bottleneckLoad {
	s := bottleneckLoad{offered: l.Utilization(load.rate, l.Elsewhere), proven: l.minUtilization(load), health: d.Health, novel: t.novel && !t.familiar}
	if t.trafficKind() == congestion.Transfer && !d.Assessment.Lasting {
		// Parallel BBR streams overshoot the capacity in their first seconds.
		s.health = Pending
	}
	s.manySources = t.manySources
	s.suspect = s.novel && t.suspect
	measuredAsHarmless := d.PortHasRoom || d.Assessment.Unharmed()
	s.imitatesTCP = s.novel && t.botsImitateTCP && !measuredAsHarmless
	mayFitLine := t.mayBackOff || t.requested || d.PortHasRoom
	s.unresponsive = s.novel && !mayFitLine
	own := l.Utilization(l.capAtPeak(t.provenExcess()), l.Usual)
	s.demand = max(s.proven, own)
	if harmProven {
		// The overload is already proven, so a further vector needs less evidence. Otherwise it
		// could keep the line full.
		s.demand = max(s.demand, congestion.CrowdMargin*l.Utilization(t.excess, l.Usual))
		s.offered = max(s.offered, l.Utilization(t.excess, l.Usual))
	}
	if t.senders != Flowless {
		// Recurring flows must not be blamed for a flood that arrives at the same time.
		s.proven = min(s.proven, own)
	}
	return s
}

// bottlenecks returns the customer's line, followed by the circuits upstream of it. If the argument
// searched is true and Input.SearchedCapacity is known, that value replaces the line's capacity.
func (d *derivation) bottlenecks(searched bool) []Bottleneck {
	own := d.Line
	if searched && d.SearchedCapacity > 0 {
		own.Capacity.Bits = d.SearchedCapacity
	}
	return append([]Bottleneck{own}, d.Circuits...)
}

// fullestBottleneck returns the bottleneck that has the highest utilization under the given load.
func (d *derivation) fullestBottleneck(load Rate) Bottleneck {
	lines := d.bottlenecks(d.findings.usesSearchedCapacity)
	fullest := lines[0]
	if d.findings.assumesCapacity {
		fullest = fullest.WithAssumedCapacity()
	}
	for _, l := range lines[1:] {
		if l.Utilization(load, l.Elsewhere) > fullest.Utilization(load, fullest.Elsewhere) {
			fullest = l
		}
	}
	return fullest
}

// hasStatedRoom reports whether the line has a stated capacity, the current load fits it and every
// circuit, and no measurement shows congestion.
func (d *derivation) hasStatedRoom() bool {
	load := sumSamples(d.current).rate
	isFull := func(l Bottleneck) bool { return l.Full || l.Utilization(load, l.Elsewhere) >= congestion.NearlyFull }
	fits := d.Line.Capacity.Bits > 0 && !slices.ContainsFunc(d.bottlenecks(false), isFull)
	return fits && !d.Assessment.IsMeasuredAs(congestion.Congested)
}

// isDoubtfulWithRoom reports whether the traffic t is requested or may be the responses to a DNS
// survey, and the line has room for it. A drop in the baseline traffic may then be a coincidence, so
// it justifies a rate limit but no discard.
func (d *derivation) isDoubtfulWithRoom(t *trafficTraits) bool {
	return (t.dnsResponses || t.requested) && d.hasStatedRoom()
}

// exceedsStatedCapacity reports whether the load provably exceeds the stated capacity of the line
// or of a shared circuit, or whether a transit circuit is full. It does not check for harm.
func (d *derivation) exceedsStatedCapacity(load sampleTotals) bool {
	exceeded := func(l Bottleneck) bool {
		return l.Full || (l.Transit == "" && l.minUtilization(load) > congestion.CrowdMargin)
	}
	return exceeded(d.Line) || slices.ContainsFunc(d.Circuits, exceeded)
}
