package collector

import (
	"bytes"
	"encoding/binary"
	"net/netip"
	"slices"

	"github.com/tidegate/tidegate/internal/flow"
)

// maxTagSearches is the largest number of tags (see segment.tags) for which a segment is searched
// tag by tag. That many searches cost about as much as one scan of all its records.
const maxTagSearches = 16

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

func (w *destinationSelector) selects(s *segment, i int) bool {
	bucket := s.buckets[i]
	return w.anyHost[bucket] && (w.allHosts[bucket] || w.hosts[s.hosts[i]])
}

// appendSelected appends the indexes of the records that the selector accepts to the slice found,
// in ascending order. A nil selector accepts all records.
func (s *segment) appendSelected(wanted *destinationSelector, found []int) []int {
	if wanted == nil || len(wanted.tags) > maxTagSearches {
		for i := range s.buckets {
			if wanted == nil || wanted.selects(s, i) {
				found = append(found, i)
			}
		}
		return found
	}
	for _, tag := range wanted.tags {
		for i := 0; ; i++ {
			skipped := bytes.IndexByte(s.tags[i:], tag)
			if skipped < 0 {
				break
			}
			i += skipped
			if wanted.selects(s, i) {
				found = append(found, i)
			}
		}
	}
	slices.Sort(found)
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
		bits := max(flow.Network(p.Addr()).Bits()-p.Bits(), 0)
		if bits > 12 {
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
		for range 1 << bits {
			out.addBucket(bucketOf(&a))
			out.allHosts[bucketOf(&a)] = true
			binary.BigEndian.PutUint16(low, binary.BigEndian.Uint16(low)+1)
		}
	}
	return &out
}
