package decide_test

import (
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
)

func rateOf(bytes flowspec.BytesPerSecond) attack.Action {
	return attack.Action{Kind: attack.RateLimit, Rate: bytes}
}

func packetsOf(pps flowspec.PacketsPerSecond) attack.Action {
	return attack.Action{Kind: attack.RateLimitPackets, Packets: pps}
}

// TestLooserRateInsideStricterOneIsRefused checks that a rate limit is refused if it would shadow
// or share the rule of a stricter one, whether an operator or a policy starts it. Rates are
// compared per rule, and byte and packet rates each count as possibly looser than the other.
func TestLooserRateInsideStricterOneIsRefused(t *testing.T) {
	flood := func(a attack.Action) []inventory.Document {
		return baseDocsWithout([]string{"floods"}, &inventory.Policy{Name: "floods", Vectors: []attack.Vector{attack.VectorUDPFlood}, Action: a})
	}
	hit := signal("a", 1, attack.VectorUDPFlood, pfxs("198.51.100.9/32"))
	continued := rateOf(9e6)
	continued.Continue = true
	// row.first starts M1, and row.then must get the reason row.code. Rates are in bytes per second
	// (1e6 is 8Mbps), and flood sets the action of the policy that answers the signal hit.
	for _, row := range []struct {
		name  string
		docs  []inventory.Document
		first decide.Request
		then  decide.Request
		code  reason.Code
		text  []string
	}{
		{
			"a policy's, inside of an operator's", flood(rateOf(1e6)), startRequest(rateOf(1e4), "198.51.100.0/26"), hit, reason.ShieldsStronger,
			[]string{"M1 limits the rate on 198.51.100.9", "each rule of this lets pass 8Mbps, and each of M1's 80kbps", "withdraw M1, or ask for no more than that"},
		},
		{"an operator's, inside of an operator's", nil, startRequest(rateOf(1e6), "198.51.100.0/26"), startRequest(rateOf(9e8), "198.51.100.9/32"), reason.ShieldsStronger, nil},
		{
			"an operator's, inside of a policy's", flood(rateOf(1e4)), signal("a", 1, attack.VectorUDPFlood, pfxs("198.51.100.0/26")),
			&decide.StartRequest{Targets: pfxs("198.51.100.9/32"), Match: udp(t, 53), Action: rateOf(1e6)}, reason.ShieldsStronger, nil,
		},
		{"of packets", nil, startRequest(packetsOf(10), "198.51.100.0/26"), startRequest(packetsOf(11), "198.51.100.9/32"), reason.ShieldsStronger, []string{"11pps", "10pps"}},
		{"of packets, inside of one of bytes", nil, startRequest(rateOf(1e6), "198.51.100.0/26"), startRequest(packetsOf(1), "198.51.100.9/32"), reason.ShieldsStronger, nil},
		{"of bytes, inside of one of packets", nil, startRequest(packetsOf(1e6), "198.51.100.0/26"), startRequest(rateOf(1), "198.51.100.9/32"), reason.ShieldsStronger, nil},
		{
			"of bytes, by the rule of one of packets", nil, startRequest(packetsOf(1e6), "198.51.100.9/32"), startRequest(rateOf(1), "198.51.100.9/32"), reason.ShieldsStronger,
			[]string{"a router has one of the two only"},
		},
		{
			"the same, of two rules together", nil, &decide.StartRequest{Targets: pfxs("198.51.100.0/26", "198.51.100.128/26"), Action: rateOf(1e6)},
			startRequest(rateOf(1e6), "198.51.100.9/32"), reason.ShieldsStronger,
			[]string{"8Mbps", "4Mbps"},
		},
		{"by the same rule", nil, startRequest(rateOf(1e6), "198.51.100.9/32"), startRequest(rateOf(2e6), "198.51.100.9/32"), reason.ShieldsStronger, []string{"would have no effect"}},
		{
			"by the same rule as a policy's", flood(rateOf(1e4)), hit, &decide.StartRequest{Targets: pfxs("198.51.100.9/32"), Match: floodMatch(t), Action: rateOf(1e6)},
			reason.ShieldsStronger,
			[]string{"would replace it and weaken M1"},
		},
		{"the same rate", nil, startRequest(rateOf(1e6), "198.51.100.0/26"), startRequest(rateOf(1e6), "198.51.100.9/32"), reason.Started, nil},
		{"a stricter one", nil, startRequest(rateOf(1e6), "198.51.100.0/26"), startRequest(rateOf(9e5), "198.51.100.9/32"), reason.Started, nil},
		{"beside it", nil, startRequest(rateOf(1e4), "198.51.100.0/26"), startRequest(rateOf(1e6), "198.51.100.64/32"), reason.Started, nil},
		{"with continue", nil, startRequest(rateOf(1e6), "198.51.100.0/26"), startRequest(continued, "198.51.100.9/32"), reason.Started, nil},
	} {
		t.Run(row.name, func(t *testing.T) {
			w := newWorld(t, row.docs...)
			if d := w.decide(row.first); d.Verdict.Kind != policy.Mitigated {
				t.Fatalf("first request: verdict = %+v, want Mitigated", d.Verdict)
			}
			d := w.decide(row.then)
			if d.Verdict.Reason.Code != row.code {
				t.Fatalf("reason = %s (%s), want %s", d.Verdict.Reason.Code, d.Verdict.Reason.Text, row.code)
			}
			expectText(t, d.Verdict.Reason, row.text...)
		})
	}
}

// TestStricterRateAroundLooserOneGetsNote checks that a new rate limit gets a note with both rates
// if a looser, more specific one matches first.
func TestStricterRateAroundLooserOneGetsNote(t *testing.T) {
	// Rates are in bytes per second: 1e6 is 8Mbps, and 1e4 is 80kbps.
	w := newWorld(t)
	w.must(policy.Mitigated, reason.Started, startRequest(rateOf(1e6), "198.51.100.9/32"))
	m := w.must(policy.Mitigated, reason.Started, startRequest(rateOf(1e4), "198.51.100.0/26")).Mitigations[0]
	expectText(t, reason.Reason{Text: strings.Join(m.Notes, "\n")}, "M1 limits the rate of a part of this at 198.51.100.9 and comes before it there (there each rule of this lets pass 80kbps, and each of M1's 8Mbps)")
}

// floodMatch returns the match that policies use for a UDP flood.
func floodMatch(t *testing.T) flowspec.Match {
	t.Helper()
	m, err := flowspec.ParseMatch("ipv4 proto udp")
	if err != nil {
		t.Fatal(err)
	}
	return m
}

// TestStrongerMitigationSupersedesWeaker checks that a policy's weaker, more specific mitigation
// ends in the decision that starts a stronger one covering all of it. If a policy started the
// stronger one, it inherits the attacks as causes.
func TestStrongerMitigationSupersedesWeaker(t *testing.T) {
	const flood, ntp = attack.VectorUDPFlood, attack.VectorNTPAmplification
	// These policies apply to all routers. They rate-limit UDP floods, and discard amplification
	// and carpet bombing without aggregating targets.
	everywhere := func() []inventory.Document {
		return baseDocsWithout([]string{"floods", "amplification"},
			&inventory.Policy{Name: "floods", Vectors: []attack.Vector{flood}, Action: rateOf(1e6)},
			&inventory.Policy{
				Name: "discards", Vectors: []attack.Vector{dns, ntp, attack.VectorCarpetBombing}, Action: attack.Action{Kind: attack.Discard},
				Aggregate: inventory.Aggregate{MinTargets: 2, MinShare: 100, WidestIPv4: 32, WidestIPv6: 128},
			},
		)
	}
	udpCarpet := func(id string, seq uint64, targets ...string) *decide.SignalRequest {
		return signal(id, seq, attack.VectorCarpetBombing, pfxs(targets...), func(s *attack.Signal) { s.Protocols = []uint8{17} })
	}
	t.Run("by a policy's", func(t *testing.T) {
		// M1 limits attacks a and b inside the /28 that M3 discards. M2 lies outside it.
		w := newWorld(t, everywhere()...).as(detector)
		w.must(policy.Mitigated, reason.Mitigated, signal("a", 1, flood, pfxs("198.51.100.17/32")))
		w.must(policy.Merged, reason.Merged, signal("b", 1, flood, pfxs("198.51.100.17/32")))
		w.must(policy.Mitigated, reason.Mitigated, signal("c", 1, flood, pfxs("198.51.100.40/32")))
		d := w.must(policy.Mitigated, reason.Mitigated, udpCarpet("x", 1, "198.51.100.16/28"))
		expectText(t, d.Verdict.Reason, "takes the place of M1, which filtered less")
		if m := w.mitigation(1); m.End != policy.EndSuperseded || w.mitigation(2).Phase != policy.Active || w.routeCount() != 2 {
			t.Fatalf("M1.End = %q, M2.Phase = %s, %d routes, want EndSuperseded, Active and 2", m.End, phaseName(w.mitigation(2).Phase), w.routeCount())
		}
		if diff := cmp.Diff([]string{"x", "a", "b"}, causes(w.mitigation(3))); diff != "" {
			t.Errorf("causes (-want +got):\n%s", diff)
		}
		d = w.must(policy.Merged, reason.Repetition, signal("a", 2, flood, pfxs("198.51.100.17/32")))
		expectText(t, d.Verdict.Reason, "M3 of policy discards (discard) takes all that policy floods would (rate 8Mbps)", "stays for this attack")
		w.must(policy.Ended, reason.AttackOver, end("x", 2))
		w.must(policy.Ended, reason.AttackOver, end("b", 2))
		// Attack a is now the only cause of M3.
		w.must(policy.Merged, reason.Repetition, signal("a", 3, flood, pfxs("198.51.100.17/32")))
		if m := w.mitigation(3); m.Phase != policy.Active {
			t.Fatalf("M3.Phase = %s, want Active", phaseName(m.Phase))
		}
		w.must(policy.Ended, reason.AttackOver, end("a", 4))
		if m := w.mitigation(3); m.End != policy.EndAttackOver {
			t.Errorf("M3.End = %q, want EndAttackOver", m.End)
		}
	})
	t.Run("by an operator's, which lives without causes", func(t *testing.T) {
		w := newWorld(t, everywhere()...)
		w.must(policy.Mitigated, reason.Mitigated, signal("a", 1, flood, pfxs("198.51.100.17/32")))
		w.must(policy.Mitigated, reason.Started, discard("198.51.100.16/28"))
		if m := w.mitigation(1); m.End != policy.EndSuperseded || len(w.mitigation(2).Causes) != 0 {
			t.Fatalf("M1.End = %q, M2.Causes = %v, want EndSuperseded and no causes", m.End, w.mitigation(2).Causes)
		}
		// The attack gets its rate limit back only after the manual discard is withdrawn.
		w.must(policy.Refused, reason.ShieldsStronger, signal("a", 2, flood, pfxs("198.51.100.17/32")))
		w.must(policy.Ended, reason.Withdrawn, &decide.WithdrawRequest{ID: 2})
		w.must(policy.Mitigated, reason.Mitigated, signal("a", 2, flood, pfxs("198.51.100.17/32")))
	})
	t.Run("a greater rate, by a smaller one", func(t *testing.T) {
		w := newWorld(t, everywhere()...)
		w.must(policy.Mitigated, reason.Mitigated, signal("a", 1, flood, pfxs("198.51.100.17/32")))
		w.must(policy.Mitigated, reason.Started, startRequest(rateOf(1e4), "198.51.100.16/28"))
		if m := w.mitigation(1); m.End != policy.EndSuperseded || w.routeCount() != 1 {
			t.Errorf("M1.End = %q with %d routes, want EndSuperseded and 1", m.End, w.routeCount())
		}
	})
	t.Run("one that matches more packets stays, with a note", func(t *testing.T) {
		w := newWorld(t, everywhere()...)
		w.must(policy.Mitigated, reason.Mitigated, signal("a", 1, flood, pfxs("198.51.100.17/32")))
		m := w.must(policy.Mitigated, reason.Mitigated, signal("b", 1, ntp, pfxs("198.51.100.16/28"))).Mitigations[0]
		expectText(t, reason.Reason{Text: strings.Join(m.Notes, "\n")}, "M1 limits the rate of a part of this at 198.51.100.17")
		if w.mitigation(1).Phase != policy.Active {
			t.Errorf("M1.Phase = %s, want Active because it also limits other ports", phaseName(w.mitigation(1).Phase))
		}
	})
	t.Run("one with another destination stays", func(t *testing.T) {
		w := newWorld(t, everywhere()...)
		w.must(policy.Mitigated, reason.Mitigated, signal("a", 1, flood, pfxs("198.51.100.17/32", "198.51.100.99/32")))
		w.must(policy.Mitigated, reason.Started, discard("198.51.100.16/28"))
		if w.mitigation(1).Phase != policy.Active {
			t.Errorf("M1.Phase = %s, want Active because it also limits 198.51.100.99", phaseName(w.mitigation(1).Phase))
		}
	})
	t.Run("an operator's stays, with a note", func(t *testing.T) {
		w := newWorld(t, everywhere()...)
		w.must(policy.Mitigated, reason.Started, startRequest(rateOf(1e6), "198.51.100.17/32"))
		m := w.must(policy.Mitigated, reason.Mitigated, udpCarpet("x", 1, "198.51.100.16/28")).Mitigations[0]
		expectText(t, reason.Reason{Text: strings.Join(m.Notes, "\n")}, "M1 limits the rate of a part of this at 198.51.100.17")
		if w.mitigation(1).Phase != policy.Active {
			t.Errorf("M1.Phase = %s, want Active because an operator started it", phaseName(w.mitigation(1).Phase))
		}
	})
	t.Run("one that reaches other router groups stays", func(t *testing.T) {
		w := newWorld(t, everywhere()...)
		w.must(policy.Mitigated, reason.Mitigated, signal("a", 1, flood, pfxs("198.51.100.17/32")))
		r := discard("198.51.100.16/28")
		r.Groups = []string{"edge"}
		w.must(policy.Mitigated, reason.Started, r)
		if w.mitigation(1).Phase != policy.Active {
			t.Errorf("M1.Phase = %s, want Active because M2 does not reach the transit routers", phaseName(w.mitigation(1).Phase))
		}
	})
	t.Run("by a step, and by an approval", func(t *testing.T) {
		docs := everywhere()
		docs = append(docs, &inventory.Policy{Name: "climbs", Priority: 9, Vectors: []attack.Vector{dns}, Ladder: []inventory.Step{
			{Action: attack.Action{Kind: attack.Mark, DSCP: 8}}, {Action: attack.Action{Kind: attack.Discard}, After: time.Minute},
		}}, &inventory.Policy{Name: "light", Vectors: []attack.Vector{ntp}, Priority: 9, Action: rateOf(2e6)})
		w := newWorld(t, docs...)
		amplified := func(id string, v attack.Vector, target string) *decide.SignalRequest {
			return signal(id, 1, v, pfxs(target), func(s *attack.Signal) { s.Protocols = []uint8{17} })
		}
		// M1 only marks at first. Its discard step then supersedes the rate limit M2.
		w.must(policy.Mitigated, reason.Mitigated, amplified("a", dns, "198.51.100.16/28"))
		w.must(policy.Mitigated, reason.Mitigated, signal("d", 1, flood, pfxs("198.51.100.18/32"), func(s *attack.Signal) {
			s.SourcePorts = []flowspec.Range{{Lo: 53, Hi: 53}}
		}))
		w.now = noon().Add(2 * time.Minute)
		w.must(policy.Mitigated, reason.Escalated, &decide.EscalateRequest{Reports: []policy.AttackReport{{ID: 1, At: w.now}}})
		if m := w.mitigation(2); m.End != policy.EndSuperseded {
			t.Errorf("M2.End = %q with rules %v, want EndSuperseded", m.End, m.Rules)
		}
		if diff := cmp.Diff([]string{"a", "d"}, causes(w.mitigation(1))); diff != "" {
			t.Errorf("causes (-want +got):\n%s", diff)
		}
		// A pending mitigation supersedes nothing until it is approved.
		asking := &inventory.Policy{Name: "asks", Priority: 20, Vectors: []attack.Vector{attack.VectorCarpetBombing}, Mode: inventory.ModeApprove, Action: attack.Action{Kind: attack.Discard}}
		w.as("admin/root").must(policy.Mitigated, reason.Applied, &decide.ApplyRequest{Documents: []inventory.Document{asking}})
		w.as(detector).must(policy.Mitigated, reason.Mitigated, signal("e", 1, flood, pfxs("203.0.112.9/32")))
		w.must(policy.AwaitsApproval, reason.AwaitsApproval, udpCarpet("y", 1, "203.0.112.0/28"))
		if w.mitigation(3).Phase != policy.Active {
			t.Fatalf("before the approval: M3.Phase = %s, want Active", phaseName(w.mitigation(3).Phase))
		}
		w.as(bob).must(policy.Mitigated, reason.Approved, approve(4))
		if m := w.mitigation(3); m.End != policy.EndSuperseded {
			t.Errorf("after the approval: M3.End = %q, want EndSuperseded", m.End)
		}
		if diff := cmp.Diff([]string{"y", "e"}, causes(w.mitigation(4))); diff != "" {
			t.Errorf("causes (-want +got):\n%s", diff)
		}
	})
}
