package flowspec

import (
	"math/bits"
	"net/netip"
	"slices"
)

// Limits for a bucket. The first two keep its lookup tables small.
const (
	bucketRules = 1024 // rules per bucket
	bucketSpans = 4096 // operators per component type and bucket
	// maxSequentialRules is the largest number of rules in a bucket that is evaluated without
	// lookup tables.
	eachRules = 4
)

// A bucket holds consecutive rules that have the same destination prefix, or that have none.
// Buckets are linked in evaluation order.
type bucket struct {
	// first and end delimit the bucket's rules in the RuleSet; end is exclusive.
	first, end int
	next       *bucket // next bucket to evaluate, or nil
	// words is the number of uint64 words in a bit set of the bucket's rules.
	words int
	// tables is nil if the bucket has so few rules that they are evaluated one by one.
	tables []table
}

// buildBuckets divides the rules with indexes in [first, end) into a linked list of buckets that
// continues at next. It returns the head of the list, which is next if the range is empty.
func (c *Compiled) buckets(first, end int, next *bucket) *bucket {
	if first == end {
		return next
	}
	until := first
	var spans [FlowLabel + 1]int
	for fits := true; fits && until < end && until-first < bucketRules; {
		for i := range c.set.rules[until].Match.Components {
			k := &c.set.rules[until].Match.Components[i]
			spans[k.Type] += len(k.Ops)
			fits = fits && spans[k.Type] <= bucketSpans
		}
		if fits || until == first {
			until++
		}
	}
	b := &bucket{first: first, end: until, next: c.buckets(until, end, next), words: (until - first + 63) / 64}
	if until-first > eachRules {
		b.tables = c.tables(first, until)
	}
	return b
}

// A lookupTable maps each value of one packet field to a row: a bit set of the bucket's rules that
// do not exclude that value.
type table struct {
	kind ComponentType
	need uint8 // need* flags that a packet must have
	// spans is used for SourcePrefix tables. Addresses in span i use row i+1.
	spans addressSpans
	// blockIndex maps value>>8 to an index into rowBlocks. SourcePrefix tables do not use it.
	block []uint16
	rows  [][256]uint16 // rowBlocks holds blocks that map value&255 to a row number.
	// ruleBits holds the rows consecutively. Row 0 is for packets that lack the field, and contains
	// the rules that do not test it.
	sets []uint64
}

// buildTables returns a lookup table for each component type that the rules in [first, end) test,
// except for the destination. The result is never nil, because a bucket with nil tables is
// evaluated rule by rule.
func (c *Compiled) tables(first, end int) []table {
	out := []table{}
	for t := IPProtocol; t <= FlowLabel+1; t++ {
		t := t
		if t > FlowLabel {
			// The source lookup is the slowest, so it comes last, when all rules may already be
			// excluded.
			t = SourcePrefix
		}
		components := make([]*Component, end-first)
		found := false
		for i := range components {
			m := &c.set.rules[first+i].Match
			for k := range m.Components {
				// Prefixes with an offset are checked later, by matchesAddresses.
				if x := &m.Components[k]; x.Type == t && !(t == SourcePrefix && x.Offset != 0) {
					components[i], found = x, true
				}
			}
		}
		if found {
			out = append(out, newTable(t, components))
		}
	}
	return out
}

// newLookupTable builds the table for component type t. components has one element per rule, which
// is nil if the rule does not test that field.
func newTable(t ComponentType, components []*Component) table {
	x := table{kind: t, need: t.need()}
	words := (len(components) + 63) / 64
	switch {
	case t == SourcePrefix:
		x.addresses(components, words)
	case t.IsBitmask():
		x.masks(components, words)
	default:
		x.numbers(components, words)
	}
	for i, c := range components {
		if c == nil {
			for at := i / 64; at < len(x.sets); at += words {
				x.sets[at] |= 1 << (i % 64)
			}
		}
	}
	return x
}

// fillFromPrefixes builds the spans and rows of a table for source prefixes.
func (x *table) addresses(components []*Component, words int) {
	var prefixes []netip.Prefix
	for _, c := range components {
		if c != nil {
			prefixes = append(prefixes, c.Prefix)
		}
	}
	slices.SortFunc(prefixes, comparePlain)
	x.spans, _, _ = spread(slices.Compact(prefixes))
	x.sets = make([]uint64, (x.spans.len()+1)*words)
	for i, c := range components {
		if c == nil {
			continue
		}
		p := patternOf(c)
		begin := x.spans.find(p.value)
		for k := begin; k < x.spans.len() && p.holds(x.spans.start(k)); k++ {
			x.sets[(k+1)*words+i/64] |= 1 << (i % 64)
		}
	}
}

// fillFromBitmasks builds one row for each possible value of a bitmask field.
func (x *table) masks(components []*Component, words int) {
	n := int(x.kind.most()) + 1
	x.sets = make([]uint64, (n+1)*words)
	for i, c := range components {
		if c == nil {
			continue
		}
		taken := c.maskSet()
		for v := range n {
			if taken.has(uint32(v)) {
				x.sets[(v+1)*words+i/64] |= 1 << (i % 64)
			}
		}
	}
	starts := make([]uint64, n)
	for v := range starts {
		starts[v] = uint64(v)
	}
	x.index(starts)
}

// fillFromNumbers builds one row for each range of values that the numeric components treat alike.
func (x *table) numbers(components []*Component, words int) {
	spans := make([][]Range, len(components))
	starts := []uint64{0}
	for i, c := range components {
		if c == nil {
			continue
		}
		spans[i] = appendSpans(nil, c.Ops, x.kind.most())
		for _, r := range spans[i] {
			starts = append(starts, r.Lo, r.Hi+1)
		}
	}
	slices.Sort(starts)
	starts = slices.Compact(starts)
	x.sets = make([]uint64, (len(starts)+1)*words)
	for i := range components {
		for _, r := range spans[i] {
			k, _ := slices.BinarySearch(starts, r.Lo)
			for ; k < len(starts) && starts[k] <= r.Hi; k++ {
				x.sets[(k+1)*words+i/64] |= 1 << (i % 64)
			}
		}
	}
	x.index(starts)
}

// buildRowIndex builds the two-level index from a value to its row. Row 1 holds the values from
// starts[0], which is 0, row 2 those from starts[1], and so on. Adjacent blocks with identical
// contents are stored once.
func (x *table) index(starts []uint64) {
	// last is the index in starts shared by all values of the previous block, or -1 if they differ.
	k, last := 0, -1
	for base := uint64(0); base <= x.kind.most(); base += 256 {
		for k+1 < len(starts) && starts[k+1] <= base {
			k++
		}
		one := k+1 == len(starts) || starts[k+1] > base+255
		if !one || last != k {
			var b [256]uint16
			at := k
			for i := range b {
				for at+1 < len(starts) && starts[at+1] <= base+uint64(i) {
					at++
				}
				b[i] = uint16(at + 1)
			}
			x.rows = append(x.rows, b)
		}
		if last = -1; one {
			last = k
		}
		x.block = append(x.block, uint16(len(x.rows)-1))
	}
}

// rowFor returns the row number for the field value v.
func (x *table) row(v uint32) int { return int(x.rows[x.block[v>>8]][v&255]) }

// findMatchingRules fills hits with the bit set of the bucket's rules that match the packet, and
// reports whether any does. The tables ignore prefixes with an offset, so the caller must check
// such rules with matchesAddresses.
func (b *bucket) hits(f *fields, hits []uint64) bool {
	for i := range hits {
		hits[i] = ^uint64(0)
	}
	hits[len(hits)-1] >>= (64 - (b.end-b.first)%64) % 64
	n := len(hits)
	for i := range b.tables {
		t := &b.tables[i]
		at, also := 0, 0
		switch {
		case t.need&^f.has != 0: // no such field: use row 0
		case t.kind == SourcePrefix:
			at = t.spans.find(f.src) + 1
		case t.kind == Port:
			at, also = t.row(f.values[SourcePort]), t.row(f.values[DestinationPort])
		default:
			at = t.row(f.values[t.kind])
		}
		set := t.sets[at*n : at*n+n]
		left := uint64(0)
		if also != 0 {
			other := t.sets[also*n : also*n+n]
			for w := range hits {
				hits[w] &= set[w] | other[w]
				left |= hits[w]
			}
		} else {
			for w := range hits {
				hits[w] &= set[w]
				left |= hits[w]
			}
		}
		if left == 0 {
			return false
		}
	}
	return true
}

// addressSpans partitions the address space into consecutive spans. Each span extends from its
// start address to just before the start of the next.
type addressSpans struct {
	// hi and lo hold the upper and lower 64 bits of the start addresses, in ascending order. The
	// first start address is 0.
	hi, lo []uint64
	wide   bool // true if any element of lo is non-zero
}

func (s *addressSpans) len() int { return len(s.hi) }

func (s *addressSpans) start(i int) address { return address{s.hi[i], s.lo[i]} }

func (s *addressSpans) add(a address) {
	s.hi, s.lo = append(s.hi, a.hi), append(s.lo, a.lo)
	s.wide = s.wide || a.lo != 0
}

// find returns the index of the span that contains a. The binary search is branchless, because a
// CPU could not predict the branches.
func (s *addressSpans) find(a address) int {
	at, n := 0, len(s.hi)
	if !s.wide {
		for n > 1 {
			half := n / 2
			_, after := bits.Sub64(a.hi, s.hi[at+half], 0)
			at += half &^ -int(after)
			n -= half
		}
		return at
	}
	for n > 1 {
		half := n / 2
		_, after := bits.Sub64(a.lo, s.lo[at+half], 0)
		_, after = bits.Sub64(a.hi, s.hi[at+half], after)
		at += half &^ -int(after)
		n -= half
	}
	return at
}

// compareByAddress orders prefixes by address, and prefixes with the same address by ascending
// length.
func comparePlain(a, b netip.Prefix) int {
	if c := a.Addr().Compare(b.Addr()); c != 0 {
		return c
	}
	return a.Bits() - b.Bits()
}

// partitionByPrefix divides the address space into spans whose addresses are all contained in the
// same prefixes. The prefixes must be distinct and of one family. owner holds the longest prefix
// that contains each span, and parent holds the next enclosing prefix of each prefix. Both are
// indexes into prefixes, or -1 if there is no such prefix.
func spread(prefixes []netip.Prefix) (spans addressSpans, owner, parent []int) {
	sorted := make([]int, len(prefixes))
	for i := range sorted {
		sorted[i] = i
	}
	slices.SortFunc(sorted, func(a, b int) int { return comparePlain(prefixes[a], prefixes[b]) })
	parent = make([]int, len(prefixes))
	// begin starts a span that belongs to the given prefix, replacing a span with the same start.
	begin := func(at address, of int) {
		if n := spans.len(); n > 0 && spans.start(n-1) == at {
			owner[n-1] = of
			return
		}
		spans.add(at)
		owner = append(owner, of)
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
		if after, ok := afterPrefix(p); ok {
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
func afterPrefix(p netip.Prefix) (address, bool) {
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
