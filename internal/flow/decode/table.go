package decode

import (
	"iter"
	"maps"
)

// tableSlots is the size of a Table's cache. It is a prime, so that keys with any stride are spread
// evenly, and several times the number of busy networks of a large collector.
const tableSlots = 8191

// Table is a map with numeric keys for the per-flow path. A direct-mapped cache serves most lookups
// from one CPU cache line, without hashing.
type Table[V any] struct {
	all   map[uint64]*V
	slots [tableSlots]struct {
		key   uint64
		value *V
	}
}

// NewTable returns an empty Table.
func NewTable[V any]() *Table[V] { return &Table[V]{all: map[uint64]*V{}} }

// Get returns the value for key, or nil if there is none. It modifies the cache, so concurrent
// calls are not safe.
func (t *Table[V]) Get(key uint64) *V {
	slot := &t.slots[key%tableSlots]
	if slot.key != key {
		slot.key = key
		slot.value = t.all[key]
	}
	return slot.value
}

// Set stores the value for key. A nil value deletes the key.
func (t *Table[V]) Set(key uint64, value *V) {
	slot := &t.slots[key%tableSlots]
	slot.key = key
	slot.value = value
	if value == nil {
		delete(t.all, key)
	} else {
		t.all[key] = value
	}
}

// Len returns the number of keys.
func (t *Table[V]) Len() int { return len(t.all) }

// All yields the entries in unspecified order.
func (t *Table[V]) All() iter.Seq2[uint64, *V] { return maps.All(t.all) }
