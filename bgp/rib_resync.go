package bgp

import (
	"cmp"
	"time"

	"github.com/tidegate/tidegate/bgp/wanted"
)

// resyncSlack is how long End-of-RIB may be deferred beyond the time needed to send the table at
// the router's rate limit. A bound is needed because the queue never empties if new rules arrive
// faster than that rate.
const resyncSlack = 5 * time.Minute

// resyncState describes the period between the start of a session and End-of-RIB. At End-of-RIB, a
// graceful restart helper drops the retained routes that it has not received again (RFC 4724
// section 4.2).
type resyncState struct {
	// retainedPlan is the plan whose routes the router may still hold although they are not in the
	// table. It is nil if there is none.
	retainedPlan *routePlan
	// until is the deadline for deferring End-of-RIB while the table is sent at the router's rate
	// limit. It is 0 if End-of-RIB does not wait for the table.
	until wanted.Instant
}

// beginResync decides whether a new session defers End-of-RIB. It does so if graceful restart was
// negotiated and pacing has held back part of the table, or if the plan may be incomplete.
func (rib *ribOut) beginResync(gracefulRestart bool) {
	rib.mu.Lock()
	defer rib.mu.Unlock()
	s := rib.peer
	now := rib.elapsed()
	kept := cmp.Or(rib.resync.retainedPlan, rib.assigned.plan)
	rib.resync = resyncState{}
	s.mayHoldStaleRoutes = gracefulRestart && now < rib.confirm.staleUntil
	if gracefulRestart && rib.pace.rate > 0 && rib.toAnnounce.size > 0 {
		rib.resync.until = now + wanted.Instant(rib.pace.timeToSend(rib.toAnnounce.size)+resyncSlack)
		if s.mayHoldStaleRoutes {
			rib.resync.retainedPlan = kept
		}
	}
	s.endOfRIBDeferred = rib.resync.until != 0 || now < rib.assigned.plan.incompleteUntil
}

// withdrawStaleRoutes schedules the withdrawal of routes that the router may have retained from the
// previous session and that are no longer planned. Without it, they would remain until the deferred
// End-of-RIB.
func (rib *ribOut) withdrawStaleRoutes(now time.Time) {
	kept := rib.resync.retainedPlan
	p := rib.assigned.plan
	r := &rib.assigned.router
	if !rib.peer.established || kept == nil || kept == p {
		return
	}
	rib.mu.Lock()
	defer rib.mu.Unlock()
	candidates := kept.routes
	if d, known := p.deltaSince(kept); known {
		candidates = d.removed
	}
	for _, j := range candidates {
		if !isRecipientWithFamily(r, j) || !rib.peer.canCarryRoute(j) {
			continue
		}
		if k := j.route.Key; rib.table[k] == nil && rib.withdrawing[k] == nil && rib.plannedRoute(k) == nil {
			e := newRIBEntry(j, r)
			e.fromEarlierSession = true
			rib.table[k] = e
			rib.tableSizes[j.family()]++
			rib.addObsolete(e, now)
		}
	}
	rib.sortObsolete()
	rib.resync.retainedPlan = p
}

// endResync queues a deferred End-of-RIB once the plan is complete, and either the whole table is
// queued or the deadline for that has passed.
func (rib *ribOut) endResync() {
	s, now := rib.peer, rib.elapsed()
	if !s.established || !s.endOfRIBDeferred {
		return
	}
	planIncomplete := now < rib.assigned.plan.incompleteUntil
	tablePending := rib.toAnnounce.size > 0 && now < rib.resync.until
	if planIncomplete || tablePending {
		return
	}
	rib.mu.Lock()
	defer rib.mu.Unlock()
	s.endOfRIBDeferred = false
	rib.resync = resyncState{}
	s.outbox.addEndOfRIB()
}
