package detect

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/traffic/signature"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// transit is the state of the circuit to an upstream provider. Flow samples do not show which
// traffic crosses it, so the cluster measures its load. Rates are in bits per second on the wire.
type transit struct {
	// The campaign has members and signatures only while the circuit is full.
	campaign
	name           string
	capacity, load float64
	full           bool
	fullFor        float64 // seconds for which the circuit has been full
	// drainsFor is the number of seconds for which the longest analysis window still includes a time
	// at which the circuit was full.
	drainsFor float64
	age       float64 // seconds since the last measurement
	// calmLoad is a moving average of the load while the circuit was not full and had no victims.
	// It is 0 if there has been no such time.
	calmLoad float64

	// usual is the normal load. It equals calmLoad, or is an estimate if calmLoad is 0.
	usual float64
	// victims holds the excess rate of each victim, by customer ID. A customer remains a victim
	// while it has rules, because those may be what relieves the circuit.
	victims map[string]float64
}

// SetTransits replaces the measured loads of the transit circuits. Run calls it automatically.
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
		if len(t.victims) > 0 {
			// A circuit with victims is kept, because a new leader may not have measured it yet.
			d.transits = append(d.transits, t)
		}
	}
}

// savedTransit is the form of a transit in the state file. The victims are saved because they could
// not be found again while a provider's filter keeps the circuit from filling.
type savedTransit struct {
	Name           string
	Capacity, Calm float64
	Victims        map[string]float64
}

func (d *Detector) savedTransits() (saved []savedTransit) {
	for _, t := range d.transits {
		saved = append(saved, savedTransit{t.name, t.capacity, t.calmLoad, maps.Clone(t.victims)})
	}
	return saved
}

func (d *Detector) restoreTransits(saved []savedTransit) {
	for _, t := range saved {
		d.transits = append(d.transits, &transit{name: t.Name, capacity: t.Capacity, calmLoad: t.Calm, victims: t.Victims})
	}
}

// pollTransits periodically fetches the loads of the transit circuits and sends them to out, until
// ctx is done. It does not log errors, because pollInventory already logs when the cluster does not
// respond.
func pollTransits(ctx context.Context, cluster Cluster, out chan<- []*pb.TransitLoad) {
	wait := transitPollInterval
	for ctx.Err() == nil {
		call, cancel := context.WithTimeout(ctx, callTimeout)
		loads, err := cluster.Transits(call)
		cancel()
		if err == nil {
			wait = transitPollInterval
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

// openTransitAnomalies finds the victims on each full transit circuit, and opens anomalies for them. For
// circuits that are not full and have no victims, it updates the average load.
func (d *Detector) openTransitAnomalies(elapsed float64) {
	for _, t := range d.transits {
		t.age += elapsed
		if t.age > maxTransitAge {
			t.full = false
			t.load = 0
		}
		t.fullFor += elapsed
		t.members = nil
		t.drainsFor = max(t.drainsFor-elapsed, 0)
		if t.full {
			t.drainsFor = longWindow
		} else {
			t.fullFor = 0
			t.signatures = nil
		}
		switch {
		case t.full || len(t.victims) > 0:
			d.findTransitVictims(t)
		case t.calmLoad == 0:
			t.calmLoad = t.load
		case t.load > 0:
			t.calmLoad += (t.load - t.calmLoad) * elapsed / (elapsed + usualTime)
		}
	}
}

// findTransitVictims recomputes the customers whose excess traffic fills the circuit t, and opens
// anomalies for them. It requests a revision of the attacks on new victims.
func (d *Detector) findTransitVictims(t *transit) {
	excess := make([]float64, len(d.customerStates))
	usual := 0.0
	for i, s := range d.customerStates {
		excess[i] = s.excessRate().Plus(s.matchedRate()).WireBits()
		usual += s.load().usual.WireBits()
	}
	// Each shard sees only its own customers, so totals are scaled by the number of shards.
	shards := float64(max(d.shard.Count, 1))
	t.usual = min(usual*shards, assumedTransitUse*t.capacity)
	rise := 0.0
	if t.calmLoad > 0 {
		t.usual = t.calmLoad
		rise = (t.load - t.calmLoad) / shards
	}
	before := t.victims
	t.victims = map[string]float64{}
	for i, fills := range signature.TransitVictims(t.capacity, rise, excess) {
		s := d.customerStates[i]
		_, known := before[s.ID]
		fills = fills && t.full
		if fills || (known && slices.ContainsFunc(s.attacks, (*attackState).hasRules)) {
			t.victims[s.ID] = min(excess[i], t.capacity)
		}
		if fills && s.excessRate().Reaches(s.threshold.Times(campaignMemberShare)) {
			d.markExcessInAllZones(s)
			d.openAnomaly(s)
			s.anomaly.recordExcess(s.excessRate())
			t.members = append(t.members, s)
		}
		if fills && !known && s.anomaly != nil {
			// The full circuit explains the loss that was blamed on the line.
			s.anomaly.dropCapacityEstimate()
			for _, a := range s.attacks {
				a.requestRevision("the transit circuit from " + t.name + " is full")
			}
		}
	}
}

// deriveTransitSignatures updates the signatures that the victims on a full transit circuit share.
// The circuit thins a carpet bombing so much that each victim alone would need half a minute of
// samples to prove that the sources are spoofed.
func (d *Detector) deriveTransitSignatures(t *transit) {
	before := t.signatures
	d.deriveFromPooledSamples(&t.campaign, func(in *signature.Input, own customerLoad) {
		others := signature.RateFromWireBits(max(t.usual-own.usual.WireBits(), 0))
		in.Customers = len(t.members)
		in.Line = signature.Bottleneck{
			Transit: t.name, Full: true, Capacity: signature.Rate{Bits: maxTransitShare * t.capacity},
			Usual: others.Plus(own.usual), Neighbours: others, Elsewhere: others,
		}
	})
	if slices.EqualFunc(before, t.signatures, flowspec.Match.Equal) {
		return
	}
	// A victim may have been given a rate limit for want of samples.
	for _, s := range d.customerStates {
		_, victim := t.victims[s.ID]
		for _, a := range s.attacks {
			a.needsAnalysis = a.needsAnalysis || victim
		}
	}
}

// excessRate returns the customer's excess traffic that no rule matches. Each traffic class is
// measured separately, so that a drop in TCP traffic does not hide a flood.
func (s *customerState) excessRate() (total signature.Rate) {
	var all [classCount]meter
	for _, z := range s.zones {
		for c := range classCount {
			all[c].add(&z.meters[c])
		}
	}
	return totalExcess(&all)
}

// matchedRate returns the moving average of the traffic that the customer's rules match. That
// traffic has already crossed the transit circuit when the rules act on it.
func (s *customerState) matchedRate() (total signature.Rate) {
	for _, a := range s.attacks {
		for _, p := range a.signals {
			if p != nil {
				total = total.Plus(p.matched)
			}
		}
	}
	return total
}

// anyTransitFull reports whether any transit circuit is full, which can explain a drop in any
// customer's baseline traffic.
func (n *networkState) anyTransitFull() bool {
	return slices.ContainsFunc(n.transits, func(t *transit) bool { return t.full })
}

// secondsWithoutTransitLoss returns for how many of the latest seconds, up to longWindow, no transit
// circuit has been full.
func (n *networkState) secondsWithoutTransitLoss() float64 {
	seconds := float64(longWindow)
	for _, t := range n.transits {
		seconds = min(seconds, longWindow-t.drainsFor)
	}
	return seconds
}

// transitFilledWithin reports whether a transit circuit is full that has filled up within the given
// number of seconds.
func (n *networkState) transitFilledWithin(seconds float64) bool {
	return slices.ContainsFunc(n.transits, func(t *transit) bool { return t.full && t.fullFor <= seconds })
}

// fillsTransit reports whether the customer is a victim on a transit circuit that is full.
func (n *networkState) fillsTransit(s *customerState) bool {
	return slices.ContainsFunc(n.transits, func(t *transit) bool {
		_, victim := t.victims[s.ID]
		return victim && t.full
	})
}

// transitBottlenecks returns a bottleneck for each transit circuit on which the customer is a
// victim. The argument baseline is the targets' baseline. The argument own describes the customer's
// line, and supplies the excess toward the customer's other victims.
func (a *analysis) transitBottlenecks(baseline sampleWindow, own signature.Bottleneck) []signature.Bottleneck {
	var lines []signature.Bottleneck
	for _, t := range a.network.transits {
		if _, victim := t.victims[a.customer.ID]; !victim {
			continue
		}
		var targetsUsual signature.Rate
		for i := range baseline.Samples {
			targetsUsual = targetsUsual.Plus(baseline.Samples[i].volume().Times(1 / baseline.Seconds))
		}
		rivals := own.RivalsOffered
		for _, s := range a.network.customerStates {
			if s != a.customer {
				rivals += t.victims[s.ID]
			}
		}
		// If the targets normally receive more than the circuit carries, the difference arrives
		// over other paths.
		otherPaths := max(targetsUsual.WireBits()-t.usual, 0)
		neighbours := signature.RateFromWireBits(max(t.usual-targetsUsual.WireBits(), 0))
		lines = append(lines, signature.Bottleneck{
			Transit:       t.name,
			Full:          t.full,
			Capacity:      signature.Rate{Bits: maxTransitShare*t.capacity + otherPaths},
			Usual:         neighbours.Plus(targetsUsual),
			Neighbours:    neighbours,
			Elsewhere:     neighbours.Plus(signature.Rate{Bits: rivals}),
			RivalsOffered: rivals,
			RivalsPassed:  rivals,
		})
	}
	return lines
}
