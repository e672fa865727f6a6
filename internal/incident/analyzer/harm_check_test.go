package analyzer_test

import (
	"context"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidegate/tidegate/integration/faketime"
	"github.com/tidegate/tidegate/internal/flow"
	"github.com/tidegate/tidegate/internal/incident"
	"github.com/tidegate/tidegate/internal/lab/sim"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/reason"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// Sum completes the flow.Store interface, which the harm check needs to screen the customers'
// loads.
func (w *world) Sum(ctx context.Context, q flow.SumQuery) (*flow.SumResult, error) {
	s, err := w.Sample(ctx, flow.SampleQuery{From: q.From, To: q.To, Targets: official(), Limit: 100})
	if err != nil {
		return nil, err
	}
	row := flow.Row{Destination: official()[0].Addr()}
	for _, r := range s.Records {
		row.Bytes += uint64(float64(r.Bytes*r.Rate) * r.Weight)
		row.Packets += uint64(float64(r.Packets*r.Rate) * r.Weight)
	}
	rows := []flow.Row{row}
	if w.neighbour.Load() {
		row.Destination = netip.MustParseAddr("198.51.100.0")
		rows = append(rows, row)
	}
	return &flow.SumResult{Rows: rows}, nil
}

// setFloodWithTCPLoss replaces the flood with streams, and reduces the office's TCP traffic by the
// share loss.
func (w *world) backOff(loss float64, streams ...sim.Stream) {
	w.set(func() { w.changes = append(w.changes, change{at: time.Now(), streams: streams, tcpLoss: loss}) })
}

func (w *world) harm() pb.HarmCause {
	if harms := w.book.Harms(); len(harms) > 0 {
		return harms[0].GetCause()
	}
	return pb.HarmCause_HARM_CAUSE_UNSPECIFIED
}

// spoofedFlood returns a UDP flood from random sources. The rate is in Gbit/s on the wire.
func spoofed(gigabits float64) sim.Stream {
	return sim.Stream{PPS: gigabits * 1e5, Protocol: 17, From: sim.Values{{19}}, Size: sim.Values{{1212}}}
}

func bulk(protocol uint8, gigabits float64) sim.Stream {
	return sim.Stream{PPS: gigabits * 1e5, Protocol: protocol, To: sim.Values{{5201}}, Size: sim.Values{{1212}}, Crowd: 7, Sources: 4, Flows: 32}
}

// withSources returns s with the given number of senders, each with ten flows.
func from(sources uint64, s sim.Stream) sim.Stream {
	s.Sources = sources
	s.Flows = 10 * sources
	return s
}

// TestHarmCheckClassifiesUnreportedTraffic checks which cause of harm the check finds for traffic
// that no detector reports, and that harm opens an incident that pages. The office's baseline
// traffic is about 90 Mbit/s.
func TestHarmCheck(t *testing.T) {
	const (
		none     = pb.HarmCause_HARM_CAUSE_UNSPECIFIED
		overload = pb.HarmCause_HARM_CAUSE_OVERLOAD
		collapse = pb.HarmCause_HARM_CAUSE_COLLAPSE
	)
	for name, row := range map[string]struct {
		capacity float64
		stream   sim.Stream
		tcpLoss  float64
		want     pb.HarmCause
	}{
		"a flood just above the capacity":         {1, spoofed(1.05), 0, overload},
		"a flood that fits":                       {1, spoofed(0.8), 0, none},
		"tiny packets fill the line with framing": {0.2, sim.Stream{PPS: 300e3, Protocol: 17, Size: sim.Values{{28}}}, 0, overload},
		"the capacity is ten times too high":      {10, spoofed(1.2), 0.9, collapse},
		"the baseline TCP is unaffected":          {10, spoofed(2), 0, none},
		"no capacity is stated":                   {0, spoofed(1.2), 0.9, collapse},
		"TCP transfers fill the line":             {1, bulk(6, 1.1), 0.6, none},
		"a throughput test fills the line":        {1, bulk(17, 1), 0.5, none},
		"dozens of bots imitate transfers":        {1, from(50, bulk(6, 1.1)), 0.6, overload},
		"dozens of uploads fill the line":         {1, from(50, bulk(6, 0.9)), 0.2, none},
		"a flood from four sources":               {1, bulk(17, 1.6), 0, overload},
	} {
		t.Run(name, func(t *testing.T) {
			faketime.Test(t, func(t *testing.T) {
				w := onLine(t, row.capacity)
				w.wait(12 * time.Second)
				w.backOff(row.tcpLoss, row.stream)
				w.wait(75 * time.Second)
				if got := w.harm(); got != row.want {
					t.Fatalf("harm cause = %v, want %v; findings: %v", got, row.want, w.book.Harms())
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

func TestHarmOverTime(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		w := onLine(t, 0.2)
		want := func(harmed bool, period time.Duration, when string) {
			t.Helper()
			for range period / time.Second {
				w.wait(time.Second)
				if (w.harm() != 0) != harmed {
					t.Fatalf("%s: findings = %v, want harmed = %t", when, w.book.Harms(), harmed)
				}
			}
		}
		w.flood(spoofed(2))
		want(false, 4*time.Second, "during a burst")
		w.flood()
		want(false, time.Minute, "after a burst")
		for range 3 {
			w.flood(spoofed(0.6))
			w.wait(10 * time.Second)
			w.flood()
			w.wait(20 * time.Second)
		}
		want(true, time.Second, "after three pulses")
		w.set(func() { w.hangs = true })
		want(true, 2*time.Minute, "while the store hangs")
		w.set(func() {
			w.hangs = false
			w.export = func(s *flow.Samples) { s.Silent = []string{"192.0.2.2"} }
		})
		want(true, 90*time.Second, "while an exporter is silent")
		w.set(func() { w.export = nil })
		w.wait(90 * time.Second)
		want(false, time.Second, "after the flood")
	})
}

// TestTCPCollapseUnderRuleIsBlamedOnRules checks a rule that matches no baseline traffic in the
// samples. Only the drop in the clients' TCP traffic shows that it does harm.
func TestHarmUnderACleanRule(t *testing.T) {
	for loss, want := range map[float64]pb.HarmCause{0.1: pb.HarmCause_HARM_CAUSE_UNSPECIFIED, 0.97: pb.HarmCause_HARM_CAUSE_RULES} {
		faketime.Test(t, func(t *testing.T) {
			w := onLine(t, 1)
			w.write(&decide.StartRequest{Targets: []netip.Prefix{netip.MustParsePrefix("203.0.113.99/32")}, Action: discard, AtOnce: "another host"})
			w.attack(spoofed(1.5))
			w.start(host, chargen, discard)
			w.backOff(loss, spoofed(1.5))
			w.wait(70 * time.Second)
			if got := w.harm(); got != want {
				t.Errorf("TCP drops by %g: harm cause = %v, want %v", loss, got, want)
			}
		})
	}
}

// TestHarmFollowsTheForwardingStatus checks that the forwarding status in flow records takes
// precedence over the announced rules. A forwarded flood harms despite a rule, and a dropped flood
// does not harm although there is no rule.
func TestHarmFollowsTheForwardingStatus(t *testing.T) {
	for status, announced := range map[flow.Status]bool{flow.Forwarded: true, flow.Dropped: false} {
		faketime.Test(t, func(t *testing.T) {
			w := onLine(t, 0.2)
			w.status(status)
			w.attack(spoofed(0.6))
			if announced {
				w.start(host, chargen, discard)
			}
			w.wait(70 * time.Second)
			if harmed := w.harm() != 0; harmed != (status == flow.Forwarded) {
				t.Errorf("forwarding status %d: findings = %v, want harmed = %t", status, w.book.Harms(), status == flow.Forwarded)
			}
		})
	}
}

func TestHarmByPulses(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		w := onLine(t, 1)
		w.wait(12 * time.Second)
		for range 4 {
			w.flood(spoofed(2))
			w.wait(6 * time.Second)
			w.flood()
			w.wait(14 * time.Second)
		}
		if got := w.harm(); got != pb.HarmCause_HARM_CAUSE_OVERLOAD {
			t.Errorf("pulses of twice the capacity: harm cause = %v, want OVERLOAD", got)
		}
	})
}

func TestBatchedExportIsNoPulse(t *testing.T) {
	for _, onlyTheFlood := range []bool{false, true} {
		faketime.Test(t, func(t *testing.T) {
			w := onLine(t, 1)
			w.attack(spoofed(0.6))
			w.wait(12 * time.Second)
			w.editRecords(func(s *flow.Samples, r *flow.Record) {
				if !onlyTheFlood || r.SourcePort == 19 {
					r.Time = s.From
					r.Exporter = netip.MustParseAddr("192.0.2.2")
				}
			})
			w.wait(80 * time.Second)
			if w.harm() != 0 {
				t.Errorf("flood below the capacity (only the flood batched: %t): findings = %v, want none", onlyTheFlood, w.book.Harms())
			}
		})
	}
}

func (w *world) editRecords(edit func(*flow.Samples, *flow.Record)) {
	w.set(func() {
		w.export = func(s *flow.Samples) {
			for i := range s.Records {
				edit(s, &s.Records[i])
			}
		}
	})
}

func TestCollapseBesideUnknownSamplingRates(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		w := onLine(t, 10)
		w.editRecords(func(_ *flow.Samples, r *flow.Record) {
			if r.Protocol == 6 && r.DestinationPort%50 == 0 {
				r.Rate = 0
			}
		})
		w.wait(12 * time.Second)
		w.backOff(0.9, spoofed(1.2))
		w.wait(75 * time.Second)
		if got := w.harm(); got != pb.HarmCause_HARM_CAUSE_COLLAPSE {
			t.Errorf("harm cause = %v, want COLLAPSE", got)
		}
	})
}

// TestRateLimitIsUnprovenUntilBaselineReturns checks that an attack under a rate limit counts as
// Held only after the baseline TCP traffic has recovered. The configured capacity is too high, so
// by calculation alone the limit would leave the line nearly empty.
func TestLimitHoldsOnlyWithTheUsualTraffic(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		w := onLine(t, 10)
		want := func(state incident.State, why string) {
			t.Helper()
			got := w.book.List(w.State(), "", time.Now())[0]
			if got.State != state || !strings.Contains(got.Why.Text, why) {
				t.Errorf("got state %d, %q; want state %d and a reason with %q", got.State, got.Why.Text, state, why)
			}
		}
		w.attack(spoofed(3))
		w.start(host, chargen, limit(400))
		w.backOff(0.7, spoofed(3))
		w.wait(15 * time.Second)
		want(incident.Unproven, "not yet known")
		w.wait(35 * time.Second)
		want(incident.Unproven, "still seems to be harmed")
		w.flood(spoofed(3))
		w.report(host, 3)
		w.wait(40 * time.Second)
		want(incident.Held, "M1 lets")
	})
}

// TestTCPPulsesHarmOnlyAboveCapacity checks pulses that imitate the office's downloads. There is no
// other TCP traffic whose drop could show harm, so the load alone decides.
func TestHarmByTCPPulses(t *testing.T) {
	for gigabits, harmed := range map[float64]bool{0.85: false, 1.15: true} {
		faketime.Test(t, func(t *testing.T) {
			w := onLine(t, 1)
			w.wait(12 * time.Second)
			for range 8 {
				w.flood(sim.Stream{PPS: gigabits * 1e5, Protocol: 6, From: sim.Values{{443}}, Size: sim.Values{{1212}}})
				w.wait(5 * time.Second)
				w.flood()
				w.wait(5 * time.Second)
			}
			if (w.harm() == pb.HarmCause_HARM_CAUSE_OVERLOAD) != harmed {
				t.Errorf("pulses of %g Gbit/s: findings = %v, want overload = %t", gigabits, w.book.Harms(), harmed)
			}
		})
	}
}

// leaderWithNameServer returns a leader whose customer has a configured capacity of 10 Gbit/s, and
// no TCP traffic other than DNS. Such traffic cannot show that the customer is online.
func nameServer(t *testing.T) *world {
	t.Helper()
	w := onLine(t, 10)
	w.editRecords(func(_ *flow.Samples, r *flow.Record) {
		if r.Protocol == 6 {
			r.DestinationPort = 53
		}
	})
	w.wait(12 * time.Second)
	return w
}

func TestUnverifiedPagesUntilItIsMarked(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		w := nameServer(t)
		after := func(period time.Duration, pages bool, when string) {
			t.Helper()
			w.wait(period)
			if in := w.book.Snapshot()[0]; (in.GetNeed() == pb.IncidentNeed_INCIDENT_NEED_UNVERIFIED) != pages {
				t.Fatalf("%s: need = %v (%s), want UNVERIFIED = %t", when, in.GetNeed(), in.GetWhy(), pages)
			}
		}
		w.flood(spoofed(1.8))
		after(85*time.Second, true, "during a flood")
		w.book.Mark(w.incident().GetId(), &pb.IncidentMark{NotAnAttack: true, At: timestamppb.Now()})
		after(15*time.Second, false, "after the mark")
		w.flood(spoofed(3.2))
		after(85*time.Second, false, "at under twice the rate")
		w.flood(spoofed(4))
		after(85*time.Second, true, "at over twice the rate")
		after(time.Minute, true, "a minute later")
		w.flood()
		after(150*time.Second, false, "after the flood")
		w.book.Mark(w.book.Snapshot()[0].GetId(), &pb.IncidentMark{NotAnAttack: true, At: timestamppb.Now()})
		w.wait(30 * time.Second)
		w.flood(spoofed(3))
		w.wait(85 * time.Second)
		if w.harm() != pb.HarmCause_HARM_CAUSE_UNVERIFIED {
			t.Errorf("new flood after an earlier one was marked: harm cause = %v, want UNVERIFIED", w.harm())
		}
	})
}

func TestUnverifiedTransferIsListedWithoutAPage(t *testing.T) {
	for gigabits, harmless := range map[float64]bool{0.8: true, 1.8: false} {
		faketime.Test(t, func(t *testing.T) {
			w := nameServer(t)
			w.flood(bulk(17, gigabits))
			s := attack.Signal{
				Source: "d", AttackID: "a", Kind: attack.SignalStart, Targets: []netip.Prefix{netip.MustParsePrefix(host)},
				BitsPerSecond: gigabits * 1e9,
			}
			for range 9 {
				w.wait(10 * time.Second)
				w.book.Add(w.State(), &s, policy.Verdict{Kind: policy.Observed, Reason: reason.Doubtful.Textf("no rule")}, time.Now(), incident.Facts{Doubtful: true})
			}
			row := w.book.Rows(w.State(), "", time.Now())[0]
			if row.Harmless != harmless || strings.Contains(row.Why.Text, "no measurement") == harmless || w.harm() != 0 {
				t.Errorf("%g Gbit/s: Harmless = %v, reason %q, findings %v; want Harmless = %t, 'no measurement' in the reason only if not harmless, and no findings",
					gigabits, row.Harmless, row.Why.Text, w.book.Harms(), harmless)
			}
		})
	}
}

func TestUnverifiedLimitIsNotHeld(t *testing.T) {
	for megabits, want := range map[float64]incident.State{800: incident.Held, 1200: incident.Unproven} {
		faketime.Test(t, func(t *testing.T) {
			w := nameServer(t)
			w.attack(spoofed(8))
			w.start(host, chargen, limit(megabits))
			w.wait(48 * time.Second)
			if got := w.book.List(w.State(), "", time.Now())[0]; got.State != want {
				t.Errorf("limit of %g Mbit/s: state = %d (%s), want %d", megabits, got.State, got.Why.Text, want)
			}
		})
	}
}

func TestFailingHarmCheckIsReported(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		w := onLine(t, 1)
		after := func(period time.Duration, hangs, reported bool) {
			t.Helper()
			w.set(func() { w.hangs = hangs })
			w.wait(period)
			if why := w.book.Unchecked(); (why != "") != reported {
				t.Fatalf("after %v with a hung store = %v: HarmCheckFailure() = %q, want non-empty = %t", period, hangs, why, reported)
			}
		}
		after(3*time.Minute, false, false)
		after(100*time.Second, true, false)
		after(30*time.Second, true, true)
		after(90*time.Second, false, false)
	})
}
