package policy

import (
	"errors"
	"slices"

	"github.com/tidegate/tidegate/policy/table"
)

// Batch applies the items of one log entry. The result is the same as calling State.Apply for each
// item, but a table node is copied once per entry instead of once per item. The saving grows with
// the depth of the tables.
type Batch struct {
	base, state *State
	// owner marks the table nodes that this batch has copied and may modify in place.
	owner *table.Stamp
	items []batchItem
}

type batchItem struct {
	entry   Entry
	changes []Change
}

// NewBatch returns a Batch that starts from base. The batch does not modify base.
func NewBatch(base *State) *Batch { return &Batch{base: base, state: base, owner: new(table.Stamp)} }

// Apply applies one more item and returns the resulting State. If State.Apply would fail, it
// returns that error and the State without the item.
//
// In both cases, the States returned by earlier calls become invalid, as do their iterators and the
// States derived from them, so only the last State may be published. Individual records, such as a
// Mitigation, stay valid.
func (b *Batch) Apply(e Entry, cs []Change) (*State, error) {
	next, err := b.state.apply(e, cs, b.owner)
	if err != nil {
		err = errors.Join(err, b.reapplyItems())
		return b.state, err
	}
	b.state, b.items = next, append(b.items, batchItem{e, cs})
	return next, nil
}

// reapplyItems reapplies the successful items to the base State, because a failed item may have
// modified tables in place.
func (b *Batch) reapplyItems() (err error) {
	b.state = b.base
	for _, it := range b.items {
		if b.state, err = b.state.apply(it.entry, it.changes, b.owner); err != nil {
			return err
		}
	}
	return nil
}

// setBatchOwner lets the tables that attack signals change most often modify the nodes of
// the given owner in place. The other tables still copy their nodes. The inventory tables must
// never be added to this list, because apply and Precomputed read them from earlier States.
func (s *State) setBatchOwner(owner *table.Stamp) {
	for _, t := range []interface{ Resume(*table.Stamp) }{
		&s.mitigations, &s.active, &s.ended, &s.endedWithoutNotices, &s.byCustomer, &s.byExpiry, &s.activeCountByCustomer, &s.byDestination, &s.notices, &s.routes,
		&s.attacks, &s.attacksByTime, &s.endedByTime, &s.unansweredByTime, &s.attacksByTarget,
		&s.startRates.minute.byTime, &s.startRates.hour.byTime, &s.usage.counts,
	} {
		t.Resume(owner)
	}
}

// Precomputed caches the result of applying document changes to a State. It is valid for any State
// that has the same documents as the original one.
type Precomputed struct {
	documents *speakerInventory // see DocumentsVersion
	changes   []Change
	after     *State
}

// Precompute tentatively applies changes, which must contain only document changes, and returns the
// result for reuse in Entry.Precomputed.
func (s *State) Precompute(changes []Change) (*Precomputed, error) {
	after, err := s.Apply(Entry{Index: s.Index() + 1, At: s.At()}, changes)
	return &Precomputed{s.speakerInventory, changes, after}, err
}

// State returns the State after the changes.
func (t *Precomputed) State() *State { return t.after }

// coveredChangeCount returns how many changes at the start of cs need not be applied to s, because
// t already holds their result. This is either len(t.changes) or 0. The receiver may be nil.
func (t *Precomputed) coveredChangeCount(s *State, cs []Change) int {
	if t == nil || t.documents != s.speakerInventory {
		return 0
	}
	if len(t.changes) > len(cs) || !slices.Equal(t.changes, cs[:len(t.changes)]) {
		return 0
	}
	return len(t.changes)
}

// SameDocuments reports whether no document changed between s and other.
func (s *State) SameDocuments(other *State) bool { return s.speakerInventory == other.speakerInventory }

// DocumentsVersion is a comparable value that is equal for two States if no document changed
// between them. Holding it does not prevent a State from being garbage collected.
type DocumentsVersion struct{ speakerInventory *speakerInventory }

// DocumentsVersion returns the version of the documents of s.
func (s *State) DocumentsVersion() DocumentsVersion { return DocumentsVersion{s.speakerInventory} }
