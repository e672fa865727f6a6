package detect

import (
	"math/rand/v2"
	"net/netip"
	"slices"
	"sync/atomic"
	"time"

	"github.com/tidegate/tidegate/internal/congestion"
	"github.com/tidegate/tidegate/internal/detect/signature"
)

const (
	// outboundShare is the minimum ratio of outbound to normal inbound packets at which an absence
	// of outbound requests counts as evidence. TCP alone sends more than this, so a lower ratio
	// means that the outbound direction is only partly sampled.
	outboundShare = 0.1
	// outboundSamples is the number of outbound samples needed before that ratio is trusted.
	outboundSamples = 100
	// overloadMemory is how long, in seconds, learning is suspended for a customer after its line
	// was found to be overloaded.
	overloadMemory = 2 * reportInterval
)

// customerState is the detector's state for one customer. The customer is the unit of analysis,
// because all of its zones share one line.
type site struct {
	*profile
	zones    []*zone
	circuit  *circuit
	lastSeen time.Time
	calm     atomic.Bool // read by Detector.CanDownsample
	random   *rand.Rand  // used to downsample the baselines

	recent, usual signature.Rate // sums of the zones' meters
	unwanted      meter          // sum of the meters for classUnwanted
	// outboundRate is a moving average of the outbound packets per second.
	sent           float64
	sentNow        float64 // outbound packets since the last tick
	sentSamples    int
	outbound       []sample // outbound samples since the last tick
	overloadedLeft float64  // seconds until learning resumes

	port port
	// carriedLoad is the load that the line is known to carry, in bits per second on the wire. It
	// is the normal TCP and QUIC load at the start of the last anomaly, or a higher load that
	// probes have since shown to be harmless.
	carried float64
	peak    congestion.Peak
	// measuredCapacity is the capacity that was measured during an earlier congestion.
	measured congestion.Capacity
	surges   []surge
	episode  *episode
	attacks  []*incident
	prior    map[string]priorBaselines // keyed by exception ID
	usages   map[string]*usage         // keyed by exception ID
}

// addOutboundSample counts a sample that the customer has sent, and buffers it until the next tick.
func (s *site) send(out *sample) {
	s.sentNow += float64(out.Weight)
	s.sentSamples = min(s.sentSamples+1, outboundSamples)
	s.outbound = append(s.outbound, *out)
}

// seesBothDirections reports whether enough of the customer's outbound traffic is sampled for an
// absence of requests to count as evidence.
func (s *site) seesBothDirections() bool {
	return s.sentSamples >= outboundSamples && s.sent >= outboundShare*s.usual.Packets
}

// updateMeters classifies the customer's fresh samples, and adds them to the meters of its zones,
// attacks and port. It also marks the zones in which learning must pause.
func (d *Detector) measure(s *site, elapsed float64) {
	// The outbound average covers a short time, so that the evidence expires soon after the
	// exporter of that direction fails.
	const outboundTime = 30
	s.sent += (s.sentNow/elapsed - s.sent) * elapsed / (elapsed + outboundTime)
	s.sentNow = 0
	s.overloadedLeft = max(s.overloadedLeft-elapsed, 0)
	for _, a := range s.attacks {
		a.fade(elapsed)
	}
	for _, z := range s.zones {
		z.prepare()
	}
	d.applyExceptions(s, elapsed)
	for _, z := range s.zones {
		z.measure(elapsed)
		z.attacked = s.overloadedLeft > 0
		for _, a := range s.attacks {
			if a.link == z.owner.link && slices.ContainsFunc(a.targets, z.prefix.Overlaps) {
				z.attacked = z.attacked || a.stopsLearning()
				z.doubtfulSeen = z.doubtfulSeen || a.parts[restPart].doubtful()
			}
		}
	}
	surging := s.episode != nil && (s.episode.triggered == s.episode.age || s.limited())
	s.port.count(s.zones, elapsed, surging)
}

// matchingAttack returns the attack and its signal whose rules match a sample, or nils if there is
// none. The argument link is true if the sample goes to a link.
func (s *site) covering(x *sample, link bool) (*incident, *part) {
	for _, a := range s.attacks {
		if a.link == link && contains(a.targets, x.destination()) {
			if p := a.partFor(x); p != nil {
				return a, p
			}
		}
	}
	return nil, nil
}

// baselineOf returns about limit baseline samples toward the targets. The argument link selects the
// zones of links instead of those of official prefixes.
func (s *site) baselineOf(targets []netip.Prefix, link bool, limit int, t *thinner) pool {
	// leastPerZone is enough samples to keep the main services of each zone of a large prefix.
	const leastPerZone = 32
	var zones []*zone
	var out pool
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
			if contains(targets, x.destination()) {
				x.Weight *= float32(out.Seconds / z.baseline.Seconds)
				out.Samples = append(out.Samples, x)
			}
		}
		kept := t.thin(out.Samples[start:], max(limit/len(zones), leastPerZone))
		out.Samples = out.Samples[:start+len(kept)]
	}
	return out
}

// baselineEnd returns the time up to which the baselines of all the targets' zones reach, as a
// value of Detector.observedSeconds.
func (s *site) baselineEnd(targets []netip.Prefix) (end float64) {
	for _, z := range s.zones {
		if slices.ContainsFunc(targets, z.prefix.Overlaps) && (end == 0 || z.baselineEnd < end) {
			end = z.baselineEnd
		}
	}
	return end
}

// hasRules reports whether any of the customer's attacks requests rules.
func (s *site) acting() bool { return slices.ContainsFunc(s.attacks, (*incident).acts) }

// hasRateLimit reports whether any of the customer's attacks has a rate limit.
func (s *site) limited() bool {
	return slices.ContainsFunc(s.attacks, func(a *incident) bool { return a.parts[limitPart] != nil })
}

// isAnalysisDue reports whether the customer needs an analysis because of its anomaly, its probes
// or one of its attacks.
func (s *site) due() bool {
	attackIsDue := func(a *incident) bool { return a.due() || a.unverified() }
	return s.episode.due() || s.probesCall() || slices.ContainsFunc(s.attacks, attackIsDue)
}

// urgency returns the priority of the customer's next analysis. It grows with the share of the line
// that unmatched excess traffic takes, and with the time since the last analysis.
func (s *site) urgency() float64 {
	const (
		mostHarm  = 10   // Above a tenfold overload, nearly all traffic is lost anyway.
		leastHarm = 0.01 // Routine analyses get their turn as their waiting time grows.
	)
	e := s.episode
	capacity := s.Capacity
	if capacity == 0 {
		capacity = congestion.AssumedCapacity
	}
	harm := max(e.excess.Bits/capacity, e.excess.Packets/s.threshold.Packets/100)
	if e.triggered < e.age {
		harm = 0
	}
	return min(max(harm, leastHarm), mostHarm) * (e.age - e.analyzed + 1)
}
