package impact

import (
	"net/netip"
	"testing"
	"time"

	"github.com/tidegate/tidegate/internal/flow"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// TestTopSourcesAreTheAttackers checks that attackers are listed first among the sources, even if
// each of them sends less than a regular client.
func TestTopSourcesAreTheAttackers(t *testing.T) {
	target := netip.MustParsePrefix("203.0.113.9/32")
	// from returns one record with the given packet count for each of n sources, which lie in
	// different /24s of 198.network.0.0/16.
	from := func(network, n int, packets uint64) []flow.Record {
		out := make([]flow.Record, n)
		for i := range out {
			out[i].Source = netip.AddrFrom4([4]byte{198, byte(network), byte(i), 1})
			out[i].Destination = target.Addr()
			out[i].Packets = packets
			out[i].Bytes = 1000 * packets
			out[i].Rate = 1
			out[i].Weight = 1
		}
		return out
	}
	v := &Victim{Targets: []netip.Prefix{target}}
	// Ten regular clients grow from 5 to 19 packets each, while 250 attackers send 2 each.
	usual := v.compositionOf(from(18, 10, 5), time.Second)
	during := v.compositionOf(append(from(18, 10, 19), from(19, 250, 2)...), time.Second)
	top := map[string]*pb.TrafficPart{}
	for _, b := range during.breakdowns(usual) {
		top[b.GetDimension()] = b.GetParts()[0]
	}
	for _, dimension := range []string{"source", "source_network"} {
		if part := top[dimension]; part.GetShare() == 0 || part.GetUsualShare() != 0 {
			t.Errorf("first part of %s = %v, want one with a current share and no baseline share", dimension, part)
		}
	}
}
