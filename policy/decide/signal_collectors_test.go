package decide_test

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
)

const botnet = "proto tcp dport 443 len 1000-1400"

// collectorLimit returns a signal in which the named collector proposes a limit of the given Mbit/s.
func (w *world) collectorLimit(collector string, megabits float64, match string) *decide.SignalRequest {
	w.t.Helper()
	r := w.proposalSignal("flows-"+collector+"-limit", megabits*1e6, "ipv4 "+match)
	r.Signal.PartOf = "flows-" + collector
	return r
}

// collectorDiscard returns a signal in which the named collector reports a clean signature.
func (w *world) collectorDiscard(collector string, vector attack.Vector, match string) *decide.SignalRequest {
	w.t.Helper()
	r := w.signatureSignal("flows-"+collector, "ipv4 "+match)
	r.Signal.Source = "flows"
	r.Signal.Vector = vector
	return r
}

func revised(r *decide.SignalRequest) *decide.SignalRequest {
	r.Signal.Revision = "the free capacity has changed"
	return r
}

// TestCollectorsShareOneRateLimit checks that collectors with different views of one attack settle
// on a single mitigation, in any order of their reports.
func TestCollectorsShareOneRateLimit(t *testing.T) {
	type view struct {
		megabits float64
		match    string
	}
	// Each view is the limit and match that one collector proposes. The field want holds the
	// expected rules, or is nil if they are not checked.
	for name, tc := range map[string]struct {
		views []view
		want  []string
	}{
		"sampling noise":  {[]view{{600, botnet}, {600, "proto tcp dport 443 len 1002-1399"}, {600, botnet}}, nil},
		"different rates": {[]view{{600, botnet}, {300, botnet}, {700, botnet}}, []string{botnet + " => rate 300Mbps"}},
		"a wider match":   {[]view{{300, botnet}, {600, "proto tcp dport 443"}}, []string{"proto tcp dport 443 => rate 300Mbps"}},
		"partial overlap": {[]view{{600, botnet}, {660, "proto tcp dport 443 len 900-1200"}}, nil},
		"different sources": {
			[]view{{600, "src 20.1.0.0/16 proto tcp"}, {600, "src 20.2.0.0/16 proto tcp"}},
			[]string{"src 20.1.0.0/16 proto tcp => rate 300Mbps", "src 20.2.0.0/16 proto tcp => rate 300Mbps"},
		},
	} {
		t.Run(name, func(t *testing.T) {
			for seed := range uint64(6) {
				random := rand.New(rand.NewPCG(seed, 1))
				w := signatureWorld(t, nil, proposalPolicy())
				var settled record.MitigationID
				for round := range 8 {
					for _, i := range random.Perm(len(tc.views)) {
						w.decide(w.collectorLimit(fmt.Sprint(i), tc.views[i].megabits, tc.views[i].match))
						expectEqual(t, "active mitigations", 1, w.s.ActiveCount())
					}
					if round == 2 {
						settled = w.s.NextID()
					}
					w.now = w.now.Add(15 * time.Second)
				}
				expectEqual(t, "next mitigation ID after the third round", settled, w.s.NextID())
				if tc.want != nil {
					w.expectRules(tc.want...)
				}
			}
		})
	}
}

// TestSharedRateLimitIsRevisedAsAWhole checks that a revision replaces the shared limit for all
// collectors, and that another collector may revise it once the first has stopped doing so.
func TestSharedRateLimitIsRevisedAsAWhole(t *testing.T) {
	w := signatureWorld(t, nil, proposalPolicy())
	w.decide(w.collectorLimit("a", 600, botnet))
	w.must(record.Merged, reason.Merged, w.collectorLimit("b", 660, botnet))
	d := w.must(record.Mitigated, reason.Mitigated, revised(w.collectorLimit("a", 500, botnet)))
	expectEqual(t, "causes of the revised limit", 2, len(w.mitigation(d.Verdict.Mitigation).Causes))
	// Collector a set the limit, so b may revise it only once it is a minute old.
	w.decide(revised(w.collectorLimit("b", 800, botnet)))
	w.expectRules(botnet + " => rate 500Mbps")

	w.now = w.now.Add(time.Minute)
	w.decide(revised(w.collectorLimit("b", 800, botnet)))
	w.expectRules(botnet + " => rate 800Mbps")
}

// TestWithdrawalEndsAllCollectorsRulesForTheAttack checks that a withdrawal also ends another
// collector's mitigation of the same traffic, but not the mitigation of another vector.
func TestWithdrawalEndsAllCollectorsRulesForTheAttack(t *testing.T) {
	w := signatureWorld(t, nil, proposalPolicy())
	reports := []*decide.SignalRequest{
		w.collectorLimit("a", 600, "proto udp len 100-200"),
		w.collectorDiscard("b", attack.VectorUDPFlood, "proto udp len 1100"),
		w.collectorDiscard("c", attack.VectorNTPAmplification, "proto udp sport 123 len 468"),
	}
	for _, r := range reports {
		w.must(record.Mitigated, reason.Mitigated, r)
	}
	w.must(record.Ended, reason.Withdrawn, &decide.WithdrawRequest{ID: 1})
	for _, r := range reports {
		w.decide(r)
		w.expectRules("proto udp sport 123 len 468 => discard")
	}
}

// TestWithdrawalOutlastsCollectorRestart checks that a collector that reports a withdrawn attack
// under a new ID, even with other sources and long after the withdrawal, starts nothing.
func TestWithdrawalOutlastsCollectorRestart(t *testing.T) {
	w := signatureWorld(t, nil, proposalPolicy())
	w.decide(w.collectorLimit("0", 600, "src 20.0.0.0/16 proto tcp"))
	w.must(record.Ended, reason.Withdrawn, &decide.WithdrawRequest{ID: 1})
	// Each restart changes the attack ID and the sources, after a pause of 2 minutes. A withdrawal
	// applies to new IDs for 3 minutes after the last report.
	for restart := range 3 {
		for range 60 { // 15 minutes
			w.must(record.Observed, reason.StaysWithdrawn, w.collectorLimit(fmt.Sprint(restart), 600, fmt.Sprintf("src 20.%d.0.0/16 proto tcp", restart)))
			w.now = w.now.Add(15 * time.Second)
		}
		w.now = w.now.Add(2 * time.Minute)
	}
	w.expectRules()
}

// TestNewAttackAfterWithdrawalIsMitigated checks that after an operator has withdrawn a collector's
// mitigation, a signal is mitigated if it is for a new attack, another vector or further targets.
// An attack counts as new after its reported end, after 3 minutes without a report, or if its ID is
// not a collector's.
func TestNewAttackAfterWithdrawalIsMitigated(t *testing.T) {
	for name, next := range map[string]func(*world) *decide.SignalRequest{
		"the collector has ended the attack": func(w *world) *decide.SignalRequest {
			over := end("flows-a-limit", 0)
			over.Signal.Source = "flows"
			w.must(record.Ended, reason.AttackOver, over)
			return w.collectorLimit("b", 600, botnet)
		},
		"the collector crashed minutes ago": func(w *world) *decide.SignalRequest {
			w.now = w.now.Add(3 * time.Minute)
			return w.collectorLimit("b", 600, botnet)
		},
		"another vector": func(w *world) *decide.SignalRequest {
			return w.collectorDiscard("b", attack.VectorNTPAmplification, "proto udp sport 123")
		},
		"further targets": func(w *world) *decide.SignalRequest {
			r := w.collectorLimit("a", 600, botnet)
			r.Signal.Targets = pfxs("198.51.100.7/32", "198.51.100.9/32")
			return r
		},
		"another kind of detector uses a new ID": func(w *world) *decide.SignalRequest {
			return w.proposalSignal("ticket-2", 600e6, "ipv4 "+botnet)
		},
	} {
		t.Run(name, func(t *testing.T) {
			w := signatureWorld(t, nil, proposalPolicy())
			w.decide(w.collectorLimit("a", 600, botnet))
			w.must(record.Ended, reason.Withdrawn, &decide.WithdrawRequest{ID: 1})
			w.now = w.now.Add(time.Minute)
			w.must(record.Observed, reason.StaysWithdrawn, w.collectorLimit("a", 600, botnet))
			w.must(record.Mitigated, reason.Mitigated, next(w))
		})
	}
}

// onTargets sets the targets of a signal.
func onTargets(r *decide.SignalRequest, targets ...string) *decide.SignalRequest {
	r.Signal.Targets = pfxs(targets...)
	return r
}

// TestWithdrawalSparesOtherAttacks checks that withdrawing a collector's discard leaves a discard
// of another vector, and one that also protects other hosts, in force.
func TestWithdrawalSparesOtherAttacks(t *testing.T) {
	for name, other := range map[string]func(*world) *decide.SignalRequest{
		"another vector": func(w *world) *decide.SignalRequest {
			return w.collectorDiscard("b", attack.VectorNTPAmplification, "proto udp sport 123")
		},
		"more targets": func(w *world) *decide.SignalRequest {
			return onTargets(w.collectorDiscard("b", attack.VectorUDPFlood, "proto udp len 1100"), "198.51.100.7/32", "198.51.100.9/32")
		},
	} {
		t.Run(name, func(t *testing.T) {
			w := signatureWorld(t, nil, proposalPolicy())
			w.must(record.Mitigated, reason.Mitigated, w.collectorDiscard("a", attack.VectorUDPFlood, "src 20.1.0.0/16 proto udp"))
			w.must(record.Mitigated, reason.Mitigated, other(w))
			w.must(record.Ended, reason.Withdrawn, &decide.WithdrawRequest{ID: 1})
			w.decide(other(w))
			expectEqual(t, "phase of M2", record.Active, w.mitigation(2).Phase)
		})
	}
}

// TestBothMitigationsOfAnAttackCanBeDeclaredLegitimate checks that a mitigation that has ended with
// another one is marked as a false alarm, and still gets its exception on request.
func TestBothMitigationsOfAnAttackCanBeDeclaredLegitimate(t *testing.T) {
	w := signatureWorld(t, nil, proposalPolicy())
	w.decide(w.collectorLimit("a", 600, "proto udp len 100-200"))
	w.decide(w.collectorDiscard("b", attack.VectorUDPFlood, "proto udp len 1100"))
	// Withdrawing M1 also ends M2, the other collector's mitigation of the same attack.
	w.must(record.Ended, reason.Withdrawn, &decide.WithdrawRequest{ID: 1, LegitimateFor: time.Hour})
	w.must(record.Observed, reason.NothingToDo, &decide.WithdrawRequest{ID: 2})
	w.must(record.Ended, reason.Withdrawn, &decide.WithdrawRequest{ID: 2, LegitimateFor: time.Hour})
	w.must(record.Refused, reason.MitigationOver, &decide.WithdrawRequest{ID: 1})
	expectEqual(t, "false alarm mark of M2", true, w.mitigation(2).FalseAlarm)
	expectEqual(t, "exceptions", 2, len(slices.Collect(w.s.Exceptions(w.now))))
}

// TestSharedRateLimitIsRevisedAfterTheAttackShrinks checks that a revision replaces a shared limit
// once no collector reports a target that the revision lacks, and not before.
func TestSharedRateLimitIsRevisedAfterTheAttackShrinks(t *testing.T) {
	w := signatureWorld(t, nil, proposalPolicy())
	hosts := []string{"198.51.100.7/32", "198.51.100.9/32", "198.51.100.11/32", "198.51.100.13/32"}
	w.decide(onTargets(w.collectorLimit("a", 600, botnet), hosts...))
	w.must(record.Merged, reason.Merged, onTargets(w.collectorLimit("b", 600, botnet), hosts...))
	w.decide(revised(onTargets(w.collectorLimit("a", 300, botnet), hosts[:3]...)))
	expectEqual(t, "next mitigation ID while b reports four hosts", record.MitigationID(2), w.s.NextID())

	w.decide(onTargets(w.collectorLimit("b", 600, botnet), hosts[:3]...))
	d := w.must(record.Mitigated, reason.Mitigated, revised(onTargets(w.collectorLimit("a", 300, botnet), hosts[:3]...)))
	expectEqual(t, "causes of the revised limit", 2, len(w.mitigation(d.Verdict.Mitigation).Causes))
	expectEqual(t, "active mitigations", 1, w.s.ActiveCount())
}

// TestCollectorsWithOverlappingTargetsShareOneRateLimit checks that collectors that each see a part
// of an attack's targets settle on one limit for all of them, in any order of their reports. Each
// of them may revise it, and one withdrawal ends it for good.
func TestCollectorsWithOverlappingTargetsShareOneRateLimit(t *testing.T) {
	const a, b, c, d = "198.51.100.7/32", "198.51.100.9/32", "198.51.100.11/32", "198.51.100.13/32"
	for name, tc := range map[string]struct {
		views [][]string
		all   []string
	}{
		"two collectors":                {[][]string{{a, b}, {b, c}}, []string{a, b, c}},
		"each misses another host":      {[][]string{{a, b}, {b, c}, {a, c}}, []string{a, b, c}},
		"only the third links the rest": {[][]string{{a, b}, {c, d}, {b, c}}, []string{a, b, c, d}},
	} {
		t.Run(name, func(t *testing.T) {
			for seed := range uint64(6) {
				random := rand.New(rand.NewPCG(seed, 1))
				w := signatureWorld(t, nil, proposalPolicy())
				report := func(i int, megabits float64) *decide.SignalRequest {
					return onTargets(w.collectorLimit(fmt.Sprint(i), megabits, botnet), tc.views[i]...)
				}
				runRounds := func(n int) {
					for range n {
						for _, i := range random.Perm(len(tc.views)) {
							w.decide(report(i, 600))
						}
						w.now = w.now.Add(15 * time.Second)
					}
				}
				runRounds(2)
				// The shared limit is the latest mitigation, settled-1, and its revision gets the
				// ID settled.
				settled := w.s.NextID()
				runRounds(8)
				expectEqual(t, "next mitigation ID after the second round", settled, w.s.NextID())
				expectEqual(t, "active mitigations", 1, w.s.ActiveCount())
				expectEqual(t, "destinations", fmt.Sprint(tc.all), fmt.Sprint(w.mitigation(settled-1).Cut.Pieces))

				w.must(record.Mitigated, reason.Mitigated, revised(report(0, 300)))
				expectEqual(t, "active mitigations after a revision", 1, w.s.ActiveCount())
				expectEqual(t, "destinations after a revision", fmt.Sprint(tc.all), fmt.Sprint(w.mitigation(settled).Cut.Pieces))

				w.must(record.Ended, reason.Withdrawn, &decide.WithdrawRequest{ID: settled})
				runRounds(2)
				w.expectRules()
			}
		})
	}
}

// TestSharedRateLimitRespectsExceptions checks that sharing a limit does not apply one collector's
// match to a target of another collector, at which an operator has declared that traffic legitimate.
func TestSharedRateLimitRespectsExceptions(t *testing.T) {
	const a, b, c = "198.51.100.7/32", "198.51.100.9/32", "198.51.100.11/32"
	const legitimate = "proto tcp dport 873"
	for name, order := range map[string][]int{"excepted target first": {0, 1}, "excepted match first": {1, 0}} {
		t.Run(name, func(t *testing.T) {
			w := signatureWorld(t, nil, proposalPolicy())
			falseAlarm := w.must(record.Mitigated, reason.Mitigated, onTargets(w.collectorLimit("old", 600, legitimate), a))
			w.must(record.Ended, reason.Withdrawn, &decide.WithdrawRequest{ID: falseAlarm.Verdict.Mitigation, LegitimateFor: 24 * time.Hour})
			w.now = w.now.Add(time.Hour)
			// Collector 0 reports the botnet on a and b, and collector 1 the excepted match on b
			// and c. A shared limit would apply that match to a, so they must keep two mitigations.
			views := [][]string{{a, b}, {b, c}}
			matches := []string{botnet, legitimate}
			var settled record.MitigationID
			for round := range 6 {
				settled = w.s.NextID()
				for _, i := range order {
					w.decide(onTargets(w.collectorLimit(fmt.Sprint(i), 600, matches[i]), views[i]...))
					for m := range w.s.Active() {
						for _, r := range m.Rules {
							if strings.Contains(r.String(), a+" "+legitimate) {
								t.Fatalf("round %d: M%d has the rule %q, want none for the excepted traffic", round, m.ID, r)
							}
						}
					}
				}
				w.now = w.now.Add(15 * time.Second)
			}
			expectEqual(t, "next mitigation ID after the last round", settled, w.s.NextID())
			expectEqual(t, "active mitigations", 2, w.s.ActiveCount())
		})
	}
}

// TestSharedRateLimitRespectsWithdrawals checks that sharing a limit does not apply one collector's
// match to a target of another collector, at which an operator has withdrawn that match.
func TestSharedRateLimitRespectsWithdrawals(t *testing.T) {
	const a, b, c = "198.51.100.7/32", "198.51.100.9/32", "198.51.100.11/32"
	const withdrawn = "proto tcp dport 873"
	for name, order := range map[string][]int{"withdrawn target first": {0, 1}, "withdrawn match first": {1, 0}} {
		t.Run(name, func(t *testing.T) {
			w := signatureWorld(t, nil, proposalPolicy())
			w.must(record.Mitigated, reason.Mitigated, onTargets(w.collectorLimit("0", 600, withdrawn), a))
			w.must(record.Ended, reason.Withdrawn, &decide.WithdrawRequest{ID: 1})
			w.must(record.Mitigated, reason.Mitigated, onTargets(w.collectorLimit("0", 600, botnet), a))
			// Collector 0 reports the botnet on a and b, and collector 1 the withdrawn match on b
			// and c. A shared limit would apply that match to a, so they must keep two mitigations.
			views := [][]string{{a, b}, {b, c}}
			matches := []string{botnet, withdrawn}
			var settled record.MitigationID
			for round := range 6 {
				settled = w.s.NextID()
				for _, i := range order {
					w.decide(onTargets(w.collectorLimit(fmt.Sprint(i), 600, matches[i]), views[i]...))
					for m := range w.s.Active() {
						for _, r := range m.Rules {
							if strings.Contains(r.String(), a+" "+withdrawn) {
								t.Fatalf("round %d: M%d has the rule %q, want none for the withdrawn traffic", round, m.ID, r)
							}
						}
					}
				}
				w.now = w.now.Add(15 * time.Second)
			}
			expectEqual(t, "next mitigation ID after the last round", settled, w.s.NextID())
			expectEqual(t, "active mitigations", 2, w.s.ActiveCount())
		})
	}
}
