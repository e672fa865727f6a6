package detect

import (
	"math"
	"math/rand/v2"
	"slices"

	"github.com/tidegate/tidegate/internal/line/congestion"
	"github.com/tidegate/tidegate/internal/traffic/signature"
)

// An anomaly has a separate stream of random numbers for each purpose, so that an additional attack
// or derivation does not change which samples are kept afterwards.
const (
	sampleStream = iota
	attackIDStream
	// firstDerivationStream is the stream of the anomaly's first second. Each later second uses the
	// next number.
	firstDerivationStream
)

// anomalySeed determines all random numbers of an anomaly.
type anomalySeed struct {
	// start is the detector's seed plus the second in which the anomaly began.
	start    uint64
	customer uint64 // a hash of the customer's ID
}

// stream returns a generator that is positioned at the start of the stream with the given number.
func (s anomalySeed) stream(number uint64) *rand.Rand {
	return rand.New(rand.NewPCG(s.start, s.customer+number))
}

// derivationDownsampler returns a downsampler for one derivation. Its choices depend only on the
// anomaly and its age, and not on earlier derivations.
func (e *anomaly) derivationDownsampler() *downsampler {
	return &downsampler{random: e.seed.stream(firstDerivationStream + uint64(e.age))}
}

// anomaly is a period in which a customer has excess traffic, which may or may not be an attack. It
// buffers the customer's recent samples for analysis. Its times are in seconds since its start.
type anomaly struct {
	downsampler
	seed      anomalySeed
	attackIDs *rand.Rand // draws the random part of attack IDs

	age     float64
	batches []tickSamples // one per tick, oldest first
	// triggerPending is true from a call of recordExcess until the next call of recordTick.
	triggerPending bool
	meters         [classCount]meter
	// lineFull is true if the meters showed a load at or above the capacity at the last trigger.
	lineFull    bool
	excess      signature.Rate // excess rate at the last trigger
	peakExcess  signature.Rate
	load        customerLoad // load at the last analysis
	surgeLogged bool         // true once logSurge has logged this anomaly
	// doubtful tracks how long the traffic has been classified as doubtful.
	doubtful debouncer

	harmHistory
	evasion   evasion
	reference referenceTraffic
	// earlyTraffic stands in for the baseline of zones that have none yet.
	earlyTraffic sampleWindow
	probes       congestion.Probes
	search       congestion.Search // assigned only in capacity_search.go
	// reported is true if some of the traffic has been reported, as an attack or as doubtful.
	reported bool

	// surveyedExcess is the excess rate that checkRecentSurvey last recorded, at the time
	// surveyedExcessAt.
	surveyedExcess   signature.Rate
	surveyedExcessAt float64

	// excessSince is the start of the latest period with unmatched excess traffic, and vectorSince
	// is the start of the latest such period that lasted longer than a burst.
	excessSince, vectorSince float64

	triggeredAt, frequentAnalysisUntil, analyzedAt, examinedAt, surveyedAt float64
}

// tickSamples holds the samples of one tick.
type tickSamples struct {
	inbound, outbound []sample
	seconds           float64
	maxSpan           float64 // longest span of any sample, in seconds
}

// newTickSamples returns a tickSamples that holds copies of the given samples.
func newTickSamples(inbound, outbound []sample, seconds float64) tickSamples {
	var span uint16
	for _, samples := range [...][]sample{inbound, outbound} {
		for i := range samples {
			span = max(span, samples[i].span)
		}
	}
	return tickSamples{slices.Clone(inbound), slices.Clone(outbound), seconds, float64(span)}
}

// debouncer tracks a condition that must persist before it is acted on. Its fields are the ages of
// the anomaly at which the condition was first and last seen.
type debouncer struct{ since, last float64 }

// recordAndCheck records that the condition holds now, and reports whether it has held for the
// given number of seconds. The period restarts if the condition was last seen over debounceGap
// ago and a later analysis did not find it.
func (s *debouncer) recordAndCheck(e *anomaly, seconds float64) bool {
	now := e.age
	missed := s.last < e.examinedAt && now-s.last > debounceGap
	if s.last == 0 || missed {
		s.since = now
	}
	s.last = now
	return now-s.since >= seconds
}

// recordExcess records that the customer has excess traffic in this tick. It must be called before
// recordTick.
func (e *anomaly) recordExcess(excess signature.Rate) {
	if e.triggerPending {
		excess = signature.Rate{Bits: max(excess.Bits, e.excess.Bits), Packets: max(excess.Packets, e.excess.Packets)}
	}
	e.triggerPending = true
	e.excess = excess
}

// recordTick advances the anomaly by one tick of the given length, and stores about limit inbound
// samples and a quarter as many outbound samples. It also applies a pending trigger.
func (e *anomaly) recordTick(inbound, outbound []sample, limit int, seconds float64) {
	e.age += seconds
	e.batches = append(e.batches, newTickSamples(e.downsample(inbound, limit), e.downsample(outbound, limit/outboundDivisor), seconds))
	e.dropOldSamples()
	if !e.triggerPending {
		return
	}
	e.triggerPending = false
	excessBegins := e.triggeredAt == 0 || e.age-e.triggeredAt > shortWindow
	if excessBegins {
		e.excessSince = e.age - seconds
	}
	// The meters still trigger for some seconds after a burst, but their rate then falls.
	outlastsBurst := e.age-e.excessSince > longestBurst && e.excess.Reaches(e.peakExcess)
	if outlastsBurst {
		e.vectorSince = e.excessSince
	}
	if excessBegins || e.excess.Reaches(e.peakExcess.Times(significantGrowth)) {
		e.peakExcess = e.excess
		e.frequentAnalysisUntil = e.age + frequentAnalysisTime
	}
	e.triggeredAt = e.age
}

// dropOldSamples removes the samples that no window needs any more. The record of a long flow is
// kept for as long as the flow lasted.
func (e *anomaly) dropOldSamples() {
	age := 0.0
	samples := 0
	oldest := len(e.batches)
	for i := len(e.batches) - 1; i >= 0 && age < maxActiveTimeout; i-- {
		b := &e.batches[i]
		if age >= longestWindow || (age >= typicalActiveTimeout && samples >= windowSamples) {
			expired := func(s sample) bool { return float64(s.span) <= age }
			if slices.ContainsFunc(b.inbound, expired) {
				b.inbound = slices.Clone(slices.DeleteFunc(b.inbound, expired))
			}
			b.outbound = nil
			if len(b.inbound) > 0 {
				oldest = i
			}
		} else {
			oldest = i
		}
		age += b.seconds
		samples += len(b.inbound)
	}
	e.batches = slices.Delete(e.batches, 0, oldest)
}

// isAnalysisDue reports whether excess traffic that no rule matches is due for an analysis.
func (e *anomaly) isAnalysisDue() bool {
	return e.triggeredAt > e.analyzedAt && (e.age <= e.frequentAnalysisUntil || e.age-e.analyzedAt >= analysisInterval)
}

// secondsForSamples returns the time, in seconds, that the last n inbound samples cover. If there
// are fewer samples, it returns the length of the whole buffer. Samples for which the function
// ignored returns true do not count; that function may be nil.
func (e *anomaly) secondsForSamples(n int, ignored func(*sample) bool) (seconds float64) {
	for _, b := range slices.Backward(e.batches) {
		seconds += b.seconds
		n -= len(b.inbound)
		for i := 0; ignored != nil && i < len(b.inbound); i++ {
			if ignored(&b.inbound[i]) {
				n++
			}
		}
		if n <= 0 {
			break
		}
	}
	return seconds
}

// minLoad returns the lowest mean load of any group of steadyLoadTicks consecutive ticks among the
// given number of latest ticks, in bits per second on the wire. The last group may be shorter.
func (e *anomaly) minLoad(ticks int) float64 {
	least := math.Inf(1)
	for some := range slices.Chunk(e.batches[max(len(e.batches)-ticks, 0):], steadyLoadTicks) {
		var bits, seconds float64
		for _, b := range some {
			seconds += b.seconds
			for i := range b.inbound {
				bits += b.inbound[i].volume().WireBits()
			}
		}
		least = min(least, bits/seconds)
	}
	return least
}

// inboundWindow returns the inbound samples of the given number of latest seconds.
func (e *anomaly) inboundWindow(seconds float64) sampleWindow {
	return e.window(seconds, func(b *tickSamples) []sample { return b.inbound })
}

// window returns the samples of the given number of latest seconds in one direction. A flow counts
// at its mean rate, for as long after its arrival as it lasted. The result therefore lags by up to
// the exporter's active timeout, but a long flow does not look like a burst.
func (e *anomaly) window(seconds float64, direction func(*tickSamples) []sample) (out sampleWindow) {
	samples := 0
	for i := len(e.batches) - 1; i >= 0 && out.Seconds < seconds-0.5; i-- {
		out.Seconds += e.batches[i].seconds
		samples += len(direction(&e.batches[i]))
	}
	out.Samples = slices.Grow(out.Samples, samples)
	out.Seconds = max(out.Seconds, 1)
	age := 0.0
	for i := range slices.Backward(e.batches) {
		b := &e.batches[i]
		middle := age + b.seconds/2
		age += b.seconds
		if middle >= max(b.maxSpan, out.Seconds) {
			continue
		}
		for _, s := range direction(b) {
			span := max(float64(s.span), out.Seconds)
			if middle < span {
				s.Weight *= float32(out.Seconds / span)
				out.Samples = append(out.Samples, s)
			}
		}
	}
	return out
}

// peakLoad holds a customer's highest bit rate, and the highest lower confidence bound of that
// rate. Both are 0 if peakLoadOver did not need to compute them.
type peakLoad struct{ bits, bound float64 }

// peakLoadOver returns the highest load in any period of the given length, with each flow placed at
// the time when it really ran. A window of that length may show more, because the records in it
// also cover earlier time. It returns the zero value if all records are too short for that.
func (e *anomaly) peakLoadOver(seconds float64) (peak peakLoad) {
	shortSpan := min(seconds, shortWindow)
	if !slices.ContainsFunc(e.batches, func(b tickSamples) bool { return b.maxSpan > shortSpan }) {
		return peak
	}
	type load struct{ bits, variance float64 }
	// steps[i] is the amount by which the load i seconds ago exceeds the load one second later.
	width := max(int(seconds+0.5), 1)
	steps := make([]load, width+2*longestWindow)
	late := false
	age := 0.0
	for _, b := range slices.Backward(e.batches) {
		for i := range b.inbound {
			s := &b.inbound[i]
			late = late || float64(s.span) > shortSpan
			duration := max(int(s.span)-int(s.exportDelay), int(b.seconds+0.5), 1)
			bits := s.volume().Bits / float64(duration)
			// The sampling errors in the seconds of one flow are fully correlated.
			variance := bits * bits / float64(s.Count) * float64(min(duration, width))
			end := int(age+0.5) + int(s.exportDelay)
			if duration > 1 { // The flow may have ended at the beginning of its tick.
				end++
			}
			end = min(end, len(steps)-1)
			start := min(end+duration, len(steps)-1)
			steps[end] = load{steps[end].bits + bits, steps[end].variance + variance}
			steps[start] = load{steps[start].bits - bits, steps[start].variance - variance}
		}
		age += b.seconds
	}
	if !late {
		return peak
	}
	for i := 1; i < len(steps); i++ { // Sum the steps to get the load in each second.
		steps[i] = load{steps[i].bits + steps[i-1].bits, steps[i].variance + steps[i-1].variance}
	}
	peak.bound = 1
	for i := range len(steps) - width {
		var mean load
		for _, second := range steps[i : i+width] {
			mean.bits += second.bits / float64(width)
			mean.variance += second.variance / float64(width*width)
		}
		peak.bits = max(peak.bits, mean.bits)
		peak.bound = max(peak.bound, signature.LowerBound(mean.bits, mean.variance))
	}
	return peak
}
