package detect

import (
	"testing"

	"github.com/tidegate/tidegate/internal/flow/decode"
	"github.com/tidegate/tidegate/internal/traffic/signature"
)

// TestLowerBoundOfLargeRecordIsCloseToItsRate checks that the lower confidence bound of a record
// with very many packets is close to its rate, also if the number of packets does not fit into
// sample.Count.
func TestLowerBoundOfLargeRecordIsCloseToItsRate(t *testing.T) {
	for _, packets := range []uint64{65_535, 65_536, 131_071, 1_500_000, 1 << 40} {
		for _, rate := range []uint64{1, 100} {
			s := newSample(&decode.Flow{Source: router, Destination: host.Addr(), Protocol: 17, Packets: packets, Bytes: 1400 * packets, Rate: rate})
			expanded := s.toSignatureSample()
			volume := s.volume()
			got := signature.LowerBound(volume.Packets, expanded.Variance(volume).Packets) / float64(packets*rate)
			if got < 0.95 || got > 1 {
				t.Errorf("%d packets at 1:%d: the lower bound is %.2f of the true number, want 0.95 to 1", packets, rate, got)
			}
		}
	}
}
