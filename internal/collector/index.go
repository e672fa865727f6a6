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
type querySet uint32

// queryIndex finds all hourly queries that cover a flow, with one lookup of its source address and
// one of its destination address.
type queryIndex struct {
	queries                 []*hourlyQuery
	withoutPrefixes         querySet
	bySource, byDestination bart.Table[querySet]
	// sourceBlocks has one bit for each IPv4 /16, which is set if bySource overlaps it. Nearly all
	// sources are outside, and need no lookup in the trie.
	sourceBlocks [1 << 16 / 64]uint64
	// cache holds the lookup results for IPv4 destination networks that queries cover. Unlike the
	// trie, it is small enough to stay in the CPU cache.
	cache [1 << 15]cachedNetwork
}

// cachedNetwork holds the hourly queries that cover an IPv4 /24.
type cachedNetwork struct {
	number  uint32 // first 24 bits of the address
	queries querySet
	// mixed has one bit for each /29 of the network. The bit is set if the /29 overlaps a queried
	// prefix longer than /24, such as a link. Addresses in such a /29 need a lookup in the trie.
	mixed uint32
}

func newQueryIndex(all map[uint32]*hourlyQuery) *queryIndex {
	x := &queryIndex{}
	for _, c := range all {
		if c.Shape.Of == 0 {
			x.withoutPrefixes |= 1 << len(x.queries)
		}
		x.queries = append(x.queries, c)
	}
	x.insertPrefixes(&x.bySource, flowspec.SourcePrefix)
	x.insertPrefixes(&x.byDestination, flowspec.DestinationPrefix)
	for p := range x.bySource.All4() {
		octets := p.Addr().As4()
		first := uint32(binary.BigEndian.Uint16(octets[:]))
		for i := range uint32(1) << max(16-p.Bits(), 0) {
			block := first + i
			x.sourceBlocks[block/64] |= 1 << (block % 64)
		}
	}
	return x
}

// insertPrefixes inserts into the table the prefixes of all queries of one prefix type, source or
// destination, which the argument side selects. Each prefix inherits the queries of the prefixes
// that contain it, so that the longest match yields all queries for an address.
func (x *queryIndex) insertPrefixes(table *bart.Table[querySet], side flowspec.ComponentType) {
	type entry struct {
		prefix netip.Prefix
		query  querySet
	}
	var entries []entry
	for i, c := range x.queries {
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
		table.Insert(e.prefix, outer|e.query)
	}
}

// ipv4Number returns an IPv4-mapped address as a number. It returns false for any other address.
func ipv4Number(a *[16]byte) (uint32, bool) {
	const mappedPrefix = 0xffff // RFC 4291 section 2.5.5.2
	mapped := binary.BigEndian.Uint64(a[:]) == 0 && binary.BigEndian.Uint32(a[8:]) == mappedPrefix
	return binary.BigEndian.Uint32(a[12:]), mapped
}

// queriesForSource returns the queries that have a source prefix containing the flow's source.
func (x *queryIndex) queriesForSource(k *flowKey) querySet {
	source, fromIPv4 := ipv4Number(&k.source)
	_, toIPv4 := ipv4Number(&k.destination)
	if block := source >> 16; fromIPv4 && toIPv4 && x.sourceBlocks[block/64]&(1<<(block%64)) == 0 {
		return 0
	}
	queries, _ := x.bySource.Lookup(keySource(k.source, k.destination))
	return queries
}

// queriesForDestination returns the queries that have a destination prefix containing the flow's
// destination.
func (x *queryIndex) queriesForDestination(k *flowKey) querySet {
	destination, isIPv4 := ipv4Number(&k.destination)
	number := destination >> 8
	cached := &x.cache[number%uint32(len(x.cache))]
	known := isIPv4 && cached.number == number && cached.queries != 0
	if known && cached.mixed&(1<<(uint8(destination)/8)) == 0 {
		return cached.queries
	}
	a := keyAddress(k.destination)
	queries, _ := x.byDestination.Lookup(a)
	// An occupied cache slot is never replaced, because building an entry costs more than a lookup
	// in the trie.
	if free := *cached == (cachedNetwork{}); free && isIPv4 && queries != 0 {
		*cached = x.newCacheEntry(flow.Network(a))
		cached.number = number
	}
	return queries
}

func (x *queryIndex) newCacheEntry(network netip.Prefix) (out cachedNetwork) {
	out.queries, _ = x.byDestination.LookupPrefix(network)
	for p := range x.byDestination.Subnets(network) {
		if p != network {
			blocks := 1 << max(29-p.Bits(), 0)
			out.mixed |= (1<<blocks - 1) << (p.Addr().As4()[3] / 8)
		}
	}
	return out
}

// add counts a flow for each query that covers it.
func (x *queryIndex) add(k *flowKey, s *trafficSum) {
	for rest := x.withoutPrefixes | x.queriesForSource(k) | x.queriesForDestination(k); rest != 0; rest &= rest - 1 {
		x.queries[bits.TrailingZeros32(uint32(rest))].add(k, s)
	}
}
