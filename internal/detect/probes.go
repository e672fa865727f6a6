package detect

import (
	"cmp"
	"slices"
	"time"

	"github.com/tidegate/tidegate/internal/line/congestion"
)

// WantsProbes returns the IDs of the customers whose links should be probed frequently, most urgent
// first. The caller must not modify the result. It is safe for concurrent use.
func (d *Detector) WantsProbes() []string {
	d.inbox.mu.Lock()
	defer d.inbox.mu.Unlock()
	return d.inbox.customersToProbe
}

// SetProbes stores the latest probe results, by customer ID. They are used only in the next tick.
// It is safe for concurrent use.
func (d *Detector) SetProbes(probes map[string]congestion.Probes) {
	d.inbox.mu.Lock()
	defer d.inbox.mu.Unlock()
	d.inbox.probes = probes
}

// exchangeProbes passes the queued probe results to the customers that have an anomaly or are still
// learning, and updates the list that WantsProbes returns.
func (d *Detector) exchangeProbes(active []*customerState) {
	var toProbe []string
	byUrgency := func(a, b *customerState) int {
		return cmp.Or(cmp.Compare(len(b.attacks), len(a.attacks)), cmp.Compare(b.urgency(), a.urgency()))
	}
	for _, s := range slices.SortedFunc(slices.Values(active), byUrgency) {
		if !isPseudoCustomer(s.ID) {
			toProbe = append(toProbe, s.ID)
		}
	}
	var learning []*customerState
	for _, s := range d.customerStates {
		s.floodedByProbes = false
		if !isPseudoCustomer(s.ID) && d.needsEarlyProbes(s) {
			learning = append(learning, s)
		}
	}
	d.inbox.mu.Lock()
	defer d.inbox.mu.Unlock()
	for _, s := range learning {
		s.floodedByProbes = probesShowFlood(d.inbox.probes[s.ID])
		if s.anomaly == nil {
			toProbe = append(toProbe, s.ID)
		}
	}
	for _, s := range active {
		s.anomaly.probes = d.inbox.probes[s.ID]
	}
	d.inbox.probes = nil
	d.inbox.customersToProbe = toProbe
}

// probesNeedAnalysis reports whether the probes show loss or delay that has just begun, or that
// persists although a rate limit should have stopped it.
func (s *customerState) probesNeedAnalysis() bool {
	troubled := s.anomaly.probes.Troubled
	isNew := troubled < frequentAnalysisTime*time.Second
	persistsUnderLimit := s.hasRateLimit() && troubled < troubledLimitTime*time.Second
	return troubled > 0 && (isNew || persistsUnderLimit)
}

// probeStats returns the statistics of the probes in the given number of latest seconds. It returns
// the zero value if loss or delay began long before the anomaly, because the cause is then
// something else, such as a full outbound direction. It allows for flow records that show the
// excess up to an active timeout late.
func (e *anomaly) probeStats(seconds float64) congestion.ProbeStats {
	exportDelay := 0.0
	if len(e.batches) > 0 {
		for _, x := range e.batches[0].inbound {
			exportDelay = max(exportDelay, float64(x.span))
		}
	}
	// Without earlier traffic, the flood itself may be older than the anomaly.
	olderFlood := e.reference.load.Bits == 0 && probesShowFlood(e.probes)
	if e.probes.Troubled.Seconds() > e.age+exportDelay+maxTroubleLead && !olderFlood {
		return congestion.ProbeStats{}
	}
	return e.probes.RecentStats(time.Duration(seconds * float64(time.Second)))
}
