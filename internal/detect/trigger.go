package detect

import (
	"hash/fnv"
	"slices"

	"github.com/tidegate/tidegate/internal/line/congestion"
	"github.com/tidegate/tidegate/internal/traffic/signature"
)

// triggerAnomalies opens anomalies for customers with excess traffic, and adds the tick's samples
// to all open anomalies. It returns the customers that have an anomaly.
func (d *Detector) triggerAnomalies(elapsed float64) (active []*customerState) {
	for _, s := range d.customerStates {
		d.openAnomalyIfNeeded(s)
	}
	d.triggerCampaigns(elapsed)
	d.openTransitAnomalies(elapsed)

	// The samples of one minute may use at most a quarter of the sample budget.
	perTick := min(max(d.maxSamples/anomalySamplesDivisor/typicalActiveTimeout/(d.anomalies+d.foreignAnomalies+1), leastPerTick), mostPerTick)
	d.foreignAnomalies = d.recordForeignSamples(perTick, elapsed)
	for _, s := range d.customerStates {
		outbound := s.outbound
		s.outbound = nil
		if s.anomaly == nil {
			continue
		}
		d.scratch = d.scratch[:0]
		for _, z := range s.zones {
			for _, x := range z.fresh {
				x.link = z.owner.link
				d.scratch = append(d.scratch, x)
			}
		}
		calm := !slices.ContainsFunc(s.zones, func(z *zone) bool { return !z.canLearn() || z.pending[1].Seconds == 0 })
		if e := s.anomaly; e.age == 0 || (calm && e.age-e.reference.takenAt > longWindow) {
			d.captureReference(s)
		}
		s.recordSurge(d.scratch, d.observedSeconds, elapsed)
		s.anomaly.recordTick(d.scratch, outbound, perTick, elapsed)
		active = append(active, s)
	}
	return active
}

// openAnomalyIfNeeded opens an anomaly if the customer has excess traffic in one zone, excess traffic
// spread over its zones, unwanted traffic, or a load above its capacity. The last two need no
// baseline, so they also trigger during learning and after a slow ramp-up.
func (d *Detector) openAnomalyIfNeeded(s *customerState) {
	early := s.threshold.Times(triggerShare)
	var all, learned [classCount]meter
	var excess signature.Rate
	triggered := false
	for _, z := range s.zones {
		ready := d.isLearned(z.owner)
		for c := range classCount {
			all[c].add(&z.meters[c])
			if ready {
				learned[c].add(&z.meters[c])
			}
		}
		if own := totalExcess(&z.meters); ready && own.Reaches(early) {
			z.markExcess()
			excess = excess.Plus(own)
			triggered = true
		}
	}
	s.recent = signature.Rate{}
	s.usual = signature.Rate{}
	for c := range classCount {
		s.recent = s.recent.Plus(all[c].recent)
		s.usual = s.usual.Plus(all[c].usual)
	}
	s.unwanted = all[classUnwanted]

	if spread := totalExcess(&learned); !triggered && spread.Reaches(early) {
		d.markExcessInAllZones(s)
		excess = spread
		triggered = true
	}
	if s.unwanted.recent.Reaches(early) && !triggered {
		excess = s.unwanted.recent
		triggered = true
	}
	load := s.recent
	for _, a := range s.attacks {
		load = load.Plus(a.passingRate())
	}
	// A rate limit fills the line on purpose and its attack is analyzed anyway, so unmatched
	// traffic must be a large part of the load.
	full := s.utilization(load) >= 1 && s.utilization(s.recent) >= minUnmatchedUtilization
	if full && !triggered {
		d.markExcessInAllZones(s)
		excess = s.recent
	}
	if triggered || full {
		d.openAnomaly(s)
		s.anomaly.recordExcess(excess)
		s.anomaly.meters = all
		s.anomaly.lineFull = full
	} else if d.isLearning(s) {
		d.openAnomalyWhileLearning(s, &all)
	}
}

func (d *Detector) markExcessInAllZones(s *customerState) {
	for _, z := range s.zones {
		if d.isLearned(z.owner) {
			z.markExcess()
		}
	}
}

// openAnomaly starts an anomaly for the customer, unless it already has one. Each anomaly has its
// own random generators, so that analyses can run in any order.
func (d *Detector) openAnomaly(s *customerState) {
	if s.anomaly != nil {
		return
	}
	name := fnv.New64a()
	name.Write([]byte(s.ID))
	seed := anomalySeed{start: d.seed + uint64(d.observedSeconds), customer: name.Sum64()}
	s.anomaly = &anomaly{
		downsampler: downsampler{random: seed.stream(sampleStream)},
		seed:        seed,
		attackIDs:   seed.stream(attackIDStream),
	}
}

// closeAnomaly ends the customer's anomaly. If no attack was reported, it records the highest
// sustained load as one that the line can carry.
func (d *Detector) closeAnomaly(s *customerState) {
	if !s.anomaly.reported {
		s.peak.Add(s.anomaly.sustainedLoad, d.now)
	}
	if s.anomaly.sustainedLoad > congestion.CrowdMargin*s.measuredCapacity.Bits {
		// A harmless load well above the measured capacity means that the line has been upgraded.
		s.measuredCapacity = congestion.Capacity{}
	}
	s.anomaly = nil
}
