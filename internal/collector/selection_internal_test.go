package collector

import (
	"math/rand/v2"
	"net/netip"
	"slices"
	"testing"
)

// TestSegmentIndexSelectsSameRecordsAsScan compares searches with and without a segment's index.
func TestSegmentIndexSelectsSameRecordsAsScan(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	// Downsampling may leave more records than maxSegmentSize.
	scanned := segment{records: make([]record, maxSegmentSize+70)}
	for i := range scanned.records {
		to := [4]byte{10, byte(random.IntN(4)), byte(random.IntN(256)), byte(random.IntN(256))}
		scanned.records[i].destination = netip.AddrFrom4(to).As16()
	}
	indexed := scanned
	indexed.index = (&ring{}).newIndex(scanned.records)
	first := netip.AddrFrom16(scanned.records[0].destination).Unmap()
	for _, bits := range []int{32, 29, 24, 20, 16, 14} {
		target := netip.PrefixFrom(first, bits).Masked()
		wanted := newDestinationSelector([]netip.Prefix{target})
		got := indexed.appendSelected(wanted, nil)
		want := scanned.appendSelected(wanted, nil)
		if len(want) == 0 || !slices.Equal(got, want) {
			t.Errorf("%s: the index selects %d records and a scan %d, want the same records", target, len(got), len(want))
		}
	}
}
