package flowspec

import (
	"math/bits"
	"net/netip"
	"slices"
)

// Limits for a bucket. The first two keep its lookup tables small.
const (
	maxBucketRules = 1024 // rules per bucket
	maxBucketSpans = 4096 // operators per component type and bucket
	// maxSequentialRules is the largest number of rules in a bucket that is evaluated without
	// lookup tables.
	maxSequentialRules = 4
)

// A bucket holds consecutive rules that have the same destination prefix, or that have none.
// Buckets are linked in evaluation order.
type bucket struct {
	// The bucket holds the rules of the RuleSet with indexes in [first, end).
	first, end int
	next       *bucket // next bucket to evaluate, or nil
	// words is the number of uint64 words in a bit set of the bucket's rules.
	words int
	// tables is nil if the bucket has so few rules that they are evaluated one by one.
	tables []lookupTable
}

// buildBuckets divides the rules with indexes in [first, end) into a linked list of buckets, whose
// last bucket links to the argument next. It returns the head of the list, or next itself if the
// range is empty.
func (c *Compiled) buildBuckets(first, end int, next *bucket) *bucket {
	if first == end {
		return next
	}
	until := first
	var spans [FlowLabel + 1]int
	for fits := true; fits && until < end && until-first < maxBucketRules; {
		for i := range c.set.rules[until].Match.Components {
			k := &c.set.rules[until].Match.Components[i]
			spans[k.Type] += len(k.Ops)
			fits = fits && spans[k.Type] <= maxBucketSpans
		}
		if fits || until == first {
			until++
		}
	}
	b := &bucket{first: first, end: until, next: c.buildBuckets(until, end, next), words: (until - first + 63) / 64}
	if until-first > maxSequentialRules {
		b.tables = c.buildTables(first, until)
	}
	return b
}

// A lookupTable maps each value of one packet field to a row: a bit set of the bucket's rules that
// do not exclude that value.
type lookupTable struct {
	kind     ComponentType
	required uint8 // needSource, needPorts, etc.; see requiredFields
	// spans is used for SourcePrefix tables. Addresses in span i use row i+1.
	spans addressSpans
	// blockIndex maps value>>8 to an index into rowBlocks. SourcePrefix tables do not use it.
	blockIndex []uint16
	rowBlocks  [][256]uint16 // rowBlocks holds blocks that map value&255 to a row number.
	// ruleBits holds the rows consecutively. Row 0 is for packets that lack the field, and contains
	// the rules that do not test it.
	ruleBits []uint64
}

// buildTables returns a lookup table for each component type that the rules in [first, end) test,
// except for the destination. The result is never nil, because a bucket with nil tables is
// evaluated rule by rule.
func (c *Compiled) buildTables(first, end int) []lookupTable {
	out := []lookupTable{}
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
			out = append(out, newLookupTable(t, components))
		}
	}
	return out
}

// newLookupTable builds the table for component type t. components has one element per rule, which
// is nil if the rule does not test that field.
func newLookupTable(t ComponentType, components []*Component) lookupTable {
	x := lookupTable{kind: t, required: t.requiredFields()}
	words := (len(components) + 63) / 64
	switch {
	case t == SourcePrefix:
		x.fillFromPrefixes(components, words)
	case t.IsBitmask():
		x.fillFromBitmasks(components, words)
	default:
		x.fillFromNumbers(components, words)
	}
	for i, c := range components {
		if c == nil {
			for at := i / 64; at < len(x.ruleBits); at += words {
				x.ruleBits[at] |= 1 << (i % 64)
			}
		}
	}
	return x
}

// fillFromPrefixes builds the spans and rows of a table for source prefixes.
func (x *lookupTable) fillFromPrefixes(components []*Component, words int) {
	var prefixes []netip.Prefix
	for _, c := range components {
		if c != nil {
			prefixes = append(prefixes, c.Prefix)
		}
	}
	slices.SortFunc(prefixes, compareByAddress)
	x.spans, _, _ = partitionByPrefix(slices.Compact(prefixes))
	x.ruleBits = make([]uint64, (x.spans.len()+1)*words)
	for i, c := range components {
		if c == nil {
			continue
		}
		p := addressPatternOf(c)
		begin := x.spans.find(p.value)
		for k := begin; k < x.spans.len() && p.contains(x.spans.start(k)); k++ {
			x.ruleBits[(k+1)*words+i/64] |= 1 << (i % 64)
		}
	}
}

// fillFromBitmasks builds one row for each possible value of a bitmask field.
func (x *lookupTable) fillFromBitmasks(components []*Component, words int) {
	n := int(x.kind.maxPacketValue()) + 1
	x.ruleBits = make([]uint64, (n+1)*words)
	for i, c := range components {
		if c == nil {
			continue
		}
		taken := c.matchingBitmasks()
		for v := range n {
			if taken.has(uint32(v)) {
				x.ruleBits[(v+1)*words+i/64] |= 1 << (i % 64)
			}
		}
	}
	starts := make([]uint64, n)
	for v := range starts {
		starts[v] = uint64(v)
	}
	x.buildRowIndex(starts)
}

// fillFromNumbers builds one row for each range of values that the numeric components treat alike.
func (x *lookupTable) fillFromNumbers(components []*Component, words int) {
	spans := make([][]Range, len(components))
	starts := []uint64{0}
	for i, c := range components {
		if c == nil {
			continue
		}
		spans[i] = appendSpans(nil, c.Ops, x.kind.maxPacketValue())
		for _, r := range spans[i] {
			starts = append(starts, r.Lo, r.Hi+1)
		}
	}
	slices.Sort(starts)
	starts = slices.Compact(starts)
	x.ruleBits = make([]uint64, (len(starts)+1)*words)
	for i := range components {
		for _, r := range spans[i] {
			k, _ := slices.BinarySearch(starts, r.Lo)
			for ; k < len(starts) && starts[k] <= r.Hi; k++ {
				x.ruleBits[(k+1)*words+i/64] |= 1 << (i % 64)
			}
		}
	}
	x.buildRowIndex(starts)
}

// buildRowIndex builds the two-level index from a value to its row. Row 1 holds the values from
// starts[0], which is 0, row 2 those from starts[1], and so on. Adjacent blocks with identical
// contents are stored once.
func (x *lookupTable) buildRowIndex(starts []uint64) {
	// The variable last is the index in starts that all values of the previous block share, or -1
	// if they differ.
	k, last := 0, -1
	for base := uint64(0); base <= x.kind.maxPacketValue(); base += 256 {
		for k+1 < len(starts) && starts[k+1] <= base {
			k++
		}
		singleRow := k+1 == len(starts) || starts[k+1] > base+255
		if !singleRow || last != k {
			var b [256]uint16
			at := k
			for i := range b {
				for at+1 < len(starts) && starts[at+1] <= base+uint64(i) {
					at++
				}
				b[i] = uint16(at + 1)
			}
			x.rowBlocks = append(x.rowBlocks, b)
		}
		last = -1
		if singleRow {
			last = k
		}
		x.blockIndex = append(x.blockIndex, uint16(len(x.rowBlocks)-1))
	}
}

// rowFor returns the row number for the field value v.
func (x *lookupTable) rowFor(v uint32) int { return int(x.rowBlocks[x.blockIndex[v>>8]][v&255]) }

// findMatchingRules fills hits with the bit set of the bucket's rules that match the packet, and
// reports whether any does. The tables ignore prefixes with an offset, so the caller must check
// such rules with matchesAddresses.
func (b *bucket) findMatchingRules(f *packetFields, hits []uint64) bool {
	for i := range hits {
		hits[i] = ^uint64(0)
	}
	hits[len(hits)-1] >>= (64 - (b.end-b.first)%64) % 64
	n := len(hits)
	for i := range b.tables {
		t := &b.tables[i]
		row, dstPortRow := 0, 0
		switch {
		case t.required&^f.present != 0: // no such field: use row 0
		case t.kind == SourcePrefix:
			row = t.spans.find(f.src) + 1
		case t.kind == Port:
			row, dstPortRow = t.rowFor(f.values[SourcePort]), t.rowFor(f.values[DestinationPort])
		default:
			row = t.rowFor(f.values[t.kind])
		}
		set := t.ruleBits[row*n : row*n+n]
		left := uint64(0)
		if dstPortRow != 0 {
			other := t.ruleBits[dstPortRow*n : dstPortRow*n+n]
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

// find returns the index of the span that contains the address. The binary search is branchless,
// because a CPU could not predict the branches.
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
