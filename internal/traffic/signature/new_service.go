package signature

import "github.com/tidegate/tidegate/policy/attack"

// A signature spares the services in the baseline. This file concerns the services that begin while
// its discard is in place.

// IsWide reports whether the signature could match the connections of any new service, because its
// traffic is not unwanted and its match is wide. It is the opposite of candidateMatch.isNarrow for a
// finished match.
func (s *Signature) IsWide() bool { return !s.Unwanted && attack.IsWide(s.Match) }

// HasLegitimateFlows reports whether the samples prove recurring flows that may be legitimate. The
// flows of reflectors recur too. An amplifier's responses therefore count only if isExpected reports
// that they were requested or declared, and handshakes and large pings only from a few sources.
func HasLegitimateFlows(w Window, isExpected func(*Sample) bool) bool {
	d := &derivation{Input: Input{Baseline: Window{Seconds: w.Seconds}, Current: w}, current: w.annotatedSamples()}
	if len(d.current) == 0 {
		return false
	}
	d.prepareSamples()
	mayBeReflected := func(p *annotatedSample) bool { return p.isLargePing() || p.handshakeFlags() != 0 }
	manyMayReflect := countSources(filterSamples(d.current, mayBeReflected)) > manyReflectors
	wanted := filterSamples(d.current, func(p *annotatedSample) bool {
		if p.isAmplified() || p.isDNSResponse() {
			return isExpected(&p.Sample)
		}
		// Without ports, all datagrams of a source look like one flow.
		return !p.isInvalidTCP() && !p.isLaterFragment() && (!manyMayReflect || !mayBeReflected(p))
	})
	return len(wanted) > 0 && d.traitsOf(wanted).recurring
}
