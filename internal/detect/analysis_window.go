package detect

// This file selects the samples that an analysis examines. It takes about 900 samples to show that
// TCP segments are spoofed, so a large vector that is already discarded must not displace the
// samples of a second vector.

// chooseWindowLength returns the length of the analysis window in seconds. That is normally the
// shortest time that has enough samples. If a survey (see surveyInterval) is due, it records the
// survey and returns a long window. The customer must have an anomaly.
func (s *customerState) chooseWindowLength() float64 {
	e := s.anomaly
	longest := float64(longWindow)
	if s.hasRules() {
		// The seconds before a later vector began would dilute its rate. Its window therefore starts
		// with that vector, as the window of the first vector starts with the anomaly.
		longest = min(longest, e.age-e.vectorSince)
	}
	bounded := func(seconds float64) float64 { return max(min(seconds, longest), shortWindow) }
	hasUnmatchedExcess := e.triggeredAt == e.age
	switch {
	case !hasUnmatchedExcess && s.hasRateLimit():
		// The limited traffic gets as many samples as it would without a discarded vector.
		return bounded(e.secondsForSamples(enoughSamples, s.isDiscarded))
	case !hasUnmatchedExcess:
		// Discards match all excess traffic, so only its rate is needed.
		return bounded(e.secondsForSamples(rateSamples, nil))
	case e.age-e.surveyedAt < surveyInterval:
		// Discarded samples count here, because a longer window would dilute a vector that has
		// just begun.
		return bounded(e.secondsForSamples(enoughSamples, nil))
	}
	e.surveyedAt = e.age
	if s.hasRules() {
		// A window of several minutes understates long flows, whose last records have not arrived
		// yet. That would lower the rate of a known attack.
		return longWindow
	}
	return min(max(e.secondsForSamples(windowSamples, nil), longWindow), longestWindow)
}

// downsampleForAnalysis reduces the samples of the customer's anomaly to about windowSamples. Unless
// rules discard all excess traffic, the discarded traffic gets up to enoughSamples in addition. The
// method may overwrite its argument, and does not keep the order.
func (s *customerState) downsampleForAnalysis(samples []sample) []sample {
	e := s.anomaly
	allExcessDiscarded := e.triggeredAt < e.age && !s.hasRateLimit()
	if len(samples) <= windowSamples || allExcessDiscarded || !s.hasRules() {
		return e.downsample(samples, windowSamples)
	}
	// Rate-limited traffic stays with the unmatched traffic, because a crowd can be in both. Its
	// samples need similar weights to show that its flows recur.
	var discarded, others []sample
	for i := range samples {
		if x := &samples[i]; s.isDiscarded(x) {
			discarded = append(discarded, *x)
		} else {
			others = append(others, *x)
		}
	}
	others = e.downsample(others, windowSamples)
	return append(others, e.downsample(discarded, max(enoughSamples, windowSamples-len(others)))...)
}

// isDiscarded reports whether the detector has requested a discard rule that matches the sample.
func (s *customerState) isDiscarded(x *sample) bool {
	_, p := s.matchingAttack(x, x.link)
	return p != nil && !p.isRateLimit()
}
