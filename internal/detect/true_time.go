package detect

import "slices"

// A window spreads each flow record over the time that it waited in the exporter. That is right for
// steady traffic, but a new flood reaches its full rate only after the delay has passed a second time.
// Until a customer has rules, an analysis therefore examines the time at which the records really ran.

// truePeriod returns how many seconds ago the sample's flow ended, and how many seconds it lasted.
// The sample arrived in a tick of the given length, which ended the given number of seconds ago.
func (s *sample) truePeriod(tickAge, tickSeconds float64) (end, duration int) {
	duration = max(int(s.span)-int(s.exportDelay), int(tickSeconds+0.5), 1)
	end = int(tickAge+0.5) + int(s.exportDelay)
	if duration > 1 { // The flow may have ended at the beginning of its tick.
		end++
	}
	return end, duration
}

// placedWindow returns the samples in one direction that ran during a period of the given length,
// which ended lag seconds ago. Records that have not arrived are missing, so it may understate the
// traffic, but a batch of records does not look like a burst.
func (e *anomaly) placedWindow(lag, seconds int, direction func(*tickSamples) []sample) sampleWindow {
	out := sampleWindow{Seconds: float64(seconds)}
	age := 0.0
	for i := range slices.Backward(e.batches) {
		b := &e.batches[i]
		for _, s := range direction(b) {
			end, duration := s.truePeriod(age, b.seconds)
			if overlap := min(end+duration, lag+seconds) - max(end, lag); overlap > 0 {
				s.Weight *= float32(overlap) / float32(duration)
				out.Samples = append(out.Samples, s)
			}
		}
		age += b.seconds
	}
	return out
}

// chooseWindows returns the inbound and outbound samples that an analysis of the customer examines,
// and the peak load in a period of the same length.
func (s *customerState) chooseWindows() (inbound, outbound sampleWindow, peak peakLoad) {
	e := s.anomaly
	sent := func(b *tickSamples) []sample { return b.outbound }
	inbound = e.inboundWindow(s.chooseWindowLength())
	peak = e.peakLoadOver(inbound.Seconds)
	if peak.bits == 0 || s.hasRules() {
		return inbound, e.window(inbound.Seconds, sent), peak
	}
	// Records are dated only to a second or two, so the rate of a shorter period is unreliable.
	seconds := max(int(inbound.Seconds+0.5), shortWindow)
	placed := peak
	if inbound.Seconds < shortWindow {
		placed = e.peakLoadOver(shortWindow)
	}
	// An older peak has ended, and a longer delay than typicalActiveTimeout is not stored.
	isLatest := float64(placed.lag) <= e.batches[len(e.batches)-1].maxSpan && placed.lag+seconds < typicalActiveTimeout
	if !isLatest || placed.bits <= significantGrowth*rateOfWindow(inbound).Bits {
		return inbound, e.window(inbound.Seconds, sent), peak
	}
	received := func(b *tickSamples) []sample { return b.inbound }
	return e.placedWindow(placed.lag, seconds, received), e.placedWindow(placed.lag, seconds, sent), placed
}
