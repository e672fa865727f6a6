package collector

import (
	"encoding/binary"
	"math/bits"
	"net/netip"
	"slices"

	"github.com/gaissmai/bart"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/flow"
)

// querySet is a bitmask with one bit for each query of a queryIndex. It has more bits than
// maxHourlyQueries.
type questionSet uint32

// queryIndex finds all hourly queries that cover a flow, with one lookup of its source address and
// one of its destination address.
type index struct {
	questions               []*counted
	always                  questionSet
	bySource, byDestination bart.Table[questionSet]
	// cache holds the lookup results for IPv4 destination networks that queries cover. Unlike the
	// trie, it is small enough to stay in the CPU cache.
	cache [1 << 15]cachedNetwork
}

// cachedNetwork holds the hourly queries that cover an IPv4 /24.
type cachedNetwork struct {
	number    uint32 // first 24 bits of the address
	questions questionSet
	// mixed has one bit for each /29 that overlaps a prefix longer than /24, such as a link.
	// Addresses in such a /29 need a lookup in the trie.
	mixed uint32
}

func newIndex(all map[uint32]*counted) *index {
	x := &index{}
	for _, c := range all {
		if c.Shape.Of == 0 {
			x.always |= 1 << len(x.questions)
		}
		x.questions = append(x.questions, c)
	}
	x.fill(&x.bySource, flowspec.SourcePrefix)
	x.fill(&x.byDestination, flowspec.DestinationPrefix)
	return x
}

// insertPrefixes inserts the prefixes of all source queries or all destination queries, as selected
// by side, into table. Each prefix inherits the queries of the prefixes that contain it, so that
// the longest match yields all queries for an address.
func (x *index) fill(table *bart.Table[questionSet], side flowspec.ComponentType) {
	type entry struct {
		prefix   netip.Prefix
		question questionSet
	}
	var entries []entry
	for i, c := range x.questions {
		if c.Shape.Of != side {
			continue
		}
		for p := range c.Prefixes {
			entries = append(entries, entry{p, 1 << i})
		}
	}
	slices.SortFunc(entries, func(a, b entry) int { return a.prefix.Bits() - b.prefix.Bits() })
	for _, e := range entries {
		outer, _ := table.LookupPrefix(e.prefix)
		table.Insert(e.prefix, outer|e.question)
	}
}

// queriesForDestination returns the queries that have a destination prefix containing a.
func (x *index) toward(a netip.Addr) questionSet {
	if !a.Is4() {
		questions, _ := x.byDestination.Lookup(a)
		return questions
	}
	octets := a.As4()
	number := binary.BigEndian.Uint32(octets[:]) >> 8
	cached := &x.cache[number%uint32(len(x.cache))]
	known := cached.number == number && cached.questions != 0
	if known && cached.mixed&(1<<(octets[3]/8)) == 0 {
		return cached.questions
	}
	questions, _ := x.byDestination.Lookup(a)
	// The first network keeps its cache slot, because building an entry costs more than a lookup.
	if free := *cached == (cachedNetwork{}); free && questions != 0 {
		*cached = x.describe(flow.Network(a))
		cached.number = number
	}
	return questions
}

func (x *index) describe(network netip.Prefix) (out cachedNetwork) {
	out.questions, _ = x.byDestination.LookupPrefix(network)
	for p := range x.byDestination.Subnets(network) {
		if p != network {
			blocks := 1 << max(29-p.Bits(), 0)
			out.mixed |= (1<<blocks - 1) << (p.Addr().As4()[3] / 8)
		}
	}
	return out
}

// add counts a flow for each query that covers it.
func (x *index) add(k *key, s *sum) {
	from, _ := x.bySource.Lookup(keySource(k.source, k.destination))
	to := x.toward(address(k.destination))
	for rest := x.always | from | to; rest != 0; rest &= rest - 1 {
		x.questions[bits.TrailingZeros32(uint32(rest))].add(k, s)
	}
}
