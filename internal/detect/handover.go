package detect

import (
	"maps"
	"slices"
	"sync"
	"time"
)

// When a customer moves to another shard, its former shard continues to protect it until the new
// shard has a full baseline (baselineTime) and the customer's attacks have ended. Meanwhile, the
// cluster defers the customer on the new shard, which then learns its traffic but reports no new
// attacks.

// handover tracks the customers that are moving between shards.
type handover struct {
	// leaving maps each customer that has moved to another shard to the value of
	// Detector.observedSeconds when it moved.
	leaving map[string]float64
	// deferredUntil maps each customer that its former shard still protects to the time at which
	// the deferral expires.
	deferredUntil map[string]time.Time
	loggedAt      time.Time

	// mu guards the field deferred, which holds the customers passed to SuppressNewAttacks until the next tick.
	mu       sync.Mutex
	deferred []string
}

// SuppressNewAttacks suppresses reports of new attacks on the given customers for the next 20 seconds, because
// their former shard still protects them. It is safe for concurrent use.
func (d *Detector) SuppressNewAttacks(customers []string) {
	d.handover.mu.Lock()
	defer d.handover.mu.Unlock()
	d.handover.deferred = append(d.handover.deferred, customers...)
}

// withoutDeferred applies pending deferrals, and removes the updates for deferred customers from
// reports. It keeps updates for attacks that this shard has already reported, so that their rules
// are still maintained.
func (d *Detector) withoutDeferred(reports []AttackUpdate) []AttackUpdate {
	h := &d.handover
	h.mu.Lock()
	for _, id := range h.deferred {
		h.deferredUntil[id] = d.now.Add(deferralTime)
	}
	h.deferred = nil
	h.mu.Unlock()
	maps.DeleteFunc(h.deferredUntil, func(_ string, until time.Time) bool { return d.now.After(until) })
	return slices.DeleteFunc(reports, func(r AttackUpdate) bool {
		_, deferred := h.deferredUntil[r.Customer]
		withheld := deferred && !d.inbox.verdictFor(r.ID).known
		if withheld && d.now.Sub(h.loggedAt) >= time.Minute {
			h.loggedAt = d.now
			d.log.Info("attack not reported: the customer's former shard still handles it", "customer", r.Customer, "targets", r.Targets)
		}
		return withheld
	})
}

// leavingCustomers returns the customers that have moved to another shard but that this shard must
// continue to monitor. It maps each customer's ID to the value of d.observedSeconds when the
// customer moved.
func (d *Detector) leavingCustomers(all []Customer) map[string]float64 {
	byID := map[string]*customerState{}
	for _, s := range d.customerStates {
		byID[s.ID] = s
	}
	leaving := map[string]float64{}
	for i := range all {
		s := byID[all[i].ID]
		if s == nil || d.isInShard(&all[i]) {
			continue
		}
		left, known := d.handover.leaving[s.ID]
		if !known {
			left = d.observedSeconds
		}
		if d.observedSeconds-left < baselineTime || len(s.attacks) > 0 {
			leaving[s.ID] = left
		}
	}
	if len(leaving) != len(d.handover.leaving) && len(leaving) > 0 {
		d.log.Info("customers moved to other shards; this shard protects them for a day while the new shards learn their baselines",
			"customers", len(leaving))
	}
	return leaving
}
