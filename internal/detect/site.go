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
	// outboundShare is how many packets a site must usually send for each that it gets, for missing requests to be evidence. TCP
	// alone sends more, so below it the outbound direction is sampled only in part.
	outboundShare = 0.1
	// outboundSamples is how many samples must show that.
	outboundSamples = 100
	// overloadMemory is how long, in seconds, a site learns nothing after its line was found overloaded.
	overloadMemory = 2 * reportInterval
)

// site is a customer: the unit of analysis, since its zones share a line.
type site struct {
	*profile
	zones    []*zone
	circuit  *circuit
	lastSeen time.Time
	calm     atomic.Bool // see Detector.Calm
	random   *rand.Rand  // thins its baselines

	recent, usual  signature.Rate // sums of the zones' meters
	unwanted       meter          // the same, of that class
	sent           float64        // moving average of the outbound packets per second
	sentNow        float64        // outbound packets since the last tick
	sentSamples    int
	outbound       []sample // since the last tick
	overloadedLeft float64  // seconds

	port     port
	carried  float64 // bits per second on the wire of its usual TCP and QUIC, at the start of the last episode, or as probed since
	peak     congestion.Peak
	measured congestion.Capacity // by an earlier congestion
	surges   []surge
	episode  *episode
	attacks  []*incident
	prior    map[string]priorBaselines // by the ID of the exception
	usages   map[string]*usage         // likewise
}

// send counts an outbound sample.
func (s *site) send(out *sample) {
	s.sentNow += float64(out.Weight)
	s.sentSamples = min(s.sentSamples+1, outboundSamples)
	s.outbound = append(s.outbound, *out)
}

// seesBothDirections reports whether the site's outbound traffic is sampled.
func (s *site) seesBothDirections() bool {
	return s.sentSamples >= outboundSamples && s.sent >= outboundShare*s.usual.Packets
}

// measure updates the meters of a site, of its zones and of its attacks.
func (d *Detector) measure(s *site, elapsed float64) {
	// The outbound average is short, so that the evidence lapses soon after the exporter of that direction fails.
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

// covering returns the attack and its part whose rules match a sample, if any. Link says whether the sample goes to a link.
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

// baselineOf returns about so many of the learned samples toward the targets. Link says whether they are links.
func (s *site) baselineOf(targets []netip.Prefix, link bool, limit int, t *thinner) pool {
	// leastPerZone keeps the main services of each zone of a large prefix.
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

// baselineEnd returns the time up to which the targets' traffic is in their baselines, on the clock of the samples.
func (s *site) baselineEnd(targets []netip.Prefix) (end float64) {
	for _, z := range s.zones {
		if slices.ContainsFunc(targets, z.prefix.Overlaps) && (end == 0 || z.baselineEnd < end) {
			end = z.baselineEnd
		}
	}
	return end
}

// acting reports whether one of the site's attacks asks for rules.
func (s *site) acting() bool { return slices.ContainsFunc(s.attacks, (*incident).acts) }

// limited reports whether one of the site's attacks has a rate limit.
func (s *site) limited() bool {
	return slices.ContainsFunc(s.attacks, func(a *incident) bool { return a.parts[limitPart] != nil })
}

// due reports whether the site needs an analysis.
func (s *site) due() bool {
	attackIsDue := func(a *incident) bool { return a.due() || a.unverified() }
	return s.episode.due() || s.probesCall() || slices.ContainsFunc(s.attacks, attackIsDue)
}

// urgency orders the analyses: by the part of the line that untreated excess takes, and by the time that it has waited.
func (s *site) urgency() float64 {
	const (
		mostHarm  = 10   // above tenfold overload everything is lost anyway
		leastHarm = 0.01 // mere refreshes get their turn by waiting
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
