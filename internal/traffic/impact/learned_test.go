package impact_test

import (
	"net/netip"
	"testing"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/traffic/impact"
	"github.com/tidegate/tidegate/internal/traffic/signature"
	"github.com/tidegate/tidegate/policy/attack"
)

// TestLearnedBaselineKeepsSteadyServicesOnAmplifierPorts checks that SNMP replies which arrive all
// the time are still a service when a node gets the baseline, and that one burst of them is not.
func TestLearnedBaselineKeepsSteadyServicesOnAmplifierPorts(t *testing.T) {
	const seconds = 3600
	match, err := flowspec.ParseMatch("ipv4 proto udp sport 161")
	if err != nil {
		t.Fatal(err)
	}
	sample := func(i int, protocol uint8, port uint16, at float64) signature.Sample {
		s := signature.FromRecord(signature.Record{
			Source: netip.AddrFrom4([4]byte{192, 0, 2, byte(i % 5)}), Destination: netip.MustParseAddr("198.51.100.7"), Protocol: protocol,
			TCPFlags: uint8(flowspec.ACK), SourcePort: port, DestinationPort: uint16(40000 + i%5), FragmentKnown: true, Packets: 1, Bytes: 400, Rate: 100,
		})
		s.First = 1 + at
		s.Last = s.First
		return s
	}
	for name, row := range map[string]struct {
		lasts  float64
		steady bool
	}{"polled devices": {seconds, true}, "an earlier attack": {10, false}} {
		learned := signature.Window{Seconds: seconds}
		for i := range 1000 {
			learned.Samples = append(learned.Samples, sample(i, attack.ProtoTCP, 443, seconds*float64(i)/1000))
		}
		for i := range 100 {
			learned.Samples = append(learned.Samples, sample(i, attack.ProtoUDP, 161, row.lasts*float64(i)/100))
		}
		samples, err := impact.SamplesOf(learned, time.Date(2026, 5, 4, 12, 0, 0, 0, time.UTC))
		if err != nil {
			t.Fatal(err)
		}
		baseline, err := new(impact.Victim).Window(samples.Records, samples.To.Sub(samples.From))
		if err != nil {
			t.Fatal(err)
		}
		harmed := len(signature.HarmedSamples(baseline, match)) > 0
		spared := signature.SparesServices(baseline, nil, []flowspec.Match{match})
		if harmed != row.steady || spared == row.steady {
			t.Errorf("%s: harmed by a provider's filter = %t, spared by a signature = %t, want %t and %t", name, harmed, spared, row.steady, !row.steady)
		}
	}
}
