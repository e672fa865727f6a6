package detect

import (
	"math"
	"slices"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/line/congestion"
	"github.com/tidegate/tidegate/internal/traffic/signature"
)

// TCP and QUIC slow down when they lose packets, and flow samples show that even though they are
// taken upstream of the line. The connections that a customer had just before an anomaly (its
// reference traffic) therefore measure whether the customer is harmed, and whether a rule has
// helped.

// referenceTraffic is a customer's traffic shortly before its excess began. The baseline alone is
// not suitable for comparison, because it averages over day and night.
type referenceTraffic struct {
	// responsive holds the TCP and QUIC samples, supplemented from the baseline if they are few.
	responsive sampleWindow
	// latest is like responsive, but never supplemented.
	latest sampleWindow
	// handshakes holds the SYN-ACKs that answered the customer's own connection attempts.
	handshakes sampleWindow
	services   *knownServices // nil if there are few samples
	load       signature.Rate // rate of all traffic
	newFlows   float64        // new flows per second
	// maxSpan is the span, in seconds, of the longest flow record in responsive.
	maxSpan float64
	takenAt float64 // the anomaly's age at the capture
}

// captureReference sets the reference traffic of the customer's anomaly from the zones' pending
// samples. It omits the last seconds, in which the excess began. It also updates the load that the
// line is known to carry.
func (d *Detector) captureReference(s *customerState) {
	e := s.anomaly
	ref := referenceTraffic{takenAt: e.age}
	e.earlyTraffic = d.earlyTraffic(s)
	var all sampleWindow
	all.add(e.earlyTraffic)
	for _, z := range s.zones {
		ref.load = ref.load.Plus(z.baselineRate)
		if !d.isBaselineTooShort(z.baseline) {
			all.add(d.trafficBeforeExcess(z))
		}
	}
	var load signature.Rate
	variance := 0.0
	for _, x := range all.Samples {
		rate := x.volume().Times(1 / all.Seconds)
		load = load.Plus(rate)
		variance += rate.Bits * rate.Bits
	}
	ref.services = newKnownServices(all)
	// The baseline has more samples, so its load is used unless the recent load clearly differs. If
	// both agree and the recent samples are few, the baseline's samples are added to them.
	deviation := math.Abs(load.Bits-ref.load.Bits) / math.Sqrt(variance)
	// Longer records would show a drop too late, and too few of them arrive during the reference
	// period.
	longest := min(all.Seconds, longWindow)
	tooLong := func(x sample) bool { return float64(x.span) > longest }
	isUnusable := func(x sample) bool { return !x.isResponsive() || tooLong(x) }
	if len(all.Samples) >= minExpectedSamples && deviation > significantErrors {
		ref.load = load
	} else if len(all.Samples) < minReferenceSamples && deviation < probableErrors && !slices.ContainsFunc(all.Samples, tooLong) {
		ref.latest = sampleWindow{slices.DeleteFunc(slices.Clone(all.Samples), isUnusable), all.Seconds}
		older := s.baselineOf(s.Prefixes, false, enoughSamples, &e.downsampler)
		all = sampleWindow{slices.Concat(all.Samples, older.Samples), all.Seconds + older.Seconds}
	}
	ref.captureNewFlows(all)
	ref.handshakes.Samples = e.downsample(ref.handshakes.Samples, enoughSamples)
	responsive := slices.DeleteFunc(all.Samples, isUnusable)
	for _, x := range responsive {
		ref.maxSpan = max(ref.maxSpan, float64(x.span))
	}
	ref.responsive = sampleWindow{slices.Clone(e.downsample(responsive, enoughSamples)), all.Seconds}
	if supplemented := ref.latest.Seconds > 0; !supplemented {
		ref.latest = ref.responsive
	}
	e.reference = ref
	if stillOutgrown := s.disprovesCapacity(s.carriedLoad) && ref.load.WireBits() > s.Capacity; all.Seconds > 0 && !stillOutgrown {
		s.carriedLoad = responsiveLoad(ref.responsive)
	}
}

// trafficBeforeExcess returns a zone's latest samples, without those of the last seconds. If few
// seconds are pending, as with a short learning time, it adds the end of the baseline. It returns
// an empty window if the period is still too short, because samples are dated only to about a
// second and the rate would be unreliable.
func (d *Detector) trafficBeforeExcess(z *zone) sampleWindow {
	recent := sampleWindow{slices.Concat(z.pending[1].Samples, z.pending[0].Samples), z.pending[1].Seconds + z.pending[0].Seconds - shortWindow}
	if recent.Seconds < minReferenceTime && z.pending[1].Seconds > 0 {
		added := min(z.baseline.Seconds, pendingTime)
		for _, x := range z.baseline.Samples {
			if float64(x.Learned) > z.baselineEnd-added {
				recent.Samples = append(recent.Samples, x)
			}
		}
		recent.Seconds += added
	}
	if recent.Seconds < minReferenceTime {
		return sampleWindow{}
	}
	recent.Samples = slices.DeleteFunc(recent.Samples, func(x sample) bool { return float64(x.Learned) > d.observedSeconds-1-shortWindow })
	return recent
}

// renewReference replaces the reference traffic with the current TCP and QUIC traffic that no rule
// matches, once the rules have matched all excess for a while. This keeps harm measurable after a
// restart, and during a long attack in which nothing is learned. It must not be called while a drop
// is measured.
func (a *analysis) renewReference() {
	e := a.customer.anomaly
	ref := &e.reference
	due := len(ref.responsive.Samples) == 0 || e.age-ref.takenAt > referenceRenewalAge
	steady := min(e.age-e.triggeredAt, a.customer.secondsSinceRulesSettled(), e.age-ref.takenAt) > longWindow
	if !due || !steady {
		return
	}
	recent := a.window(longWindow)
	var unmatched []sample
	ref.maxSpan = 0
	for _, x := range recent.Samples {
		if _, p := a.customer.matchingAttack(&x, x.link); p == nil && x.isResponsive() && x.span <= longWindow {
			ref.maxSpan = max(ref.maxSpan, float64(x.span))
			unmatched = append(unmatched, x)
		}
	}
	ref.responsive = sampleWindow{slices.Clone(e.downsample(unmatched, enoughSamples)), recent.Seconds}
	ref.latest = ref.responsive
	ref.handshakes = sampleWindow{}
	ref.takenAt = e.age
}

// responsiveLoad returns a lower confidence bound of the TCP and QUIC load in p, in bits per second
// on the wire. It ignores exempt samples.
func responsiveLoad(p sampleWindow) float64 {
	var bits, variance float64
	for i := range p.Samples {
		if s := &p.Samples[i]; s.isResponsive() && !s.exempt {
			one := s.volume().WireBits() / p.Seconds
			bits += one
			variance += one * one
		}
	}
	return signature.LowerBound(bits, variance)
}

// isResponsive reports whether the sample appears to belong to a connection with congestion
// control: established TCP, or QUIC.
func (s *sample) isResponsive() bool {
	hasHeader := s.Fragment&flowspec.IsFragment == 0 && s.Unknown == 0 && s.SrcPort != 0
	if hasHeader && isEstablished(s.Protocol, s.TCPFlags) {
		// This fast path handles most samples without converting them.
		return true
	}
	const udp, quicPort = 17, 443
	if hasHeader && s.Protocol == udp {
		return s.SrcPort == quicPort || s.DstPort == quicPort
	}
	expanded := s.toSignatureSample()
	return expanded.HasCongestionControl()
}

// mayBeTransfer reports whether the sample is a full-sized TCP or QUIC packet.
func (s *sample) mayBeTransfer() bool { return s.Length >= signature.FullDatagram && s.isResponsive() }

// serviceID identifies the service of a connection by its lower port. The struct has no padding,
// which makes it a fast map key.
type serviceID struct {
	port     uint16
	protocol uint8
	client   bool // true if port is the source port
}

func (s *sample) service() serviceID {
	return serviceID{min(s.SrcPort, s.DstPort), s.Protocol, s.SrcPort < s.DstPort}
}

// newResponsiveServices returns the TCP and QUIC services that have several current samples, but
// none in the reference traffic. It returns nil if there is no reference to compare with.
func (a *analysis) newResponsiveServices() map[serviceID]bool {
	e := a.customer.anomaly
	if len(e.reference.responsive.Samples) == 0 || !e.hasCurrentReference() {
		return nil
	}
	known := servicesIn(e.reference.responsive)
	samples := map[serviceID]int{}
	services := map[serviceID]bool{}
	for i := range a.current.Samples {
		s := &a.current.Samples[i]
		// The reference omits long records, so their services may be old.
		comparableSample := float64(s.span) <= max(e.reference.maxSpan, comparableSpan)
		if comparableSample && s.isResponsive() && !known[s.service()] {
			samples[s.service()]++
			services[s.service()] = samples[s.service()] >= minHostSamples
		}
	}
	return services
}

// trend describes how the rate of some reference traffic has changed.
type trend struct {
	remainingShare float64 // remainingShare is the current packet rate as a share of the earlier one.
	// load is the rate of all traffic in the later period, in bits per second on the wire.
	load float64
	// comparedLoad is the earlier rate of the compared traffic alone, in the same unit.
	comparedLoad float64
	// measured is true if there are enough samples to notice a collapse.
	measured bool
	// probablyReduced is true if the rate is probably below the earlier one, by whatever amount.
	probablyReduced bool
	// probablyFallen is like fallen, but needs only half as many standard errors.
	probablyFallen bool
	// fallen is true if the rate is below congestion.FallenShare by more than the sampling error
	// explains. Under an untested rate limit, confirmDrop also sets it on weaker evidence.
	fallen bool
}

func (t trend) hasCollapsed() bool { return t.fallen && t.remainingShare < congestion.CollapsedShare }

// isProbablyLow reports whether the rate is estimated below congestion.FallenShare, and has probably
// dropped. That is much weaker evidence than the field fallen.
func (t trend) isProbablyLow() bool {
	return t.measured && t.probablyReduced && t.remainingShare < congestion.FallenShare
}

// compareWindows returns the trend of the selected samples from the earlier window (before) to the
// later one (now). It omits services whose traffic has more than doubled, because they contain new
// traffic.
func compareWindows(before, now sampleWindow, selected func(*sample) bool) trend {
	// A count holds numbers of packets, scaled to the length of the later window, and the earlier load.
	type count struct{ before, beforeVariance, now, samples, load float64 }
	var counts []count
	index := map[serviceID]int{}
	for i := range before.Samples {
		s := &before.Samples[i]
		if !selected(s) {
			continue
		}
		at, known := index[s.service()]
		if !known {
			at = len(counts)
			index[s.service()] = at
			counts = append(counts, count{})
		}
		c := &counts[at]
		packets := float64(s.Weight) * now.Seconds / before.Seconds
		c.before += packets
		c.load += s.volume().WireBits() / before.Seconds
		// A flow record counts as one sample, however many packets it has, because a window may hold
		// a record more or less by chance. A smaller variance gets parallel transfers limited.
		c.beforeVariance += packets * packets
	}
	meanWeight := 0.0
	load := 0.0
	for i := range now.Samples {
		s := &now.Samples[i]
		load += s.volume().WireBits() / now.Seconds
		meanWeight += float64(s.Weight) / float64(len(now.Samples))
		if at, known := index[s.service()]; known && selected(s) {
			counts[at].now += float64(s.Weight)
			counts[at].samples++
		}
	}
	var all count
	for _, c := range counts {
		if grown := c.samples >= minExpectedSamples && c.now > grownServiceFactor*c.before; !grown {
			all = count{all.before + c.before, all.beforeVariance + c.beforeVariance, all.now + c.now, all.samples + c.samples, all.load + c.load}
		}
	}
	if all.before == 0 || meanWeight == 0 {
		return trend{}
	}
	// The square root of a count has a variance of a quarter of a sample's weight. One sample is
	// added to the count, because otherwise seeing none of four expected samples would count as a
	// drop, which happens by chance in one of 55 checks.
	weight := (all.now + meanWeight) / (all.samples + 1)
	standardError := math.Sqrt(weight+all.beforeVariance/all.before) / 2
	errorsBelow := func(share float64) float64 {
		return (math.Sqrt(share*all.before) - math.Sqrt(all.now+weight)) / standardError
	}
	return trend{
		remainingShare:  all.now / all.before,
		load:            load,
		comparedLoad:    all.load,
		measured:        all.before >= minExpectedSamples*weight,
		probablyReduced: errorsBelow(1) > probableErrors,
		probablyFallen:  errorsBelow(congestion.FallenShare) > probableErrors,
		fallen:          errorsBelow(congestion.FallenShare) > significantErrors,
	}
}

// measureTrend returns the trend of the selected reference traffic that no rule matches, using at
// most the given number of latest seconds. It tries short windows first, because they show a deep
// drop soonest. It returns the zero trend if the reference is outdated or the time is too short.
func (a *analysis) measureTrend(seconds float64, selected func(*sample) bool) trend {
	responsive := func(s *sample) bool { return s.isResponsive() && selected(s) }
	return a.measureTrendSince(a.customer.anomaly.reference.responsive, seconds, responsive)
}

// measureTrendSince is like measureTrend, but for the given part of the reference traffic.
func (a *analysis) measureTrendSince(before sampleWindow, seconds float64, selected func(*sample) bool) (t trend) {
	e := a.customer.anomaly
	if !e.hasCurrentReference() || seconds < max(shortWindow, e.reference.maxSpan) {
		return t
	}
	for _, window := range []float64{shortWindow, mediumWindow, longWindow} {
		longer := a.trendInWindow(before, min(window, seconds), selected)
		if longer.measured || longer.fallen {
			t = longer
		}
		if t.fallen || window >= seconds {
			break
		}
	}
	return t
}

// trendInWindow returns the trend of the selected samples that no rule matches, from the given part
// of the reference traffic to the given number of latest seconds.
func (a *analysis) trendInWindow(before sampleWindow, seconds float64, selected func(*sample) bool) trend {
	e := a.customer.anomaly
	now := a.window(max(seconds, e.reference.maxSpan))
	return compareWindows(before, now, func(s *sample) bool {
		_, p := a.customer.matchingAttack(s, false)
		// Only exporters without a gap in the window count, because a gap would look like a drop.
		comparableSample := a.network.isOnTimeFor(s.exporter, now.Seconds) && float64(s.span) <= max(e.reference.maxSpan, comparableSpan)
		return p == nil && comparableSample && selected(s)
	})
}

// hasCurrentReference reports whether the reference traffic is recent enough for a comparison.
func (e *anomaly) hasCurrentReference() bool { return e.age-e.reference.takenAt <= maxReferenceAge }

// worstTrend is like measureTrend, but if all packets together show no drop, it looks for one in
// the full-sized packets alone. The rate of acknowledgements hardly drops under congestion, and
// would dilute the drop.
func (a *analysis) worstTrend(seconds float64, selected func(*sample) bool) trend {
	all := a.measureTrend(seconds, selected)
	if all.fallen || all.remainingShare >= 1 {
		return all
	}
	data := a.measureTrend(seconds, func(s *sample) bool { return s.Length >= signature.FullDatagram && selected(s) })
	all.probablyFallen = all.probablyFallen || data.probablyFallen
	all.fallen = data.fallen && all.measured
	return all
}

// window returns the customer's most recent inbound samples, covering the given number of seconds.
// It caches the result for the rest of the analysis.
func (a *analysis) window(seconds float64) sampleWindow {
	if _, known := a.windows[seconds]; !known {
		a.windows[seconds] = a.customer.anomaly.inboundWindow(seconds)
	}
	return a.windows[seconds]
}

// finishedDownloadFilter returns a filter that rejects the samples of large sources that have
// stopped sending, and accepts all others. A finished download sends nothing, whereas a download on
// a congested line slows down but keeps sending.
func (a *analysis) finishedDownloadFilter() func(*sample) bool {
	ref := &a.customer.anomaly.reference
	silent := ref.silentLargeSenders(a.window(max(shortWindow, ref.maxSpan)))
	return func(s *sample) bool { return !silent[s.Src] }
}

// silentLargeSenders returns the reference's large senders that have no sample in the window.
func (ref *referenceTraffic) silentLargeSenders(w sampleWindow) map[[16]byte]bool {
	silent := ref.largeSenders()
	for _, s := range w.Samples {
		delete(silent, s.Src)
	}
	return silent
}

// largeSenders returns the sources that each send more than congestion.LargeSender of the
// reference's responsive packets.
func (ref *referenceTraffic) largeSenders() map[[16]byte]bool {
	packets := map[[16]byte]float32{}
	var all float32
	for _, s := range ref.responsive.Samples {
		packets[s.Src] += s.Weight
		all += s.Weight
	}
	large := map[[16]byte]bool{}
	for source, own := range packets {
		if own > congestion.LargeSender*all {
			large[source] = true
		}
	}
	return large
}

// asEvidence converts the trend to the form in which package congestion uses it as evidence.
func (t trend) asEvidence() congestion.Usual {
	switch {
	case t.hasCollapsed():
		return congestion.Collapsed
	case t.fallen:
		return congestion.Fallen
	case t.measured && t.remainingShare >= congestion.FallenShare && !t.probablyFallen:
		return congestion.Well
	}
	return congestion.Unmeasured
}

// healthOf returns the health of the baseline traffic from its trend and the line's assessment,
// after the new traffic has run for the given number of seconds. A drop takes precedence over a
// port with free capacity, because the bottleneck may be behind the port.
func healthOf(usual trend, assessment *congestion.Assessment, portHasRoom bool, seconds float64) signature.Health {
	congested := assessment.IsMeasuredAs(congestion.Congested) && assessment.Lasting
	showsNoDrop := !usual.probablyFallen || assessment.IsMeasuredAs(congestion.Clear)
	switch {
	case usual.hasCollapsed(), congested && assessment.HeavyLoss:
		return signature.Collapsed
	case usual.fallen, congested:
		return signature.Impaired
	case portHasRoom, usual.measured && seconds > lastingTime && showsNoDrop:
		return signature.Healthy
	case seconds < pendingHealthTime, usual.measured:
		return signature.Pending
	}
	return signature.Unmeasured
}
