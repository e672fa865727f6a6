package detect

import (
	"math/rand/v2"
	"net/netip"
	"slices"
	"sync/atomic"
	"time"

	"github.com/tidegate/tidegate/internal/line/congestion"
	"github.com/tidegate/tidegate/internal/traffic/signature"
)

// customerState is the detector's state for one customer. The customer is the unit of analysis,
// because all of its zones share one line.
type customerState struct {
	*customerConfig
	zones         []*zone
	circuit       *circuit
	lastSeen      time.Time
	canDownsample atomic.Bool // read by Detector.CanDownsample
	random        *rand.Rand  // used to downsample the baselines

	recent, usual signature.Rate // sums of the zones' meters
	unwanted      meter          // sum of the meters for classUnwanted
	// outboundRate is a moving average of the outbound packets per second.
	outboundRate        float64
	outboundPackets     float64 // outbound packets since the last tick
	outboundSampleCount int
	outbound            []sample // outbound samples since the last tick
	overloadedLeft      float64  // seconds until learning resumes

	// floodedByProbes is true if the customer is within the learning time, and its probes show a
	// flood.
	floodedByProbes bool

	probeRates probeMeter // used only for the pseudo-customer Unassigned

	port portState
	lineHistory
	surges          []surge
	anomaly         *anomaly
	attacks         []*attackState
	held            []*heldDiscards
	priorBaselines  map[string]priorBaselines  // keyed by exception ID
	exceptionUsages map[string]*exceptionUsage // keyed by exception ID
}

// addOutboundSample counts a sample that the customer has sent, and buffers it until the next tick.
func (s *customerState) addOutboundSample(out *sample) {
	s.outboundPackets += float64(out.Weight)
	s.outboundSampleCount = min(s.outboundSampleCount+1, outboundSamples)
	s.outbound = append(s.outbound, *out)
}

// addSampleToCustomer buffers a sample that the customer has sent to another customer, so that the
// responses count as requested. The sample does not count for seesBothDirections, because routers
// that sample only the traffic toward customers see it too.
func (s *customerState) addSampleToCustomer(out *sample) {
	if !out.dropped { // A request that a router has dropped gets no response.
		s.outbound = append(s.outbound, *out)
	}
}

// seesBothDirections reports whether enough of the customer's outbound traffic is sampled for an
// absence of requests to count as evidence.
func (s *customerState) seesBothDirections() bool {
	return s.outboundSampleCount >= outboundSamples && s.outboundRate >= outboundShare*s.usual.Packets
}

// updateMeters classifies the customer's fresh samples, and adds them to the meters of its zones,
// attacks and port. It also marks the zones in which learning must pause.
func (d *Detector) updateMeters(s *customerState, elapsed float64) {
	s.outboundRate += (s.outboundPackets/elapsed - s.outboundRate) * elapsed / (elapsed + outboundTime)
	s.outboundPackets = 0
	s.overloadedLeft = max(s.overloadedLeft-elapsed, 0)
	for _, a := range s.attacks {
		a.decay(elapsed)
	}
	if s.ID == Unassigned {
		d.dropScans(s, elapsed)
	}
	for _, z := range s.zones {
		z.classifyFreshSamples()
	}
	d.applyExceptions(s, elapsed)
	for _, z := range s.zones {
		z.updateMeters(elapsed)
		z.underAttack = s.overloadedLeft > 0
		for _, a := range s.attacks {
			if a.link == z.owner.link && slices.ContainsFunc(a.targets, z.prefix.Overlaps) {
				z.underAttack = z.underAttack || a.stopsLearning()
				z.doubtfulSeen = z.doubtfulSeen || a.signals[remainderSignal].isDoubtful()
			}
		}
	}
	for _, a := range s.attacks {
		d.watchDiscards(s, a, elapsed)
	}
	for _, h := range s.held {
		for _, w := range h.watches {
			d.countRequests(s, w)
		}
	}
	surging := s.anomaly != nil && (s.anomaly.triggeredAt == s.anomaly.age || s.hasRateLimit())
	s.port.countSamples(s.zones, elapsed, surging)
}

// applyMeterFeedback carries out the requests of an analysis: it suspends learning, and resets
// meters to their normal rates.
func (s *customerState) applyMeterFeedback(f meterFeedback) {
	if f.overloaded {
		s.overloadedLeft = overloadMemory
	}
	if f.rulesChanged {
		s.anomaly.peakExcess = signature.Rate{}
	}
	for z := range f.changedZones {
		z.underAttack = true
		for i := range z.meters {
			z.meters[i] = meter{recent: z.meters[i].usual, usual: z.meters[i].usual}
		}
	}
}

// matchingAttack returns the attack and its signal whose rules match a sample, or nils if there is
// none. The argument link is true if the sample goes to a link.
func (s *customerState) matchingAttack(x *sample, link bool) (*attackState, *attackSignal) {
	for _, a := range s.attacks {
		if a.link == link && anyContains(a.targets, x.destination()) {
			if p := a.matchingSignal(x); p != nil {
				return a, p
			}
		}
	}
	return nil, nil
}

// baselineOf returns about limit baseline samples toward the targets. The argument link selects the
// zones of links instead of those of official prefixes.
func (s *customerState) baselineOf(targets []netip.Prefix, link bool, limit int, t *downsampler) sampleWindow {
	var zones []*zone
	var out sampleWindow
	for _, z := range s.zones {
		if z.owner.link == link && z.baseline.Seconds > 0 && slices.ContainsFunc(targets, z.prefix.Overlaps) {
			zones = append(zones, z)
			out.Seconds = max(out.Seconds, z.baseline.Seconds)
		}
	}
	for _, z := range zones {
		start := len(out.Samples)
		out.Samples = slices.Grow(out.Samples, len(z.baseline.Samples))
		for _, x := range z.baseline.Samples {
			if anyContains(targets, x.destination()) {
				x.Weight *= float32(out.Seconds / z.baseline.Seconds)
				out.Samples = append(out.Samples, x)
			}
		}
		kept := t.downsample(out.Samples[start:], max(limit/len(zones), leastPerZone))
		out.Samples = out.Samples[:start+len(kept)]
	}
	return out
}

// baselineEnd returns the time up to which the baselines of all the targets' zones reach, as a
// value of Detector.observedSeconds.
func (s *customerState) baselineEnd(targets []netip.Prefix) (end float64) {
	for _, z := range s.zones {
		if slices.ContainsFunc(targets, z.prefix.Overlaps) && (end == 0 || z.baselineEnd < end) {
			end = z.baselineEnd
		}
	}
	return end
}

// hasRules reports whether any of the customer's attacks requests rules.
func (s *customerState) hasRules() bool {
	return slices.ContainsFunc(s.attacks, (*attackState).hasRules)
}

// hasRateLimit reports whether any of the customer's attacks requests a rate limit. Unlike
// isRateLimited, it also counts limits that have no effect on the line.
func (s *customerState) hasRateLimit() bool {
	return slices.ContainsFunc(s.attacks, func(a *attackState) bool { return a.signals[limitSignal] != nil })
}

// isFiltered reports whether any of the customer's rules affect its line. Those for a link and
// those that the cluster refuses do not, so the line is assessed as if they did not exist.
func (s *customerState) isFiltered() bool {
	return slices.ContainsFunc(s.attacks, (*attackState).affectsLine)
}

// isRateLimited is like isFiltered, but considers only rate limits.
func (s *customerState) isRateLimited() bool {
	return slices.ContainsFunc(s.attacks, func(a *attackState) bool { return a.signals[limitSignal].affectsLine(a.link) })
}

// isAnalysisDue reports whether the customer needs an analysis because of its anomaly, its probes
// or one of its attacks.
func (s *customerState) isAnalysisDue() bool {
	attackIsDue := func(a *attackState) bool { return a.isAnalysisDue() || a.isVerificationDue() }
	return s.anomaly.isAnalysisDue() || s.probesNeedAnalysis() || slices.ContainsFunc(s.attacks, attackIsDue)
}

// urgency returns the priority of the customer's next analysis. It grows with the share of the line
// that unmatched excess traffic takes, and with the time since the last analysis.
func (s *customerState) urgency() float64 {
	e := s.anomaly
	capacity := s.Capacity
	if capacity == 0 {
		capacity = congestion.AssumedCapacity
	}
	harm := max(e.excess.Bits/capacity, e.excess.Packets/s.threshold.Packets/harmfulPacketFactor)
	if e.triggeredAt < e.age {
		harm = 0
	}
	return min(max(harm, leastHarm), mostHarm) * (e.age - e.analyzedAt + 1)
}
