package decide_test

import (
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
)

func rateOf(bytes flowspec.BytesPerSecond) attack.Action {
	return attack.Action{Kind: attack.RateLimit, Rate: bytes}
}

func packetsOf(pps flowspec.PacketsPerSecond) attack.Action {
	return attack.Action{Kind: attack.RateLimitPackets, Packets: pps}
}

// TestLooserRateDoesNotWeakenStricterOne checks which limit applies where two rate limits overlap,
// whether an operator or a policy starts them. Rates are compared per rule.
func TestLooserRateDoesNotWeakenStricterOne(t *testing.T) {
	flood := func(a attack.Action) []inventory.Document {
		return baseDocsWithout([]string{"floods"}, &inventory.Policy{Name: "floods", Vectors: []attack.Vector{attack.VectorUDPFlood}, Action: a})
	}
	hit := signal("a", 1, attack.VectorUDPFlood, pfxs("198.51.100.9/32"))
	const wide, host = "198.51.100.0/26", "198.51.100.9/32"
	// Rates are in bytes per second (1e6 is 8Mbps), and flood sets the action of the policy that
	// answers the signal hit.
	for _, row := range []struct {
		name        string
		docs        []inventory.Document
		first, then decide.Request
		want        string // what routers do to a packet to host
	}{
		{"a policy's, inside of an operator's", flood(rateOf(1e6)), startRequest(rateOf(1e4), wide), hit, "rate 80kbps"},
		{"an operator's, inside of an operator's", nil, startRequest(rateOf(1e6), wide), startRequest(rateOf(9e8), host), "rate 8Mbps"},
		{
			"an operator's, inside of a policy's", flood(rateOf(1e4)), signal("a", 1, attack.VectorUDPFlood, pfxs(wide)),
			&decide.StartRequest{Targets: pfxs(host), Match: udp(t, 53), Action: rateOf(1e6)}, "rate 80kbps",
		},
		{"of packets", nil, startRequest(packetsOf(10), wide), startRequest(packetsOf(11), host), "rate 10pps"},
		{"of packets, inside of one of bytes", nil, startRequest(rateOf(1e6), wide), startRequest(packetsOf(1), host), "rate 1pps"},
		{"of bytes, inside of one of packets", nil, startRequest(packetsOf(1e6), wide), startRequest(rateOf(1), host), "rate 8bps"},
		{"of bytes, by the rule of one of packets", nil, startRequest(packetsOf(1e6), host), startRequest(rateOf(1), host), "rate 8bps"},
		{
			"the same, of two rules together", nil, &decide.StartRequest{Targets: pfxs(wide, "198.51.100.128/26"), Action: rateOf(1e6)},
			startRequest(rateOf(1e6), host), "rate 4Mbps",
		},
		{"by the same rule", nil, startRequest(rateOf(1e6), host), startRequest(rateOf(2e6), host), "rate 8Mbps"},
		{
			"by the same rule as a policy's", flood(rateOf(1e4)), hit,
			&decide.StartRequest{Targets: pfxs(host), Match: floodMatch(t), Action: rateOf(1e6)}, "rate 80kbps",
		},
		{"a stricter one inside", nil, startRequest(rateOf(1e6), wide), startRequest(rateOf(9e5), host), "rate 7.2Mbps"},
		{"a stricter one around", nil, startRequest(rateOf(1e6), host), startRequest(rateOf(1e4), wide), "rate 80kbps"},
		{"beside it", nil, startRequest(rateOf(1e4), "198.51.100.64/26"), startRequest(rateOf(1e6), host), "rate 8Mbps"},
	} {
		t.Run(row.name, func(t *testing.T) {
			w := newWorld(t, row.docs...)
			for _, r := range []decide.Request{row.first, row.then} {
				if d := w.decide(r); d.Verdict.Kind != record.Mitigated && d.Verdict.Kind != record.Merged {
					t.Fatalf("Decide(%T): verdict = %+v, want it accepted", r, d.Verdict)
				}
			}
			expectEqual(t, "treatment", row.want, w.treatmentOf("198.51.100.9"))
		})
	}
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

// TestStrongerMitigationSupersedesWeakerOnlyForQuota checks that a policy's weaker mitigation keeps
// running under a stronger one that covers all of it, so that it applies again afterwards. It ends
// only if the stronger one needs its quota. A policy's mitigation then inherits its attacks.
func TestStrongerMitigationSupersedesWeakerOnlyForQuota(t *testing.T) {
	const flood = attack.VectorUDPFlood
	// These policies apply to all routers. They rate-limit UDP floods, and discard carpet bombing
	// without aggregating targets.
	everywhere := func() []inventory.Document {
		return baseDocsWithout([]string{"floods", "amplification"},
			&inventory.Policy{Name: "floods", Vectors: []attack.Vector{flood}, Action: rateOf(1e6)},
			&inventory.Policy{
				Name: "discards", Vectors: []attack.Vector{attack.VectorCarpetBombing}, Action: attack.Action{Kind: attack.Discard},
				Aggregate: inventory.Aggregate{MinTargets: 2, MinShare: 100, WidestIPv4: 32, WidestIPv6: 128},
			},
		)
	}
	udpCarpet := func(id string, target string) *decide.SignalRequest {
		return signal(id, 1, attack.VectorCarpetBombing, pfxs(target), func(s *attack.Signal) { s.Protocols = []uint8{17} })
	}
	// In this world, M1 limits the attacks a and b, and M2 fills solo-c's quota of two.
	full := func(t *testing.T, targets ...string) *world {
		t.Helper()
		w := newWorld(t, everywhere()...)
		w.must(record.Mitigated, reason.Mitigated, signal("a", 1, flood, pfxs(targets...)))
		w.must(record.Merged, reason.Merged, signal("b", 1, flood, pfxs(targets...)))
		w.must(record.Mitigated, reason.Started, discard("192.0.2.100/32"))
		return w
	}
	t.Run("with free quota", func(t *testing.T) {
		w := newWorld(t, everywhere()...)
		w.must(record.Mitigated, reason.Mitigated, signal("a", 1, flood, pfxs("198.51.100.17/32")))
		w.must(record.Mitigated, reason.Started, discard("198.51.100.16/28"))
		expectEqual(t, "treatment under both", "discard", w.treatmentOf("198.51.100.17"))
		w.must(record.Ended, reason.Withdrawn, &decide.WithdrawRequest{ID: 2})
		expectEqual(t, "treatment afterwards", "rate 8Mbps", w.treatmentOf("198.51.100.17"))
	})
	t.Run("by a policy's", func(t *testing.T) {
		w := full(t, "192.0.2.17/32").as(detector)
		d := w.must(record.Mitigated, reason.Mitigated, udpCarpet("x", "192.0.2.16/28"))
		expectText(t, d.Verdict.Reason, "takes the place of M1, which filtered less")
		if m := w.mitigation(1); m.End != record.EndSuperseded || w.mitigation(2).Phase != record.Active || w.routeCount() != 2 {
			t.Fatalf("M1.End = %q, M2.Phase = %s, %d routes, want EndSuperseded, Active and 2", m.End, phaseName(w.mitigation(2).Phase), w.routeCount())
		}
		if diff := cmp.Diff([]string{"x", "a", "b"}, causes(w.mitigation(3))); diff != "" {
			t.Errorf("causes (-want +got):\n%s", diff)
		}
		d = w.must(record.Merged, reason.Repetition, signal("a", 2, flood, pfxs("192.0.2.17/32")))
		expectText(t, d.Verdict.Reason, "M3 of policy discards (discard) takes all that policy floods would (rate 8Mbps)", "stays for this attack")
		w.must(record.Ended, reason.AttackOver, end("x", 2))
		w.must(record.Ended, reason.AttackOver, end("b", 2))
		// Attack a is now the only cause of M3.
		w.must(record.Merged, reason.Repetition, signal("a", 3, flood, pfxs("192.0.2.17/32")))
		if m := w.mitigation(3); m.Phase != record.Active {
			t.Fatalf("M3.Phase = %s, want Active", phaseName(m.Phase))
		}
		w.must(record.Ended, reason.AttackOver, end("a", 4))
		if m := w.mitigation(3); m.End != record.EndAttackOver {
			t.Errorf("M3.End = %q, want EndAttackOver", m.End)
		}
	})
	edgeOnly := discard("192.0.2.16/28")
	edgeOnly.Groups = []string{"edge"}
	for _, row := range []struct {
		name       string
		targets    []string // of M1
		stronger   decide.Request
		supersedes bool
	}{
		{"by an operator's discard", []string{"192.0.2.17/32"}, discard("192.0.2.16/28"), true},
		{"by a smaller rate", []string{"192.0.2.17/32"}, startRequest(rateOf(1e4), "192.0.2.16/28"), true},
		{"not with another destination", []string{"192.0.2.17/32", "192.0.2.70/32"}, discard("192.0.2.16/28"), false},
		{"not at fewer routers", []string{"192.0.2.17/32"}, edgeOnly, false},
		{
			"not for fewer packets",
			[]string{"192.0.2.17/32"},
			&decide.StartRequest{Targets: pfxs("192.0.2.16/28"), Match: udp(t, 53), Action: attack.Action{Kind: attack.Discard}}, false,
		},
	} {
		t.Run(row.name, func(t *testing.T) {
			w := full(t, row.targets...)
			d := w.decide(row.stronger)
			expectEqual(t, "started", row.supersedes, d.Verdict.Kind == record.Mitigated)
			expectEqual(t, "M1 superseded", row.supersedes, w.mitigation(1).End == record.EndSuperseded)
		})
	}
}
