package detect

import (
	"maps"
	"math/rand/v2"
	"net/netip"
	"slices"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/detect/signature"
	"github.com/tidegate/tidegate/policy/space"
)

// mainShare is the part of an exception's packets whose sources are counted. The rest may be scans.
const mainShare = 0.9

// usage is the recent traffic under one exception.
type usage struct {
	episode
	suspended float64 // seconds for which the exception does not apply, since its traffic was beyond its bounds
}

// exceededBy reports whether some covered traffic is surely more, or comes from more sources, than the operator has declared.
func (x *Exception) exceededBy(covered pool) bool {
	var rate, variance signature.Rate
	bySource := map[[16]byte]float64{}
	for i := range covered.Samples {
		s := &covered.Samples[i]
		one := s.volume().Times(1 / covered.Seconds)
		expanded := s.expand()
		rate = rate.Plus(one)
		variance = variance.Plus(expanded.Variance(one))
		bySource[s.Src] += one.Packets
	}
	sources := 0.0
	left := mainShare * rate.Packets
	for _, packets := range slices.Backward(slices.Sorted(maps.Values(bySource))) {
		if left > 0 {
			sources++
		}
		left -= packets
	}
	exceeds := func(value, variance, bound float64) bool {
		return bound > 0 && signature.LowerBound(value, variance) > bound
	}
	tooFast := exceeds(rate.Bits, variance.Bits, x.MaxRate.Bits) || exceeds(rate.Packets, variance.Packets, x.MaxRate.Packets)
	return tooFast || exceeds(sources, sources, float64(x.MaxSources))
}

// applyExceptions makes the fresh samples passive that an exception covers within its time and its bounds.
func (d *Detector) applyExceptions(s *site, elapsed float64) {
	for i := range s.Exceptions {
		x := &s.Exceptions[i]
		if !x.inForce(d.now) {
			continue
		}
		var covered []*sample
		var copies []sample
		for _, z := range s.zones {
			for j := range z.fresh {
				if x.covers(&z.fresh[j]) {
					covered = append(covered, &z.fresh[j])
					copies = append(copies, z.fresh[j])
				}
			}
		}
		if !s.withinBounds(x, copies, elapsed) {
			continue
		}
		for _, one := range covered {
			one.passive = true
		}
	}
}

// withinBounds takes the covered samples of a tick. Beyond a bound the exception is suspended until the attack on its targets is over,
// since rules may hide the flood, and the flood may pause.
func (s *site) withinBounds(x *Exception, covered []sample, elapsed float64) bool {
	if s.usages == nil {
		s.usages = map[string]*usage{}
	}
	if s.usages[x.ID] == nil {
		s.usages[x.ID] = &usage{episode: episode{thinner: thinner{random: rand.New(rand.NewPCG(0, 0))}}}
	}
	u := s.usages[x.ID]
	u.record(covered, nil, windowSamples/reportInterval, elapsed)
	attacked := slices.ContainsFunc(s.attacks, func(a *incident) bool { return a.acts() && x.touches(a) })
	if x.exceededBy(u.current(reportInterval)) {
		u.suspended = endAfter
	} else if !attacked {
		u.suspended -= elapsed
	}
	return u.suspended <= 0
}

func (x *Exception) touches(a *incident) bool { return len(space.Intersect(x.Targets, a.targets)) > 0 }

// exceeded returns the exceptions on an attack's targets that do not hold for it: suspended ones, and those for named sources, whose
// traffic is never part of an attack.
func (s *site) exceeded(a *incident) (ids []string) {
	anySource := func(m flowspec.Match) bool {
		_, named := m.Component(flowspec.SourcePrefix)
		return !named
	}
	for i := range s.Exceptions {
		x := &s.Exceptions[i]
		u := s.usages[x.ID]
		planned := x.Vector == "" && !slices.ContainsFunc(x.Matches, anySource)
		doesNotApply := u != nil && (u.suspended > 0 || planned)
		if doesNotApply && x.touches(a) {
			ids = append(ids, x.ID)
		}
	}
	return ids
}

// exceptedServices describes the present traffic under the exceptions that apply. Rules must spare it even before it is learned.
func (a *analysis) exceptedServices(targets []netip.Prefix) (out []flowspec.Match) {
	for i := range a.site.Exceptions {
		x := &a.site.Exceptions[i]
		if u := a.site.usages[x.ID]; u != nil && u.suspended <= 0 && x.inForce(a.now) {
			covered := u.current(reportInterval)
			out = append(out, signature.Describe(covered.window(targets))...)
		}
	}
	return out
}
