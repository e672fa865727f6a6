package detect

import (
	"cmp"
	"slices"
	"time"

	"github.com/tidegate/tidegate/internal/congestion"
)

// WantsProbes returns the customers whose links should be probed closely, the most urgent first. It is safe for concurrent use.
// The caller must not modify the result.
func (d *Detector) WantsProbes() []string {
	d.inbox.mu.Lock()
	defer d.inbox.mu.Unlock()
	return d.inbox.wanted
}

// SetProbes takes the latest probes by customer. They count for the next tick only. It is safe for concurrent use.
func (d *Detector) SetProbes(probes map[string]congestion.Probes) {
	d.inbox.mu.Lock()
	defer d.inbox.mu.Unlock()
	d.inbox.probes = probes
}

// exchangeProbes hands the waiting probes to the sites that have an episode, and asks for more.
func (d *Detector) exchangeProbes(active []*site) {
	var wanted []string
	byUrgency := func(a, b *site) int {
		return cmp.Or(cmp.Compare(len(b.attacks), len(a.attacks)), cmp.Compare(b.urgency(), a.urgency()))
	}
	for _, s := range slices.SortedFunc(slices.Values(active), byUrgency) {
		if s.ID != Infrastructure {
			wanted = append(wanted, s.ID)
		}
	}
	d.inbox.mu.Lock()
	defer d.inbox.mu.Unlock()
	for _, s := range active {
		s.episode.probes = d.inbox.probes[s.ID]
	}
	d.inbox.probes = nil
	d.inbox.wanted = wanted
}

// probesCall reports whether the probes show trouble that is new, or that a rate limit should have ended.
func (s *site) probesCall() bool {
	troubled := s.episode.probes.Troubled
	isNew := troubled < eagerTime*time.Second
	persistsUnderLimit := s.limited() && troubled < endAfter*time.Second
	return troubled > 0 && (isNew || persistsUnderLimit)
}

// signs evaluates the probes of the last seconds. Trouble that began long before the excess has another cause, such as a full
// outbound direction. Flow records show an excess up to their active timeout late.
func (e *episode) signs(seconds float64) congestion.ProbeStats {
	exportDelay := 0.0
	if len(e.batches) > 0 {
		for _, x := range e.batches[0].inbound {
			exportDelay = max(exportDelay, float64(x.span))
		}
	}
	if e.probes.Troubled.Seconds() > e.age+exportDelay+reportInterval {
		return congestion.ProbeStats{}
	}
	return e.probes.Last(time.Duration(seconds * float64(time.Second)))
}
