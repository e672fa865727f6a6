package detect

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/tidegate/tidegate/internal/congestion"
	"github.com/tidegate/tidegate/internal/detect/signature"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

const (
	// transitPoll is how often the loads of the transit circuits are fetched, if there are any.
	transitPoll = 2 * time.Second
	// transitFreshness is for how many seconds a load counts while the cluster does not answer.
	transitFreshness = 30
	// transitShare is the part of a circuit that rate limits may fill. With their tolerance it stays below the 90 % at which it
	// counts as full, and at which a blackhole would follow.
	transitShare = 0.85
	// assumedTransitUse is the most of a circuit that the usual traffic is taken to need if it was never measured with room.
	assumedTransitUse = 0.5
)

// transit is the circuit to an upstream. Flow samples do not say which traffic crosses it, so its load is measured by the cluster.
// Rates are bits per second on the wire.
type transit struct {
	name           string
	capacity, load float64
	full           bool
	age            float64 // of the measurement, in seconds
	calm           float64 // moving average of the load while it had no victims and was not full; 0 if there was no such time

	usual   float64            // calm, or an estimate in its place
	victims map[string]float64 // their excess, by customer; they stay while they have rules, which may be what relieves the circuit
}

// SetTransits replaces the measured loads of the transit circuits. Run calls it by itself.
func (d *Detector) SetTransits(loads []*pb.TransitLoad) {
	known := d.transits
	d.transits = nil
	for _, l := range loads {
		t := &transit{name: l.GetUpstream()}
		if i := slices.IndexFunc(known, func(old *transit) bool { return old.name == t.name }); i >= 0 {
			t = known[i]
			known = slices.Delete(known, i, i+1)
		}
		t.capacity = l.GetCapacityBitsPerSecond()
		t.load = l.GetBitsPerSecond()
		t.full = l.GetFull()
		t.age = 0
		d.transits = append(d.transits, t)
	}
	for _, t := range known {
		if len(t.victims) > 0 { // a new leader may not have measured the circuit yet
			d.transits = append(d.transits, t)
		}
	}
}

// savedTransit is what survives a restart. Behind a provider's filter the circuit has room, so its victims could not be found again.
type savedTransit struct {
	Name           string
	Capacity, Calm float64
	Victims        map[string]float64
}

func (d *Detector) savedTransits() (saved []savedTransit) {
	for _, t := range d.transits {
		saved = append(saved, savedTransit{t.name, t.capacity, t.calm, maps.Clone(t.victims)})
	}
	return saved
}

func (d *Detector) restoreTransits(saved []savedTransit) {
	for _, t := range saved {
		d.transits = append(d.transits, &transit{name: t.Name, capacity: t.Capacity, calm: t.Calm, victims: t.Victims})
	}
}

// pollTransits fetches the loads. The poll of the inventory logs it if the cluster does not answer.
func pollTransits(ctx context.Context, cluster Cluster, out chan<- []*pb.TransitLoad) {
	wait := transitPoll
	for ctx.Err() == nil {
		call, cancel := context.WithTimeout(ctx, callTimeout)
		loads, err := cluster.Transits(call)
		cancel()
		if err == nil {
			wait = transitPoll
			if len(loads) == 0 {
				wait = pollInterval
			}
			select {
			case out <- loads:
			case <-ctx.Done():
			}
		}
		select {
		case <-time.After(wait):
		case <-ctx.Done():
		}
	}
}

// triggerTransits finds the victims on each full circuit, and opens their episodes.
func (d *Detector) triggerTransits(elapsed float64) {
	for _, t := range d.transits {
		t.age += elapsed
		if t.age > transitFreshness {
			t.full = false
			t.load = 0
		}
		switch {
		case t.full || len(t.victims) > 0:
			d.attribute(t)
		case t.calm == 0:
			t.calm = t.load
		case t.load > 0:
			t.calm += (t.load - t.calm) * elapsed / (elapsed + usualTime)
		}
	}
}

func (d *Detector) attribute(t *transit) {
	excess := make([]float64, len(d.sites))
	usual := 0.0
	for i, s := range d.sites {
		excess[i] = s.growth().Plus(s.matched()).Wire()
		usual += s.load().usual.Wire()
	}
	shards := float64(max(d.shard.Count, 1)) // each sees only its own customers
	t.usual = min(usual*shards, assumedTransitUse*t.capacity)
	rise := 0.0
	if t.calm > 0 {
		t.usual = t.calm
		rise = (t.load - t.calm) / shards
	}
	before := t.victims
	t.victims = map[string]float64{}
	for i, fills := range signature.TransitVictims(t.capacity, rise, excess) {
		s := d.sites[i]
		_, known := before[s.ID]
		fills = fills && t.full
		if fills || (known && slices.ContainsFunc(s.attacks, (*incident).acts)) {
			t.victims[s.ID] = min(excess[i], t.capacity)
		}
		if fills && s.growth().Reaches(s.threshold.Times(memberShare)) {
			d.exciteAll(s)
			d.openEpisode(s)
			s.episode.trigger(s.growth())
		}
		if fills && !known && s.episode != nil {
			s.episode.search = congestion.Search{} // the circuit explains the loss that was blamed on the line
			for _, a := range s.attacks {
				a.revise("the transit circuit from " + t.name + " is full")
			}
		}
	}
}

// growth returns the site's traffic above the usual one that no rule matches. Each class counts by itself, so that the fall of TCP
// does not hide a flood.
func (s *site) growth() (total signature.Rate) {
	var all [classes]meter
	for _, z := range s.zones {
		for c := range classes {
			all[c].add(&z.meters[c])
		}
	}
	return excessOf(&all)
}

// matched returns the traffic that the site's rules match. It has crossed the transit before they act.
func (s *site) matched() (total signature.Rate) {
	for _, a := range s.attacks {
		for _, p := range a.parts {
			if p != nil {
				total = total.Plus(p.matched)
			}
		}
	}
	return total
}

// anyTransitFull reports whether a circuit is full, which explains a fall of any customer's usual traffic.
func (d *Detector) anyTransitFull() bool {
	return slices.ContainsFunc(d.transits, func(t *transit) bool { return t.full })
}

// transitLines returns the circuits on which the site is a victim, as bottlenecks for targets with this baseline. Own is the
// site's line, with the excess toward its other targets.
func (a *analysis) transitLines(baseline pool, own signature.Bottleneck) []signature.Bottleneck {
	var lines []signature.Bottleneck
	for _, t := range a.transits {
		if _, victim := t.victims[a.site.ID]; !victim {
			continue
		}
		var targetsUsual signature.Rate
		for i := range baseline.Samples {
			targetsUsual = targetsUsual.Plus(baseline.Samples[i].volume().Times(1 / baseline.Seconds))
		}
		rivals := own.RivalsOffered
		for _, s := range a.sites {
			if s != a.site {
				rivals += t.victims[s.ID]
			}
		}
		// If the targets usually get more than the circuit carries, the rest comes by other paths.
		otherPaths := max(targetsUsual.Wire()-t.usual, 0)
		neighbours := signature.FromWire(max(t.usual-targetsUsual.Wire(), 0))
		lines = append(lines, signature.Bottleneck{
			Transit:       t.name,
			Full:          t.full,
			Capacity:      signature.Rate{Bits: transitShare*t.capacity + otherPaths},
			Usual:         neighbours.Plus(targetsUsual),
			Neighbours:    neighbours,
			Elsewhere:     neighbours.Plus(signature.Rate{Bits: rivals}),
			RivalsOffered: rivals,
			RivalsPassed:  rivals,
		})
	}
	return lines
}
