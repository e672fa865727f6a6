package detect

import (
	"math"
	"net/netip"
	"slices"

	"github.com/tidegate/tidegate/internal/traffic/signature"
)

// zone is the unit of learning, with its own meters and baseline. It is a /24 or /48 of a customer
// (see zonePrefix), a smaller prefix, or a link.
type zone struct {
	prefix netip.Prefix
	owner  *allocation
	meters [classCount]meter
	age    float64  // seconds of traffic that the usual rates have averaged
	fresh  []sample // samples since the last tick
	// pending holds two windows through which samples pass before they enter the baseline, so that
	// the start of an attack can still be kept out of it.
	pending [2]sampleWindow
	// baseline holds the learned samples. Its slice is appended to or replaced, but existing
	// samples are never modified, so other goroutines can read them.
	baseline     sampleWindow
	baselineRate signature.Rate
	// baselineEnd is the value of Detector.observedSeconds up to which the baseline reaches.
	baselineEnd float64

	exporters exporterSet // exporters that send the zone's flows
	inGap     bool        // true if no exporter delivers flows
	// lacksExporter is true if some of the zone's exporters have a gap. Services are still learned
	// from the other exporters, but the usual rates are not updated.
	lacksExporter bool

	// underAttack is true if none of the zone's current traffic may be learned.
	underAttack bool
	// excessFor is the number of seconds since the zone's excess traffic began, or 0 if there is
	// none.
	excessFor float64
	calmFor   float64 // seconds since excess was last seen
	// doubtfulSeen is true if the excess traffic was reported as doubtful.
	doubtfulSeen bool
}

// zoneSize is the approximate memory use of a zone without its samples, in bytes.
const zoneSize = 1024

// zonePrefix returns the prefix of the zone that contains address a in an allocation. That is a /24
// or /48, or the allocation itself if it is smaller. Large IPv6 allocations have wider zones, up to
// /40.
func zonePrefix(allocation netip.Prefix, a netip.Addr) netip.Prefix {
	bits := zoneIPv4
	if a.Is6() {
		bits = min(max(allocation.Bits()+zoneSplitBits, widestZoneIPv6), zoneIPv6)
	}
	return netip.PrefixFrom(a, max(bits, allocation.Bits())).Masked()
}

// meter measures the rate of one traffic class with two exponential moving averages: a fast one
// (recent) and a slow one (usual).
type meter struct {
	recent, usual signature.Rate
	variance      float64 // sampling variance of recent.Packets
}

func (m *meter) add(o *meter) {
	m.recent = m.recent.Plus(o.recent)
	m.usual = m.usual.Plus(o.usual)
	m.variance += o.variance
}

// significantExcess returns the rate above the usual one if the recent packet rate exceeds
// excessFactor times the usual one by more than excessErrors standard errors. Otherwise it returns
// zero.
func (m *meter) significantExcess() signature.Rate {
	if m.recent.Packets <= excessFactor*m.usual.Packets+excessErrors*math.Sqrt(m.variance)+minExcessPackets {
		return signature.Rate{}
	}
	return m.growth()
}

// growth returns the rate above the usual one, whether or not it is statistically significant.
func (m *meter) growth() signature.Rate {
	if m.recent.Packets <= m.usual.Packets {
		return signature.Rate{}
	}
	return m.recent.Times(1 - m.usual.Packets/m.recent.Packets)
}

// totalExcess returns the sum of the significant excess rates of all traffic classes.
func totalExcess(meters *[classCount]meter) (total signature.Rate) {
	for i := range meters {
		total = total.Plus(meters[i].significantExcess())
	}
	return total
}

// markExcess records that the zone has excess traffic now.
func (z *zone) markExcess() {
	z.excessFor = max(z.excessFor, math.SmallestNonzeroFloat64)
	z.calmFor = 0
}

// canLearn reports whether the zone's current traffic may be learned as normal. A surge is learned
// only after it has ended or has lasted for lastingSurgeTime.
func (z *zone) canLearn() bool {
	noRecentSurge := z.excessFor == 0 || z.excessFor > lastingSurgeTime
	return !z.underAttack && !z.inGap && noRecentSurge
}

// updateMeters adds the zone's fresh samples to its meters, except exempt ones. A sample that a
// rule matches counts toward that rule's signal instead, and is marked as dropped.
func (z *zone) updateMeters(elapsed float64) {
	fast := elapsed / (elapsed + recentTime)
	slow := 0.0
	if z.canLearn() && !z.lacksExporter {
		z.age += elapsed
		slow = elapsed / min(z.age, usualTime+elapsed)
	}
	for i := range z.meters {
		m := &z.meters[i]
		m.recent = m.recent.Times(1 - fast)
		m.usual = m.usual.Times(1 - slow)
		m.variance *= (1 - fast) * (1 - fast)
		if m.recent.Packets < negligiblePackets {
			m.recent = signature.Rate{}
			m.variance = 0
		}
	}
	for i := range z.fresh {
		s := &z.fresh[i]
		if s.exempt {
			continue
		}
		r := s.volume().Times(fast / elapsed)
		if attack, part := z.owner.matchingAttack(s, z.owner.link); part != nil {
			part.countSample(s, r)
			s.dropped = true
			if !attack.early {
				continue
			}
		}
		z.owner.countHeldSample(s)
		m := &z.meters[s.class]
		m.recent = m.recent.Plus(r)
		m.usual = m.usual.Plus(s.volume().Times(slow / elapsed))
		m.variance += r.Packets * r.Packets / float64(s.Count)
	}
}

// learn adds the zone's fresh samples to its pending windows, and moves the older window into the
// baseline when it is due. While the zone is under attack, it discards the pending samples instead.
func (d *Detector) learn(w *worker, z *zone, elapsed float64) {
	if z.excessFor > 0 {
		z.excessFor += elapsed
		z.calmFor += elapsed
	}
	if z.calmFor > excessEndAfter {
		if z.doubtfulSeen && z.excessFor <= lastingSurgeTime {
			// Doubtful traffic that did not last may have been an attacker's test, so it is not
			// learned.
			z.pending = [2]sampleWindow{}
		}
		z.excessFor = 0
		z.calmFor = 0
		z.doubtfulSeen = false
	}
	if z.underAttack {
		z.pending = [2]sampleWindow{}
		if z.baseline.Seconds == 0 { // Without a baseline, the meters have seen only the attack.
			z.age = 0
			for i := range z.meters {
				z.meters[i].usual = signature.Rate{}
			}
		}
		return
	}
	if z.inGap {
		return
	}
	z.fresh = withoutDropped(z.fresh)
	young := &z.pending[0]
	young.Samples = append(young.Samples, w.downsample(z.fresh, d.samplesPerZone/pendingSizeDivisor)...)
	young.Seconds += elapsed
	if len(young.Samples) > d.samplesPerZone/pendingLimitDivisor {
		young.Samples = w.downsample(young.Samples, d.samplesPerZone/pendingSizeDivisor)
	}
	if young.Seconds < d.pendingDuration(w, z) || !z.canLearn() {
		return
	}
	old := z.pending[1]
	z.baselineEnd = d.observedSeconds - young.Seconds
	d.mergeIntoBaseline(w, z, old)
	z.pending[1] = *young
	*young = sampleWindow{Samples: reuseBuffer(old.Samples)}
}

// withoutDropped removes the dropped samples in place, so that they are not learned as a service.
// It copies nothing if there are none.
func withoutDropped(samples []sample) []sample {
	for i := range samples {
		if samples[i].dropped {
			return slices.DeleteFunc(samples, func(s sample) bool { return s.dropped })
		}
	}
	return samples
}

// mergeIntoBaseline adds the older pending window, old, to a zone's baseline. Rewriting a baseline
// takes time in proportion to all its samples, so each rewrite leaves enough spare samples and
// seconds to append many more windows.
func (d *Detector) mergeIntoBaseline(w *worker, z *zone, old sampleWindow) {
	room := d.samplesPerZone / roomDivisor
	seconds := z.baseline.Seconds + old.Seconds
	if full := len(z.baseline.Samples) >= d.samplesPerZone-fullBaselineRooms*room; full {
		surviving := int(float64(d.samplesPerZone) * old.Seconds / seconds)
		old.Samples = w.downsample(old.Samples, max(oversampling*surviving, d.samplesPerZone/leastWindowDivisor, minPerZone))
	}
	if seconds <= baselineTime+baselineSlack && len(z.baseline.Samples)+len(old.Samples) <= d.samplesPerZone {
		z.extendBaseline(old, d.samplesPerZone)
		return
	}
	w.merged = append(append(w.merged[:0], z.baseline.Samples...), old.Samples...)
	all := w.merged
	if seconds > baselineTime {
		for i := range all {
			all[i].Weight *= float32(baselineTime / seconds)
		}
		all = slices.DeleteFunc(all, func(s sample) bool { return s.Weight < s.Rate/fadedWeightDivisor })
		seconds = baselineTime
	}
	all = w.downsample(all, d.samplesPerZone-room)
	kept := make([]sample, 0, len(all)+min(len(all)/spareCapacityDivisor, room))
	z.setBaseline(sampleWindow{append(kept, all...), seconds})
}

// pendingDuration returns the number of seconds for which a zone collects samples in a pending
// window before they move on.
func (d *Detector) pendingDuration(w *worker, z *zone) float64 {
	// When memory is short, each merge rewrites the baseline. The duration is then randomized, so
	// that the old and new copies of all baselines do not exist at once.
	if d.samplesPerZone < maxPerZone && largeBaselineDivisor*len(z.baseline.Samples) >= d.samplesPerZone && !d.isBaselineTooShort(z.baseline) {
		return pendingTime * (1 + w.random.Float64()/pendingJitterDivisor)
	}
	return min(d.settings.Learn.Seconds()/pendingTimeDivisor, pendingTime)
}

// reuseBuffer returns samples with length 0, for reuse. It returns nil if the capacity is far above
// the current length, so that the memory of a past surge is released.
func reuseBuffer(samples []sample) []sample {
	if cap(samples) > bufferSlackFactor*len(samples)+bufferSlack {
		return nil
	}
	return samples[:0]
}

// extendBaseline appends the samples of a window to the zone's baseline, and updates baselineRate.
// The combined number of samples must not exceed limit.
func (z *zone) extendBaseline(more sampleWindow, limit int) {
	b := &z.baseline
	if n := len(b.Samples) + len(more.Samples); n > cap(b.Samples) {
		b.Samples = append(make([]sample, 0, min(n+n/spareCapacityDivisor, limit)), b.Samples...)
	}
	b.Samples = append(b.Samples, more.Samples...)
	volume := z.baselineRate.Times(b.Seconds)
	for i := range more.Samples {
		volume = volume.Plus(more.Samples[i].volume())
	}
	b.Seconds += more.Seconds
	if b.Seconds > 0 {
		z.baselineRate = volume.Times(1 / b.Seconds)
	}
}

// setBaseline replaces the zone's baseline and recomputes baselineRate.
func (z *zone) setBaseline(p sampleWindow) {
	z.baseline = p
	z.baselineRate = signature.Rate{}
	for i := range p.Samples {
		z.baselineRate = z.baselineRate.Plus(p.Samples[i].volume().Times(1 / p.Seconds))
	}
}
