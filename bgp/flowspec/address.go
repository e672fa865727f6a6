package flowspec

import (
	"encoding/binary"
	"math/bits"
	"net/netip"
	"slices"
)

// address is an IPv6 address, or an IPv4 address in the upper 32 bits.
type address struct{ hi, lo uint64 }

func addressOf(a netip.Addr) address {
	if a.Is4() {
		b := a.As4()
		return address{hi: uint64(binary.BigEndian.Uint32(b[:])) << 32}
	}
	b := a.As16()
	return address{binary.BigEndian.Uint64(b[:8]), binary.BigEndian.Uint64(b[8:])}
}

// addr converts the address to a netip.Addr of family f.
func (a address) addr(f Family) netip.Addr {
	if f == IPv4 {
		return netip.AddrFrom4([4]byte{byte(a.hi >> 56), byte(a.hi >> 48), byte(a.hi >> 40), byte(a.hi >> 32)})
	}
	var b [16]byte
	binary.BigEndian.PutUint64(b[:8], a.hi)
	binary.BigEndian.PutUint64(b[8:], a.lo)
	return netip.AddrFrom16(b)
}

// addressMask returns a mask in which the bits in [offset, length) are set, counted from the most
// significant bit.
func addressMask(offset, length int) address {
	ones := func(n int) address { // sets the first n bits
		if n <= 64 {
			return address{hi: ^(^uint64(0) >> n)}
		}
		return address{^uint64(0), ^(^uint64(0) >> (n - 64))}
	}
	a, b := ones(offset), ones(length)
	return address{b.hi &^ a.hi, b.lo &^ a.lo}
}

// An addressPattern matches the addresses whose bits under mask equal those of value.
type addressPattern struct{ mask, value address }

// addressPatternOf returns the address pattern of a prefix component. The bits that the component's
// offset skips are zero in the pattern's value.
func addressPatternOf(c *Component) addressPattern {
	return addressPattern{addressMask(int(c.Offset), c.Prefix.Bits()), addressOf(c.Prefix.Addr())}
}

// addressSpans partitions the address space into consecutive spans. Each span extends from its
// start address to just before the start of the next.
type addressSpans struct {
	// hi and lo hold the upper and lower 64 bits of the start addresses, in ascending order. The
	// first start address is 0.
	hi, lo []uint64
}

func (s *addressSpans) len() int { return len(s.hi) }

func (s *addressSpans) start(i int) address { return address{s.hi[i], s.lo[i]} }

func (s *addressSpans) add(a address) {
	s.hi, s.lo = append(s.hi, a.hi), append(s.lo, a.lo)
}

// compareByAddress orders prefixes by address, and prefixes with the same address by ascending
// length.
func compareByAddress(a, b netip.Prefix) int {
	if c := a.Addr().Compare(b.Addr()); c != 0 {
		return c
	}
	return a.Bits() - b.Bits()
}

// partitionByPrefix divides the address space into spans whose addresses are all contained in the
// same prefixes. The prefixes must be distinct and of one family. The result owner holds the
// longest prefix that contains each span, and the result parent holds the next enclosing prefix of
// each prefix. Their elements are indexes into prefixes, or -1 if there is no such prefix.
func partitionByPrefix(prefixes []netip.Prefix) (spans addressSpans, owner, parent []int) {
	sorted := make([]int, len(prefixes))
	for i := range sorted {
		sorted[i] = i
	}
	slices.SortFunc(sorted, func(a, b int) int { return compareByAddress(prefixes[a], prefixes[b]) })
	parent = make([]int, len(prefixes))
	// begin starts a span that belongs to the given prefix, replacing a span with the same start.
	begin := func(at address, prefixIndex int) {
		if n := spans.len(); n > 0 && spans.start(n-1) == at {
			owner[n-1] = prefixIndex
			return
		}
		spans.add(at)
		owner = append(owner, prefixIndex)
	}
	begin(address{}, -1)
	var open []int // enclosing prefixes, longest last
	closeOne := func() {
		p := prefixes[open[len(open)-1]]
		open = open[:len(open)-1]
		around := -1
		if len(open) > 0 {
			around = open[len(open)-1]
		}
		if after, ok := addressAfterPrefix(p); ok {
			begin(after, around)
		}
	}
	for _, i := range sorted {
		for len(open) > 0 && !prefixes[open[len(open)-1]].Contains(prefixes[i].Addr()) {
			closeOne()
		}
		parent[i] = -1
		if len(open) > 0 {
			parent[i] = open[len(open)-1]
		}
		begin(addressOf(prefixes[i].Addr()), i)
		open = append(open, i)
	}
	for len(open) > 0 {
		closeOne()
	}
	return spans, owner, parent
}

// addressAfterPrefix returns the first address after the end of p. It returns false if p extends to
// the end of the address space.
func addressAfterPrefix(p netip.Prefix) (address, bool) {
	a, mask := addressOf(p.Addr()), addressMask(0, p.Bits())
	if p.Bits() == 0 {
		return address{}, false
	}
	if p.Bits() <= 64 {
		a.hi += mask.hi & -mask.hi
		return a, a.hi != 0
	}
	lo, carry := bits.Add64(a.lo, mask.lo&-mask.lo, 0)
	hi, over := bits.Add64(a.hi, 0, carry)
	return address{hi, lo}, over == 0
}
