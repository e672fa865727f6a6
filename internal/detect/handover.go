package detect

import (
	"maps"
	"slices"
	"sync"
	"time"
)

// When a customer moves to another shard, its former shard goes on defending it until the new one has as long a baseline, and until
// its attacks are over. Meanwhile the nodes tell the new shard to learn, and to report nothing.

// deferTime is how long a deferral lasts: over a restart of the former shard, and over a few lost answers.
const deferTime = 20 * time.Second

// handover is the customers that are moving between shards.
type handover struct {
	leaving map[string]float64   // Detector.observed when each left this shard
	until   map[string]time.Time // to which another shard defends each
	logged  time.Time

	mu       sync.Mutex // guards deferred, which waits for the next tick
	deferred []string
}

// Defer takes the customers that their former shard still defends. It is safe for concurrent use.
func (d *Detector) Defer(customers []string) {
	d.handover.mu.Lock()
	defer d.handover.mu.Unlock()
	d.handover.deferred = append(d.handover.deferred, customers...)
}

// withoutDeferred leaves out the reports that are another shard's business. Rules that this one has already are still followed.
func (d *Detector) withoutDeferred(reports []AttackUpdate) []AttackUpdate {
	h := &d.handover
	h.mu.Lock()
	for _, id := range h.deferred {
		h.until[id] = d.now.Add(deferTime)
	}
	h.deferred = nil
	h.mu.Unlock()
	maps.DeleteFunc(h.until, func(_ string, until time.Time) bool { return d.now.After(until) })
	return slices.DeleteFunc(reports, func(r AttackUpdate) bool {
		_, deferred := h.until[r.Customer]
		withheld := deferred && !d.inbox.answer(r.ID).known
		if withheld && d.now.Sub(h.logged) >= time.Minute {
			h.logged = d.now
			d.log.Info("an attack is left to the customer's former shard", "customer", r.Customer, "targets", r.Targets)
		}
		return withheld
	})
}

// stillLeaving returns the customers of other shards that this one has watched so far and goes on watching, and since when.
func (d *Detector) stillLeaving(all []Customer) map[string]float64 {
	sites := map[string]*site{}
	for _, s := range d.sites {
		sites[s.ID] = s
	}
	leaving := map[string]float64{}
	for i := range all {
		s := sites[all[i].ID]
		if s == nil || d.watches(&all[i]) {
			continue
		}
		left, known := d.handover.leaving[s.ID]
		if !known {
			left = d.observed
		}
		if d.observed-left < baselineTime || len(s.attacks) > 0 {
			leaving[s.ID] = left
		}
	}
	if len(leaving) != len(d.handover.leaving) && len(leaving) > 0 {
		d.log.Info("customers that moved to other shards stay defended here for a day, while those learn them", "customers", len(leaving))
	}
	return leaving
}
