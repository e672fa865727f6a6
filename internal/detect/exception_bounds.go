package detect

import (
	"maps"
	"math/rand/v2"
	"net/netip"
	"slices"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/traffic/signature"
	"github.com/tidegate/tidegate/policy/space"
)

// exceptionUsage buffers the recent traffic that one exception covers.
type exceptionUsage struct {
	anomaly
	// suspendedFor is the remaining time, in seconds, for which the exception does not apply
	// because its traffic exceeded its limits.
	suspendedFor float64
}

// exceededBy reports whether the covered traffic exceeds the exception's limit on the rate or on
// the number of sources by more than the sampling error.
func (x *Exception) exceededBy(covered sampleWindow) bool {
	var rate, variance signature.Rate
	bySource := map[[16]byte]float64{}
	for i := range covered.Samples {
		s := &covered.Samples[i]
		one := s.volume().Times(1 / covered.Seconds)
		expanded := s.toSignatureSample()
		rate = rate.Plus(one)
		variance = variance.Plus(expanded.Variance(one))
		bySource[s.Src] += one.Packets
	}
	sources := 0.0
	left := countedPacketShare * rate.Packets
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

// applyExceptions marks the customer's fresh samples as exempt if they are covered by an exception
// that is active and within its limits.
func (d *Detector) applyExceptions(s *customerState, elapsed float64) {
	for i := range s.Exceptions {
		x := &s.Exceptions[i]
		if !x.isActive(d.now) {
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
		if !s.checkExceptionBounds(x, copies, elapsed) {
			continue
		}
		for _, one := range covered {
			one.exempt = true
		}
	}
}

// checkExceptionBounds records the samples that an exception covered in this tick, and reports
// whether the exception applies. An exception that exceeds a limit is suspended until
// exceptionSuspension has passed without rules on its targets, because rules may hide the flood.
func (s *customerState) checkExceptionBounds(x *Exception, covered []sample, elapsed float64) bool {
	if s.exceptionUsages == nil {
		s.exceptionUsages = map[string]*exceptionUsage{}
	}
	if s.exceptionUsages[x.ID] == nil {
		s.exceptionUsages[x.ID] = &exceptionUsage{anomaly: anomaly{downsampler: downsampler{random: rand.New(rand.NewPCG(0, 0))}}}
	}
	u := s.exceptionUsages[x.ID]
	u.recordTick(covered, nil, windowSamples/exceptionWindow, elapsed)
	attacked := slices.ContainsFunc(s.attacks, func(a *attackState) bool { return a.hasRules() && x.overlapsAttack(a) })
	if x.exceededBy(u.inboundWindow(exceptionWindow)) {
		u.suspendedFor = exceptionSuspension
	} else if !attacked {
		u.suspendedFor -= elapsed
	}
	return u.suspendedFor <= 0
}

func (x *Exception) overlapsAttack(a *attackState) bool {
	return len(space.Intersect(x.Targets, a.targets)) > 0
}

// exceededExceptions returns the IDs of the exceptions that overlap an attack's targets but do not
// apply to it. Suspended exceptions do not apply. Neither do exceptions that have no vector and
// name their sources, since traffic from those sources is not part of the attack.
func (s *customerState) exceededExceptions(a *attackState) (ids []string) {
	anySource := func(m flowspec.Match) bool {
		_, named := m.Component(flowspec.SourcePrefix)
		return !named
	}
	for i := range s.Exceptions {
		x := &s.Exceptions[i]
		u := s.exceptionUsages[x.ID]
		planned := x.Vector == "" && !slices.ContainsFunc(x.Matches, anySource)
		doesNotApply := u != nil && (u.suspendedFor > 0 || planned)
		if doesNotApply && x.overlapsAttack(a) {
			ids = append(ids, x.ID)
		}
	}
	return ids
}

// exceptedServices returns matches for the current traffic to the targets that active, unsuspended
// exceptions cover. Rules must spare this traffic even before it is in the baseline.
func (a *analysis) exceptedServices(targets []netip.Prefix) (out []flowspec.Match) {
	for i := range a.customer.Exceptions {
		x := &a.customer.Exceptions[i]
		if u := a.customer.exceptionUsages[x.ID]; u != nil && u.suspendedFor <= 0 && x.isActive(a.network.now) {
			covered := u.inboundWindow(exceptionWindow)
			out = append(out, signature.DescribeServices(covered.sentTo(targets))...)
		}
	}
	return out
}
