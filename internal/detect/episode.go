package detect

import (
	"math"
	"math/rand/v2"
	"slices"

	"github.com/tidegate/tidegate/internal/congestion"
	"github.com/tidegate/tidegate/internal/detect/signature"
)

// In seconds.
const (
	// The short window reacts quickly. The long one finds weak vectors, and works with sparse sampling.
	shortWindow, longWindow = 3, 30
	// longestWindow is for a small line that is sampled thinly, where minutes pass until the samples prove an overload.
	longestWindow = 300
	// eagerTime is how long a site is analyzed at every tick after its excess has begun or grown. After that it is analyzed
	// at every calmInterval.
	eagerTime, calmInterval = 8, 4
	// surveyInterval is how often the long window is used although the short one has enough samples, and harmless excess is examined.
	surveyInterval = 8
)

const (
	// windowSamples is how many samples of a window are analyzed.
	windowSamples = 2000
	// enoughSamples is how many make a window long enough: they prove 85 % of a load, and show whether TCP flows recur.
	enoughSamples = 1200
	// newGrowth is the factor by which excess must grow to call for a closer look.
	newGrowth = 1.25
)

// An episode has a separate stream of random numbers for each purpose, so that an additional attack
// or derivation does not change which samples are kept afterwards.
const (
	sampleStream = iota
	attackIDStream
	// firstDerivationStream is the stream of the episode's first second. Each later second uses the
	// next number.
	firstDerivationStream
)

// episodeSeed determines all random numbers of an episode.
type episodeSeed struct {
	start    uint64 // the detector's seed plus the second in which the episode began
	customer uint64 // a hash of the customer's ID
}

// stream returns a generator that is positioned at the start of the stream with the given number.
func (s episodeSeed) stream(number uint64) *rand.Rand {
	return rand.New(rand.NewPCG(s.start, s.customer+number))
}

// derivationThinner returns a thinner for one derivation. Its choices depend only on the episode
// and its age, and not on earlier derivations.
func (e *episode) derivationThinner() *thinner {
	return &thinner{random: e.seed.stream(firstDerivationStream + uint64(e.age))}
}

// episode is a time in which a site has excess traffic, which may or may not be an attack. Times are seconds since its start.
type episode struct {
	thinner
	seed      episodeSeed
	attackIDs *rand.Rand // draws the random part of attack IDs

	age      float64
	batches  []batch // one per tick, oldest first
	waiting  bool    // a trigger waits for the tick's samples
	meters   [classes]meter
	full     bool           // the meters show a load above the capacity
	excess   signature.Rate // at the last trigger
	peak     signature.Rate
	load     siteLoad // at the last analysis
	logged   bool     // as a surge
	doubtful suspicion
	collapse suspicion // of the usual traffic

	reference  reference
	probes     congestion.Probes
	congested  bool // the line has been, by better evidence than its stated capacity
	probesTell bool // measurements have shown that
	search     congestion.Search
	reported   bool    // some of its traffic was, as an attack or as doubtful
	tolerated  float64 // the highest load beside which it was healthy without a rule, in bits per second on the wire
	sustained  float64 // the same for a whole long window, in which no late flow records can hide a fall

	harmless   signature.Rate // see surveyedBefore
	harmlessAt float64

	triggered, eagerUntil, analyzed, examined, surveyed float64
}

// batch is the samples of one tick.
type batch struct {
	inbound, outbound []sample
	seconds           float64
	span              float64 // no sample has a longer one
}

// newBatch copies the samples.
func newBatch(inbound, outbound []sample, seconds float64) batch {
	var span uint16
	for _, samples := range [...][]sample{inbound, outbound} {
		for i := range samples {
			span = max(span, samples[i].span)
		}
	}
	return batch{slices.Clone(inbound), slices.Clone(outbound), seconds, float64(span)}
}

// suspicion is a verdict that must persist before it is reported.
type suspicion struct{ since, last float64 }

// lasts notes the verdict, and reports whether it has held for so many seconds. It has not if analyses have missed it for a while.
func (s *suspicion) lasts(e *episode, seconds float64) bool {
	now := e.age
	missed := s.last < e.examined && now-s.last > reportInterval
	if s.last == 0 || missed {
		s.since = now
	}
	s.last = now
	return now-s.since >= seconds
}

// trigger notes that the site has excess traffic. Call it before the tick's record.
func (e *episode) trigger(excess signature.Rate) {
	if e.waiting {
		excess = signature.Rate{Bits: max(excess.Bits, e.excess.Bits), Packets: max(excess.Packets, e.excess.Packets)}
	}
	e.waiting = true
	e.excess = excess
}

// record keeps about so many samples of a tick, for as long as they count.
func (e *episode) record(inbound, outbound []sample, limit int, seconds float64) {
	e.age += seconds
	e.batches = append(e.batches, newBatch(e.thin(inbound, limit), e.thin(outbound, limit/4), seconds))
	e.forget()
	if !e.waiting {
		return
	}
	e.waiting = false
	if e.triggered == 0 || e.age-e.triggered > shortWindow || e.excess.Reaches(e.peak.Times(newGrowth)) {
		e.peak = e.excess
		e.eagerUntil = e.age + eagerTime
	}
	e.triggered = e.age
}

// forget drops the samples that no window needs any more. The record of a long flow stays for as long as the flow lasted.
func (e *episode) forget() {
	const longestFlow = 30 * 60 // the highest common active timeout, in seconds
	age := 0.0
	samples := 0
	oldest := len(e.batches)
	for i := len(e.batches) - 1; i >= 0 && age < longestFlow; i-- {
		b := &e.batches[i]
		if age >= longestWindow || (age >= usualTimeout && samples >= windowSamples) {
			over := func(s sample) bool { return float64(s.span) <= age }
			if slices.ContainsFunc(b.inbound, over) {
				b.inbound = slices.Clone(slices.DeleteFunc(b.inbound, over))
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

// due reports whether excess that no rule matches needs an analysis.
func (e *episode) due() bool {
	return e.triggered > e.analyzed && (e.age <= e.eagerUntil || e.age-e.analyzed >= calmInterval)
}

// windowLength returns the shortest time that has enough samples, and now and then a long one, of at most so many seconds.
// Limited says that a rate limit is in force.
func (e *episode) windowLength(longest float64, limited bool) float64 {
	switch {
	case e.triggered < e.age && !limited: // discards match all excess, and only its rate is wanted
		return min(max(e.timeFor(enoughSamples/4), shortWindow), longWindow)
	case e.triggered == e.age && e.age-e.surveyed >= surveyInterval:
		e.surveyed = e.age
		return min(max(e.timeFor(windowSamples), longWindow), longest)
	}
	return min(max(e.timeFor(enoughSamples), shortWindow), longWindow)
}

// timeFor returns in how many seconds the last n samples have arrived, or all if there are fewer.
func (e *episode) timeFor(n int) (seconds float64) {
	for _, b := range slices.Backward(e.batches) {
		seconds += b.seconds
		n -= len(b.inbound)
		if n <= 0 {
			break
		}
	}
	return seconds
}

// leastLoad returns the lowest load of any few ticks in a row among the last ones, in bits per second on the wire.
func (e *episode) leastLoad(ticks int) float64 {
	least := math.Inf(1)
	for some := range slices.Chunk(e.batches[max(len(e.batches)-ticks, 0):], reportInterval/2) {
		var bits, seconds float64
		for _, b := range some {
			seconds += b.seconds
			for i := range b.inbound {
				bits += b.inbound[i].volume().Wire()
			}
		}
		least = min(least, bits/seconds)
	}
	return least
}

// current returns the inbound traffic of the last seconds.
func (e *episode) current(seconds float64) pool {
	return e.recent(seconds, func(b *batch) []sample { return b.inbound })
}

// recent returns the traffic of the last seconds in one direction. A flow counts at its mean rate, for as long after its arrival as it
// lasted: the result lags by up to the exporter's active timeout, and a long flow never looks like a burst.
func (e *episode) recent(seconds float64, direction func(*batch) []sample) (out pool) {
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
		if middle >= max(b.span, out.Seconds) {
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

// peakLoad is the highest bit rate of a site, and the highest lower confidence bound of it. Both are 0 if they are not needed.
type peakLoad struct{ bits, bound float64 }

// peakOver returns the peak over any period of the given length, with each flow at the time when it really ran. It is not needed if no
// flow is older than that period, since the window then shows the same.
func (e *episode) peakOver(seconds float64) (peak peakLoad) {
	if !slices.ContainsFunc(e.batches, func(b batch) bool { return b.span > seconds }) {
		return peak
	}
	type load struct{ bits, variance float64 }
	// steps[i] is by how much the load is higher i seconds ago than a second later.
	width := max(int(seconds+0.5), 1)
	steps := make([]load, width+2*longestWindow)
	late := false
	age := 0.0
	for _, b := range slices.Backward(e.batches) {
		for i := range b.inbound {
			s := &b.inbound[i]
			late = late || float64(s.span) > seconds
			duration := max(int(s.span)-int(s.waited), int(b.seconds+0.5), 1)
			bits := s.volume().Bits / float64(duration)
			// The seconds of one flow err together.
			variance := bits * bits / float64(s.Count) * float64(min(duration, width))
			end := int(age+0.5) + int(s.waited)
			if duration > 1 { // it may have ended at the beginning of its tick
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
	for i := 1; i < len(steps); i++ { // from steps to loads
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
