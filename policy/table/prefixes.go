package table

import (
	"iter"
	"net/netip"
)

// Prefixes is a Table by IP prefix, for entries that change all the time. Unlike a persistent trie, which copies nodes of up to 256 children,
// it copies only small nodes. Host bits and invalid prefixes are ignored.
type Prefixes[V any] struct {
	table Table[V]
	// lengths has a bit for each length that an entry ever had, of IPv4 and of IPv6. Supernets looks up no others.
	lengths [2][3]uint64
}

// prefixKeySize is the size of an IPv6 key: the family, the address and the length.
const prefixKeySize = 1 + 16 + 1

func family(p netip.Prefix) byte {
	if p.Addr().Is4() {
		return 0
	}
	return 1
}

// appendPrefix appends a key that sorts by address, then by length: what lies inside a prefix follows it.
func appendPrefix(k []byte, p netip.Prefix) []byte {
	k = append(k, family(p))
	if a := p.Masked().Addr(); a.Is4() {
		octets := a.As4()
		k = append(k, octets[:]...)
	} else {
		octets := a.As16()
		k = append(k, octets[:]...)
	}
	return append(k, byte(p.Bits()))
}

// Commit ends the changes in place.
func (t *Prefixes[V]) Commit() { t.table.Commit() }

// Resume calls Table.Resume.
func (t *Prefixes[V]) Resume(owner *Stamp) { t.table.Resume(owner) }

// Len returns the number of entries.
func (t *Prefixes[V]) Len() int { return t.table.N }

// Get returns the value of a prefix.
func (t *Prefixes[V]) Get(p netip.Prefix) (v V, ok bool) {
	if !p.IsValid() {
		return v, false
	}
	return t.table.Get(appendPrefix(make([]byte, 0, prefixKeySize), p))
}

// Set adds or replaces a value.
func (t *Prefixes[V]) Set(p netip.Prefix, v V) {
	if p.IsValid() {
		t.lengths[family(p)][p.Bits()/64] |= 1 << (p.Bits() % 64)
		t.table.Set(appendPrefix(make([]byte, 0, prefixKeySize), p), v)
	}
}

// Remove takes a prefix out; one that is not there is no error.
func (t *Prefixes[V]) Remove(p netip.Prefix) {
	if p.IsValid() {
		t.table.Remove(appendPrefix(make([]byte, 0, prefixKeySize), p))
	}
}

// Supernets walks the values of p and of the prefixes that contain it, the longest first.
func (t *Prefixes[V]) Supernets(p netip.Prefix) iter.Seq[V] {
	return func(yield func(V) bool) {
		used := &t.lengths[family(p)]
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

// Subnets walks the values of p and of the prefixes inside it, by address, then by length.
func (t *Prefixes[V]) Subnets(p netip.Prefix) iter.Seq[V] {
	return func(yield func(V) bool) {
		if !p.IsValid() {
			return
		}
		for k, v := range t.table.From(appendPrefix(make([]byte, 0, prefixKeySize), p)) {
			a, _ := netip.AddrFromSlice(k[1 : len(k)-1]) // 4 octets or 16
			if !p.Contains(a) || !yield(v) {
				return
			}
		}
	}
}
