package signature

import (
	"slices"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/policy/attack"
)

// A signature spares the services in the baseline. This file concerns the services that begin while
// its discard is in place.

// IsWide reports whether the signature could match the connections of any new service, because its
// traffic is not unwanted, and it is restricted neither to certain sources nor to a few ports or
// lengths. It is the opposite of candidateMatch.isNarrow for a finished match.
func (s *Signature) IsWide() bool {
	narrows := func(t flowspec.ComponentType) bool {
		var values uint64
		for _, r := range s.Match.Takes(t) {
			values += r.Hi - r.Lo + 1
		}
		_, restricted := s.Match.Component(t)
		return restricted && values <= flowspec.MaxSafeValues
	}
	fields := []flowspec.ComponentType{flowspec.SourcePort, flowspec.DestinationPort, flowspec.PacketLength, flowspec.ICMPType, flowspec.ICMPCode}
	return !s.Unwanted && !hasSourcePrefix(s.Match) && !slices.ContainsFunc(fields, narrows)
}

// HasLegitimateFlows reports whether the samples prove recurring flows that may be legitimate. The
// flows of reflectors recur too, so packets that could be their responses count only if they come
// from a few sources.
func HasLegitimateFlows(w Window) bool {
	d := &derivation{Input: Input{Baseline: Window{Seconds: w.Seconds}, Current: w}, current: w.annotatedSamples()}
	if len(d.current) == 0 {
		return false
	}
	d.prepareSamples()
	mayBeReflected := func(p *annotatedSample) bool {
		return p.isAmplified() || p.isDNSResponse() || p.isLargePing() || p.handshakeFlags() != 0
	}
	manyMayReflect := countSources(filterSamples(d.current, mayBeReflected)) > manyReflectors
	wanted := filterSamples(d.current, func(p *annotatedSample) bool {
		oversizeNTP := p.isAmplified() && p.vector() == attack.VectorNTPAmplification
		neverWanted := oversizeNTP || p.isInvalidTCP()
		// Without ports, all datagrams of a source look like one flow.
		return !neverWanted && !p.isLaterFragment() && !(manyMayReflect && mayBeReflected(p))
	})
	return len(wanted) > 0 && d.traitsOf(wanted).recurring
}
