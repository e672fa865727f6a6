package collector

import (
	"encoding/binary"
	"math/bits"
	"net/netip"
	"slices"

	"github.com/tidegate/tidegate/internal/flow"
)

// segmentIndex lists the records of a segment by the low byte of their destination's bucket, called
// the tag. A query for a few destinations then reads only a small part of the index.
type segmentIndex struct {
	// The entries with tag t are entries[starts[t]:starts[t+1]].
	starts  [257]uint16
	entries []indexEntry
}

// indexEntry describes one record in a segmentIndex.
type indexEntry struct {
	position   uint16 // index into segment.records
	bucketHigh uint8  // high byte of the bucket
	// host is the last octet of the destination. It narrows a search further, because the links of
	// many customers share one network.
	host uint8
}

// newIndex returns the index of the records of a segment.
func (r *ring) newIndex(records []record) *segmentIndex {
	x := &segmentIndex{entries: make([]indexEntry, len(records))}
	r.buckets = r.buckets[:0]
	for i := range records {
		bucket := bucketOf(&records[i].destination)
		r.buckets = append(r.buckets, bucket)
		x.starts[bucket&0xff+1]++
	}
	for tag := range len(x.starts) - 1 {
		x.starts[tag+1] += x.starts[tag]
	}
	next := x.starts
	for i, bucket := range r.buckets {
		x.entries[next[bucket&0xff]] = indexEntry{uint16(i), uint8(bucket >> 8), records[i].destination[15]}
		next[bucket&0xff]++
	}
	return x
}

// destinationSelector is a fast, approximate filter for records. It selects a superset of the
// records to some destinations.
type destinationSelector struct {
	// anyHost marks the buckets that contain a selected destination. allHosts marks the buckets in
	// which every address is selected.
	anyHost, allHosts [numBuckets]bool
	// hosts marks the selected last octets for the buckets that are not in allHosts.
	hosts [256]bool
	tags  []uint8 // low bytes of the selected buckets
}

func (w *destinationSelector) addBucket(bucket uint16) {
	w.anyHost[bucket] = true
	if !slices.Contains(w.tags, uint8(bucket)) {
		w.tags = append(w.tags, uint8(bucket))
	}
}

func (w *destinationSelector) selects(bucket uint16, host uint8) bool {
	return w.anyHost[bucket] && (w.allHosts[bucket] || w.hosts[host])
}

// appendSelected appends the indexes of the records that the selector accepts to the slice found,
// in ascending order. A nil selector accepts all records.
func (s *segment) appendSelected(wanted *destinationSelector, found []int) []int {
	if wanted == nil || s.index == nil {
		for i := range s.records {
			if to := &s.records[i].destination; wanted == nil || wanted.selects(bucketOf(to), to[15]) {
				found = append(found, i)
			}
		}
		return found
	}
	// The set has one bit for each record, and so needs no sorting. Downsampling is random, and may
	// leave a few more records than maxSegmentSize.
	selected := append(make([]uint64, 0, maxSegmentSize/64), make([]uint64, (len(s.records)+63)/64)...)
	for _, tag := range wanted.tags {
		for _, e := range s.index.entries[s.index.starts[tag]:s.index.starts[int(tag)+1]] {
			if wanted.selects(uint16(e.bucketHigh)<<8|uint16(tag), e.host) {
				selected[e.position/64] |= 1 << (e.position % 64)
			}
		}
	}
	for word, rest := range selected {
		for ; rest != 0; rest &= rest - 1 {
			found = append(found, 64*word+bits.TrailingZeros64(rest))
		}
	}
	return found
}

// newDestinationSelector returns a selector for the prefixes. It returns nil, which selects all
// records, if there are no prefixes or if one of them is so short that it would fill much of the
// bucket table.
func newDestinationSelector(prefixes []netip.Prefix) *destinationSelector {
	if len(prefixes) == 0 {
		return nil
	}
	var out destinationSelector
	for _, p := range prefixes {
		networkBits := max(flow.Network(p.Addr()).Bits()-p.Bits(), 0)
		if networkBits > 12 {
			return nil
		}
		a := p.Masked().Addr().As16()
		if hostBits := p.Addr().BitLen() - p.Bits(); hostBits < 8 {
			out.addBucket(bucketOf(&a))
			for host := range uint8(1) << hostBits {
				out.hosts[a[15]+host] = true
			}
			continue
		}
		low := a[4:6] // the last 16 bits of the network
		if p.Addr().Is4() {
			low = a[13:15]
		}
		for range 1 << networkBits {
			out.addBucket(bucketOf(&a))
			out.allHosts[bucketOf(&a)] = true
			binary.BigEndian.PutUint16(low, binary.BigEndian.Uint16(low)+1)
		}
	}
	return &out
}
