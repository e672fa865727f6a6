package detect

import (
	"math"
	"net/netip"
	"slices"

	"github.com/tidegate/tidegate/internal/detect/signature"
)

// Time constants, in seconds.
const (
	recentTime = 3
	// usualTime is also how long a surge must last to be learned while it goes on.
	usualTime    = 600
	baselineTime = 24 * 3600
	// pendingTime is the longest that samples stay in each pending pool, unless memory is short.
	pendingTime = 15
)

// zone is the unit of learning: a /24 or /48 of a customer, a smaller prefix, or a link.
type zone struct {
	prefix netip.Prefix
	owner  *allocation
	meters [classes]meter
	age    float64  // seconds that the meters have learned
	fresh  []sample // since the last tick
	// Samples pass through both pending pools, so that the start of an attack can still be kept out of the baseline.
	pending      [2]pool
	baseline     pool // its samples are appended to or replaced, and never modified, so that others can read them
	baselineRate signature.Rate
	baselineEnd  float64 // Detector.observed up to which the baseline reaches

	exporters exporterSet // that feed it
	inGap     bool        // no exporter delivers
	// lacksExporter says that some of them are silent. Services are learned from the others, but the usual rates stay as they were.
	lacksExporter bool

	attacked     bool    // nothing of its present traffic may be learned
	excited      float64 // seconds since its excess began
	calm         float64 // seconds since it was last seen
	doubtfulSeen bool    // the excess was reported as doubtful
}

// zoneSize is the approximate memory of a zone without samples, in bytes.
const zoneSize = 1024

// zoneOf returns the zone of an address in an allocation. Large IPv6 allocations have wider zones, up to /40.
func zoneOf(allocation netip.Prefix, a netip.Addr) netip.Prefix {
	bits := 24
	if a.Is6() {
		bits = min(max(allocation.Bits()+8, 40), 48)
	}
	return netip.PrefixFrom(a, max(bits, allocation.Bits())).Masked()
}

// meter is the trigger of one class: two exponential moving averages.
type meter struct {
	recent, usual signature.Rate
	variance      float64 // of recent.Packets, from sampling
}

func (m *meter) add(o *meter) {
	m.recent = m.recent.Plus(o.recent)
	m.usual = m.usual.Plus(o.usual)
	m.variance += o.variance
}

// excess returns the rate above the usual one, if that is beyond ordinary fluctuation and three standard errors.
func (m *meter) excess() signature.Rate {
	if m.recent.Packets <= 1.5*m.usual.Packets+3*math.Sqrt(m.variance)+1 {
		return signature.Rate{}
	}
	return m.growth()
}

// growth returns the rate above the usual one, however uncertain.
func (m *meter) growth() signature.Rate {
	if m.recent.Packets <= m.usual.Packets {
		return signature.Rate{}
	}
	return m.recent.Times(1 - m.usual.Packets/m.recent.Packets)
}

func excessOf(meters *[classes]meter) (total signature.Rate) {
	for i := range meters {
		total = total.Plus(meters[i].excess())
	}
	return total
}

// excite notes that the zone has excess traffic.
func (z *zone) excite() {
	z.excited = max(z.excited, math.SmallestNonzeroFloat64)
	z.calm = 0
}

// learning reports whether the present traffic may become the usual one. A surge does once it has ended or lasted.
func (z *zone) learning() bool {
	noRecentSurge := z.excited == 0 || z.excited > usualTime
	return !z.attacked && !z.inGap && noRecentSurge
}

// measure adds the fresh samples to the meters. Traffic that a rule matches counts toward its attack instead.
func (z *zone) measure(elapsed float64) {
	fast := elapsed / (elapsed + recentTime)
	slow := 0.0
	if z.learning() && !z.lacksExporter {
		z.age += elapsed
		slow = elapsed / min(z.age, usualTime+elapsed)
	}
	for i := range z.meters {
		m := &z.meters[i]
		m.recent = m.recent.Times(1 - fast)
		m.usual = m.usual.Times(1 - slow)
		m.variance *= (1 - fast) * (1 - fast)
		if m.recent.Packets < 1e-6 { // subnormal numbers are slow
			m.recent = signature.Rate{}
			m.variance = 0
		}
	}
	for i := range z.fresh {
		s := &z.fresh[i]
		if s.passive {
			continue
		}
		r := s.volume().Times(fast / elapsed)
		if _, part := z.owner.covering(s, z.owner.link); part != nil {
			part.count(s, r)
			s.dropped = true
			continue
		}
		m := &z.meters[s.class]
		m.recent = m.recent.Plus(r)
		m.usual = m.usual.Plus(s.volume().Times(slow / elapsed))
		m.variance += r.Packets * r.Packets / float64(s.Count)
	}
}

// learn moves the fresh samples toward the baseline.
func (d *Detector) learn(w *worker, z *zone, elapsed float64) {
	if z.excited > 0 {
		z.excited += elapsed
		z.calm += elapsed
	}
	if z.calm > reportInterval {
		if z.doubtfulSeen && z.excited <= usualTime { // it has not lasted, so it may have been a probe
			z.pending = [2]pool{}
		}
		z.excited = 0
		z.calm = 0
		z.doubtfulSeen = false
	}
	if z.attacked {
		z.pending = [2]pool{}
		if z.baseline.Seconds == 0 { // the meters have seen nothing but the attack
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
	young.Samples = append(young.Samples, w.thin(z.fresh, d.perZone/4)...)
	young.Seconds += elapsed
	if len(young.Samples) > d.perZone/2 {
		young.Samples = w.thin(young.Samples, d.perZone/4)
	}
	if young.Seconds < d.pendingFor(w, z) || !z.learning() {
		return
	}
	old := z.pending[1]
	z.baselineEnd = d.observed - young.Seconds
	d.mergeIntoBaseline(w, z, old)
	z.pending[1] = *young
	*young = pool{Samples: emptied(old.Samples)}
}

// withoutDropped removes what a filter discards, which is no service. It copies no sample if there is none.
func withoutDropped(samples []sample) []sample {
	for i := range samples {
		if samples[i].dropped {
			return slices.DeleteFunc(samples, func(s sample) bool { return s.dropped })
		}
	}
	return samples
}

// mergeIntoBaseline adds a period to a zone's baseline. Rewriting a baseline costs as much as all its samples, so a rewrite leaves
// room for many periods, in samples and in time.
func (d *Detector) mergeIntoBaseline(w *worker, z *zone, old pool) {
	const (
		// roomShare is the part of a baseline that a rewrite leaves free.
		roomShare = 8
		// A period enters a full baseline with a multiple of the samples that would survive there, and enough to show a new service.
		oversampling, leastShare = 2, 32
	)
	room := d.perZone / roomShare
	seconds := z.baseline.Seconds + old.Seconds
	if full := len(z.baseline.Samples) >= d.perZone-2*room; full {
		surviving := int(float64(d.perZone) * old.Seconds / seconds)
		old.Samples = w.thin(old.Samples, max(oversampling*surviving, d.perZone/leastShare, minPerZone))
	}
	if seconds <= baselineTime+usualTime && len(z.baseline.Samples)+len(old.Samples) <= d.perZone {
		z.extendBaseline(old, d.perZone)
		return
	}
	w.merged = append(append(w.merged[:0], z.baseline.Samples...), old.Samples...)
	all := w.merged
	if seconds > baselineTime {
		for i := range all {
			all[i].Weight *= float32(baselineTime / seconds)
		}
		all = slices.DeleteFunc(all, func(s sample) bool { return s.Weight < s.Rate/1000 }) // about a week old
		seconds = baselineTime
	}
	all = w.thin(all, d.perZone-room)
	kept := make([]sample, 0, len(all)+min(len(all)/2, room))
	z.setBaseline(pool{append(kept, all...), seconds})
}

// pendingFor returns how many seconds of samples a zone gathers before they move on.
func (d *Detector) pendingFor(w *worker, z *zone) float64 {
	// When memory is short, all baselines are rewritten each time. The old and new copies of all must not exist at once.
	if d.perZone < maxPerZone && 2*len(z.baseline.Samples) >= d.perZone && !d.tooShort(z.baseline) {
		return pendingTime * (1 + w.random.Float64()/2)
	}
	return min(d.settings.Learn.Seconds()/6, pendingTime)
}

// emptied returns a buffer for reuse, unless it has the size of a past surge.
func emptied(samples []sample) []sample {
	const slack = 6 // append doubles, and the number of samples varies
	if cap(samples) > slack*len(samples)+4 {
		return nil
	}
	return samples[:0]
}

// extendBaseline appends a period to a baseline that has room for it within its limit.
func (z *zone) extendBaseline(more pool, limit int) {
	b := &z.baseline
	if n := len(b.Samples) + len(more.Samples); n > cap(b.Samples) {
		b.Samples = append(make([]sample, 0, min(n+n/2, limit)), b.Samples...)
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

func (z *zone) setBaseline(p pool) {
	z.baseline = p
	z.baselineRate = signature.Rate{}
	for i := range p.Samples {
		z.baselineRate = z.baselineRate.Plus(p.Samples[i].volume().Times(1 / p.Seconds))
	}
}
