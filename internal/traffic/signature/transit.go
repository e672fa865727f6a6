package signature

import (
	"net/netip"
	"slices"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/line/congestion"
)

// A transit circuit is a bottleneck like a line, except that flows are sampled downstream of it.
// The samples cannot show more traffic than the circuit carries, so load thresholds above the
// capacity are useless there. The circuit's counters measure the overload instead.

// TransitVictims reports, for each customer's excess traffic, whether it is among the causes of a
// full transit circuit. All results are false if the largest excesses together are too small to
// explain the overload. The argument rise is the increase in the circuit's load, or 0 if unknown.
// All rates are in bits per second on the wire.
func TransitVictims(capacity, rise float64, excess []float64) []bool {
	victims := make([]bool, len(excess))
	if len(excess) == 0 {
		return victims
	}
	// Any excess above the circuit's capacity must arrive by other paths.
	least := victimShare * min(slices.Max(excess), capacity)
	total := 0.0
	for i, bits := range excess {
		if bits >= least {
			victims[i] = true
			total += bits
		}
	}
	if total < max(minTransitExcessShare*capacity, minTransitRiseShare*rise) {
		clear(victims)
	}
	return victims
}

// harmsTransit reports whether new traffic that burdens a full transit circuit needs a rule. TCP
// and QUIC connections share a full circuit with other traffic, so they get a rule only if they
// come from many networks and the baseline traffic has collapsed.
func harmsTransit(t *trafficTraits, health Health) bool {
	switch {
	case t.senders == Flowless || (t.suspect && t.isUnexplained()):
		return true
	case t.senders == FewNetworks:
		return t.isUnexplained() && health == Collapsed
	case t.isUnexplained():
		return health != Healthy && health != Rising
	}
	return health == Collapsed
}

// isPartOfPooledFlood reports whether the traffic t, which the matches select, belongs to a flood that
// the pooled samples of a full transit circuit have shown to be spoofed. A target whose services do
// not permit the pooled signature then needs no proof of its own for a narrower one.
func (d *derivation) isPartOfPooledFlood(t *trafficTraits, matches []flowspec.Match) bool {
	isOutside := func(m flowspec.Match) bool { return !slices.ContainsFunc(d.Pooled, m.Inside) }
	unproven := t.isUnexplained() && !t.suspect && !t.recurring
	return unproven && d.fullTransitName() != "" && !slices.ContainsFunc(matches, isOutside)
}

// mayBeTransferOnFullTransit reports whether the samples have recurring flows while a transit circuit
// is full. Any customer with a large excess counts as a victim of that circuit, even one whose
// legitimate transfer merely resembles the flood on the others.
func (d *derivation) mayBeTransferOnFullTransit(samples []*annotatedSample) bool {
	return d.fullTransitName() != "" && d.traitsOf(samples).recurring
}

// isUnexplained reports whether the traffic is unlike every known service, does not come from known
// networks, was not requested, and is not mostly TCP or QUIC.
func (t *trafficTraits) isUnexplained() bool {
	expected := t.familiar || t.requested
	return t.novel && !expected && !t.connections
}

// mayBeLegitimate reports whether rate-limited traffic could be a flash crowd or a transfer, in
// which case its target must not be blackholed.
func (d *derivation) mayBeLegitimate(t *trafficTraits) bool {
	beyondAnyCrowd := d.Line.Utilization(t.provenExcess()) > congestion.UnconfirmedMargin
	bots := t.isUnexplained() && t.senders == ManyNetworks && d.Health == Collapsed
	attackLike := t.senders == Flowless || t.suspect
	return !attackLike && !beyondAnyCrowd && !bots
}

// fullTransitName returns the name of the upstream provider of the first full transit circuit in
// Circuits, or "" if none is full.
func (d *derivation) fullTransitName() string {
	for _, l := range d.Circuits {
		if l.Full {
			return l.Transit
		}
	}
	return ""
}

// HarmedSamples returns the samples of a baseline that a provider's discard of m would drop, or nil
// if every service in the baseline would keep working. It is the test for all addresses that such a
// filter covers, whether they are attacked or not.
func HarmedSamples(baseline Window, m flowspec.Match) []*Sample {
	// A record of several packets shows only their mean length and the union of their flags.
	anyLength := m
	anyLength.Components = slices.DeleteFunc(slices.Clone(m.Components), func(c flowspec.Component) bool {
		return c.Type == flowspec.PacketLength || c.Type == flowspec.TCPFlags
	})
	var hit []*Sample
	for i := range baseline.Samples {
		if s := &baseline.Samples[i]; s.MayMatch(&m) || (s.Count > 1 && s.MayMatch(&anyLength)) {
			hit = append(hit, s)
		}
	}
	matches := []flowspec.Match{m}
	var declared []flowspec.Match
	if hasSteadySender(hit, baseline.Seconds) {
		declared = matches // Otherwise the responses from an amplifier's port would not count.
	}
	if SparesServices(baseline, declared, matches) {
		return nil
	}
	return hit
}

// hasSteadySender reports whether a source recurs among the samples of a baseline of the given
// length, unless the samples' times show that such sources sent only one burst.
func hasSteadySender(samples []*Sample, seconds float64) bool {
	packets := map[netip.Addr]uint32{}
	for _, s := range samples {
		packets[s.Src] += max(s.Count, 1)
	}
	var recurring timeSpread
	for _, s := range samples {
		if packets[s.Src] > 1 {
			recurring = recurring.including(&annotatedSample{Sample: *s})
		}
	}
	// A few samples can be close in time by chance.
	isBurst := !recurring.undated && recurring.samples >= minBurstSamples && recurring.seconds() <= min(steadyAmplifierShare*seconds, maxBurstSeconds)
	return recurring.samples > 0 && !isBurst
}
