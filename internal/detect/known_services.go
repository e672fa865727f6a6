package detect

import (
	"github.com/tidegate/tidegate/internal/traffic/signature"
)

// The calls and acknowledgements of a large customer vary by more than the threshold all day. While
// its line has room, such variation gets neither a rule nor a report, and so needs no derivation.

// knownServices holds the rates of a customer's reference traffic.
type knownServices struct {
	rates map[classedService]signature.Rate // well-sampled services
	other [classCount]signature.Rate        // all remaining traffic
}

// classedService identifies the packets of one traffic class within a service.
type classedService struct {
	serviceID
	class trafficClass
}

// serviceGroups groups samples by service and class, and keeps the groups in the order of their first
// samples, so that sums over them are repeatable.
type serviceGroups struct {
	index  map[classedService]int
	groups []serviceGroup
}

type serviceGroup struct {
	classedService
	rate    signature.Rate
	samples int
}

func (g *serviceGroups) add(x *sample, seconds float64) {
	key := classedService{x.service(), x.class}
	i, seen := g.index[key]
	if !seen {
		i = len(g.groups)
		g.index[key] = i
		g.groups = append(g.groups, serviceGroup{classedService: key})
	}
	g.groups[i].rate = g.groups[i].rate.Plus(x.volume().Times(1 / seconds))
	g.groups[i].samples++
}

// mayVary reports whether moderate growth of the packets is harmless on a line with room. That
// excludes packets that open flows, because they may overload a firewall or be amplified.
func (s classedService) mayVary() bool {
	const dns, ntp = 53, 123
	return s.class >= classTCP && s.port != dns && s.port != ntp
}

// newKnownServices returns the services in a window of all the customer's traffic. It returns nil if
// the samples are too few to show their rates.
func newKnownServices(all sampleWindow) *knownServices {
	if len(all.Samples) < minReferenceSamples {
		return nil
	}
	before := serviceGroups{index: map[classedService]int{}}
	for i := range all.Samples {
		before.add(&all.Samples[i], all.Seconds)
	}
	known := &knownServices{rates: map[classedService]signature.Rate{}}
	for _, g := range before.groups {
		if g.samples >= minExpectedSamples && g.mayVary() {
			known.rates[g.classedService] = g.rate
		} else {
			known.other[g.class] = known.other[g.class].Plus(g.rate)
		}
	}
	return known
}

// unexplainedGrowth returns the rate by which samples of the given period exceed the reference
// traffic. A known service counts only if it has grown so far that it must contain new traffic.
func (k *knownServices) unexplainedGrowth(samples []*sample, seconds float64) (growth signature.Rate) {
	now := serviceGroups{index: map[classedService]int{}}
	for _, x := range samples {
		now.add(x, seconds)
	}
	above := func(now, before signature.Rate) signature.Rate {
		return signature.Rate{Bits: max(now.Bits-before.Bits, 0), Packets: max(now.Packets-before.Packets, 0)}
	}
	var other [classCount]signature.Rate
	for _, g := range now.groups {
		before, known := k.rates[g.classedService]
		if !known {
			other[g.class] = other[g.class].Plus(g.rate)
		} else if g.rate.Reaches(before.Times(grownServiceFactor)) {
			growth = growth.Plus(above(g.rate, before))
		}
	}
	for c := range other {
		growth = growth.Plus(above(other[c], k.other[c]))
	}
	return growth
}
