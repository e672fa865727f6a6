package api

import (
	"net/netip"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/incident/transit"
	"github.com/tidegate/tidegate/policy/attack"
)

// TestTransitAnalysisSurvivesConversion checks that another node's analysis keeps its rate limits,
// and a flood whose match has no conditions.
func TestTransitAnalysisSurvivesConversion(t *testing.T) {
	target := netip.MustParsePrefix("2001:db8::1/128")
	everything := flowspec.Match{Family: flowspec.IPv6}
	analysis := &transit.Analysis{
		Upstream: "transit-a", From: time.Unix(10, 0), To: time.Unix(20, 0), HasBaseline: true, Usual: 4e9,
		Vectors: []attack.Vector{attack.VectorNTPAmplification},
		Floods:  []transit.Flood{{Targets: []netip.Prefix{target}, Match: everything, Rate: 6e9}},
		Filters: []transit.Filter{
			{Destination: target, Match: everything, Limit: 3.929e9, Cost: 1e6},
			{Destination: target, Match: everything, Limit: 123456, InPackets: true},
		},
	}
	want := transitAnalysisProto(analysis)
	converted, err := transitAnalysisFromProto(want)
	if err != nil {
		t.Fatalf("transitAnalysisFromProto(%v) failed: %v", want, err)
	}
	if got := transitAnalysisProto(converted); !proto.Equal(got, want) {
		t.Errorf("after conversion: got %v, want %v", got, want)
	}
}
