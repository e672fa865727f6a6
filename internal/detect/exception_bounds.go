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

// countedPacketShare is the share of an exception's packets whose sources count toward MaxSources,
// largest sources first. The remaining packets may be scans.
const mainShare = 0.9

// exceptionUsage buffers the recent traffic that one exception covers.
type usage struct {
	episode
	// suspendedFor is the remaining time, in seconds, for which the exception does not apply
	// because its traffic exceeded its limits.
	suspended float64
}

// exceededBy reports whether the covered traffic exceeds the exception's limit on the rate or on
// the number of sources by more than the sampling error.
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

// applyExceptions marks the customer's fresh samples as exempt if an exception covers them that is
// active and within its limits.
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

// checkExceptionBounds records the samples that an exception covered in this tick, and reports
// whether the exception applies. An exception that exceeds a limit is suspended until endAfter
// seconds have passed without rules on its targets, because rules may hide the flood and the flood
// may pause.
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

// exceededExceptions returns the IDs of the exceptions that overlap an attack's targets but do not
// apply to it. These are suspended exceptions, and exceptions without a vector that name their
// sources, since traffic from those sources is not part of the attack.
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

// exceptedServices returns matches for the current traffic to the targets that active, unsuspended
// exceptions cover. Rules must spare this traffic even before it is in the baseline.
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
