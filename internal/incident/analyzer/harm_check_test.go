package analyzer_test

import (
	"context"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/flow"
	"github.com/tidegate/tidegate/internal/incident"
	"github.com/tidegate/tidegate/internal/lab/sim"
	"github.com/tidegate/tidegate/internal/testing/faketime"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// Sum completes the flow.Store interface, which the harm check needs to screen the customers'
// loads.
func (w *testLeader) Sum(ctx context.Context, q flow.SumQuery) (*flow.SumResult, error) {
	s, err := w.Sample(ctx, flow.SampleQuery{From: q.From, To: q.To, Targets: officialPrefixes(), Limit: 100})
	if err != nil {
		return nil, err
	}
	row := flow.Row{Destination: officialPrefixes()[0].Addr()}
	for _, r := range s.Records {
		row.Bytes += uint64(float64(r.Bytes*r.Rate) * r.Weight)
		row.Packets += uint64(float64(r.Packets*r.Rate) * r.Weight)
	}
	rows := []flow.Row{row}
	if w.neighbourLoaded.Load() {
		row.Destination = netip.MustParseAddr("198.51.100.0")
		rows = append(rows, row)
	}
	return &flow.SumResult{Rows: rows}, nil
}

// setFloodWithTCPLoss replaces the flood with streams, and reduces the office's TCP traffic by the
// share loss.
func (w *testLeader) setFloodWithTCPLoss(loss float64, streams ...sim.Stream) {
	w.withLock(func() { w.changes = append(w.changes, trafficChange{at: time.Now(), streams: streams, tcpLoss: loss}) })
}

func (w *testLeader) harmCause() pb.HarmCause {
	if harms := w.incidents.Harms(); len(harms) > 0 {
		return harms[0].GetCause()
	}
	return pb.HarmCause_HARM_CAUSE_UNSPECIFIED
}

// spoofedFlood returns a UDP flood from random sources. The rate is in Gbit/s on the wire.
func spoofedFlood(gigabits float64) sim.Stream {
	return sim.Stream{PPS: gigabits * 1e5, Protocol: 17, From: sim.Values{{19}}, Size: sim.Values{{1212}}}
}

// bulkTransfer returns a transfer of large packets from four senders with the given IP protocol.
// The rate is in Gbit/s on the wire.
func bulkTransfer(protocol uint8, gigabits float64) sim.Stream {
	return sim.Stream{PPS: gigabits * 1e5, Protocol: protocol, To: sim.Values{{5201}}, Size: sim.Values{{1212}}, Crowd: 7, Sources: 4, Flows: 32}
}

// halfFilledSegments returns 1.3 Gbit/s of TCP segments with the given flags from four senders.
func halfFilledSegments(flags uint16) sim.Stream {
	s := bulkTransfer(6, 0)
	s.PPS = 240e3
	s.Size = sim.Values{{628}}
	s.Flags = sim.Values{{int(flags)}}
	return s
}

// withSources returns s with the given number of senders, each with ten flows.
func withSources(sources uint64, s sim.Stream) sim.Stream {
	s.Sources = sources
	s.Flows = 10 * sources
	return s
}

// TestHarmCheckClassifiesUnreportedTraffic checks which cause of harm the check finds for traffic
// that no detector reports, and that harm opens an incident that pages. The office's baseline
// traffic is about 90 Mbit/s.
func TestHarmCheckClassifiesUnreportedTraffic(t *testing.T) {
	const (
		none     = pb.HarmCause_HARM_CAUSE_UNSPECIFIED
		overload = pb.HarmCause_HARM_CAUSE_OVERLOAD
		collapse = pb.HarmCause_HARM_CAUSE_COLLAPSE
	)
	// The capacity is in Gbit/s, and tcpLoss is the share by which the office's TCP traffic drops
	// while the stream runs.
	for name, row := range map[string]struct {
		capacity float64
		stream   sim.Stream
		tcpLoss  float64
		want     pb.HarmCause
	}{
		"a flood just above the capacity":         {1, spoofedFlood(1.05), 0, overload},
		"a flood that fits":                       {1, spoofedFlood(0.8), 0, none},
		"tiny packets fill the line with framing": {0.2, sim.Stream{PPS: 300e3, Protocol: 17, Size: sim.Values{{28}}}, 0, overload},
		"the capacity is ten times too high":      {10, spoofedFlood(1.2), 0.9, collapse},
		"the baseline TCP is unaffected":          {10, spoofedFlood(2), 0, none},
		"no capacity is stated":                   {0, spoofedFlood(1.2), 0.9, collapse},
		"TCP transfers fill the line":             {1, bulkTransfer(6, 1.1), 0.6, none},
		"a throughput test fills the line":        {1, withSources(1, bulkTransfer(17, 1)), 0.5, none},
		"four servers fill the line with UDP":     {1, bulkTransfer(17, 1), 0.5, collapse},
		"dozens of bots imitate transfers":        {1, withSources(50, bulkTransfer(6, 1.1)), 0.6, overload},
		"dozens of uploads fill the line":         {1, withSources(50, bulkTransfer(6, 0.9)), 0.2, none},
		"a flood from four sources":               {1, bulkTransfer(17, 1.6), 0, overload},
		"half-filled segments without PSH":        {1, halfFilledSegments(flowspec.ACK), 0.1, overload},
		"half-filled segments with PSH":           {1, halfFilledSegments(flowspec.ACK | flowspec.PSH), 0.1, none},
	} {
		t.Run(name, func(t *testing.T) {
			faketime.Test(t, func(t *testing.T) {
				w := leaderWithCapacity(t, row.capacity)
				w.wait(12 * time.Second)
				w.setFloodWithTCPLoss(row.tcpLoss, row.stream)
				w.wait(75 * time.Second)
				if got := w.harmCause(); got != row.want {
					t.Fatalf("harm cause = %v, want %v; findings: %v", got, row.want, w.incidents.Harms())
				}
				if row.want == none {
					return
				}
				in := w.incident()
				if in.GetNeed() != pb.IncidentNeed_INCIDENT_NEED_HARMED || !slices.Equal(in.GetTargets(), []string{host}) || w.summary().GetSampled() == nil {
					t.Errorf("incident = %v, want need HARMED, target %s and a sampled summary", in, host)
				}
			})
		})
	}
}

// TestHarmFindingIgnoresOneBurstAndSurvivesFlowGaps checks that a single short burst is not harm,
// but three pulses are. The finding must remain while the flow store hangs or an exporter is
// silent, and end once complete samples show no flood.
func TestHarmFindingIgnoresOneBurstAndSurvivesFlowGaps(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		w := leaderWithCapacity(t, 0.2)
		// checkHarmed lets period pass, and checks every second whether there is a harm finding.
		checkHarmed := func(harmed bool, period time.Duration, when string) {
			t.Helper()
			for range period / time.Second {
				w.wait(time.Second)
				if (w.harmCause() != 0) != harmed {
					t.Fatalf("%s: findings = %v, want harmed = %t", when, w.incidents.Harms(), harmed)
				}
			}
		}
		w.setFlood(spoofedFlood(2))
		checkHarmed(false, 4*time.Second, "during a burst")
		w.setFlood()
		checkHarmed(false, time.Minute, "after a burst")
		for range 3 {
			w.setFlood(spoofedFlood(0.6))
			w.wait(10 * time.Second)
			w.setFlood()
			w.wait(20 * time.Second)
		}
		checkHarmed(true, time.Second, "after three pulses")
		w.withLock(func() { w.storeHangs = true })
		checkHarmed(true, 2*time.Minute, "while the store hangs")
		w.withLock(func() {
			w.storeHangs = false
			w.editSamples = func(s *flow.Samples) { s.Silent = []string{"192.0.2.2"} }
		})
		checkHarmed(true, 90*time.Second, "while an exporter is silent")
		w.withLock(func() { w.editSamples = nil })
		w.wait(90 * time.Second)
		checkHarmed(false, time.Second, "after the flood")
	})
}

// TestTCPCollapseUnderRuleIsBlamedOnRules checks a rule that matches no baseline traffic in the
// samples. Only the drop in the clients' TCP traffic shows that it does harm.
func TestTCPCollapseUnderRuleIsBlamedOnRules(t *testing.T) {
	// A drop of 10% is no harm, and a drop of 97% must be attributed to the rules.
	for loss, want := range map[float64]pb.HarmCause{0.1: pb.HarmCause_HARM_CAUSE_UNSPECIFIED, 0.97: pb.HarmCause_HARM_CAUSE_RULES} {
		faketime.Test(t, func(t *testing.T) {
			w := leaderWithCapacity(t, 1)
			w.write(&decide.StartRequest{Targets: []netip.Prefix{netip.MustParsePrefix("203.0.113.99/32")}, Action: discard, AtOnce: "another host"})
			w.floodAndReport(spoofedFlood(1.5))
			w.startMitigation(host, chargen, discard)
			w.setFloodWithTCPLoss(loss, spoofedFlood(1.5))
			w.wait(70 * time.Second)
			if got := w.harmCause(); got != want {
				t.Errorf("TCP drops by %g: harm cause = %v, want %v", loss, got, want)
			}
		})
	}
}

// TestHarmCheckPrefersForwardingStatusToAnnouncedRules checks that the forwarding status in flow
// records takes precedence over the announced rules. A forwarded flood harms despite a rule, and a
// dropped flood does not harm although there is no rule.
func TestHarmCheckPrefersForwardingStatusToAnnouncedRules(t *testing.T) {
	for status, announced := range map[flow.Status]bool{flow.Forwarded: true, flow.Dropped: false} {
		faketime.Test(t, func(t *testing.T) {
			w := leaderWithCapacity(t, 0.2)
			w.setForwardingStatus(status)
			w.floodAndReport(spoofedFlood(0.6))
			if announced {
				w.startMitigation(host, chargen, discard)
			}
			w.wait(70 * time.Second)
			if harmed := w.harmCause() != 0; harmed != (status == flow.Forwarded) {
				t.Errorf("forwarding status %d: findings = %v, want harmed = %t", status, w.incidents.Harms(), status == flow.Forwarded)
			}
		})
	}
}

// TestShortPulsesAboveCapacityAreOverload checks that 6-second pulses at twice the line's capacity
// count as an overload, although their mean rate fits the line.
func TestShortPulsesAboveCapacityAreOverload(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		w := leaderWithCapacity(t, 1)
		w.wait(12 * time.Second)
		for range 4 {
			w.setFlood(spoofedFlood(2))
			w.wait(6 * time.Second)
			w.setFlood()
			w.wait(14 * time.Second)
		}
		if got := w.harmCause(); got != pb.HarmCause_HARM_CAUSE_OVERLOAD {
			t.Errorf("pulses of twice the capacity: harm cause = %v, want OVERLOAD", got)
		}
	})
}

// TestBatchedExportIsNotMistakenForPulses checks that a flood below the line's capacity causes no
// harm finding if its exporter gives all flow records of a period the same timestamp.
func TestBatchedExportIsNotMistakenForPulses(t *testing.T) {
	for _, onlyTheFlood := range []bool{false, true} {
		faketime.Test(t, func(t *testing.T) {
			w := leaderWithCapacity(t, 1)
			w.floodAndReport(spoofedFlood(0.6))
			w.wait(12 * time.Second)
			w.editRecords(func(s *flow.Samples, r *flow.Record) {
				if !onlyTheFlood || r.SourcePort == 19 {
					r.Time = s.From
					r.Exporter = netip.MustParseAddr("192.0.2.2")
				}
			})
			w.wait(80 * time.Second)
			if w.harmCause() != 0 {
				t.Errorf("flood below the capacity (only the flood batched: %t): findings = %v, want none", onlyTheFlood, w.incidents.Harms())
			}
		})
	}
}

func (w *testLeader) editRecords(edit func(*flow.Samples, *flow.Record)) {
	w.withLock(func() {
		w.editSamples = func(s *flow.Samples) {
			for i := range s.Records {
				edit(s, &s.Records[i])
			}
		}
	})
}

// TestCollapseIsFoundDespiteUnknownSamplingRates checks that the harm check detects a 90% drop in
// the baseline TCP traffic during a flood, although a few flow records have no sampling rate.
func TestCollapseIsFoundDespiteUnknownSamplingRates(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		w := leaderWithCapacity(t, 10)
		w.editRecords(func(_ *flow.Samples, r *flow.Record) {
			// Remove the sampling rate from the TCP records of every 50th destination port.
			if r.Protocol == 6 && r.DestinationPort%50 == 0 {
				r.Rate = 0
			}
		})
		w.wait(12 * time.Second)
		w.setFloodWithTCPLoss(0.9, spoofedFlood(1.2))
		w.wait(75 * time.Second)
		if got := w.harmCause(); got != pb.HarmCause_HARM_CAUSE_COLLAPSE {
			t.Errorf("harm cause = %v, want COLLAPSE", got)
		}
	})
}

// TestRateLimitIsUnprovenUntilBaselineReturns checks that an attack under a rate limit counts as
// Held only after the baseline TCP traffic has recovered. The configured capacity is too high, so
// by calculation alone the limit would leave the line nearly empty.
func TestRateLimitIsUnprovenUntilBaselineReturns(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		w := leaderWithCapacity(t, 10)
		want := func(state incident.State, why string) {
			t.Helper()
			got := w.incidents.List(w.State(), "", time.Now())[0]
			if got.State != state || !strings.Contains(got.Why.Text, why) {
				t.Errorf("attack state = %s, reason = %q; want %s and a reason with %q", stateNames[got.State], got.Why.Text, stateNames[state], why)
			}
		}
		w.floodAndReport(spoofedFlood(3))
		w.startMitigation(host, chargen, limit(400))
		// Under the limit, the office's TCP traffic is 70% below its baseline.
		w.setFloodWithTCPLoss(0.7, spoofedFlood(3))
		w.wait(15 * time.Second)
		want(incident.Unproven, "not yet known")
		w.wait(35 * time.Second)
		want(incident.Unproven, "still seems to be harmed")
		// The TCP traffic recovers, while the flood continues.
		w.setFlood(spoofedFlood(3))
		w.report(host, 3)
		w.wait(40 * time.Second)
		want(incident.Held, "M1 lets")
	})
}

// TestTCPPulsesHarmOnlyAboveCapacity checks pulses that imitate the office's downloads. There is no
// other TCP traffic whose drop could show harm, so the load alone decides.
func TestTCPPulsesHarmOnlyAboveCapacity(t *testing.T) {
	for gigabits, harmed := range map[float64]bool{0.85: false, 1.15: true} {
		faketime.Test(t, func(t *testing.T) {
			w := leaderWithCapacity(t, 1)
			w.wait(12 * time.Second)
			for range 8 {
				w.setFlood(sim.Stream{PPS: gigabits * 1e5, Protocol: 6, From: sim.Values{{443}}, Size: sim.Values{{1212}}})
				w.wait(5 * time.Second)
				w.setFlood()
				w.wait(5 * time.Second)
			}
			if (w.harmCause() == pb.HarmCause_HARM_CAUSE_OVERLOAD) != harmed {
				t.Errorf("pulses of %g Gbit/s: findings = %v, want overload = %t", gigabits, w.incidents.Harms(), harmed)
			}
		})
	}
}

// leaderWithNameServer returns a leader whose customer has a configured capacity of 10 Gbit/s, and
// no TCP traffic other than DNS. Such traffic cannot show that the customer is online.
func leaderWithNameServer(t *testing.T) *testLeader {
	t.Helper()
	w := leaderWithCapacity(t, 10)
	w.editRecords(func(_ *flow.Samples, r *flow.Record) {
		if r.Protocol == 6 {
			r.DestinationPort = 53
		}
	})
	w.wait(12 * time.Second)
	return w
}

// TestPossibleOutagePagesUntilTrafficIsMarkedLegitimate checks that a flood on a customer who
// cannot be shown to be online pages until an operator marks it as not an attack. It must page
// again if the traffic more than doubles, or if a new flood begins later.
func TestPossibleOutagePagesUntilTrafficIsMarkedLegitimate(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		w := leaderWithNameServer(t)
		// after lets period pass, and checks whether the incident pages as UNVERIFIED.
		after := func(period time.Duration, pages bool, when string) {
			t.Helper()
			w.wait(period)
			if in := w.incidents.Snapshot()[0]; (in.GetNeed() == pb.IncidentNeed_INCIDENT_NEED_UNVERIFIED) != pages {
				t.Fatalf("%s: need = %v (%s), want UNVERIFIED = %t", when, in.GetNeed(), in.GetWhy(), pages)
			}
		}
		w.setFlood(spoofedFlood(1.8))
		after(85*time.Second, true, "during a flood")
		w.incidents.Mark(w.incident().GetId(), &pb.IncidentMark{NotAnAttack: true, At: timestamppb.Now()})
		after(15*time.Second, false, "after the mark")
		w.setFlood(spoofedFlood(3.2))
		after(85*time.Second, false, "at under twice the rate")
		w.setFlood(spoofedFlood(4))
		after(85*time.Second, true, "at over twice the rate")
		after(time.Minute, true, "a minute later")
		w.setFlood()
		after(150*time.Second, false, "after the flood")
		w.incidents.Mark(w.incidents.Snapshot()[0].GetId(), &pb.IncidentMark{NotAnAttack: true, At: timestamppb.Now()})
		w.wait(30 * time.Second)
		w.setFlood(spoofedFlood(3))
		w.wait(85 * time.Second)
		if w.harmCause() != pb.HarmCause_HARM_CAUSE_UNVERIFIED {
			t.Errorf("new flood after an earlier one was marked: harm cause = %v, want UNVERIFIED", w.harmCause())
		}
	})
}

// TestUnverifiedTransferIsListedWithoutAPage checks that a bulk transfer to a customer who cannot
// be shown to be online causes no harm finding. At 0.8 Gbit/s it is listed as harmless. At 1.8
// Gbit/s its explanation says that no measurement shows the customer to be online.
func TestUnverifiedTransferIsListedWithoutAPage(t *testing.T) {
	for gigabits, harmless := range map[float64]bool{0.8: true, 1.8: false} {
		faketime.Test(t, func(t *testing.T) {
			w := leaderWithNameServer(t)
			w.setFlood(withSources(1, bulkTransfer(17, gigabits)))
			s := attack.Signal{
				Source: "d", AttackID: "a", Kind: attack.SignalStart, Targets: []netip.Prefix{netip.MustParsePrefix(host)},
				BitsPerSecond: gigabits * 1e9,
			}
			for range 9 {
				w.wait(10 * time.Second)
				w.incidents.Add(w.State(), &s, record.Verdict{Kind: record.Observed, Reason: reason.Doubtful.Textf("no rule")}, time.Now(), incident.Facts{Doubtful: true})
			}
			row := w.incidents.MergedAttacks(w.State(), "", time.Now())[0]
			if row.Harmless != harmless || strings.Contains(row.Why.Text, "no measurement") == harmless || w.harmCause() != 0 {
				t.Errorf("%g Gbit/s: Harmless = %v, reason %q, findings %v; want Harmless = %t, 'no measurement' in the reason only if not harmless, and no findings",
					gigabits, row.Harmless, row.Why.Text, w.incidents.Harms(), harmless)
			}
		})
	}
}

// TestHighRateLimitIsUnprovenIfCustomerMayBeOffline checks a rate limit for a customer who cannot
// be shown to be online. The attack counts as stopped (Held) under a limit of 800 Mbit/s, but stays
// Unproven under 1200 Mbit/s, which exceeds a tenth of the configured capacity.
func TestHighRateLimitIsUnprovenIfCustomerMayBeOffline(t *testing.T) {
	for megabits, want := range map[float64]incident.State{800: incident.Held, 1200: incident.Unproven} {
		faketime.Test(t, func(t *testing.T) {
			w := leaderWithNameServer(t)
			w.floodAndReport(spoofedFlood(8))
			w.startMitigation(host, chargen, limit(megabits))
			w.wait(48 * time.Second)
			if got := w.incidents.List(w.State(), "", time.Now())[0]; got.State != want {
				t.Errorf("limit of %g Mbit/s: state = %d (%s), want %d", megabits, got.State, got.Why.Text, want)
			}
		})
	}
}

// TestFailingHarmCheckIsReported checks that HarmCheckFailure gives a reason once the flow store
// has hung for more than two minutes, and none after the store has recovered.
func TestFailingHarmCheckIsReported(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		w := leaderWithCapacity(t, 1)
		// after makes the store hang or work for period, and then checks whether a failure is
		// reported.
		after := func(period time.Duration, hangs, reported bool) {
			t.Helper()
			w.withLock(func() { w.storeHangs = hangs })
			w.wait(period)
			if why := w.incidents.HarmCheckFailure(); (why != "") != reported {
				t.Fatalf("after %v with a hung store = %v: HarmCheckFailure() = %q, want non-empty = %t", period, hangs, why, reported)
			}
		}
		after(3*time.Minute, false, false)
		after(100*time.Second, true, false)
		after(30*time.Second, true, true)
		after(90*time.Second, false, false)
	})
}
