package detect

import (
	"net/netip"
	"slices"
)

// priorBaselines holds, by zone, the baseline samples that an exception covered when it was added.
type priorBaselines map[netip.Prefix]sampleWindow

// syncExceptions compares the customer's exceptions with the previous ones, which are in the
// argument known. It records the prior baselines for new exceptions, and unlearns the traffic of
// exceptions that an operator has removed. Otherwise a flood that was declared legitimate by
// mistake would remain a service and get no rule. Traffic that was learned under an exception that
// has expired stays in the baseline.
func (d *Detector) syncExceptions(s *customerState, known []Exception) {
	for i := range known {
		x := &known[i]
		if hasException(s.Exceptions, x.ID) {
			continue
		}
		if x.Expires.Sub(d.now) > expirySkew {
			s.unlearn(x)
		}
		delete(s.priorBaselines, x.ID)
		delete(s.exceptionUsages, x.ID)
	}
	for i := range s.Exceptions {
		x := &s.Exceptions[i]
		if hasException(known, x.ID) {
			continue
		}
		if s.priorBaselines == nil {
			s.priorBaselines = map[string]priorBaselines{}
		}
		s.priorBaselines[x.ID] = d.capturePriorBaselines(s, x)
	}
}

func hasException(list []Exception, id string) bool {
	return slices.ContainsFunc(list, func(x Exception) bool { return x.ID == id })
}

// capturePriorBaselines returns the baseline samples that the exception x covers, by zone. It omits
// zones whose baseline is still too short, because unlearning there could remove a real service.
func (d *Detector) capturePriorBaselines(s *customerState, x *Exception) priorBaselines {
	prior := priorBaselines{}
	for _, z := range s.zones {
		if d.isBaselineTooShort(z.baseline) || !slices.ContainsFunc(x.Targets, z.prefix.Overlaps) {
			continue
		}
		covered := sampleWindow{Seconds: z.baseline.Seconds}
		for i := range z.baseline.Samples {
			if x.covers(&z.baseline.Samples[i]) {
				covered.Samples = append(covered.Samples, z.baseline.Samples[i])
			}
		}
		prior[z.prefix] = covered
	}
	return prior
}

// unlearn removes the traffic that the exception x covers from the baselines and the pending
// samples, and restores the samples that the baselines had before the exception.
func (s *customerState) unlearn(x *Exception) {
	covered := func(one sample) bool { return x.covers(&one) }
	for _, z := range s.zones {
		before, ok := s.priorBaselines[x.ID][z.prefix]
		if !ok {
			continue
		}
		for i := range z.pending {
			z.pending[i].Samples = slices.DeleteFunc(z.pending[i].Samples, covered)
		}
		baseline := sampleWindow{slices.DeleteFunc(slices.Clone(z.baseline.Samples), covered), z.baseline.Seconds}
		baseline.add(before)
		z.setBaseline(baseline)
	}
}
