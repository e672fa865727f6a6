package signature

import (
	"math"
	"math/bits"
)

// packetRates holds the current and the baseline rate of some traffic, in packets per second, and
// the sampling variance of the current rate.
type packetRates struct{ now, before, variance float64 }

// grew reports whether the current rate is significantly above a multiple of the baseline rate.
func (r *packetRates) grew(factor float64) bool {
	return r.now > factor*r.before+growthStandardErrors*math.Sqrt(r.variance)
}

// serviceRates holds the rates of one service, as a whole and by packet size class.
type serviceRates struct {
	whole  packetRates
	bySize []packetRates
}

// ofSize returns the rates of the size class that contains the length. The pointer is valid until
// the next call.
func (s *serviceRates) ofSize(length uint32) *packetRates {
	class := bits.Len32(length) + int(length/sizeClassWidth)
	if missing := class + 1 - len(s.bySize); missing > 0 {
		s.bySize = append(s.bySize, make([]packetRates, missing)...)
	}
	return &s.bySize[class]
}

// ratesByService holds the rates of all services. Consecutive samples mostly have the same service,
// so it remembers the last one.
type ratesByService struct {
	all         map[*service]*serviceRates
	lastService *service
	last        *serviceRates
}

func (r *ratesByService) of(s *service) *serviceRates {
	if r.last == nil || s != r.lastService {
		r.lastService = s
		r.last = r.all[s]
		if r.last == nil {
			r.last = &serviceRates{}
			r.all[s] = r.last
		}
	}
	return r.last
}

// computeExcess determines how much of each current sample's rate exceeds the baseline, and returns
// the samples that have any excess. It stores that rate in the field excess, and its share of the
// total excess in the field gain. It compares the current and the baseline traffic by service and
// packet size class. Growth counts as excess only if it exceeds ordinary fluctuation by
// growthStandardErrors.
func computeExcess(current, usual []*annotatedSample) []*annotatedSample {
	rates := ratesByService{all: map[*service]*serviceRates{}}
	for _, p := range usual {
		if !p.assumed {
			s := rates.of(p.service)
			s.whole.before += p.rate.Packets
			s.ofSize(p.Length).before += p.rate.Packets
		}
	}
	for _, p := range current {
		s := rates.of(p.service)
		for _, r := range [...]*packetRates{&s.whole, s.ofSize(p.Length)} {
			r.now += p.rate.Packets
			r.variance += p.rate.Packets * p.rate.Packets / float64(p.Count)
		}
	}
	var total Rate
	out := filterSamples(current, func(p *annotatedSample) bool {
		s := rates.of(p.service)
		sized := s.ofSize(p.Length)
		p.excess = Rate{}
		p.gain = 0
		sizeClassGrew := sized.grew(sizeClassGrowth) && s.whole.grew(1)
		serviceSurged := s.whole.grew(serviceSurgeGrowth) && sized.now > surgedSizeClassGrowth*sized.before
		if sizeClassGrew || serviceSurged {
			p.excess = p.rate.Times(1 - sized.before/sized.now)
			total = total.Plus(p.excess)
		}
		return p.excess.Packets > 0
	})
	for _, p := range out {
		p.gain = p.excess.shareOf(total)
	}
	return out
}
