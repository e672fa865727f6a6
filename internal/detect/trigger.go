package detect

import (
	"hash/fnv"
	"slices"

	"github.com/tidegate/tidegate/internal/congestion"
	"github.com/tidegate/tidegate/internal/detect/signature"
)

// triggerShare is the share of the threshold at which the meters open an anomaly. It is below 1
// because the meters lag. The analysis compares the samples with the full threshold.
const earlyShare = 0.5

// triggerAnomalies opens anomalies for customers with excess traffic, and adds the tick's samples
// to all open anomalies. It returns the customers that have an anomaly.
func (d *Detector) trigger(elapsed float64) (active []*site) {
	for _, s := range d.sites {
		d.triggerSite(s)
	}
	d.triggerCampaigns(elapsed)
	d.triggerTransits(elapsed)

	const (
		// Every anomaly gets this many samples, however many anomalies there are.
		leastPerTick = 8
		mostPerTick  = 600 // This limits the cost of one analysis.
	)
	// The samples of one minute may use at most a quarter of the sample budget.
	perTick := min(max(d.maxSamples/4/usualTimeout/(d.episodes+d.foreignEpisodes+1), leastPerTick), mostPerTick)
	d.foreignEpisodes = d.recordForeign(perTick, elapsed)
	for _, s := range d.sites {
		outbound := s.outbound
		s.outbound = nil
		if s.episode == nil {
			continue
		}
		d.scratch = d.scratch[:0]
		for _, z := range s.zones {
			for _, x := range z.fresh {
				x.link = z.owner.link
				d.scratch = append(d.scratch, x)
			}
		}
		calm := !slices.ContainsFunc(s.zones, func(z *zone) bool { return !z.learning() || z.pending[1].Seconds == 0 })
		if e := s.episode; e.age == 0 || (calm && e.age-e.reference.taken > longWindow) {
			d.takeReference(s)
		}
		s.noteSurge(d.scratch, d.observed, elapsed)
		s.episode.record(d.scratch, outbound, perTick, elapsed)
		active = append(active, s)
	}
	return active
}

// triggerCustomer opens an anomaly if the customer has excess traffic in one zone, excess traffic
// spread over its zones, unwanted traffic, or a load above its capacity. The last two need no
// baseline, so they also trigger during learning and after a slow ramp-up.
func (d *Detector) triggerSite(s *site) {
	early := s.threshold.Times(earlyShare)
	var all, learned [classes]meter
	var excess signature.Rate
	triggered := false
	for _, z := range s.zones {
		ready := d.ready(z.owner)
		for c := range classes {
			all[c].add(&z.meters[c])
			if ready {
				learned[c].add(&z.meters[c])
			}
		}
		if own := excessOf(&z.meters); ready && own.Reaches(early) {
			z.excite()
			excess = excess.Plus(own)
			triggered = true
		}
	}
	s.recent = signature.Rate{}
	s.usual = signature.Rate{}
	for c := range classes {
		s.recent = s.recent.Plus(all[c].recent)
		s.usual = s.usual.Plus(all[c].usual)
	}
	s.unwanted = all[classUnwanted]

	if spread := excessOf(&learned); !triggered && spread.Reaches(early) {
		d.exciteAll(s)
		excess = spread
		triggered = true
	}
	if s.unwanted.recent.Reaches(early) && !triggered {
		excess = s.unwanted.recent
		triggered = true
	}
	load := s.recent
	for _, a := range s.attacks {
		load = load.Plus(a.passing())
	}
	// A rate limit fills the line on purpose and its attack is analyzed anyway, so unmatched
	// traffic must be a large part of the load.
	full := s.utilization(load) >= 1 && s.utilization(s.recent) >= earlyShare
	if full && !triggered {
		d.exciteAll(s)
		excess = s.recent
	}
	if triggered || full {
		d.openEpisode(s)
		s.episode.trigger(excess)
		s.episode.meters = all
		s.episode.full = full
	}
}

func (d *Detector) exciteAll(s *site) {
	for _, z := range s.zones {
		if d.ready(z.owner) {
			z.excite()
		}
	}
}

// openAnomaly starts an anomaly for the customer, unless it already has one. Each anomaly has its
// own random generators, so that analyses can run in any order.
func (d *Detector) openEpisode(s *site) {
	if s.episode != nil {
		return
	}
	name := fnv.New64a()
	name.Write([]byte(s.ID))
	seed := episodeSeed{start: d.seed + uint64(d.observed), customer: name.Sum64()}
	s.episode = &episode{
		thinner:   thinner{random: seed.stream(sampleStream)},
		seed:      seed,
		attackIDs: seed.stream(attackIDStream),
	}
}

// closeAnomaly ends the customer's anomaly. If no attack was reported, it records the highest
// sustained load as one that the line can carry.
func (d *Detector) closeEpisode(s *site) {
	if !s.episode.reported {
		s.peak.Add(s.episode.sustained, d.now)
	}
	if s.episode.sustained > congestion.CrowdMargin*s.measured.Bits {
		// A harmless load well above the measured capacity means that the line has been upgraded.
		s.measured = congestion.Capacity{}
	}
	s.episode = nil
}
