package analyzer_test

import (
	"context"
	"errors"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/internal/flow"
	"github.com/tidegate/tidegate/internal/incident"
	"github.com/tidegate/tidegate/internal/lab/sim"
	"github.com/tidegate/tidegate/internal/line/congestion"
	"github.com/tidegate/tidegate/internal/testing/faketime"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/record"
)

// dataFailures returns the ways in which flow samples can be missing, by name.
func dataFailures() map[string]func(*testLeader) {
	return map[string]func(*testLeader){
		"the store hangs":       func(w *testLeader) { w.storeHangs = true },
		"the collector is down": func(w *testLeader) { w.storeError = errors.New("connection refused") },
		"the export stops": func(w *testLeader) {
			w.editSamples = func(s *flow.Samples) {
				s.Records = nil
				s.Silent = []string{"192.0.2.1"}
			}
		},
	}
}

// startForReportedAttack starts M1 at the given router groups, or at all routers if there are none,
// and links the reported attack to it.
func (w *testLeader) startForReportedAttack(match string, a attack.Action, groups ...string) {
	w.t.Helper()
	m, err := flowspec.ParseMatch("ipv4 " + match)
	if err != nil {
		w.t.Fatal(err)
	}
	w.write(&decide.StartRequest{Targets: incident.ParsePrefixes([]string{host}), Match: m, Action: a, Groups: groups, AtOnce: "test"})
	signal := attack.Signal{Source: "d", AttackID: host, Kind: attack.SignalUpdate, Targets: incident.ParsePrefixes([]string{host}), BitsPerSecond: 3e9}
	w.incidents.Add(w.State(), &signal, record.Verdict{Kind: record.Merged, Mitigation: 1}, time.Now(), incident.Facts{})
}

// TestLimitThatBreaksMainServicePages checks a flood that imitates the office's downloads, under a
// limit that keeps the line clear and is no worse than no rule. The incident must page, name the
// service and list the options if the limit drops more than half of the downloads.
func TestLimitThatBreaksMainServicePages(t *testing.T) {
	downloads := sim.Stream{
		PPS: 20e3, Protocol: 6, From: sim.Values{{443}}, To: sim.Values{{32768, 60999}}, Size: sim.Values{{1500}}, Flags: sim.Values{{16}},
		Crowd: 5, Sources: 200, Flows: 400,
	}
	// The downloads have 240 Mbit/s, and the flood has 3 or 0.9 Gbit/s. They share the limit of 800
	// Mbit/s.
	for name, tc := range map[string]struct {
		floodPPS float64
		want     string
	}{
		"the downloads lose three quarters": {250e3, incident.NeedsYou},
		"the downloads lose a third":        {75e3, incident.Protected},
	} {
		t.Run(name, func(t *testing.T) {
			faketime.Test(t, func(t *testing.T) {
				w := leaderWithCapacity(t, 1)
				w.withLock(func() { w.changes = []trafficChange{{streams: []sim.Stream{downloads}}} })
				w.setProbeResults(congestion.Echo{})
				w.floodAndReport(downloads, downloads.LookalikeFlood(tc.floodPPS))
				w.startForReportedAttack("proto tcp sport 443 len 1500", limit(800))
				why := w.waitAndCheckStatus(time.Minute, tc.want).GetAssessment()
				explained := strings.Contains(why.GetSentence(), "tcp/443 replies") && strings.Contains(why.GetAdvice(), "scrubber")
				if tc.want == incident.NeedsYou && !explained {
					t.Errorf("assessment = %v, want it to name tcp/443 replies and a scrubber", why)
				}
			})
		})
	}
}

// TestRuleProtectsOnlyAtRoutersOfItsGroup checks a rule that is sent only to the group of edge2. It
// stops a flood that enters at edge2, but not one that enters at edge1.
func TestRuleProtectsOnlyAtRoutersOfItsGroup(t *testing.T) {
	for ingress, want := range map[string]string{"192.0.2.1": incident.Checking, "192.0.2.2": incident.Protected} {
		faketime.Test(t, func(t *testing.T) {
			w := leaderWithCapacity(t, 10)
			first, _ := w.State().Router("edge1")
			second := *first
			second.Name = "edge2"
			second.Group = "peering"
			second.Address = first.Address.Next()
			w.put(&second)
			w.editRecords(func(_ *flow.Samples, r *flow.Record) { r.Exporter = netip.MustParseAddr(ingress) })
			w.setProbeResults(congestion.Echo{})
			w.floodAndReport(spoofedFlood(2))
			w.startForReportedAttack(chargen, discard, "peering")
			a := w.waitAndCheckStatus(time.Minute, want).GetAttacks()[0].GetAttack()
			bypassed := want != incident.Protected
			if (a.GetPassedShare() > 0.9) != bypassed || strings.Contains(a.GetAssessment().GetSentence(), "missing on edge1") != bypassed {
				t.Errorf("ingress %s: passed share = %g, assessment = %v; want all passed and edge1 named = %t",
					ingress, a.GetPassedShare(), a.GetAssessment(), bypassed)
			}
		})
	}
}

// TestDiscardProtectsIfExporterHasBlackholeSessionAddress checks that a working discard protects
// the customer if the router exports flows from the address of its blackhole session.
func TestDiscardProtectsIfExporterHasBlackholeSessionAddress(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		w := leaderWithCapacity(t, 10)
		router, _ := w.State().Router("edge1")
		session := *router
		session.Name = "edge1-rtbh"
		session.Carries = wanted.RTBH
		session.Address = router.Address.Next()
		w.put(&session)
		w.editRecords(func(_ *flow.Samples, r *flow.Record) { r.Exporter = session.Address })
		w.setProbeResults(congestion.Echo{})
		w.floodAndReport(spoofedFlood(2))
		w.startForReportedAttack(chargen, discard)
		w.waitAndCheckStatus(time.Minute, incident.Protected)
	})
}

// TestTimeWithoutSamplesCountsAsUnknownNotHarm checks that a page for harm stays open while flow
// samples are missing, but that this time counts as unknown.
func TestTimeWithoutSamplesCountsAsUnknownNotHarm(t *testing.T) {
	for name, fail := range dataFailures() {
		faketime.Test(t, func(t *testing.T) {
			w := leaderWithCapacity(t, 1)
			w.setFloodWithTCPLoss(0.9, spoofedFlood(2))
			w.report(host, 2)
			before := w.waitAndCheckStatus(time.Minute, incident.NeedsYou)
			w.withLock(func() { fail(w) })
			after := w.waitAndCheckStatus(3*time.Minute, incident.NeedsYou)
			harm := after.GetHarmedFor().AsDuration() - before.GetHarmedFor().AsDuration()
			unknown := after.GetUnknownFor().AsDuration() - before.GetUnknownFor().AsDuration()
			if harm > 30*time.Second || unknown < 150*time.Second {
				t.Errorf("%s for 3m: %s more harm and %s more unknown, want at most 30s and at least 2m30s", name, harm, unknown)
			}
		})
	}
}

// TestIncidentLosesProtectedStatusWithoutSamples checks that an incident stops being protected, and
// that its line is no longer called clear, as soon as the samples that showed this are missing.
func TestIncidentLosesProtectedStatusWithoutSamples(t *testing.T) {
	for name, fail := range dataFailures() {
		t.Run(name, func(t *testing.T) {
			faketime.Test(t, func(t *testing.T) {
				w := leaderWithCapacity(t, 1)
				w.floodAndReport(spoofedFlood(0.5))
				w.startMitigation(host, chargen, discard)
				w.waitAndCheckStatus(time.Minute, incident.Protected)
				w.withLock(func() { fail(w) })
				noticed := 17 * time.Second // one check and one measurement
				if w.storeHangs {
					noticed = 27 * time.Second // one measurement and its timeout
				}
				if got := w.waitAndCheckStatus(noticed, incident.Checking).GetAssessment().GetEvidence(); strings.Contains(got, "clear") {
					t.Errorf("evidence after %s = %q, want no clear line", noticed, got)
				}
			})
		})
	}
}

// externalStore is a flow store that is not live, like ClickHouse. It lacks the flows of one gap,
// and its samples cover only the period between the first and the last flow that they could have.
type externalStore struct {
	w   *testLeader
	gap flow.Gap
}

func (e externalStore) Sample(ctx context.Context, q flow.SampleQuery) (*flow.Samples, error) {
	isLost := func(at time.Time) bool { return !at.Before(e.gap.From) && at.Before(e.gap.To) }
	due := q.To
	if isLost(q.From) {
		q.From = e.gap.To
	}
	if isLost(q.To) {
		q.To = e.gap.From
	}
	s, err := e.w.Sample(ctx, q)
	if err != nil {
		return nil, err
	}
	s.Records = slices.DeleteFunc(s.Records, func(r flow.Record) bool { return isLost(r.Time) })
	log := flow.ExportLog{}
	for at := s.From; q.WithGaps && at.Before(s.To); at = at.Add(time.Second) {
		if !isLost(at) {
			log.Add("edge1", at, true)
		}
	}
	log.SetGaps(s, due)
	return s, nil
}

// TestExportGapInExternalStoreAddsNoHarm checks that the last flows before a gap are not counted
// again and again, and that a gap within the sampled minute is not taken for a drop in the traffic.
func TestExportGapInExternalStoreAddsNoHarm(t *testing.T) {
	// It takes two checks to tell a stopped export from one that lags behind.
	const twoChecks = time.Minute + incident.Step
	for name, tc := range map[string]struct {
		tcpLoss float64
		status  string
		gap     time.Duration
		maxHarm time.Duration
	}{
		"a long gap during harm":        {0.9, incident.NeedsYou, 5 * time.Minute, twoChecks},
		"a short gap under a good rule": {0, incident.Protected, 45 * time.Second, 0},
	} {
		t.Run(name, func(t *testing.T) {
			faketime.Test(t, func(t *testing.T) {
				const beforeGap = 3 * time.Minute
				w := newTestLeader(t)
				w.put(&inventory.Customer{ID: "uni-a", Official: officialPrefixes(), Capacity: 1e9 / 8})
				from := time.Now().Add(beforeGap)
				w.startAnalyzer(externalStore{w, flow.Gap{From: from, To: from.Add(tc.gap)}})
				w.setFloodWithTCPLoss(tc.tcpLoss, spoofedFlood(2))
				w.report(host, 2)
				if tc.status == incident.Protected {
					w.startMitigation(host, chargen, discard)
				}
				before := w.waitAndCheckStatus(beforeGap, tc.status).GetHarmedFor().AsDuration()
				w.wait(4 * time.Minute)
				if added := w.incident().GetHarmedFor().AsDuration() - before; added > tc.maxHarm {
					t.Errorf("a gap of %s added %s of harm, want at most %s", tc.gap, added, tc.maxHarm)
				}
			})
		})
	}
}

// TestDeliveredTrafficIsUnknownWithoutSamples checks that the delivered traffic becomes unknown
// when flow samples are missing, instead of repeating its last value or the baseline.
func TestDeliveredTrafficIsUnknownWithoutSamples(t *testing.T) {
	for name, fail := range dataFailures() {
		faketime.Test(t, func(t *testing.T) {
			w := leaderWithCapacity(t, 1)
			w.floodAndReport(spoofedFlood(0.5))
			w.startMitigation(host, chargen, discard)
			lineBits := func() float64 { return w.incidents.Effects().OfMitigation(1).LineBits }
			w.waitAndCheckStatus(time.Minute, incident.Protected)
			before := lineBits()
			w.withLock(func() { fail(w) })
			w.wait(35 * time.Second) // A query times out after 20 seconds.
			if after := lineBits(); before <= 0 || after != 0 {
				t.Errorf("%s: LineBits = %g before and %g after 35s, want a rate and then 0 (unknown)", name, before, after)
			}
		})
	}
}

// TestEndedAttackStaysEndedWithoutSamples checks that an attack that has stopped keeps its status
// and its end while flow samples are missing, also after a restart of the node. Its detector renews
// the report without fresh samples.
func TestEndedAttackStaysEndedWithoutSamples(t *testing.T) {
	for name, fail := range dataFailures() {
		faketime.Test(t, func(t *testing.T) {
			w := leaderWithCapacity(t, 1)
			w.floodAndReport(spoofedFlood(0.5))
			w.startMitigation(host, chargen, discard)
			w.wait(40 * time.Second)
			w.setFlood()
			end := w.waitAndCheckStatus(40*time.Second, incident.Over).GetEnded().AsTime()
			w.withLock(func() { fail(w) })
			for _, restarts := range []bool{false, true} {
				if restarts {
					saved := w.incidents.CollectUnsavedEntries(true)
					w.incidents = incident.New(incident.Config{})
					for _, entry := range saved {
						w.incidents.MergeSavedEntry(entry, time.Now())
					}
					w.startAnalyzer(w)
				}
				renewal := attack.Signal{
					Source: "d", AttackID: host, Kind: attack.SignalUpdate, Vector: attack.VectorUDPFlood, Targets: incident.ParsePrefixes([]string{host}),
					BitsPerSecond: 5e8, RenewOnly: true,
				}
				w.incidents.Add(w.State(), &renewal, record.Verdict{Kind: record.Merged, Mitigation: 1}, time.Now(), incident.Facts{})
				in := w.waitAndCheckStatus(90*time.Second, incident.Over)
				if got := in.GetEnded().AsTime(); !got.Equal(end) || in.GetAttacks()[0].GetAttack().GetInboundBitsPerSecond() > 0 {
					t.Errorf("%s, restart %t: end = %s, attacks = %v; want the end %s and no current rate", name, restarts, got, in.GetAttacks(), end)
				}
			}
		})
	}
}

// TestLinkAttackEndsWithItsTraffic checks that an attack on a link address is over, and has the
// right end, although its detector still reports it.
func TestLinkAttackEndsWithItsTraffic(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		w := leaderWithCapacity(t, 1)
		// The link includes host, the target of the flood.
		link := inventory.Link{Prefix: netip.MustParsePrefix("203.0.113.10/31")}
		w.put(&inventory.Customer{ID: "uni-a", Official: officialPrefixes(), Links: []inventory.Link{link}, Capacity: 1e9 / 8})
		w.floodAndReport(spoofedFlood(0.5))
		w.waitAndCheckStatus(time.Minute, incident.NeedsYou)
		w.setFlood()
		stopped := time.Now()
		w.wait(10 * time.Second)
		w.report(host, 0.5)
		in := w.waitAndCheckStatus(25*time.Second, incident.Over)
		if late := in.GetEnded().AsTime().Sub(stopped); late.Abs() > incident.Step || in.GetLink() == "" {
			t.Errorf("link = %q, and the end is off by %s; want a link and at most %s", in.GetLink(), late, incident.Step)
		}
	})
}

// TestSparselySampledAttackEndsWithItsTraffic checks that an attack with few samples in each
// measurement needs a person for as long as it lasts, and is over soon after it has stopped.
func TestSparselySampledAttackEndsWithItsTraffic(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		const gigabits = 0.13 // about 65 samples in ten seconds
		w := leaderWithCapacity(t, 1)
		link := inventory.Link{Prefix: netip.MustParsePrefix("203.0.113.10/31")}
		w.put(&inventory.Customer{ID: "uni-a", Official: officialPrefixes(), Links: []inventory.Link{link}, Capacity: 1e9 / 8})
		w.setFlood(spoofedFlood(gigabits))
		for range 3 {
			w.report(host, gigabits)
			w.wait(20 * time.Second)
		}
		w.waitAndCheckStatus(0, incident.NeedsYou)
		w.setFlood()
		w.wait(10 * time.Second)
		w.report(host, gigabits)
		w.waitAndCheckStatus(30*time.Second, incident.Over)
	})
}

// TestBlackholeIsCheckingWithoutPage checks that a discard of everything keeps its incident ongoing
// after the flood, also without flow samples, and that the incident ends with the rule.
func TestBlackholeIsCheckingWithoutPage(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		w := leaderWithCapacity(t, 10)
		check := func(after time.Duration) {
			t.Helper()
			in := w.waitAndCheckStatus(after, incident.Checking)
			if in.GetAssessment().GetReason() != string(incident.CutOffCode) || in.GetHarm() != nil || in.GetPagedFor() != 0 {
				t.Fatalf("assessment = %v, harm = %v, paged for %s; want cut_off, no finding and no page", in.GetAssessment(), in.GetHarm(), in.GetPagedFor())
			}
		}
		w.floodAndReport(spoofedFlood(2))
		w.write(&decide.StartRequest{Targets: []netip.Prefix{netip.MustParsePrefix(host)}, Action: discard, AtOnce: "test", Lifetime: time.Hour})
		check(time.Minute)
		w.setFlood()
		check(2 * time.Minute)
		w.withLock(func() { w.storeError = errors.New("connection refused") })
		check(5 * time.Minute)
		w.withLock(func() { w.storeError = nil })
		check(time.Minute)

		withdrawn := time.Now()
		w.write(&decide.WithdrawRequest{ID: 1})
		if end := w.waitAndCheckStatus(time.Minute, incident.Over).GetEnded().AsTime(); end.Sub(withdrawn).Abs() > incident.Step {
			t.Errorf("the incident ended at %v, want the withdrawal at %v", end, withdrawn)
		}
	})
}
