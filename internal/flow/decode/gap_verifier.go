package decode

import (
	"math"
	"math/bits"
	"time"
)

// Steady gaps in sequence numbers do not prove loss: they may be forged, or an exporter may have
// begun to count the datagrams that it sends to other collectors. Real loss also changes the
// received flows, because either the baseline traffic falls or a flood displaces it. While neither
// happens, the gaps do not raise the weight of flows.

const (
	// numTrafficKinds is the number of classes into which flows are hashed by destination network,
	// protocol, TCP flags and packet size.
	numTrafficKinds = 32
	// baselineDecay and gapsDecay are the fractions of the counts that carry over from one period
	// to the next. They correspond to time constants of about 10 s and 2 s.
	baselineDecay, gapsDecay = 0.95, 0.75
	// minBaselineSeconds is the number of seconds of baseline traffic that a comparison requires.
	minBaselineSeconds = 2
	// minExpectedFlows is the number of flows that must be expected of a traffic kind before their
	// absence counts as evidence of loss.
	minExpectedFlows = 2
	// refutedAfter is the number of seconds for which traffic must stay unchanged despite gaps in
	// the sequence numbers before the gaps are considered harmless. A later surge then does not
	// count as evidence of loss.
	refutedAfter = 3
	// refutedMargin is the factor by which harmless gaps may grow before they are evaluated again.
	refutedMargin = 1.5
)

// gapVerifier checks whether gaps in sequence numbers, or in an sFlow sample pool, indicate real
// loss. It compares the flows that arrive during the gaps with the baseline from before.
type gapVerifier struct {
	// strict is true if a surge does not count as evidence of loss while the baseline traffic
	// arrives in full.
	strict bool

	start              time.Time // start of the current period
	current            trafficMix
	baseline, withGaps trafficMix
	// unchanged is true if the sequence numbers have gaps, but the same flows arrive as before the
	// gaps.
	unchanged bool
	// fallen is true if the sequence numbers have gaps, and most kinds of traffic have decreased as
	// real loss would predict.
	fallen bool
	// recent holds totals that decay by gapsDecay in each period.
	recent struct{ sent, received, datagrams float64 }

	// harmlessFor is the number of seconds in which the current gaps have not changed the traffic.
	harmlessFor float64
	// harmlessGaps is the size of the gaps that have not changed the traffic, as the ratio of
	// missing to received data.
	harmlessGaps float64
}

// trafficMix holds the flow counts by traffic kind, and the amounts sent and received, for a
// period.
type trafficMix struct {
	flows                   [numTrafficKinds]float32
	seconds, sent, received float64
}

// decayAndAdd multiplies the counts in m by a decay factor, and then adds the counts of another
// trafficMix.
func (m *trafficMix) decayAndAdd(share float64, more *trafficMix) {
	for i := range m.flows {
		m.flows[i] = m.flows[i]*float32(share) + more.flows[i]
	}
	m.seconds = m.seconds*share + more.seconds
	m.sent = m.sent*share + more.sent
	m.received = m.received*share + more.received
}

func (a *gapVerifier) countFlow(kind uint64) { a.current.flows[kind]++ }

// trafficKindOf hashes a flow's destination network, protocol, TCP flags and packet size class to
// one of numTrafficKinds values.
func trafficKindOf(f *Flow) uint64 {
	size := bits.Len64(f.Bytes) - bits.Len64(f.Packets)
	traits := uint64(f.Protocol)<<16 | uint64(f.TCPFlags)<<8 | uint64(uint8(size))
	return HashNetwork(traits<<32, f.Destination) % numTrafficKinds
}

// isLossy reports whether so much data was recently missing that the loss could be mistaken for a
// drop in traffic.
func (a *gapVerifier) isLossy() bool {
	return !a.unchanged && a.isSignificant(a.recent.sent-a.recent.received)
}

// isBalanced reports whether about as much data was recently received as was sent. More is received
// than sent if two routers share an address.
func (a *gapVerifier) isBalanced() bool {
	return !a.isSignificant(math.Abs(a.recent.sent - a.recent.received))
}

// isSignificant reports whether the given amount of data exceeds a tenth of the recently received
// data, and equals at least three average datagrams.
func (a *gapVerifier) isSignificant(amount float64) bool {
	const tolerated, leastDatagrams = 0.1, 3
	r := &a.recent
	return amount > tolerated*r.received && amount*r.datagrams >= leastDatagrams*r.received
}

// addDatagram records the amounts sent and received for a datagram, and must be called before its
// flows are counted. The argument losing must be true if the last periods had gaps.
func (a *gapVerifier) addDatagram(now time.Time, sent, received float64, losing bool) {
	if elapsed := now.Sub(a.start); elapsed.Abs() >= lossPeriod {
		if a.current.received > 0 && elapsed > 0 {
			a.current.seconds = elapsed.Seconds()
			a.closePeriod(losing)
		}
		a.start = now
		a.recent.sent *= gapsDecay
		a.recent.received *= gapsDecay
		a.recent.datagrams *= gapsDecay
		a.current = trafficMix{}
	}
	a.recent.sent += sent
	a.recent.received += received
	a.recent.datagrams++
	a.current.sent += sent
	a.current.received += received
}

// closePeriod evaluates the measurement period that has just ended. It updates the baseline and the
// fields unchanged and fallen.
func (a *gapVerifier) closePeriod(losing bool) {
	gaps := losing || a.current.sent >= minCorrection*a.current.received
	if gaps {
		a.withGaps.decayAndAdd(gapsDecay, &a.current)
	} else {
		a.withGaps = trafficMix{}
	}
	size := a.withGaps.sent/max(a.withGaps.received, 1) - 1
	lead := 0
	surged := false
	if gaps && a.baseline.seconds >= minBaselineSeconds {
		lead, surged = a.compareWithBaseline()
	}
	switch {
	case lead > 0 && (!surged || a.strict):
		a.harmlessFor += a.current.seconds
		a.harmlessGaps = size
	case !gaps || a.harmlessFor < refutedAfter || size > refutedMargin*a.harmlessGaps:
		a.harmlessFor = 0
	}
	a.unchanged = a.harmlessFor > 0
	a.fallen = lead < 0 && !a.unchanged
	if !gaps || a.unchanged {
		a.baseline.decayAndAdd(baselineDecay, &a.current)
	}
}

// compareWithBaseline compares the traffic during the gaps with the baseline. The result lead is
// the number of traffic kinds that are closer to their baseline rate, minus the number that are
// closer to the rate that real loss would leave. The result surged is true if any kind has risen
// sharply.
func (a *gapVerifier) compareWithBaseline() (lead int, surged bool) {
	// A surge must be far beyond random variation, even for a kind of traffic that has no baseline.
	const surgeFactor, standardErrors, strays = 2, 5, 10
	halfway := (1 + a.withGaps.received/max(a.withGaps.sent, a.withGaps.received)) / 2
	fallen := 0
	steady := 0
	for i, flows := range a.withGaps.flows {
		expected := float64(a.baseline.flows[i]) * a.withGaps.seconds / a.baseline.seconds
		switch got := float64(flows); {
		case got > surgeFactor*expected+standardErrors*math.Sqrt(expected)+strays:
			surged = true
		case expected < minExpectedFlows:
		case got < halfway*expected:
			fallen++
		default:
			steady++
		}
	}
	return steady - fallen, surged
}
