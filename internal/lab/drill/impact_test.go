package drill

import (
	"net/netip"
	"testing"
	"time"

	"github.com/tidegate/tidegate/internal/lab/traffic"
)

// TestImpactEstimateIsComparedWithMeasuredLoss checks that the legitimate traffic that a rule drops
// during a run is compared with the estimate from the traffic before the attack. There is no
// comparison if the run has a fault or no baseline.
func TestImpactEstimateIsComparedWithMeasuredLoss(t *testing.T) {
	const seconds = 12
	// trip returns legitimate traffic of ten packets per second, in buckets of 10 ms.
	trip := func(class string, kind traffic.Kind, to string) Series {
		s := Series{Class: class, Side: Wanted, Asks: true, Packets: examplePackets(&traffic.Trip{Kind: kind, To: netip.MustParseAddr(to)})}
		for range seconds * 100 / 10 { // ten packets per second
			s.Sent, s.Arrived = append(s.Sent, 1, 0, 0, 0, 0, 0, 0, 0, 0, 0), append(s.Arrived, 1, 0, 0, 0, 0, 0, 0, 0, 0, 0)
		}
		return s
	}
	run := func(change func(r *Record)) *Record {
		r := &Record{
			Began: time.Date(2026, 12, 21, 3, 0, 0, 0, time.UTC), Lasted: Offset(seconds * time.Second),
			Attacks: []AttackRecord{{Name: "flood", Targets: []string{"203.0.113.25/32"}, From: Offset(4 * time.Second), Until: Offset(seconds * time.Second)}},
			Events: []Event{
				{At: Offset(5 * time.Second), Kind: Decided, Mitigation: "M1", Rules: []string{"dst 203.0.113.25/32 proto udp => discard"}},
				{At: Offset(6 * time.Second), Kind: Installed, Mitigation: "M1"},
			},
			Traffic: []Series{trip("dns", traffic.DNS, "203.0.113.25"), trip("web", traffic.TCP, "203.0.113.25"), trip("office", traffic.TCP, "203.0.113.77")},
		}
		// The rule is installed at 6 s, which is bucket 600.
		clear(r.Traffic[0].Arrived[600:]) // The rule drops the DNS queries.
		change(r)
		return r
	}
	// The field judged is the expected number of comparisons, and holds is whether the measured
	// loss is within the estimate.
	for _, tt := range []struct {
		name   string
		change func(r *Record)
		judged int
		holds  bool
	}{
		{"a third is dropped, as estimated", func(*Record) {}, 1, true},
		{"more is dropped than estimated", func(r *Record) { clear(r.Traffic[1].Arrived[600:]); clear(r.Traffic[2].Arrived[600:]) }, 1, false},
		{"a fault was injected", func(r *Record) { r.Events = append(r.Events, Event{Kind: FaultInjected}) }, 0, false},
		{"no baseline before the attack", func(r *Record) { r.Attacks[0].From = 0 }, 0, false},
	} {
		t.Run(tt.name, func(t *testing.T) {
			got := checkImpactEstimates(run(tt.change))
			if len(got) != tt.judged || tt.judged > 0 && got[0].IsWithinEstimate() != tt.holds {
				t.Errorf("checkImpactEstimates() = %+v, want %d results (within the estimate: %t)", got, tt.judged, tt.holds)
			}
		})
	}
}
