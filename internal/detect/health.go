package detect

import (
	"math"
	"slices"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/congestion"
	"github.com/tidegate/tidegate/internal/detect/signature"
)

// TCP and QUIC slow down when they lose packets, and flow samples show that even though they are taken in front of the line. So the
// connections that a customer had just before an episode measure whether it is harmed, and whether a rule has helped.

const (
	// fallErrors is by how many standard errors the usual traffic must have fallen or changed. Chance does that less than once in 2,000 looks.
	fallErrors = 3.5
	// witnessSamples is how many samples must be expected for their absence to be noticed.
	witnessSamples = 20
)

// reference is a site's traffic shortly before its excess. The baseline alone cannot serve: it is the mean of day and night.
type reference struct {
	responsive pool
	load       signature.Rate // of all traffic
	span       float64        // of the longest flow record that is compared, in seconds
	taken      float64        // episode.age
}

// takeReference reads the samples that wait to be learned, without the last seconds, in which the excess began.
func (d *Detector) takeReference(s *site) {
	e := s.episode
	ref := reference{taken: e.age}
	var all pool
	for _, z := range s.zones {
		ref.load = ref.load.Plus(z.baselineRate)
		if !d.tooShort(z.baseline) {
			all.add(d.beforeExcess(z))
		}
	}
	var load signature.Rate
	variance := 0.0
	for _, x := range all.Samples {
		rate := x.volume().Times(1 / all.Seconds)
		load = load.Plus(rate)
		variance += rate.Bits * rate.Bits
	}
	// The baseline has more samples. Its load stands unless the recent one clearly differs, and it adds its samples if both agree.
	deviation := math.Abs(load.Bits-ref.load.Bits) / math.Sqrt(variance)
	// Longer records would show a fall too late, and too few of them arrive in the reference's time.
	longest := min(all.Seconds, longWindow)
	tooLong := func(x sample) bool { return float64(x.span) > longest }
	if len(all.Samples) >= witnessSamples && deviation > fallErrors {
		ref.load = load
	} else if len(all.Samples) < enoughSamples/2 && deviation < fallErrors/2 && !slices.ContainsFunc(all.Samples, tooLong) {
		older := s.baselineOf(s.Prefixes, false, enoughSamples, &e.thinner)
		all = pool{slices.Concat(all.Samples, older.Samples), all.Seconds + older.Seconds}
	}
	ref.responsive = pool{all.Samples[:0], all.Seconds}
	for _, x := range all.Samples {
		if x.responsive() && !tooLong(x) {
			ref.span = max(ref.span, float64(x.span))
			ref.responsive.Samples = append(ref.responsive.Samples, x)
		}
	}
	ref.responsive.Samples = slices.Clone(e.thin(ref.responsive.Samples, enoughSamples))
	e.reference = ref
	if stillOutgrown := s.outgrown() && ref.load.Wire() > s.Capacity; all.Seconds > 0 && !stillOutgrown {
		s.carried = responsiveLoad(ref.responsive)
	}
}

// beforeExcess returns a zone's latest traffic without the last seconds. Samples are dated to about a second, so a very short period would
// give any rate. With a short learning time few samples are pending, and the end of the baseline is added.
func (d *Detector) beforeExcess(z *zone) pool {
	const shortest = 2 * shortWindow
	recent := pool{slices.Concat(z.pending[1].Samples, z.pending[0].Samples), z.pending[1].Seconds + z.pending[0].Seconds - shortWindow}
	if recent.Seconds < shortest && z.pending[1].Seconds > 0 {
		added := min(z.baseline.Seconds, pendingTime)
		for _, x := range z.baseline.Samples {
			if float64(x.Learned) > z.baselineEnd-added {
				recent.Samples = append(recent.Samples, x)
			}
		}
		recent.Seconds += added
	}
	if recent.Seconds < shortest {
		return pool{}
	}
	recent.Samples = slices.DeleteFunc(recent.Samples, func(x sample) bool { return float64(x.Learned) > d.observed-1-shortWindow })
	return recent
}

// renewReference keeps harm measurable during a long attack, in which nothing is learned, and after a restart. It takes the connections
// that no rule matches, once the rules have held all excess for a while. The caller must not have measured a fall.
func (a *analysis) renewReference() {
	e := a.site.episode
	ref := &e.reference
	due := len(ref.responsive.Samples) == 0 || e.age-ref.taken > usualTime/2
	steady := min(e.age-e.triggered, a.site.settledFor(), e.age-ref.taken) > longWindow
	if !due || !steady {
		return
	}
	recent := a.window(longWindow)
	var witnesses []sample
	ref.span = 0
	for _, x := range recent.Samples {
		if _, p := a.site.covering(&x, x.link); p == nil && x.responsive() && x.span <= longWindow {
			ref.span = max(ref.span, float64(x.span))
			witnesses = append(witnesses, x)
		}
	}
	ref.responsive = pool{slices.Clone(e.thin(witnesses, enoughSamples)), recent.Seconds}
	ref.taken = e.age
}

// responsiveLoad returns a lower bound of the bits per second on the wire that TCP and QUIC take.
func responsiveLoad(p pool) float64 {
	var bits, variance float64
	for i := range p.Samples {
		if s := &p.Samples[i]; s.responsive() && !s.passive {
			one := s.volume().Wire() / p.Seconds
			bits += one
			variance += one * one
		}
	}
	return signature.LowerBound(bits, variance)
}

func (s *sample) responsive() bool {
	hasHeader := s.Fragment&flowspec.IsFragment == 0 && s.Unknown == 0 && s.SrcPort != 0
	if hasHeader && established(s.Protocol, s.TCPFlags) { // most samples, which need not be expanded
		return true
	}
	expanded := s.expand()
	return expanded.Responsive()
}

// serviceID names the service of a connection by its lower port. Without padding, it is a fast map key.
type serviceID struct {
	port     uint16
	protocol uint8
	client   bool // the port is the peer's
}

func (s *sample) service() serviceID {
	return serviceID{min(s.SrcPort, s.DstPort), s.Protocol, s.SrcPort < s.DstPort}
}

// trend is how some usual traffic has changed.
type trend struct {
	left     float64 // share of its packet rate
	load     float64 // of all traffic in the later period, in bits per second on the wire
	measured bool    // there are enough samples to notice a collapse
	low      bool    // it has probably fallen
	fallen   bool    // by more than sampling explains
}

func (t trend) collapsed() bool { return t.fallen && t.left < congestion.CollapsedShare }

// trendOf compares the selected samples of two periods. Services that have grown are left out, since they hold new traffic.
func trendOf(before, now pool, selected func(*sample) bool) trend {
	type count struct{ before, beforeVariance, now, samples float64 } // packets in the length of the later period
	var counts []count
	index := map[serviceID]int{}
	for i := range before.Samples {
		s := &before.Samples[i]
		if !selected(s) {
			continue
		}
		if _, known := index[s.service()]; !known {
			index[s.service()] = len(counts)
			counts = append(counts, count{})
		}
		c := &counts[index[s.service()]]
		packets := float64(s.Weight) * now.Seconds / before.Seconds
		c.before += packets
		c.beforeVariance += packets * packets
	}
	meanWeight := 0.0
	load := 0.0
	for i := range now.Samples {
		s := &now.Samples[i]
		load += s.volume().Wire() / now.Seconds
		meanWeight += float64(s.Weight) / float64(len(now.Samples))
		if at, known := index[s.service()]; known && s.responsive() && selected(s) {
			counts[at].now += float64(s.Weight)
			counts[at].samples++
		}
	}
	var all count
	for _, c := range counts {
		if grown := c.samples >= witnessSamples && c.now > 2*c.before; !grown {
			all = count{all.before + c.before, all.beforeVariance + c.beforeVariance, all.now + c.now, all.samples + c.samples}
		}
	}
	if all.before == 0 || meanWeight == 0 {
		return trend{}
	}
	// The square root of a count has a variance of a quarter of a sample's weight. One sample is added to it, since
	// otherwise none of four expected ones would be a fall, which chance gives once in 55 looks.
	weight := (all.now + meanWeight) / (all.samples + 1)
	standardError := math.Sqrt(weight+all.beforeVariance/all.before) / 2
	errors := (math.Sqrt(congestion.FallenShare*all.before) - math.Sqrt(all.now+weight)) / standardError
	return trend{
		left:     all.now / all.before,
		load:     load,
		measured: all.before >= witnessSamples*weight,
		low:      errors > fallErrors/2,
		fallen:   errors > fallErrors,
	}
}

// trend returns the trend of the selected usual traffic that no rule matches, within the last seconds. It tries short windows first,
// which show a deep fall soonest.
func (a *analysis) trend(seconds float64, selected func(*sample) bool) (t trend) {
	e := a.site.episode
	outdated := e.age-e.reference.taken > usualTime
	if outdated || seconds < max(shortWindow, e.reference.span) {
		return t
	}
	for _, window := range []float64{shortWindow, reportInterval, longWindow} {
		now := a.window(max(min(window, seconds), e.reference.span))
		witnesses := a.punctualFor(now.Seconds) // a gap in the window would look like a fall
		longer := trendOf(e.reference.responsive, now, func(s *sample) bool {
			_, p := a.site.covering(s, false)
			isWitness := witnesses&setOf(s.exporter) != 0 && float64(s.span) <= max(e.reference.span, settleTime)
			return p == nil && isWitness && selected(s)
		})
		if longer.measured || longer.fallen {
			t = longer
		}
		if t.fallen || window >= seconds {
			break
		}
	}
	return t
}

// window returns the site's traffic of the last seconds.
func (a *analysis) window(seconds float64) pool {
	if _, known := a.windows[seconds]; !known {
		a.windows[seconds] = a.site.episode.current(seconds)
	}
	return a.windows[seconds]
}

// unfinished selects the samples of all sources but the large ones that have fallen silent. A download that has ended sends nothing,
// while one that a congested line slows down keeps sending.
func (a *analysis) unfinished() func(*sample) bool {
	ref := &a.site.episode.reference
	silent := map[[16]byte]float32{}
	var all float32
	for _, s := range ref.responsive.Samples {
		silent[s.Src] += s.Weight
		all += s.Weight
	}
	for _, s := range a.window(max(shortWindow, ref.span)).Samples {
		delete(silent, s.Src)
	}
	return func(s *sample) bool { return silent[s.Src] <= congestion.LargeSender*all }
}

// condition returns the trend as a witness of the line.
func (t trend) condition() congestion.Usual {
	switch {
	case t.collapsed():
		return congestion.Collapsed
	case t.fallen:
		return congestion.Fallen
	case t.measured && t.left >= congestion.FallenShare && !t.low:
		return congestion.Well
	}
	return congestion.Unmeasured
}

// healthOf combines the trend of the usual traffic with the line's measurements, after new traffic has run for some seconds.
// A fall outweighs a port with room, since the bottleneck may lie behind the port.
func healthOf(usual trend, account *congestion.Assessment, portHasRoom bool, seconds float64) signature.Health {
	congested := account.Measures(congestion.Congested) && account.Lasting
	showsNoDrop := !usual.low || account.Measures(congestion.Clear)
	switch {
	case usual.collapsed(), congested && account.HeavyLoss:
		return signature.Collapsed
	case usual.fallen, congested:
		return signature.Impaired
	case portHasRoom, usual.measured && seconds > settleTime && showsNoDrop:
		return signature.Healthy
	case seconds < 2*settleTime, usual.measured:
		return signature.Pending
	}
	return signature.Unmeasured
}
