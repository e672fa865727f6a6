package bgp

import (
	"cmp"
	"time"

	"github.com/tidegate/tidegate/bgp/wanted"
)

// resyncSlack is how much longer than its pace requires a table may take before End-of-RIB is sent anyway. If new rules arrive faster than
// the pace, the queue never empties.
const resyncSlack = 5 * time.Minute

// resync is the time before End-of-RIB, at which a graceful restart helper drops the routes that it kept and did not receive again
// (RFC 4724 section 4.2).
type resync struct {
	kept  *plan          // the router may hold its routes although they are not in the table; nil for none
	until wanted.Instant // End-of-RIB waits for the paced table until then; 0: it does not wait
}

// beginResync decides whether the End-of-RIB of a new session is deferred.
func (rib *ribOut) beginResync(gracefulRestart bool) {
	rib.mu.Lock()
	defer rib.mu.Unlock()
	s := rib.peer
	now := rib.elapsed()
	kept := cmp.Or(rib.resync.kept, rib.assigned.plan)
	rib.resync = resync{}
	s.retains = gracefulRestart && now < rib.confirm.staleUntil
	if gracefulRestart && rib.pace.rate > 0 && rib.todo.size > 0 {
		rib.resync.until = now + wanted.Instant(rib.pace.duration(rib.todo.size)+resyncSlack)
		if s.retains {
			rib.resync.kept = kept
		}
	}
	s.endDeferred = rib.resync.until != 0 || now < rib.assigned.plan.incompleteUntil
}

// withdrawKept makes the kept routes obsolete that are no longer planned, so that their withdrawal does not wait for End-of-RIB.
func (rib *ribOut) withdrawKept(now time.Time) {
	kept := rib.resync.kept
	p := rib.assigned.plan
	r := &rib.assigned.router
	if !rib.peer.established || kept == nil || kept == p {
		return
	}
	rib.mu.Lock()
	defer rib.mu.Unlock()
	candidates := kept.routes
	if d, known := p.since(kept); known {
		candidates = d.removed
	}
	for _, j := range candidates {
		if !isFor(r, j) || !rib.peer.carries(j) {
			continue
		}
		if k := j.route.Key; rib.table[k] == nil && rib.leaving[k] == nil && rib.planned(k) == nil {
			e := newEntry(j, r)
			e.kept = true
			rib.table[k] = e
			rib.inTable[j.family()]++
			rib.addObsolete(e, now)
		}
	}
	rib.sortObsolete()
	rib.resync.kept = p
}

// endResync queues a deferred End-of-RIB once the plan is complete and the whole table is queued.
func (rib *ribOut) endResync() {
	s, now := rib.peer, rib.elapsed()
	if !s.established || !s.endDeferred {
		return
	}
	planIncomplete := now < rib.assigned.plan.incompleteUntil
	tablePending := rib.todo.size > 0 && now < rib.resync.until
	if planIncomplete || tablePending {
		return
	}
	rib.mu.Lock()
	defer rib.mu.Unlock()
	s.endDeferred = false
	rib.resync = resync{}
	s.outbox.addEnd()
}
