// Package space provides set operations on lists of IP prefixes, and Map, a persistent
// (copy-on-write) map keyed by prefix.
//
// Walker computes the destinations of a mitigation for policy/decide: it excludes protected
// prefixes and nested customers from the targets, and reports each as an Exemption. Map backs the
// prefix indexes of policy/inventory and policy/links. The detector, the flow store and the API
// also use the set operations.
package space

import (
	"net/netip"

	"github.com/gaissmai/bart"
)

// BulkPrefixes is the number of changed prefixes from which it pays to call Map.Own before applying
// a log entry. Cloning the map once is then cheaper than copying the trie path to each prefix, and
// keeps the cost of a large change linear in its size.
const BulkPrefixes = 256

// Map is a persistent (copy-on-write) map keyed by canonical IP prefix. As with table.Table,
// copying the struct after Commit yields an independent snapshot.
type Map[V any] struct {
	Table *bart.Fast[V]
	// owned is true while Table is a private clone that may be modified in place.
	owned bool
}

// NewMap returns an empty map.
func NewMap[V any]() Map[V] { return Map[V]{Table: &bart.Fast[V]{}} }

// Own clones the underlying trie, so that changes until Commit modify the clone in place.
func (s *Map[V]) Own() {
	if !s.owned {
		s.Table, s.owned = s.Table.Clone(), true
	}
}

// Commit ends the in-place changes that Own enabled. Later changes copy the affected nodes again.
func (s *Map[V]) Commit() { s.owned = false }

// Prefixes returns all keys of the map in sorted order.
func (s *Map[V]) Prefixes() []netip.Prefix {
	out := make([]netip.Prefix, 0, s.Table.Size())
	for p := range s.Table.AllSorted() {
		out = append(out, p)
	}
	return out
}

// Get returns the value stored for exactly the prefix p.
func (s *Map[V]) Get(p netip.Prefix) (V, bool) { return s.Table.Get(p) }

// Set stores v for the prefix p, and replaces any existing value.
func (s *Map[V]) Set(p netip.Prefix, v V) {
	if s.owned {
		s.Table.Insert(p, v)
		return
	}
	s.Table = s.Table.InsertPersist(p, v)
}

// Remove deletes the entry for the prefix p, if there is one.
func (s *Map[V]) Remove(p netip.Prefix) {
	if s.owned {
		s.Table.Delete(p)
		return
	}
	s.Table = s.Table.DeletePersist(p)
}

// Canonical returns p with its host bits cleared, and converts an IPv4-mapped IPv6 prefix to IPv4,
// so that a map cannot hold both forms. It returns false if p is invalid.
func Canonical(p netip.Prefix) (netip.Prefix, bool) {
	if !p.IsValid() {
		return netip.Prefix{}, false
	}
	if a := p.Addr(); a.Is4In6() && p.Bits() >= 96 {
		p = netip.PrefixFrom(a.Unmap(), p.Bits()-96)
	}
	return p.Masked(), true
}
