package table

import (
	"iter"
	"net/netip"
)

// Prefixes is a Table keyed by IP prefix, for entries that change frequently. A change copies only
// small nodes, whereas a persistent trie copies nodes of up to 256 children. Host bits and invalid
// prefixes are ignored.
type Prefixes[V any] struct {
	table Table[V]
	// lengths holds one bitmap per address family of the prefix lengths that have ever been stored.
	// Supernets looks up only these lengths.
	lengths [2][3]uint64
}

// prefixKeySize is the size of an IPv6 key: the family, the address and the length.
const prefixKeySize = 1 + 16 + 1

func familyIndex(p netip.Prefix) byte {
	if p.Addr().Is4() {
		return 0
	}
	return 1
}

// appendPrefixKey appends the key for p to k. Keys sort by family, address and length, so the
// prefixes inside p directly follow p.
func appendPrefixKey(k []byte, p netip.Prefix) []byte {
	k = append(k, familyIndex(p))
	if a := p.Masked().Addr(); a.Is4() {
		octets := a.As4()
		k = append(k, octets[:]...)
	} else {
		octets := a.As16()
		k = append(k, octets[:]...)
	}
	return append(k, byte(p.Bits()))
}

// Commit ends a series of in-place changes. See Table.Commit.
func (t *Prefixes[V]) Commit() { t.table.Commit() }

// Resume lets the following changes modify the nodes of the given owner in place. See Table.Resume.
func (t *Prefixes[V]) Resume(owner *Stamp) { t.table.Resume(owner) }

// Len returns the number of entries.
func (t *Prefixes[V]) Len() int { return t.table.N }

// Get returns the value stored for exactly the prefix p.
func (t *Prefixes[V]) Get(p netip.Prefix) (v V, ok bool) {
	if !p.IsValid() {
		return v, false
	}
	return t.table.Get(appendPrefixKey(make([]byte, 0, prefixKeySize), p))
}

// Set stores v for the prefix p, and replaces any existing value.
func (t *Prefixes[V]) Set(p netip.Prefix, v V) {
	if p.IsValid() {
		t.lengths[familyIndex(p)][p.Bits()/64] |= 1 << (p.Bits() % 64)
		t.table.Set(appendPrefixKey(make([]byte, 0, prefixKeySize), p), v)
	}
}

// Remove deletes the entry for the prefix p, if there is one.
func (t *Prefixes[V]) Remove(p netip.Prefix) {
	if p.IsValid() {
		t.table.Remove(appendPrefixKey(make([]byte, 0, prefixKeySize), p))
	}
}

// Supernets yields the values of p and of the prefixes that contain it, longest prefix first.
func (t *Prefixes[V]) Supernets(p netip.Prefix) iter.Seq[V] {
	return func(yield func(V) bool) {
		used := &t.lengths[familyIndex(p)]
		for bits := p.Bits(); bits >= 0; bits-- {
			if used[bits/64]&(1<<(bits%64)) == 0 {
				continue
			}
			if v, ok := t.Get(netip.PrefixFrom(p.Addr(), bits)); ok && !yield(v) {
				return
			}
		}
	}
}

// Subnets yields the values of p and of the prefixes inside it, ordered by address and then by
// length.
func (t *Prefixes[V]) Subnets(p netip.Prefix) iter.Seq[V] {
	return func(yield func(V) bool) {
		if !p.IsValid() {
			return
		}
		for k, v := range t.table.From(appendPrefixKey(make([]byte, 0, prefixKeySize), p)) {
			a, _ := netip.AddrFromSlice(k[1 : len(k)-1]) // The address has 4 or 16 bytes.
			if !p.Contains(a) || !yield(v) {
				return
			}
		}
	}
}
