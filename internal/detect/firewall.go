package detect

import (
	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/line/congestion"
	"github.com/tidegate/tidegate/internal/traffic/signature"
)

// assessFirewall returns what is known about the customer's firewall, given the state of its line.
// A firewall that is overloaded by new flows keeps its established connections, so the evidence is
// a drop in the handshakes that answer the customer, or in the traffic of short connections.
func (a *analysis) assessFirewall(line *congestion.Assessment) signature.Firewall {
	s := a.customer
	e := s.anomaly
	firewall := signature.Firewall{Capacity: s.ConnectionCapacity, Usual: e.reference.newFlows}
	morePackets := e.load.passing.Packets > e.reference.load.Packets+triggerShare*s.threshold.Packets
	lineMayBeFull := line.IsMeasuredAs(congestion.Congested) || line.Surged || s.utilization(e.load.passing) >= congestion.NearlyFull
	if !morePackets || lineMayBeFull || a.circuitMayExplainDrop() {
		return firewall
	}
	handshakes := a.measureTrendSince(e.reference.handshakes, s.secondsSinceRulesSettled(), (*sample).isSYNACK)
	large := e.reference.largeSenders()
	short := a.measureTrend(s.secondsSinceRulesSettled(), func(x *sample) bool { return !large[x.Src] })
	// If the total load has dropped about as far, the cause is missing flows.
	fails := func(t trend) bool {
		return t.fallen && t.load > congestion.SamplingTolerance*t.remainingShare*e.toleratedLoad
	}
	firewall.Failing = fails(handshakes) || fails(short)
	return firewall
}

// captureNewFlows sets the reference's rate of new flows and its handshakes from a window of all
// the customer's traffic.
func (ref *referenceTraffic) captureNewFlows(all sampleWindow) {
	ref.handshakes.Seconds = all.Seconds
	for _, x := range all.Samples {
		if expanded := x.toSignatureSample(); expanded.OpensFlow() {
			ref.newFlows += float64(x.Weight) / all.Seconds
		}
		if x.isSYNACK() {
			ref.handshakes.Samples = append(ref.handshakes.Samples, x)
		}
	}
}

// isSYNACK reports whether the sample is a single SYN-ACK. A record of several packets has the flags
// of a whole connection.
func (s *sample) isSYNACK() bool {
	const flags = flowspec.SYN | flowspec.ACK
	return uint16(s.TCPFlags)&flags == flags && s.Count == 1
}
