package drill

import (
	"bytes"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"github.com/tidegate/tidegate/internal/lab/traffic"
)

// congestedRecord is like floodRecord, but the transit circuit is full from 1 s until the provider
// blackholes the target at 3 s. Meanwhile it loses every other packet. Afterwards, no traffic
// reaches the attacked address.
func congestedRecord() *Record {
	r := floodRecord()
	r.Events = append(r.Events, Event{At: seconds(3), Kind: Installed, Who: providerActor, Text: "discards all packets to 203.0.113.10/32"})
	r.Transit = &Load{Limit: 8e6, Rates: make([]float64, int(r.Lasted/LoadBucket))}
	for i := range r.Transit.Rates {
		if r.Transit.Rates[i] = 1e5; i >= 10 && i < 30 {
			r.Transit.Rates[i] = 7.9e6
		}
	}
	to := func(address string) []Series {
		s := Series{Side: Wanted, Asks: true, Customer: "customer1", Packets: examplePackets(&traffic.Trip{Kind: traffic.TCP, To: netip.MustParseAddr(address)})}
		s.Class, s.Sent, s.Arrived = address, constantBuckets(0, 8, 1), constantBuckets(0, 8, 1)
		return []Series{s}
	}
	r.Traffic = slices.Concat(r.Traffic, to("203.0.113.80"), to("203.0.113.10"))
	for i := range r.Traffic[1:] {
		s := &r.Traffic[1+i]
		for k := int(seconds(1) / Bucket); k < int(seconds(3)/Bucket); k += 2 {
			s.Arrived[k] = 0
		}
	}
	clear(r.Traffic[4].Arrived[int(seconds(3)/Bucket):])
	return r
}

// TestRecoveryObjectiveIsMetOnlyAfterProviderDiscards checks the Recover objective in runs with a
// saturated transit link. It is met only if traffic to unattacked addresses was lost and then
// recovered after the provider began to discard. Packets lost during the congestion must not count
// as loss on a link address.
func TestRecoveryObjectiveIsMetOnlyAfterProviderDiscards(t *testing.T) {
	// The traffic classes are, by index, the flood, "office" (on a link address), "web", an
	// unattacked address and the attacked address. The last event is the provider's blackhole.
	unlimited := congestedRecord()
	clear(unlimited.Transit.Rates)
	never := congestedRecord()
	for i := range never.Traffic[2].Arrived { // the class "web"
		never.Traffic[2].Arrived[i] = uint32(i % 2)
	}
	later := congestedRecord()
	later.Traffic[1].Arrived[600] = 0 // traffic to a link address
	unharmed := congestedRecord()
	for i := range unharmed.Traffic[1:] {
		unharmed.Traffic[1+i].Arrived = unharmed.Traffic[1+i].Sent
	}
	sooner, alone := congestedRecord(), congestedRecord()
	sooner.Events[len(sooner.Events)-1].At = seconds(4)
	alone.Events = alone.Events[:len(alone.Events)-1]
	// The fields recovered and link are the expected outcomes of the two objectives. The office
	// sends 1,600 packets in the run.
	for _, tt := range []struct {
		name, recovered, link string
		record                *Record
	}{
		{"all but the attacked address", "2.09 s", "0 % (0 of 1600)", congestedRecord()},
		{"one class does not recover", "never", "0 % (0 of 1600)", never},
		{"a link address loses a packet later", "2.09 s", "0.13 % (2 of 1600)", later},
		{"no other traffic is lost", "no other traffic was lost while the transit circuit was full", "0 % (0 of 1600)", unharmed},
		{"the rule of the edge router helps", "other traffic recovered before the provider discarded anything", "0 % (0 of 1600)", sooner},
		{"the provider discards nothing", "other traffic recovered before the provider discarded anything", "0 % (0 of 1600)", alone},
		{"the transit circuit was never full", "the transit circuit was never full", "12.5 % (200 of 1600)", unlimited},
	} {
		t.Run(tt.name, func(t *testing.T) {
			tt.record.Objectives = []Objective{{Measure: Recover, Within: seconds(10)}, {Measure: Loss, Of: "office"}}
			got := EvaluateRun(tt.record)
			if o := got.Outcomes[0]; o.Got != tt.recovered || o.Met != strings.HasSuffix(tt.recovered, " s") {
				t.Errorf("recovery outcome = %q, Met = %t; want %q, met only if it is a time", o.Got, o.Met, tt.recovered)
			}
			if o := got.Outcomes[1]; o.Got != tt.link || o.Met != strings.HasPrefix(tt.link, "0 %") {
				t.Errorf("link loss outcome = %q, Met = %t; want %q, met only without loss", o.Got, o.Met, tt.link)
			}
		})
	}
}

// TestDeliveryObjectiveBoundsShareOfTrafficReceived checks that an Arrives objective is met only if
// the share of a traffic class that arrived in the given period lies within its bounds. A period in
// which nothing was sent misses the objective.
func TestDeliveryObjectiveBoundsShareOfTrafficReceived(t *testing.T) {
	r := congestedRecord()
	for _, tt := range []struct {
		name string
		Objective
		got string
		met bool
	}{
		{"blackholed, as expected", Objective{Of: "203.0.113.10", From: seconds(4), Until: seconds(6), Most: 0}, "0 % (0 of 200)", true},
		{"blackholed, but should arrive", Objective{Of: "203.0.113.10", From: seconds(4), Until: seconds(6), Least: 99, Most: 100}, "0 % (0 of 200)", false},
		{"arrives, as expected", Objective{Of: "203.0.113.80", From: seconds(4), Until: seconds(6), Least: 99, Most: 100}, "100 % (200 of 200)", true},
		{"arrives, but should be blackholed", Objective{Of: "203.0.113.80", From: seconds(4), Until: seconds(6), Most: 0}, "100 % (200 of 200)", false},
		{"after the end", Objective{Of: "203.0.113.80", From: seconds(9), Until: seconds(10), Most: 100}, "nothing was sent", false},
	} {
		t.Run(tt.name, func(t *testing.T) {
			tt.Measure = Arrives
			r.Objectives = []Objective{tt.Objective}
			if o := EvaluateRun(r).Outcomes[0]; o.Got != tt.got || o.Met != tt.met {
				t.Errorf("objective %q: got %q, Met = %t; want %q, %t", o.Text, o.Got, o.Met, tt.got, tt.met)
			}
		})
	}
}

// TestTransitReportHasPlotsAndRecoveryTime checks that the report of a run with a full transit
// circuit plots the circuit, the customer and the attacked address, and compares the recovery time
// with its target.
func TestTransitReportHasPlotsAndRecoveryTime(t *testing.T) {
	r := congestedRecord()
	report := &Report{Runs: []Run{{Record: r, Result: EvaluateRun(r)}}}
	var b bytes.Buffer
	if err := report.HTML(&b); err != nil {
		t.Fatal(err)
	}
	for _, title := range []string{"the transit circuit and its limit, Mbps", "customer1, packets per second", "legitimate traffic to 203.0.113.10, which is attacked, packets per second"} {
		if !strings.Contains(b.String(), ">"+title+": at most ") {
			t.Errorf("the report has no plot titled %q, want one", title)
		}
	}
	if f := findFigure(t, report, "until other traffic recovers"); f.Got != "2.09 s" || f.Target != "10.00 s" || !f.Met {
		t.Errorf("recovery figure = %+v, want Got 2.09 s, Target 10.00 s and Met", f)
	}
}
