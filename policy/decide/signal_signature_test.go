package decide_test

import (
	"math"
	"slices"
	"strings"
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

// signatureWorld returns a world with a 1 Gbps customer, one router, a policy that discards clean
// signatures, and a policy that rate-limits other attacks according to the customer's capacity.
// change may modify the customer, the router and the latter policy.
func signatureWorld(t *testing.T, change func(*inventory.Customer, *inventory.Router, *inventory.Policy), more ...inventory.Document) *world {
	t.Helper()
	customer := &inventory.Customer{ID: "a", Name: "A", Official: pfxs("198.51.100.0/24", "2001:db8::/48"), Capacity: 125e6}
	edge := router("edge-1", "edge", "127.0.0.11", 3000, flowspec.IPv4, flowspec.IPv6)
	coarse := &inventory.Policy{
		Name: "coarse", MatchOn: []inventory.Hint{inventory.HintNone}, TrustHints: 0.8, CapacityShare: 2, Action: attack.Action{Kind: attack.RateLimit, Rate: 1e6},
	}
	if change != nil {
		change(customer, edge, coarse)
	}
	clean := &inventory.Policy{Name: "clean", Priority: 1, Require: inventory.RequireCleanSignature, Action: attack.Action{Kind: attack.Discard}}
	w := newWorld(t, edge)
	w.must(record.Mitigated, reason.Applied, &decide.ApplyRequest{Documents: append(more, customer, coarse, clean)})
	return w
}

// signatureSignal returns the signal of an 8 Gbps UDP flood with the matches as clean, measured
// signatures. id names both the attack and the detector.
func (w *world) signatureSignal(id string, matches ...string) *decide.SignalRequest {
	w.t.Helper()
	r := signal(id, 0, attack.VectorUDPFlood, pfxs("198.51.100.7/32"))
	r.Signal.Source, r.Signal.BitsPerSecond = id, 8e9
	for _, text := range matches {
		m, err := flowspec.ParseMatch(text)
		if err != nil {
			w.t.Fatal(err)
		}
		if m.Family == flowspec.IPv6 {
			r.Signal.Targets = pfxs("2001:db8::7/128")
		}
		r.Signal.Signatures = append(r.Signal.Signatures, attack.Signature{Match: m, Measured: true})
	}
	return r
}

// expectRules checks the rules of all active mitigations, without their destinations.
func (w *world) expectRules(want ...string) {
	w.t.Helper()
	var got []string
	for m := range w.s.Active() {
		for _, r := range m.Rules {
			got = append(got, strings.SplitN(r.String(), " ", 3)[2])
		}
	}
	expectEqual(w.t, "rules", want, got)
}

// TestOnlyRealSignatureChangesReplaceRules checks that sampling noise in a signature changes
// nothing, that a new signature replaces the rule, and that the rule ends once no detector reports
// a separable attack.
func TestOnlyRealSignatureChangesReplaceRules(t *testing.T) {
	w := signatureWorld(t, nil)
	w.must(record.Mitigated, reason.Mitigated, w.signatureSignal("a", "ipv4 proto udp len 600-900"))
	if d := w.must(record.Merged, reason.Repetition, w.signatureSignal("a", "ipv4 proto udp len 602-903")); len(d.Changes) > 0 {
		t.Errorf("a signature that differs only by sampling noise made %d changes, want 0", len(d.Changes))
	}
	w.must(record.Merged, reason.Merged, w.signatureSignal("b", "ipv4 proto udp len 603-901"))
	w.expectRules("proto udp len 600-900 => discard")

	w.now = w.now.Add(10 * time.Second)
	w.must(record.Mitigated, reason.Mitigated, w.signatureSignal("a", "ipv4 proto gre"))
	w.must(record.Merged, reason.Merged, w.signatureSignal("b", "ipv4 proto gre"))
	w.expectRules("proto gre => discard")

	// Detector a now finds the attack inseparable, and b calls it a legitimate surge. The rule
	// stays until both have said so.
	a, b := w.signatureSignal("a"), w.signatureSignal("b")
	a.Signal.Inseparable, b.Signal.Surge = true, true
	expectText(t, w.must(record.Observed, reason.NoSafeRule, a).Verdict.Reason, "--target 198.51.100.7/32 --rate 600Mbps", "--rtbh")
	w.expectRules("proto gre => discard")
	w.must(record.Observed, reason.LegitimateSurge, b)
	w.expectRules()
	w.must(record.Mitigated, reason.Mitigated, w.signatureSignal("a", "ipv4 proto gre"))
}

// TestSignatureIsNeverWidenedSilently checks that a measured signature that a router cannot express
// is omitted with a warning or refused. An unmeasured one falls back to a wider rate limit, and the
// verdict reports that.
func TestSignatureIsNeverWidenedSilently(t *testing.T) {
	const long, port = "ipv6 proto udp len 900", "ipv6 proto udp sport 7000"
	xr := func(_ *inventory.Customer, r *inventory.Router, _ *inventory.Policy) {
		r.Profile, r.AcceptUntested = "iosxr-asr9k", true
	}
	// The router cannot match on the length of IPv6 packets.
	w := signatureWorld(t, xr)
	if got := w.s.UnsupportedComponents(flowspec.IPv6); !slices.Contains(got, flowspec.PacketLength) || slices.Contains(got, flowspec.SourcePort) {
		t.Errorf("UnsupportedComponents(IPv6) = %v, want PacketLength but not SourcePort", got)
	}
	expectText(t, w.decide(w.signatureSignal("a", long, port)).Verdict.Reason, "NOT mitigated", "len 900", "edge-1")
	w.expectRules("proto udp sport 7000 => discard")
	w.must(record.Refused, reason.RouterProfile, w.signatureSignal("a", long))
	w.expectRules("proto udp sport 7000 => discard")
	// The limit is the customer's 1 Gbps minus 5 % of the attack's 8 Gbps.
	unmeasured := w.signatureSignal("a", long)
	unmeasured.Signal.Signatures[0].Measured = false
	expectText(t, w.decide(unmeasured).Verdict.Reason, "fallback to a wider match", "edge-1")
	w.expectRules("proto udp => rate 600Mbps")

	// The measured signature is also refused if the customer's capacity is unknown.
	w = signatureWorld(t, func(c *inventory.Customer, r *inventory.Router, p *inventory.Policy) { xr(c, r, p); c.Capacity = 0 })
	w.must(record.Refused, reason.RouterProfile, w.signatureSignal("a", long))
}

// TestSignatureRespectsOptOut checks that a signature is omitted if it overlaps a vector listed in
// the customer's manual_vectors.
func TestSignatureRespectsOptOut(t *testing.T) {
	w := signatureWorld(t, func(c *inventory.Customer, _ *inventory.Router, _ *inventory.Policy) {
		c.ManualVectors = []attack.Vector{attack.VectorSYNFlood, attack.VectorDNSAmplification}
	})
	// The first signature can match SYNs, and the second matches DNS responses.
	expectText(t, w.decide(w.signatureSignal("a", "ipv4 proto tcp len 40", "ipv4 proto udp sport 53", "ipv4 proto udp len 900")).Verdict.Reason, "manual_vectors")
	w.expectRules("proto udp len 900 => discard")
}

// TestLowConfidenceSignatureIsRateLimited checks that a signature below the minimum confidence for
// discarding gets a rate limit with the same match instead.
func TestLowConfidenceSignatureIsRateLimited(t *testing.T) {
	guards := *policy.NewState().Safeguards()
	guards.MinConfidence.Discard = 0.9
	w := signatureWorld(t, nil, &guards)
	w.decide(w.signatureSignal("a", "ipv4 proto udp len 900"))
	// The policy "coarse" limits a clean signature to its capacity_share, 2 % of 1 Gbps.
	w.expectRules("proto udp len 900 => rate 20Mbps")
}

// TestScaledLimitIsSplitAmongRouters checks that a rate limit derived from the customer's capacity
// is halved when two routers enforce it.
func TestScaledLimitIsSplitAmongRouters(t *testing.T) {
	w := signatureWorld(t, nil, router("edge-2", "edge", "127.0.0.12", 3000, flowspec.IPv4))
	w.decide(w.signatureSignal("a"))
	// The whole limit is 600Mbps: the customer's 1 Gbps minus 5 % of the attack's 8 Gbps.
	w.expectRules("proto udp => rate 300Mbps")
}

// TestScaledLimitIsSplitAmongVictims checks that two attacked addresses share a rate limit derived
// from the customer's capacity, and that their limits then remain stable.
func TestScaledLimitIsSplitAmongVictims(t *testing.T) {
	w := signatureWorld(t, nil)
	second := w.signatureSignal("b")
	second.Signal.Targets = pfxs("198.51.100.8/32")
	for range 3 {
		w.decide(w.signatureSignal("a"))
		w.decide(second)
	}
	// One victim alone gets 600Mbps. M1 is replaced once to halve its limit, so three mitigations
	// have been started in all.
	w.expectRules("proto udp => rate 300Mbps", "proto udp => rate 300Mbps")
	expectEqual(t, "next id", record.MitigationID(4), w.s.NextID())
}

// TestUnfilterableAttackReachesScrubber checks that an attack that cannot be separated from
// legitimate traffic is still mitigated if the policy redirects it to a scrubber.
func TestUnfilterableAttackReachesScrubber(t *testing.T) {
	w := signatureWorld(t, func(_ *inventory.Customer, _ *inventory.Router, p *inventory.Policy) {
		p.Action = attack.Action{Kind: attack.Redirect, Target: flowspec.RouteTargetAS(64500, 666)}
	})
	r := w.signatureSignal("a")
	r.Signal.Inseparable = true
	w.must(record.Mitigated, reason.Mitigated, r)
}

// TestSignatureNarrowsMatchAtFirstClusterLevel checks that at the first cluster level, a signal's
// signature still narrows the match of an ordinary policy.
func TestSignatureNarrowsMatchAtFirstClusterLevel(t *testing.T) {
	w := newWorld(t)
	w.decide(w.signatureSignal("a", "ipv4 proto udp len 900"))
	// The policy "floods" limits UDP floods to 8Mbps.
	w.expectRules("proto udp len 900 => rate 8Mbps")
}

// TestMalformedSignatureFieldsAreRefused checks that a signal with an invalid signature, baseline
// or explanation is refused, and that the refusal names the invalid field.
func TestMalformedSignatureFieldsAreRefused(t *testing.T) {
	w := newWorld(t)
	for field, change := range map[string]func(*attack.Signal){
		"inseparable":                    func(s *attack.Signal) { s.Inseparable = true },
		"explanation":                    func(s *attack.Signal) { s.Explanation = "two\nlines" },
		"baseline_bits_per_second":       func(s *attack.Signal) { s.BaselineBitsPerSecond = -1 },
		"signatures":                     func(s *attack.Signal) { s.Signatures = slices.Repeat(s.Signatures, 9) },
		"signatures[0].legitimate_share": func(s *attack.Signal) { s.Signatures[0].LegitimateShare = math.NaN() },
		"signatures[0].match":            func(s *attack.Signal) { s.Targets = pfxs("2001:db8::7/128") },
	} {
		r := w.signatureSignal("a", "ipv4 proto udp")
		change(&r.Signal)
		expectEqual(t, "field", field, w.must(record.Refused, reason.Malformed, r).Violations[0].Field)
	}
	// A signature may neither name a destination nor match every packet.
	for _, text := range []string{"dst 198.51.100.0/24 proto udp", "src 0.0.0.0/0", "ipv4 len 0-65535"} {
		w.must(record.Refused, reason.Malformed, w.signatureSignal("a", text))
	}
}

// TestICMPv4MatchOnIPv6TargetIsRefused checks that a manual mitigation of protocol icmp on an IPv6
// target is refused with the suggestion to use icmpv6.
func TestICMPv4MatchOnIPv6TargetIsRefused(t *testing.T) {
	r := discard("2001:db8:100::7/128")
	r.Match = match(t, "ipv6 proto icmp")
	expectText(t, newWorld(t).must(record.Refused, reason.Malformed, r).Verdict.Reason, "icmpv6")
}

// TestMisleadingMatchValuesGetWarnings checks the warnings about values from flow records that
// mean something else in a rule, such as port 0 for fragments or ports for ICMP.
func TestMisleadingMatchValuesGetWarnings(t *testing.T) {
	for text, want := range map[string]string{"ipv4 proto icmpv6": "write proto icmp", "ipv4 proto udp sport 0|53": "frag is-fragment", "ipv4 proto udp sport 0-1023": ""} {
		r := discard("198.51.100.7/32")
		r.Match = match(t, text)
		notes := strings.Join(newWorld(t).must(record.Mitigated, reason.Started, r).Mitigations[0].Notes, "; ")
		if !strings.Contains(notes, want) || strings.Contains(notes, "caution") != (want != "") {
			t.Errorf("%s: notes = %q, want a caution with %q (if that is empty, no caution)", text, notes, want)
		}
	}
	// Flow records show an ICMP echo request as port 2048. A rule with a port cannot match ICMP.
	mixed := signal("a", 1, attack.VectorUnknown, pfxs("198.51.100.7/32"), func(s *attack.Signal) {
		s.Protocols, s.DestinationPorts = []uint8{1, 17}, []flowspec.Range{flowspec.One(2048)}
	})
	expectText(t, catchAllWorld(t).must(record.Mitigated, reason.Mitigated, mixed).Verdict.Reason, "only 17 (udp) is matched")
}

// TestRateLimitIsDerivedFromSmallestCapacity checks that a rate limit is derived from the smaller
// of the customer's own capacity and that of its shared circuit.
func TestRateLimitIsDerivedFromSmallestCapacity(t *testing.T) {
	const gbps = 125e6
	for _, tc := range []struct {
		name         string
		own, circuit flowspec.BytesPerSecond
	}{
		{"only its own line", 6 * gbps, 0},
		{"a narrower circuit", 10 * gbps, 6 * gbps},
		{"a wider circuit", 6 * gbps, 10 * gbps},
		{"only a circuit", 0, 6 * gbps},
	} {
		t.Run(tc.name, func(t *testing.T) {
			w := signatureWorld(t, func(c *inventory.Customer, _ *inventory.Router, _ *inventory.Policy) {
				c.Capacity = tc.own
				if tc.circuit > 0 {
					c.Circuit = inventory.Circuit{Name: "ring", Capacity: tc.circuit}
				}
			})
			w.must(record.Mitigated, reason.Mitigated, w.signatureSignal("a"))
			// The limit is the 6 Gbps minus 5 % of the attack's 8 Gbps.
			w.expectRules("proto udp => rate 5.6Gbps")
		})
	}
}
