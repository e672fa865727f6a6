package incident

import (
	"cmp"
	"slices"
	"time"

	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/inventory"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// A congested circuit pages once for all the incidents that it explains. This file decides which
// incidents those are, and makes sure that they page by themselves if the circuit does not.

const (
	// loadWait is how long a new incident waits for the load of the circuits. Together with one
	// tick, it delays a page by at most ten seconds.
	loadWait = 9 * time.Second
	// circuitAfterEffect is how long after it was last full a circuit still explains a loss of
	// traffic. Flow samples cover the last 20 seconds.
	circuitAfterEffect = 2 * Step
	// maxHoldWithoutPage is the longest time for which an incident that needs a person waits for a
	// circuit that is not going to page, such as one that fills only briefly but again and again.
	maxHoldWithoutPage = 2 * fullBeforePage
	// suspectedShare is the share of a circuit's capacity that attacks must reach together before
	// the circuit is suspected to be full. Ordinary traffic commonly takes up the other half.
	suspectedShare = 0.5
	// minPulseShare is the share of a circuit's capacity from which attacks may fill it in pulses. It is
	// low because detectors report mean rates.
	minPulseShare = 0.1
	// maxPagesBeforeLoad is the number of recent incidents that may page while a slow measurement is
	// outstanding, whatever their rates. With the circuit's own page, an event then has at most three.
	maxPagesBeforeLoad = 2

	noHold         = pb.PageHold_PAGE_HOLD_UNSPECIFIED
	holdForLoad    = pb.PageHold_PAGE_HOLD_AWAITS_LOAD
	holdForCircuit = pb.PageHold_PAGE_HOLD_CIRCUIT
)

// wasRecentlyFull reports whether a circuit is full, or was full within circuitAfterEffect.
func wasRecentlyFull(c *pb.CongestedCircuit, now time.Time) bool {
	return c.GetFull() || now.Sub(lastFullTime(c)) < circuitAfterEffect
}

// CircuitLosesTraffic reports whether a full transit circuit may have dropped traffic during the
// period of the latest flow samples.
func (store *Store) CircuitLosesTraffic(now time.Time) bool {
	return slices.ContainsFunc(store.CircuitIncidents(), func(in *pb.Incident) bool { return wasRecentlyFull(in.GetCircuit(), now) })
}

// SuspectsCircuit reports whether the flow samples should be checked for floods that fill the circuit
// to u, because an incident waits for the load, or because the current attacks are large.
func (store *Store) SuspectsCircuit(u *inventory.Upstream) bool {
	var bits float64
	var waits bool
	for _, in := range store.Snapshot() {
		if in.GetKind() == kindAttack && !IsDrill(in) && in.GetEnded() == nil && in.GetStatus() != Over {
			bits += in.GetPeakBitsPerSecond()
			waits = waits || in.GetPageHold() == holdForLoad
		}
	}
	return u.Capacity > 0 && (waits || bits >= minPulseShare*8*float64(u.Capacity))
}

// belongsToCircuitIncident reports whether an attack is part of the incident of a circuit: it helps to fill
// the circuit, or it has the vector of a flood that does, or it is harm without a known vector. A
// circuit that ordinary traffic fills explains no attack, because it may stay full for hours.
func belongsToCircuitIncident(circuit *pb.Incident, a *SignalRecord) bool {
	c := circuit.GetCircuit()
	flooded := c.GetFloodedAt() != nil && lastFullTime(c).Sub(c.GetFloodedAt().AsTime()) < circuitAfterEffect
	similar := a.Vector == "" || a.Vector == attack.VectorUnknown || slices.Contains(circuit.GetVectors(), string(a.Vector))
	return slices.Contains(a.Transits, circuit.GetUpstream()) || (flooded && similar)
}

// findRelatedCircuitIncident returns the incident of a circuit that is paging or was recently full, and that
// explains the given attack. It prefers one that is paging, and returns nil if there is none.
func (t *tickPass) findRelatedCircuitIncident(row *MergedAttack) (out *pb.Incident) {
	if row.Effect.Harms {
		return nil // A rule that matches legitimate traffic is a fault of its own.
	}
	for _, in := range t.store.CircuitIncidents() {
		switch c := in.GetCircuit(); {
		case !belongsToCircuitIncident(in, row.SignalRecord):
		case c.GetPagedAt() != nil:
			return in
		case wasRecentlyFull(c, t.now):
			out = in
		}
	}
	return out
}

// updatePageUnlessAwaitingLoad calls updatePage, but starts no page while the incident waits for the load of
// the circuits or is explained by one. A page that has already begun continues. The argument urgent
// is the attack that determines the incident's status v.
func (t *tickPass) updatePageUnlessAwaitingLoad(r *incidentRecord, a *incidentActivity, urgent *MergedAttack, v StatusWithReason) {
	in := r.overview
	paged := cmp.Or(r.inheritedPage, in.GetPagedFor())
	r.updatePage(append([]*MergedAttack{urgent}, a.attacks...), v, t.now)
	circuit := t.findRelatedCircuitIncident(urgent)
	if in.GetPagedFor() == noNeed || in.GetPageHold() == holdForLoad {
		r.needsPersonSince = time.Time{}
	} else {
		r.needsPersonSince = cmp.Or(r.needsPersonSince, t.now)
	}
	// A circuit that stays full is certain to page, but a slow measurement may take minutes. One
	// incident pages meanwhile, so that the staff know.
	mayWaitLonger := circuit.GetCircuit().GetFull() && t.pagedCount > 0
	waitedTooLong := !r.needsPersonSince.IsZero() && t.now.Sub(r.needsPersonSince) > longestHold(circuit.GetCircuit()) && !mayWaitLonger
	// A detector reports an attack for some time after the provider has begun to filter it.
	lingers := in.GetPageHold() == holdForCircuit && a.harm == nil && !urgent.Effect.Harms && urgent.hasStoppedWithoutPendingApproval()
	if circuit != nil {
		in.Upstream = circuit.GetUpstream()
	}
	if lingers || v.Status == Over {
		r.activeSince = t.now // If the traffic returns, it waits for the load again.
	}
	switch {
	case paged != noNeed:
		in.PageHold = noHold
	case circuit != nil && (circuit.GetCircuit().GetPagedAt() != nil || !waitedTooLong), lingers:
		in.PageHold = holdForCircuit
	case v.Status != Over && t.awaitsCircuitLoad(r):
		in.PageHold = holdForLoad
	default:
		in.PageHold = noHold
	}
	if in.GetPageHold() != noHold {
		in.PagedFor = noNeed
	}
	if paged == noNeed && in.GetPagedFor() != noNeed {
		t.pagedCount++
	}
}

// longestHold returns how long an incident waits for the page of a circuit. Pulses that have filled it
// for half of fullBeforePage get the whole fullWindow to reach the rest.
func longestHold(c *pb.CongestedCircuit) time.Duration {
	if total := timeFull(c); total >= fullBeforePage/2 && total < fullBeforePage {
		return fullWindow
	}
	return maxHoldWithoutPage
}

// hasStoppedWithoutPendingApproval reports whether the attack's traffic has stopped arriving, and
// no approval is due for it.
func (row *MergedAttack) hasStoppedWithoutPendingApproval() bool {
	return len(row.Reports) > 0 && row.hasStopped(row.Effect) && row.State != Awaiting && !row.ChangeAwaited
}

// awaitsCircuitLoad reports whether a new incident should wait, because a circuit is measured but has not
// been shown to have room since the incident became active.
//
// The wait ends after loadWait, unless neither a measurement nor the flow samples have shown the state
// of the circuit by then, because each of its victims would page. In that case one incident pages if
// the attacks are large enough to fill the circuit, and the others keep waiting. Otherwise
// maxPagesBeforeLoad incidents page, because the largest flood may be unreported.
func (t *tickPass) awaitsCircuitLoad(r *incidentRecord) bool {
	for i := range t.readings {
		c := &t.readings[i]
		if !c.isCurrent(t.now) || c.Upstream.Capacity == 0 || r.overview.GetKind() != kindAttack {
			continue
		}
		outdated := c.averagingStart().Before(r.activeSince)
		mayBeFull := outdated || t.state.Fills(c.Load)
		large := t.attackBits >= suspectedShare*8*float64(c.Upstream.Capacity)
		suspected := t.pagedCount >= maxPagesBeforeLoad || (t.pagedCount > 0 && large)
		// Once the circuit is known to be full, the analysis of its samples takes a few seconds.
		pending := outdated && c.SampledUntil.Before(r.activeSince)
		if t.state.Fills(c.Load) {
			circuit := t.open[incidentKey{kind: kindCircuit, upstream: c.Upstream.Name}]
			pending = c.FloodsUnknown != "" && circuit != nil && t.now.Sub(circuit.filledAt) < circuitAfterEffect
		}
		if (mayBeFull && t.now.Sub(r.activeSince) < loadWait) || (pending && suspected) {
			return true
		}
	}
	return false
}

// summarizeRecentAttacks sets t.attackBits and t.pagedCount from the ongoing attack incidents that
// became active within fullWindow.
func (t *tickPass) summarizeRecentAttacks() {
	for _, r := range t.open {
		in := r.overview
		isRealAttack := in.GetKind() == kindAttack && !IsDrill(in)
		if isRealAttack && in.GetEnded() == nil && t.now.Sub(r.activeSince) < fullWindow {
			t.attackBits += in.GetPeakBitsPerSecond()
			if in.GetPagedFor() != noNeed {
				t.pagedCount++
			}
		}
	}
}
