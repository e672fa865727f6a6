package detect

import (
	"cmp"
	"maps"

	"github.com/tidegate/tidegate/internal/line/congestion"
	"github.com/tidegate/tidegate/internal/traffic/signature"
)

// A few servers can fill a line at a rate that a transfer also reaches, so that no comparison with
// a capacity reveals them. This file measures how far new traffic has kept the reference traffic
// down for a long time. Package signature weighs that against the behavior of the senders.

// loadCanExplainDrop reports whether a drop in the reference traffic can be attributed to the
// customer's own line without a measurement. That requires a load that may fill the line, and the
// reference traffic of many users.
func (a *analysis) loadCanExplainDrop(line *congestion.Assessment, carriedLoad float64) bool {
	s := a.customer
	smallestLine := min(cmp.Or(s.capacityForCarriedLoad(carriedLoad), congestion.AssumedCapacity), congestion.AssumedCapacity)
	mayFillLine := s.anomaly.load.passing.WireBits() >= congestion.NearlyFull*smallestLine && !line.IsMeasuredAs(congestion.Clear)
	// A smaller load fills only a line that is smaller than assumed. Clean probes make that unlikely.
	mayFillSmallerLine := line.Surged && !line.Probes.Clean
	manyUsers := s.anomaly.reference.load.WireBits() >= congestion.MinStarvedLoad
	return manyUsers && (mayFillLine || mayFillSmallerLine) && !a.circuitMayExplainDrop()
}

// measureStarvation returns how far the reference traffic has been starved throughout the last
// starvationTime, and the share of its full-sized packets that is left. The argument line is the
// assessment of the line without that evidence.
func (a *analysis) measureStarvation(line *congestion.Assessment, carriedLoad float64) (level congestion.Starvation, remainingShare float64) {
	s := a.customer
	e := s.anomaly
	seconds := float64(starvationTime)
	if s.limitsStarvingTraffic() {
		// The senders have already proven hostile, and may have evaded their limit.
		seconds = mediumWindow
	}
	measured := line.IsMeasuredAs(congestion.Congested) && line.Lasting
	if !s.mayHaveStarvedFor(seconds) {
		return congestion.NotStarved, 0
	}
	// A transfer also causes a queue and some loss. To be more than a coincidence, a deep drop needs
	// heavy loss, or many users and a load that explains it.
	mayStall := line.MayStallConnections()
	explained := mayStall || a.loadCanExplainDrop(line, carriedLoad)
	if !measured && !explained {
		return congestion.NotStarved, 0
	}

	// The baseline's mean includes downloads that ended long ago, so traffic is often far below it.
	// Only the senders of the last seconds before the anomaly can be starved.
	ref := e.reference
	ref.responsive = ref.latest

	recent := a.window(max(seconds/2, ref.maxSpan))
	silent := a.finishedSenders(&ref, recent, measured, carriedLoad)
	isOpen := openConnectionFilter(recent, silent, mayStall)
	large := ref.largeSenders()
	trendOf := func(selected func(*sample) bool) trend {
		return a.trendInWindow(ref.responsive, seconds, func(x *sample) bool {
			return x.isResponsive() && isOpen(x) && selected(x)
		})
	}
	all := trendOf(func(*sample) bool { return true })
	data := trendOf(func(x *sample) bool { return x.Length >= signature.FullDatagram })
	if !data.measured {
		data = all
	}
	// Long connections back off furthest. Short ones keep arriving, and repeat their packets.
	long := trendOf(func(x *sample) bool { return large[x.Src] && !silent[x.Src] })
	stalled := a.hasOverloadStalledSenders(line, carriedLoad, silent)

	// Congestion slows every service, whereas the end of a live stream leaves the others untouched.
	largest := ref.largestService()
	others := trendOf(func(x *sample) bool { return x.service() != largest })
	general := mayStall || others.remainingShare < generalDropShare
	// Choked also gets real transfers limited, so the drop itself must concern many users. Large
	// downloads of one service do not count, because fair sharing can slow them by any factor.
	users := trendOf(func(x *sample) bool { return !large[x.Src] || x.service() != largest })
	manyAffected := mayStall || affectsManyUsers(all, users)

	switch {
	case !a.largeNewLoadContinues(all):
		return congestion.NotStarved, 0
	case explained && general && manyAffected && all.isSeverelyStarved():
		level = congestion.Choked
	case general && data.isSeverelyStarved(), data.fallen && long.isSeverelyStarved(), stalled:
		level = congestion.Starved
	case measured && (data.fallen || long.fallen):
		level = congestion.Slowed
	}
	return level, data.remainingShare
}

// finishedSenders returns the large senders of ref whose transfers have ended, and were therefore not
// starved. The argument measured is true if congestion has been measured.
func (a *analysis) finishedSenders(ref *referenceTraffic, recent sampleWindow, measured bool, carriedLoad float64) map[[16]byte]bool {
	silent := ref.silentLargeSenders(recent)
	if !measured && a.loadFitsLine(carriedLoad) {
		// Nothing else suggests congestion, so other traffic from a server must not make its finished
		// download count as starved.
		maps.Copy(silent, ref.finishedDownloadSenders(recent))
	}
	return silent
}

// loadFitsLine reports whether the load leaves room on a line of the stated or assumed capacity.
func (a *analysis) loadFitsLine(carriedLoad float64) bool {
	s := a.customer
	capacity := cmp.Or(s.capacityForCarriedLoad(carriedLoad), congestion.AssumedCapacity)
	return s.anomaly.load.passing.WireBits() < congestion.NearlyFull*capacity
}

// finishedDownloadSenders returns the reference's large senders that had long flows, none of which
// continues its download in the window. A starved download keeps its flow and the size of its
// segments, whereas a web page from the same server has another flow or shorter packets.
func (ref *referenceTraffic) finishedDownloadSenders(w sampleWindow) map[[16]byte]bool {
	type totals struct{ packets, octets int }
	large := ref.largeSenders()
	flows := map[flowID]totals{}
	for _, x := range ref.responsive.Samples {
		if large[x.Src] {
			sum := flows[x.flow()]
			flows[x.flow()] = totals{sum.packets + int(x.Count), sum.octets + int(x.Count)*int(x.Length)}
		}
	}
	finished := map[[16]byte]bool{}
	for flow, sum := range flows {
		if sum.packets >= minDownloadSamples {
			finished[flow.source] = true
		}
	}
	for _, x := range w.Samples {
		// A record of several packets shows only their mean length.
		if sum, known := flows[x.flow()]; known && (x.Count > 1 || int(x.Length) >= sum.octets/max(sum.packets, 1)) {
			delete(finished, x.Src)
		}
	}
	return finished
}

// largeNewLoadContinues reports whether the new traffic exceeds the reference traffic and has not
// subsided, given the trend of all reference traffic.
func (a *analysis) largeNewLoadContinues(all trend) bool {
	referenceLoad := a.customer.anomaly.reference.load.WireBits()
	latestLoad := rateOfWindow(a.window(shortWindow)).WireBits()
	newLoad := all.load - all.remainingShare*referenceLoad
	return latestLoad > steadyLoadShare*all.load && newLoad > referenceLoad
}

// affectsManyUsers reports whether the traffic of many users has fallen, given the trends of all
// reference traffic and of its part without large downloads. Without finished downloads and the new
// traffic's own service, little may be left to compare in either.
func affectsManyUsers(all, users trend) bool {
	manyUsers := min(all.comparedLoad, users.comparedLoad) >= congestion.MinStarvedLoad
	return manyUsers && users.remainingShare < congestion.FallenShare
}

// hasOverloadStalledSenders reports whether the reference's full-sized packets are starved if its
// silent senders count as stalled rather than finished. On an unmeasured line, they count as stalled
// only if traffic without congestion control clearly exceeds the stated capacity by itself.
func (a *analysis) hasOverloadStalledSenders(line *congestion.Assessment, carriedLoad float64, silent map[[16]byte]bool) bool {
	s := a.customer
	// Samples may include packets that rules drop, so the load is only known without rules.
	if len(silent) == 0 || s.isFiltered() || s.port.disprovesOverload(s.Capacity) {
		return false
	}
	recent := a.window(starvationTime)
	var unresponsive float64
	for i := range recent.Samples {
		if x := &recent.Samples[i]; !x.isResponsive() {
			unresponsive += x.volume().WireBits() / recent.Seconds
		}
	}
	// The passing load is corrected for flow records that arrive late.
	load := min(unresponsive, s.anomaly.load.passing.WireBits())
	if !line.LoadMayStallConnections(load, s.capacityForCarriedLoad(carriedLoad)) {
		return false
	}
	isOpen := openConnectionFilter(recent, silent, true)
	data := a.trendInWindow(s.anomaly.reference.latest, starvationTime, func(x *sample) bool {
		return x.mayBeTransfer() && isOpen(x)
	})
	return data.isSeverelyStarved() && data.comparedLoad >= congestion.MinStarvedLoad
}

// mayHaveStarvedFor reports whether the customer's load exceeds a current reference, and its rules
// have been unchanged for the given number of seconds.
func (s *customerState) mayHaveStarvedFor(seconds float64) bool {
	e := s.anomaly
	return s.secondsSinceRulesSettled() >= seconds && e.hasCurrentReference() && e.load.passing.WireBits() > e.reference.load.WireBits()
}

// openConnectionFilter returns a filter that accepts the samples of connections that may still be
// open, given the recent samples and the senders that have fallen silent. A starved connection still
// sends retransmissions, whereas a finished download sends nothing. The argument mayStall is true if
// heavy loss may have made the retransmissions too rare to be sampled.
func openConnectionFilter(recent sampleWindow, silent map[[16]byte]bool, mayStall bool) func(*sample) bool {
	inUse := servicesIn(recent)
	return func(x *sample) bool {
		if silent[x.Src] {
			return mayStall
		}
		// A user port often belongs to a single connection, and its sender goes on with another.
		return x.service().port < firstUserPort || inUse[x.service()]
	}
}

func (t trend) isSeverelyStarved() bool { return t.fallen && t.remainingShare < congestion.ChokedShare }

// servicesIn returns the services that have a sample in the window.
func servicesIn(w sampleWindow) map[serviceID]bool {
	services := map[serviceID]bool{}
	for i := range w.Samples {
		services[w.Samples[i].service()] = true
	}
	return services
}

// largestService returns the service that has the most of the reference's responsive packets.
func (ref *referenceTraffic) largestService() (largest serviceID) {
	packets := map[serviceID]float32{}
	for _, s := range ref.responsive.Samples {
		packets[s.service()] += s.Weight
		if packets[s.service()] > packets[largest] {
			largest = s.service()
		}
	}
	return largest
}

// limitsStarvingTraffic reports whether one of the customer's attacks has a rate limit because it
// starved the reference traffic.
func (s *customerState) limitsStarvingTraffic() bool {
	for _, attack := range s.attacks {
		if p := attack.signals[limitSignal]; p != nil && p.Result.Starves {
			return true
		}
	}
	return false
}

func rateOfWindow(w sampleWindow) (r signature.Rate) {
	for i := range w.Samples {
		r = r.Plus(w.Samples[i].volume().Times(1 / w.Seconds))
	}
	return r
}
