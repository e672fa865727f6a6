package signature_test

import (
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/lab/sim"
	"github.com/tidegate/tidegate/internal/traffic/signature"
)

// TestFragmentsThatAreExportedWithPortsAreDiscarded checks when DNS responses from an exporter without
// fragment bits get a signature for later fragments.
func TestFragmentsThatAreExportedWithPortsAreDiscarded(t *testing.T) {
	responses := func(pps float64, length int) stream {
		return stream{PPS: pps, Protocol: 17, From: values{{53}}, Size: values{{length}}, Sources: 1500}
	}
	fragmented := []stream{responses(200e3, 1500), responses(100e3, 1040)}
	later := stream{PPS: 1, Protocol: 17, Size: values{{1500}, {1040}}, Fragment: flowspec.IsFragment}
	tunnel := stream{PPS: 5e3, Protocol: 17, From: values{{4500}}, To: values{{4500}}, Size: values{{1500}}, Sources: 3, Flows: 3}
	for name, tt := range map[string]struct {
		flood, usual []stream
		want         bool
	}{
		"responses of 4,000 octets":  {flood: fragmented, want: true},
		"responses that fit the MTU": {flood: fragmented[:1]},
		"a tunnel may have them too": {flood: fragmented, usual: []stream{tunnel}},
	} {
		t.Run(name, func(t *testing.T) {
			in := input(2, tt.flood...)
			for _, record := range sim.Sample(rand.New(rand.NewPCG(1, 1)), hosts[0], 1500, in.Baseline.Seconds, tt.usual...) {
				in.Baseline.Samples = append(in.Baseline.Samples, signature.FromRecord(record))
			}
			for _, samples := range [][]signature.Sample{in.Baseline.Samples, in.Current.Samples} {
				for i := range samples {
					samples[i].NoFragmentInfo = true
				}
			}
			r := signature.Derive(in)
			checkOfficeTrafficSpared(t, 2, r)
			got := later.MatchedShare(hosts[0], r.Matches()) > 0.95
			mayBeWithdrawn := slices.ContainsFunc(r.Signatures, func(s signature.Signature) bool { return !s.Unwanted })
			if r.Verdict != signature.Separable || got != tt.want || mayBeWithdrawn {
				t.Errorf("%s with %+v: later fragments matched = %v, want %v, and only unwanted signatures", r.Verdict, r.Signatures, got, tt.want)
			}
			in.Previous = r.Matches()
			if again := signature.Derive(in); !slices.EqualFunc(again.Matches(), in.Previous, flowspec.Match.Equal) {
				t.Errorf("a second derivation changed %v to %v", in.Previous, again.Matches())
			}
		})
	}
}
