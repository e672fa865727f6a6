package detect

import (
	"net/netip"
	"slices"
	"time"
)

// expirySkew is how far the cluster's clock may be ahead, so that an exception which has expired there does not look removed.
const expirySkew = time.Minute

// priorBaselines is what the baselines held of an exception's traffic when it began, by zone.
type priorBaselines map[netip.Prefix]pool

// followExceptions lets a site unlearn the traffic of the exceptions that an operator has removed. A flood that was called legitimate
// by mistake would otherwise stay a service, and get no rule. What an exception has taught by its expiry stays.
func (d *Detector) followExceptions(s *site, known []Exception) {
	for i := range known {
		x := &known[i]
		if hasException(s.Exceptions, x.ID) {
			continue
		}
		if x.Expires.Sub(d.now) > expirySkew {
			s.unlearn(x)
		}
		delete(s.prior, x.ID)
		delete(s.usages, x.ID)
	}
	for i := range s.Exceptions {
		x := &s.Exceptions[i]
		if hasException(known, x.ID) {
			continue
		}
		if s.prior == nil {
			s.prior = map[string]priorBaselines{}
		}
		s.prior[x.ID] = d.priorOf(s, x)
	}
}

func hasException(list []Exception, id string) bool {
	return slices.ContainsFunc(list, func(x Exception) bool { return x.ID == id })
}

// priorOf leaves out the zones that do not know their services yet: unlearning could cost them a real one.
func (d *Detector) priorOf(s *site, x *Exception) priorBaselines {
	prior := priorBaselines{}
	for _, z := range s.zones {
		if d.tooShort(z.baseline) || !slices.ContainsFunc(x.Targets, z.prefix.Overlaps) {
			continue
		}
		covered := pool{Seconds: z.baseline.Seconds}
		for i := range z.baseline.Samples {
			if x.covers(&z.baseline.Samples[i]) {
				covered.Samples = append(covered.Samples, z.baseline.Samples[i])
			}
		}
		prior[z.prefix] = covered
	}
	return prior
}

// unlearn puts what the baselines held before an exception in place of all that they have of its traffic.
func (s *site) unlearn(x *Exception) {
	covered := func(one sample) bool { return x.covers(&one) }
	for _, z := range s.zones {
		before, ok := s.prior[x.ID][z.prefix]
		if !ok {
			continue
		}
		for i := range z.pending {
			z.pending[i].Samples = slices.DeleteFunc(z.pending[i].Samples, covered)
		}
		baseline := pool{slices.DeleteFunc(slices.Clone(z.baseline.Samples), covered), z.baseline.Seconds}
		baseline.add(before)
		z.setBaseline(baseline)
	}
}
