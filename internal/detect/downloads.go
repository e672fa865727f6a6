package detect

import (
	"github.com/tidegate/tidegate/internal/flow"
	"github.com/tidegate/tidegate/internal/line/congestion"
	"github.com/tidegate/tidegate/internal/traffic/signature"
)

// excessIsOnlyDownloads reports whether the customer's excess traffic needs no derivation, because
// it would get neither a rule nor a report: it consists of a few bulk flows, is ordinary variation of
// known services, or was recently found harmless. That is true of most excess traffic, and deriving
// rules for it would take most of the detector's time.
func (a *analysis) excessIsOnlyDownloads() bool {
	s := a.customer
	load := s.anomaly.load
	proven := signature.LowerBound(load.passing.Bits, load.variance.Bits) / max(load.passing.Bits, 1)
	overfull := proven*s.utilization(load.passing) > congestion.CrowdMargin || a.isSharedCircuitFull()
	mayBeReported := overfull || a.assessment.CongestionObserved() || a.assessment.firewall.Failing
	mayBeUnwanted := s.unwanted.recent.Reaches(s.threshold.Times(campaignMemberShare)) || len(a.campaignSignatures) > 0
	if mayBeReported || mayBeUnwanted || len(s.attacks) > 0 {
		return false
	}
	bottleneck := s.lineBottleneck()
	bottleneck = bottleneck.WithAssumedCapacity()
	hasRoom := bottleneck.Utilization(load.passing) < congestion.NearlyFull && !a.assessment.Suspected
	others := withoutDownloads(a.current, hasRoom)
	var byClass [classCount]signature.Rate
	for _, x := range others {
		byClass[x.class] = byClass[x.class].Plus(x.volume().Times(1 / a.current.Seconds))
	}
	var rest signature.Rate
	for c, now := range byClass {
		m := meter{recent: now, usual: s.anomaly.meters[c].usual}
		rest = rest.Plus(m.growth())
	}
	early := s.threshold.Times(triggerShare)
	if !rest.Reaches(early) {
		return true
	}
	if !hasRoom || a.assessment.Surged {
		return false
	}
	known := s.anomaly.reference.services
	if known != nil && s.anomaly.hasCurrentReference() && !known.unexplainedGrowth(others, a.current.Seconds).Reaches(early) {
		return true
	}
	return s.anomaly.checkRecentSurvey(rest, early)
}

// checkRecentSurvey reports whether a recent survey has examined about as much excess (to within
// margin) and found nothing to report. If not, and the current analysis is a survey, it records the
// excess for later calls. This saves derivations for large customers, whose voice and video traffic
// varies by more than the threshold all day.
func (e *anomaly) checkRecentSurvey(excess, margin signature.Rate) bool {
	recent := e.age-e.surveyedExcessAt < surveyMemory && e.doubtful.last < e.surveyedExcessAt
	if recent && !excess.Reaches(e.surveyedExcess.Plus(margin)) {
		return true
	}
	if e.surveyedAt == e.age && e.secondsForSamples(enoughSamples, nil) < e.age {
		// With fewer than enoughSamples, the result may still change.
		e.surveyedExcess = excess
		e.surveyedExcessAt = e.age
	}
	return false
}

// withoutDownloads returns the samples in p, without the largest flows of full-sized packets. If the
// line has free capacity (hasRoom), it also omits full-sized TCP and QUIC packets from servers, and
// the acknowledgements of the largest uploads.
func withoutDownloads(p sampleWindow, hasRoom bool) (others []*sample) {
	type connection struct {
		source   [16]byte
		from, to uint16
	}
	type tally struct {
		packets float32
		sampled int
	}
	flows := map[connection]tally{}
	var all float32
	for i := range p.Samples {
		if s := &p.Samples[i]; s.Length >= signature.FullDatagram || (hasRoom && isEstablished(s.Protocol, s.TCPFlags)) {
			k := connection{s.Src, s.SrcPort, s.DstPort}
			flows[k] = tally{flows[k].packets + s.Weight, flows[k].sampled + int(s.Count)}
			all += s.Weight
		}
	}
	for i := range p.Samples {
		s := &p.Samples[i]
		own := flows[connection{s.Src, s.SrcPort, s.DstPort}]
		large := own.sampled >= minHostSamples && own.packets >= minHostShare*all
		mayBeDownload := hasRoom && s.Length >= signature.FullDatagram && s.SrcPort < s.DstPort
		served := mayBeDownload && flow.IsServicePort(s.SrcPort) && s.isResponsive()
		if !large && !served {
			others = append(others, s)
		}
	}
	return others
}
