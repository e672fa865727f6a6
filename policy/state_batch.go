package policy

import (
	"errors"

	"github.com/tidegate/tidegate/policy/table"
)

// Batch applies the items of one log entry. The result is that of State.Apply for each of them, but a table node is copied once for the entry,
// not once for each item. The deeper the tables, the more that saves.
type Batch struct {
	base, state *State
	owner       *table.Stamp // of the table nodes that this batch has copied
	items       []batchItem
}

type batchItem struct {
	entry   Entry
	changes []Change
}

// NewBatch begins a batch on base, which stays as it is.
func NewBatch(base *State) *Batch { return &Batch{base: base, state: base, owner: new(table.Stamp)} }

// Apply returns the State after one more item, or, with an error of State.Apply, the State without it. Either way, the States that earlier
// calls returned become invalid, with their iterators and the States made from them: publish only the last one. Records, such as a
// Mitigation, stay valid.
func (b *Batch) Apply(e Entry, cs []Change) (*State, error) {
	next, err := b.state.apply(e, cs, b.owner)
	if err != nil {
		err = errors.Join(err, b.rebuild())
		return b.state, err
	}
	b.state, b.items = next, append(b.items, batchItem{e, cs})
	return next, nil
}

// rebuild applies the items to the base again, since an item that failed may have changed tables in place.
func (b *Batch) rebuild() (err error) {
	b.state = b.base
	for _, it := range b.items {
		if b.state, err = b.state.apply(it.entry, it.changes, b.owner); err != nil {
			return err
		}
	}
	return nil
}

// resume lets the tables that signals change reuse the nodes of owner. The other tables copy theirs. Never add those of the inventory:
// apply and Precomputed read it from earlier States.
func (s *State) resume(owner *table.Stamp) {
	for _, t := range []interface{ Resume(*table.Stamp) }{
		&s.mitigations, &s.active, &s.over, &s.overTold, &s.byCustomer, &s.byExpiry, &s.ofCustomer, &s.pieces, &s.notices, &s.routes,
		&s.attacks, &s.attacksByTime, &s.endedByTime, &s.unansweredByTime, &s.attackSpace,
		&s.pace.minute.byTime, &s.pace.hour.byTime, &s.usage.counts,
	} {
		t.Resume(owner)
	}
}
