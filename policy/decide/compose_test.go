package decide_test

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
)

// worldAt returns a world at the given cluster level that has only the given documents.
func worldAt(t testing.TB, level policy.Level, docs ...inventory.Document) *world {
	t.Helper()
	w := &world{t: t, s: policy.NewState(), now: noon(), by: "operator/alice"}
	w.must(record.Merged, reason.Finalized, &decide.FinalizeRequest{Level: level})
	w.must(record.Mitigated, reason.Applied, &decide.ApplyRequest{Documents: docs})
	return w
}

// oneRouterDocs returns a customer that may start mitigations, a policy that rate-limits UDP
// floods, and one router. The limit is 8Mbps (1e6 bytes/s), and the hold-down time is five minutes.
// The router may hold 80 % of maxPrefix rules, so two if maxPrefix is 3.
func oneRouterDocs(maxPrefix int) []inventory.Document {
	return []inventory.Document{
		&inventory.Customer{ID: "uni-a", Official: pfxs("198.51.100.0/24"), SelfService: []inventory.SelfService{inventory.SelfStart}},
		&inventory.Policy{Name: "floods", Vectors: []attack.Vector{attack.VectorUDPFlood}, Action: rateOf(1e6), Quiet: 5 * time.Minute, Lifetime: time.Hour},
		router("edge-1", "edge", "127.0.0.11", maxPrefix, flowspec.IPv4),
	}
}

// ruleRequest returns the manual request for a discard or rate limit rule in text form.
func (w *world) ruleRequest(text string) *decide.StartRequest {
	w.t.Helper()
	r, err := flowspec.ParseRule(text)
	if err != nil {
		w.t.Fatal(err)
	}
	action := rateOf(flowspec.BytesPerSecond(r.Actions[0].Rate))
	if r.Actions[0].Discards() {
		action = attack.Action{Kind: attack.Discard}
	}
	req := startRequest(action, r.Match.Components[0].Prefix.String())
	req.Match = flowspec.Match{Family: r.Match.Family, Components: r.Match.Components[1:]}
	return req
}

func (w *world) startRule(text string) decide.Decision {
	w.t.Helper()
	return w.must(record.Mitigated, reason.Started, w.ruleRequest(text))
}

// expectTable checks the FlowSpec rules of the router group "edge", in the order in which a router
// evaluates them.
func (w *world) expectTable(want ...string) {
	w.t.Helper()
	var got []string
	for _, r := range w.advertisedTo("edge").All() {
		got = append(got, r.String())
	}
	expectEqual(w.t, "advertised rules", want, got)
}

const (
	// Routers evaluate floodRule before scannerRule, because its destination is more specific. The
	// additional overlapRule precedes both, and keeps the scanner's packets discarded.
	scannerRule = "dst 198.51.100.0/25 src 203.0.113.200/32 => discard"
	floodRule   = "dst 198.51.100.7/32 proto udp => rate 8Mbps"
	overlapRule = "dst 198.51.100.7/32 src 203.0.113.200/32 => discard"
)

func udpFloodOn(id, target string) *decide.SignalRequest {
	return signal(id, 1, attack.VectorUDPFlood, pfxs(target))
}

// TestOverlappingMitigationsComposeInAnyOrder checks that two overlapping mitigations produce the
// same rules whichever starts first, and that withdrawing either leaves only the other's own rule.
func TestOverlappingMitigationsComposeInAnyOrder(t *testing.T) {
	const host, source = "dst 198.51.100.7/32 ", "src 203.0.113.200/32 "
	const dnsDiscard, lowPorts = "proto udp dport 53 => discard", "proto udp dport 1-1000 => rate 8Mbps"
	for _, row := range []struct {
		name string
		pair [2]string
		want []string
	}{
		{"a blocked scanner", [2]string{scannerRule, floodRule}, []string{overlapRule, floodRule, scannerRule}},
		{"the same match", [2]string{host + "proto udp => discard", floodRule}, []string{host + "proto udp => discard"}},
		{"a limit in a discard", [2]string{"dst 198.51.100.0/25 => discard", floodRule}, []string{host + "proto udp => discard", "dst 198.51.100.0/25 => discard"}},
		{"a limit in a stricter one", [2]string{"dst 198.51.100.0/25 => rate 1Mbps", floodRule}, []string{"dst 198.51.100.0/25 => rate 1Mbps"}},
		// In these two rows the limit would match first, so the discard is repeated with additional
		// components that make it sort earlier.
		{"a range sorts before a port", [2]string{host + dnsDiscard, host + lowPorts}, []string{
			host + "src 0.0.0.0/1 " + dnsDiscard, host + "src 128.0.0.0/1 " + dnsDiscard, host + lowPorts, host + dnsDiscard,
		}},
		{"the same between two hosts", [2]string{host + dnsDiscard, host + source + lowPorts}, []string{
			host + source + "proto udp port 53 dport 53 => discard", host + source + lowPorts, host + dnsDiscard,
		}},
	} {
		for i := range 4 {
			first, ends := i/2, i%2
			t.Run(fmt.Sprintf("%s/%d first/M%d ends", row.name, first, ends+1), func(t *testing.T) {
				w := worldAt(t, policy.LevelMax, oneRouterDocs(100)...)
				started := [2]string{row.pair[first], row.pair[1-first]}
				w.startRule(started[0])
				expectText(t, notesOf(w.startRule(started[1]).Mitigations[0]), "overlaps M1")
				w.expectTable(row.want...)
				w.must(record.Ended, reason.Withdrawn, &decide.WithdrawRequest{ID: record.MitigationID(ends + 1)})
				w.expectTable(started[1-ends])
			})
		}
	}
}

// TestRateLimitReturnsAfterDiscardIsWithdrawn checks that an attack that was reported only once is
// still rate-limited after a wider manual discard has been started and withdrawn.
func TestRateLimitReturnsAfterDiscardIsWithdrawn(t *testing.T) {
	w := worldAt(t, policy.LevelMax, oneRouterDocs(100)...)
	w.must(record.Mitigated, reason.Mitigated, udpFloodOn("a", "198.51.100.7/32"))
	w.startRule("dst 198.51.100.0/25 => discard")
	w.must(record.Ended, reason.Withdrawn, &decide.WithdrawRequest{ID: 2})
	w.expectTable(floodRule)
}

// TestRateLimitCoveredByStricterOneGetsSingleNote checks that a rate limit gets a single note when
// a stricter limit covers several of its rules, which are therefore not advertised.
func TestRateLimitCoveredByStricterOneGetsSingleNote(t *testing.T) {
	w := worldAt(t, policy.LevelMax, oneRouterDocs(100)...)
	// M1 limits all traffic to two hosts. M2 has a higher limit for their DNS responses.
	for _, rate := range []flowspec.BytesPerSecond{1e6, 1e7} {
		r := startRequest(rateOf(rate), "198.51.100.7/32")
		if r.Targets = append(r.Targets, pfx("198.51.100.9/32")); rate > 1e6 {
			r.Match = udp(t, 53)
		}
		w.must(record.Mitigated, reason.Started, r)
	}
	expectEqual(t, "notes", []string{"rules that the stricter M1 covers are not advertised while it is active"}, w.mitigation(2).RouteNotes())
}

// TestOverlapIsPartlyEnforcedOnFullRouter checks how two overlapping mitigations are resolved if
// the router may hold two rules and the overlap would need a third.
func TestOverlapIsPartlyEnforcedOnFullRouter(t *testing.T) {
	t.Run("a new limit does not weaken a discard", func(t *testing.T) {
		w := worldAt(t, policy.LevelMax, oneRouterDocs(3)...)
		w.startRule(scannerRule)
		expectText(t, w.must(record.Refused, reason.ShieldsStronger, w.ruleRequest(floodRule)).Verdict.Reason, "would weaken M1", "edge-1 has no room")
	})
	t.Run("a running limit stays until there is room", func(t *testing.T) {
		w := worldAt(t, policy.LevelMax, oneRouterDocs(3)...)
		w.startRule(floodRule)
		expectText(t, w.startRule(scannerRule).Verdict.Reason, "M2 is only partly enforced", "dst 198.51.100.7/32 proto udp", "edge-1 has no room")
		w.expectTable(floodRule, scannerRule)
		expectEqual(t, "code of the first event of M2", reason.PartlyEnforced, w.mitigation(2).History[0].Code)
		expectEqual(t, "number of partly enforced mitigations", 1, len(slices.Collect(w.s.PartlyEnforced())))
		w.must(record.Mitigated, reason.Applied, &decide.ApplyRequest{Documents: oneRouterDocs(100)})
		w.expectTable(overlapRule, floodRule, scannerRule)
		expectEqual(t, "number of partly enforced mitigations after raising max_prefix", 0, len(slices.Collect(w.s.PartlyEnforced())))
	})
	t.Run("a customer's limit is withheld", func(t *testing.T) {
		w := worldAt(t, policy.LevelMax, oneRouterDocs(100)...)
		w.as("customer/uni-a/noc").startRule(floodRule)
		w.as("operator/alice").must(record.Mitigated, reason.Applied, &decide.ApplyRequest{Documents: oneRouterDocs(3)})
		expectText(t, w.startRule(scannerRule).Verdict.Reason, "M1 is only partly enforced")
		w.expectTable(scannerRule)
		w.must(record.Ended, reason.Withdrawn, &decide.WithdrawRequest{ID: 2})
		w.expectTable(floodRule)
	})
}

// TestCustomerPacketRateYieldsToPolicyByteRate checks that a customer's limit of 1,000 packets/s,
// which can amount to 12 Mbit/s, does not replace a policy's limit of 8 Mbit/s.
func TestCustomerPacketRateYieldsToPolicyByteRate(t *testing.T) {
	w := worldAt(t, policy.LevelMax, oneRouterDocs(100)...)
	own := w.ruleRequest(floodRule)
	own.Action = packetsOf(1000)
	w.as("customer/uni-a/noc").must(record.Mitigated, reason.Started, own)
	d := w.as("detector/fnm-1").must(record.Mitigated, reason.Mitigated, udpFloodOn("a", "198.51.100.7/32"))
	expectText(t, d.Verdict.Reason, "M1 is only partly enforced", "packet rate")
	w.expectTable(floodRule)
}

// TestCustomerCannotEndOperatorsRule checks that an operator's request is not merged into a
// customer's identical mitigation, so that the rule stays when the customer withdraws its own.
func TestCustomerCannotEndOperatorsRule(t *testing.T) {
	w := worldAt(t, policy.LevelMax, oneRouterDocs(100)...)
	w.as("customer/uni-a/noc").startRule(scannerRule)
	w.as("operator/alice").startRule(scannerRule)
	w.as("customer/uni-a/noc").must(record.Ended, reason.Withdrawn, &decide.WithdrawRequest{ID: 1})
	w.expectTable(scannerRule)
	expectText(t, w.startRule(floodRule).Verdict.Reason, "the stronger action applies")
}

// TestOverlapRuleStaysAtCanaryDuringTrial checks that the extra rule for an overlap is withheld
// from other routers during a canary trial, like the rule from which it is derived.
func TestOverlapRuleStaysAtCanaryDuringTrial(t *testing.T) {
	w := worldAt(t, policy.LevelMax, append(oneRouterDocs(100), router("edge-2", "edge", "127.0.0.12", 100, flowspec.IPv4))...)
	w.startRule(floodRule)
	// M2 is tried on the canary router edge-1 first. Its own rule and the rule for its overlap with
	// M1 are withheld from edge-2 until the trial has succeeded.
	w.startRule("dst 198.51.100.0/25 len 468 => discard")
	expectEqual(t, "withheld from edge-2", 2, len(w.s.Wanted(policy.WantedInput{}).Set.Withheld))
	w.asNode(func() {
		w.must(record.Mitigated, reason.CanaryAccepted, &decide.CanaryRequest{ID: 2, Router: "edge-1", Accepted: true})
	})
	expectEqual(t, "withheld from edge-2", 0, len(w.s.Wanted(policy.WantedInput{}).Set.Withheld))
	w.expectTable("dst 198.51.100.7/32 proto udp len 468 => discard", floodRule, "dst 198.51.100.0/25 len 468 => discard")
}

// TestMitigationNarrowsAfterWiderAttackEnds checks that a shared mitigation narrows to the
// remaining attack's target after the hold-down time, without a further report.
func TestMitigationNarrowsAfterWiderAttackEnds(t *testing.T) {
	w := worldAt(t, policy.LevelMax, oneRouterDocs(100)...)
	w.must(record.Mitigated, reason.Mitigated, udpFloodOn("wide", "198.51.100.0/26"))
	w.must(record.Merged, reason.Merged, udpFloodOn("one", "198.51.100.7/32"))
	w.must(record.Ended, reason.AttackOver, end("wide", 2))
	w.expectTable("dst 198.51.100.0/26 proto udp => rate 8Mbps")
	w.now, _ = w.s.NextDue()
	expectEqual(t, "time of the scheduled narrowing", noon().Add(5*time.Minute), w.now)
	w.must(record.Ended, reason.Expired, &decide.ExpireRequest{})
	w.expectTable(floodRule)
	w.must(record.Observed, reason.NothingToDo, &decide.ExpireRequest{})
}

// TestMitigationNarrowsToLatestReportedTargets checks that a mitigation ends up on the targets of
// the latest reports, even if they arrive too early to narrow it immediately and are never
// repeated.
func TestMitigationNarrowsToLatestReportedTargets(t *testing.T) {
	const wide, quarter, host = "198.51.100.0/26", "198.51.100.0/28", "198.51.100.7/32"
	type report struct{ attack, target string } // an empty target ends the attack
	for _, row := range []struct {
		name    string
		reports []report
		want    string
	}{
		{"updates release targets", []report{{"a", wide}, {"b", wide}, {"a", host}, {"b", host}}, host},
		{"updates release targets in steps", []report{{"a", wide}, {"b", wide}, {"a", quarter}, {"b", host}, {"a", host}}, host},
		{"the targets are attacked again", []report{{"a", wide}, {"b", wide}, {"a", host}, {"b", host}, {"a", wide}}, wide},
		{"the remaining attack grows", []report{{"a", wide}, {"b", host}, {"a", ""}, {"b", wide}}, wide},
		{"it grew before the other ended", []report{{"a", wide}, {"b", host}, {"b", wide}, {"a", ""}}, wide},
	} {
		t.Run(row.name, func(t *testing.T) {
			w := worldAt(t, policy.LevelMax, oneRouterDocs(100)...)
			for i, r := range row.reports {
				if seq := uint64(i + 1); r.target == "" {
					w.decide(end(r.attack, seq))
				} else {
					w.decide(signal(r.attack, seq, attack.VectorUDPFlood, pfxs(r.target)))
				}
			}
			w.now = w.now.Add(6 * time.Minute)
			w.decide(&decide.ExpireRequest{})
			w.expectTable("dst " + row.want + " proto udp => rate 8Mbps")
		})
	}
}

// TestApplyPlanPredictsReplacementOfMitigation checks that the plan of a policy change predicts
// what the next report of an attack does to its active mitigation.
func TestApplyPlanPredictsReplacementOfMitigation(t *testing.T) {
	// The policy "floods" has started M1 with a limit of 1e6 bytes/s. The columns plan and answer
	// are substrings of the verdicts on the apply and on the next report.
	for _, row := range []struct {
		name         string
		policy       inventory.Policy
		plan, answer string
	}{
		{"stronger", inventory.Policy{Name: "new", Priority: 9, Action: attack.Action{Kind: attack.Discard}}, "will be replaced at the next report", "M1 is superseded"},
		{"weaker", inventory.Policy{Name: "floods", Action: rateOf(2e6)}, "starts with rate 16Mbps, which is weaker", "is weaker than M1"},
		{"conditional", inventory.Policy{Name: "new", Priority: 9, MinRate: gbps, Action: rateOf(1e5)}, "may be replaced", "already active"},
		{"observing", inventory.Policy{Name: "floods", Mode: inventory.ModeObserve, Action: rateOf(1e6)}, "will no longer be renewed", "only observes"},
		{"lower priority", inventory.Policy{Name: "new", Priority: -9, Action: rateOf(1e5)}, "", "already active"},
		{"another lifetime", inventory.Policy{Name: "floods", Action: rateOf(1e6), Lifetime: time.Minute}, "", "already active"},
	} {
		t.Run(row.name, func(t *testing.T) {
			w := worldAt(t, policy.LevelMax, oneRouterDocs(100)...)
			report := udpFloodOn("a", "198.51.100.7/32")
			w.must(record.Mitigated, reason.Mitigated, report)
			d := w.must(record.Mitigated, reason.Applied, &decide.ApplyRequest{Documents: []inventory.Document{&row.policy}})
			expectText(t, d.Verdict.Reason, row.plan)
			expectEqual(t, "the plan names M1", row.plan != "", slices.ContainsFunc(d.Plan.Cautions, func(c string) bool { return c[:3] == "M1 " }))
			report.Signal.Seq++
			expectText(t, w.decide(report).Verdict.Reason, row.answer)
		})
	}
}

// TestApplyPlanWarnsOnlyAboutChangedCustomers checks that when a new tag selects another policy for
// one customer, the plan warns only about that customer's mitigation.
func TestApplyPlanWarnsOnlyAboutChangedCustomers(t *testing.T) {
	clinics := &inventory.Policy{Name: "clinics", Priority: 9, Tags: []string{"clinic"}, Action: attack.Action{Kind: attack.Discard}}
	other := &inventory.Customer{ID: "uni-b", Official: pfxs("198.18.0.0/24")}
	w := worldAt(t, policy.LevelMax, append(oneRouterDocs(100), clinics, other)...)
	w.must(record.Mitigated, reason.Mitigated, udpFloodOn("a", "198.51.100.7/32"))
	w.must(record.Mitigated, reason.Mitigated, udpFloodOn("b", "198.18.0.7/32"))
	tagged := *other
	tagged.Tags = []string{"clinic"}
	d := w.must(record.Mitigated, reason.Applied, &decide.ApplyRequest{Documents: []inventory.Document{&tagged}})
	var named []string
	for _, caution := range d.Plan.Cautions {
		named = append(named, caution[:2])
	}
	if !slices.Equal(named, []string{"M2"}) {
		t.Errorf("cautions %q, want one about M2", d.Plan.Cautions)
	}
}

// BenchmarkSignalOverlappingDiscard measures the decision on a signal whose rate limit overlaps a
// discard that 100 other limits overlap already.
func BenchmarkSignalOverlappingDiscard(b *testing.B) {
	w := worldAt(b, policy.LevelMax, oneRouterDocs(3000)...)
	w.startRule(scannerRule)
	for host := range 100 {
		w.startRule(fmt.Sprintf("dst 198.51.100.%d/32 proto udp => rate 8Mbps", 10+host))
	}
	report := udpFloodOn("a", "198.51.100.7/32")
	for b.Loop() {
		decide.Decide(w.s, report, policy.Entry{At: w.now})
	}
}

// TestFirstChangesIncludeTheirOverlaps checks that a decision that is cut down still updates the
// mitigations that overlapped those that it ends.
func TestFirstChangesIncludeTheirOverlaps(t *testing.T) {
	w := worldAt(t, policy.LevelMax, oneRouterDocs(100)...)
	const laterRule = "dst 198.51.100.200/32 proto udp => rate 8Mbps"
	w.startRule(scannerRule)
	for i, rule := range []string{floodRule, laterRule} {
		r := w.ruleRequest(rule)
		r.Lifetime = time.Duration(i+1) * time.Minute
		w.must(record.Mitigated, reason.Started, r)
	}
	w.expectTable(overlapRule, floodRule, scannerRule, laterRule)
	e := policy.Entry{Index: w.index + 1, At: w.now.Add(3 * time.Minute), By: "member/n1"}
	var err error
	if w.s, err = w.s.Apply(e, decide.FirstChanges(w.s, &decide.ExpireRequest{}, e, 1)); err != nil {
		t.Fatal(err)
	}
	if overlaps := w.mitigation(1).Overlaps; w.s.ActiveCount() != 2 || len(overlaps) > 0 {
		t.Errorf("%d mitigations are active, and M1 has the overlaps %v; want 2 and none", w.s.ActiveCount(), overlaps)
	}
}
