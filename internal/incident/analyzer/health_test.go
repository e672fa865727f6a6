package analyzer_test

import (
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/tidegate/tidegate/internal/flow"
	"github.com/tidegate/tidegate/internal/incident"
	"github.com/tidegate/tidegate/internal/line/congestion"
	"github.com/tidegate/tidegate/internal/testing/faketime"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/record"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// waitAndCheckStatus lets the given time pass, checks that the only incident has the given status,
// and returns the incident.
func (w *testLeader) waitAndCheckStatus(after time.Duration, status string) *pb.Incident {
	w.t.Helper()
	w.wait(after)
	in := incident.ForDisplay(w.incident())
	if in.GetStatus() != status {
		w.t.Fatalf("incident status = %s, want %s; assessment: %v", in.GetStatus(), status, in.GetAssessment())
	}
	return in
}

// TestIncidentStatusFollowsFloodDiscardRuleAndEnd follows an incident through a harmful flood, a
// manual discard rule and the end of the flood. It checks each status, the incident's end time, the
// duration of the harm and the outcome "protected".
func TestIncidentStatusFollowsFloodDiscardRuleAndEnd(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		w := leaderWithCapacity(t, 1)
		// A flood of twice the capacity displaces 90% of the office's TCP traffic.
		w.setFloodWithTCPLoss(0.9, spoofedFlood(2))
		w.report(host, 2)
		w.waitAndCheckStatus(20*time.Second, incident.Checking)
		w.waitAndCheckStatus(40*time.Second, incident.NeedsYou)
		// A rule discards the flood, and the TCP traffic recovers.
		w.startMitigation(host, chargen, discard)
		w.setFlood(spoofedFlood(2))
		w.waitAndCheckStatus(12*time.Second, incident.Checking)
		w.waitAndCheckStatus(30*time.Second, incident.Protected)
		// The flood ends.
		w.setFlood()
		stopped := time.Now()
		in := w.waitAndCheckStatus(30*time.Second, incident.Over)
		if late := in.GetEnded().AsTime().Sub(stopped); late.Abs() > 10*time.Second {
			t.Errorf("incident end differs from the end of the flood by %s, want at most 10s", late)
		}
		if harm := in.GetHarmedFor().AsDuration(); (harm-time.Minute).Abs() > 20*time.Second || incident.OutcomeOf(in) != incident.OutcomeProtected {
			t.Errorf("outcome %s after %s of harm, want protected after 40s to 80s", incident.OutcomeOf(in), harm)
		}
	})
}

// withoutRuleOnEdge1 returns a leader with a flood whose flows come from exporter, and a rule
// against it that only edge2 (192.0.2.2) has received.
func withoutRuleOnEdge1(t *testing.T, exporter netip.Addr, tcpLoss float64) *testLeader {
	t.Helper()
	w := leaderWithCapacity(t, 1)
	first, _ := w.State().Router("edge1")
	second := *first
	second.Name = "edge2"
	second.Address = first.Address.Next()
	w.write(&decide.ApplyRequest{Documents: []inventory.Document{&second}})
	w.withLock(func() {
		w.editSamples = func(s *flow.Samples) {
			for i := range s.Records {
				s.Records[i].Exporter = exporter
			}
		}
	})
	w.setFloodWithTCPLoss(tcpLoss, spoofedFlood(2))
	w.report(host, 2)
	w.startMitigation(host, chargen, discard)
	w.incidents.SetMissingRules(incident.Lacking{1: {"edge1": time.Now().Add(-time.Hour)}}, time.Now())
	return w
}

// TestUnknownExporterLeavesRuleEffectUnproven checks a flood whose flow exporter matches no known
// router while one router lacks the rule. The attack must not count as stopped, and the advice must
// be to check the routers. The incident pages only if the baseline TCP traffic drops.
func TestUnknownExporterLeavesRuleEffectUnproven(t *testing.T) {
	for _, exporter := range []netip.Addr{{}, netip.MustParseAddr("192.0.2.99")} {
		for tcpLoss, want := range map[float64]string{0: incident.Checking, 0.4: incident.NeedsYou, 0.9: incident.NeedsYou} {
			faketime.Test(t, func(t *testing.T) {
				in := withoutRuleOnEdge1(t, exporter, tcpLoss).waitAndCheckStatus(80*time.Second, want)
				a := in.GetAttacks()[0].GetAttack()
				if a.PassedShare != nil || a.GetEffect().GetStopped() || in.GetAssessment().GetAction() != "check_routers" {
					t.Errorf("exporter %s, TCP loss %g: attack = %v, want no passed share, Stopped false and the incident's action check_routers", exporter, tcpLoss, a)
				}
			})
		}
	}
}

// TestIncidentPeriodFollowsTrafficNotReports checks that an incident's start and end are those of
// the sampled traffic. The detector reports the attack late, and ends it before the harm check has
// seen the recovery.
func TestIncidentPeriodFollowsTrafficNotReports(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		w := leaderWithCapacity(t, 1)
		w.wait(3 * time.Second)
		began := time.Now()
		w.setFloodWithTCPLoss(0.9, spoofedFlood(2))
		w.wait(25 * time.Second)
		reported := time.Now()
		w.report(host, 2)
		w.waitAndCheckStatus(70*time.Second, incident.NeedsYou)
		w.setFlood()
		stopped := time.Now()
		w.wait(18 * time.Second)
		end := attack.Signal{Source: "d", AttackID: host, Kind: attack.SignalEnd}
		w.incidents.Add(w.State(), &end, record.Verdict{Kind: record.Observed}, time.Now(), incident.Facts{})
		w.wait(5 * time.Second)
		if rows := w.incidents.AllMergedAttacks(w.State(), "", time.Now()); len(rows) > 0 || len(w.incidents.Harms()) == 0 {
			t.Errorf("after the end signal: findings = %v, attacks = %v; want a finding and no attack", w.incidents.Harms(), rows)
		}
		in := w.waitAndCheckStatus(3*time.Minute, incident.Over)
		if len(in.GetAttacks()) != 1 || !incident.FirstReported(in).Equal(reported) {
			t.Fatalf("got %d attacks, first reported at %s; want 1, first reported at %s", len(in.GetAttacks()), incident.FirstReported(in), reported)
		}
		for name, off := range map[string]time.Duration{
			"beginning":    in.GetBegan().AsTime().Sub(began),
			"end":          in.GetEnded().AsTime().Sub(stopped),
			"attack's end": in.GetAttacks()[0].GetEnded().AsTime().Sub(stopped),
		} {
			if off.Abs() > 10*time.Second {
				t.Errorf("the %s differs from that of the traffic by %s, want at most 10s", name, off)
			}
		}
	})
}

// TestOutcomeIsNotProtectedIfOutageLastsUntilAttackEnds checks that an incident's outcome is only
// "rules announced" if the customer came back online when the attack ended, because that does not
// show that the rules worked.
func TestOutcomeIsNotProtectedIfOutageLastsUntilAttackEnds(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		w := leaderWithCapacity(t, 1)
		// The office's TCP traffic stays down by 90% despite the rule, until the flood ends.
		w.setFloodWithTCPLoss(0.9, spoofedFlood(2))
		w.report(host, 2)
		w.startMitigation(host, chargen, discard)
		w.wait(20 * time.Second)
		w.setFlood()
		in := w.waitAndCheckStatus(2*time.Minute, incident.Over)
		if got := incident.OutcomeOf(in); got != incident.OutcomeAnnounced || in.GetBack() == nil {
			t.Errorf("outcome = %s, Back = %v; want OutcomeAnnounced with Back set", got, in.GetBack())
		}
	})
}

// TestRuleProtectsOnlyIfIngressRouterHasIt checks an incident whose rule is missing on edge1. It
// must page, with the advice to check the routers, if the flood enters at edge1, and count as
// protected if it enters at edge2. The assessment must name edge1 in both cases.
func TestRuleProtectsOnlyIfIngressRouterHasIt(t *testing.T) {
	for ingress, want := range map[string]string{"192.0.2.1": incident.NeedsYou, "192.0.2.2": incident.Protected} {
		faketime.Test(t, func(t *testing.T) {
			w := withoutRuleOnEdge1(t, netip.MustParseAddr(ingress), 0)
			in := w.waitAndCheckStatus(70*time.Second, want)
			why := in.GetAssessment()
			failed := incident.OutcomeOf(in) == incident.OutcomeFailed && why.GetAction() == "check_routers"
			if failed != (want == incident.NeedsYou) || !strings.Contains(why.GetSentence(), "edge1") {
				t.Errorf("ingress %s: outcome = %s, assessment = %v; want edge1 in the sentence, and (OutcomeFailed with check_routers) = %t",
					ingress, incident.OutcomeOf(in), why, want == incident.NeedsYou)
			}
		})
	}
}

// TestAttackHiddenByFilterStaysProtected checks that an incident has the status Protected, and not
// Over, if the flood vanishes from the samples when its rule starts, as on routers that sample
// after filtering.
func TestAttackHiddenByFilterStaysProtected(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		w := leaderWithCapacity(t, 1)
		w.setFlood(spoofedFlood(2))
		w.report(host, 2)
		w.wait(10 * time.Second)
		w.startMitigation(host, chargen, discard)
		w.setFlood() // Simulate a router that samples after filtering.
		w.waitAndCheckStatus(2*time.Minute, incident.Protected)
	})
}

// TestPageLastsThroughPausesOfPulseWave checks that, from the second pulse of a pulse wave attack
// on, the incident keeps the status NeedsYou during the 48-second pauses.
func TestPageLastsThroughPausesOfPulseWave(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		w := leaderWithCapacity(t, 1)
		for pulse := range 4 {
			w.setFloodWithTCPLoss(0.9, spoofedFlood(2))
			w.report(host, 2)
			w.wait(12 * time.Second)
			w.setFlood()
			w.wait(48 * time.Second)
			if pulse > 0 {
				w.waitAndCheckStatus(0, incident.NeedsYou)
			}
		}
	})
}

// TestProbesPageWhileTheFlowStoreFails checks that lost probes alone make an incident page while
// the flow store hangs, and that the page ends when the probes are answered again.
func TestProbesPageWhileTheFlowStoreFails(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		w := leaderWithCapacity(t, 1)
		w.floodAndReport(spoofedFlood(2))
		w.startMitigation(host, chargen, discard)
		w.withLock(func() { w.storeHangs = true })
		w.setProbeResults(congestion.Echo{Lost: true})
		if evidence := w.waitAndCheckStatus(time.Minute, incident.NeedsYou).GetAssessment().GetLine(); evidence.GetSource() != string(congestion.ByProbes) {
			t.Errorf("line evidence of the page = %v, want source %s", evidence, congestion.ByProbes)
		}
		w.report(host, 2)
		// The probes are answered again.
		w.setProbeResults(congestion.Echo{})
		w.waitAndCheckStatus(30*time.Second, incident.Checking)
	})
}

// TestHarmfulRuleKeepsPagingWithoutSamples checks that the page for a rule that drops legitimate
// DNS responses remains while the flow store hangs or an exporter is silent, and also after a
// leader change.
func TestHarmfulRuleKeepsPagingWithoutSamples(t *testing.T) {
	for name, fail := range map[string]func(*testLeader){
		"the store hangs":       func(w *testLeader) { w.storeHangs = true },
		"an exporter is silent": func(w *testLeader) { w.editSamples = func(s *flow.Samples) { s.Silent = []string{"192.0.2.2"} } },
	} {
		faketime.Test(t, func(t *testing.T) {
			w := leaderWithCapacity(t, 1)
			w.floodAndReport(spoofedFlood(0.5))
			w.startMitigation(host, "proto udp sport 19|53", discard)
			w.waitAndCheckStatus(50*time.Second, incident.NeedsYou)
			w.report(host, 0.5)
			w.withLock(func() { fail(w) })
			if why := w.waitAndCheckStatus(80*time.Second, incident.NeedsYou).GetAssessment(); why.GetReason() != string(incident.HarmsCode) {
				t.Errorf("%s: assessment = %v, want reason %s", name, why, incident.HarmsCode)
			}
			// The node loses and regains the leadership.
			w.report(host, 0.5)
			w.isFollower.Store(true)
			w.wait(2 * time.Second)
			w.isFollower.Store(false)
			w.waitAndCheckStatus(30*time.Second, incident.NeedsYou)
		})
	}
}

// TestHarmFindingNamesNoTargetIfRouterIgnoresRule checks that, if a router seems to ignore a rule,
// the harm finding names no target. The little traffic that passes the rule is not the cause of the
// harm.
func TestHarmFindingNamesNoTargetIfRouterIgnoresRule(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		w := leaderWithCapacity(t, 1)
		w.setFloodWithTCPLoss(0.9, spoofedFlood(2), bulkTransfer(17, 0.02))
		w.report(host, 2)
		w.startMitigation(host, chargen, discard)
		w.setProbeResults(congestion.Echo{Lost: true}, congestion.Echo{Late: true})
		w.waitAndCheckStatus(time.Minute, incident.NeedsYou)
		if harm := w.incidents.Harms()[0]; !strings.Contains(harm.GetText(), "seems to ignore") || harm.GetTarget() != "" {
			t.Errorf("finding = %v, want one about an ignored rule, without a target", harm)
		}
	})
}

// TestOldManualRuleDoesNotMakeTransferCountAsAttack checks that a manual rule from long before a
// transfer does not count as evidence of an attack. Probe loss during the transfer therefore causes
// no finding while the flow store hangs.
func TestOldManualRuleDoesNotMakeTransferCountAsAttack(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		w := leaderWithCapacity(t, 1)
		w.startMitigation(host, chargen, discard)
		w.wait(10 * time.Minute)
		w.setFlood(bulkTransfer(6, 0.9))
		surge := attack.Signal{Source: "d", AttackID: host, Kind: attack.SignalStart, Targets: incident.ParsePrefixes([]string{host}), BitsPerSecond: 9e8}
		w.incidents.Add(w.State(), &surge, record.Verdict{Kind: record.Observed}, time.Now(), incident.Facts{Doubtful: true})
		w.wait(20 * time.Second)
		w.withLock(func() { w.storeHangs = true })
		w.setProbeResults(congestion.Echo{Lost: true}, congestion.Echo{Late: true})
		w.wait(2 * time.Minute)
		if harms := w.incidents.Harms(); len(harms) > 0 {
			t.Errorf("findings = %v, want none", harms)
		}
	})
}
