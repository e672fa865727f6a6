package decide_test

import (
	"slices"
	"testing"
	"time"

	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
)

// TestWithdrawalSuppressesOnlyWithdrawnSignatures checks that after an operator's withdrawal, later
// signals of the attack cannot filter the same traffic again, but other signatures are still
// mitigated.
func TestWithdrawalSuppressesOnlyWithdrawnSignatures(t *testing.T) {
	const ntp, memcached = "ipv4 proto udp sport 123 len 468", "ipv4 proto udp sport 11211"
	w := signatureWorld(t, nil, proposalPolicy())
	report := func(vector attack.Vector, matches ...string) *decide.SignalRequest {
		r := w.signatureSignal("a", matches...)
		r.Signal.Source = "flows"
		r.Signal.Vector = vector
		return r
	}
	first := w.must(record.Mitigated, reason.Mitigated, report(attack.VectorNTPAmplification, ntp))
	w.must(record.Ended, reason.Withdrawn, &decide.WithdrawRequest{ID: first.Verdict.Mitigation})
	for _, sameTraffic := range []string{ntp, "ipv4 proto udp sport 123", "ipv4 proto udp len 400-500"} {
		w.must(record.Observed, reason.StaysWithdrawn, report(attack.VectorNTPAmplification, sameTraffic))
	}
	// A proposed limit that is part of the same attack stays withdrawn too.
	part := w.proposalSignal("a-limit", 1e6, "ipv4 proto udp sport 123")
	part.Signal.PartOf = "a"
	part.Signal.Vector = attack.VectorNTPAmplification
	w.must(record.Observed, reason.StaysWithdrawn, part)

	// Of a report with both floods, only the memcached signature is mitigated.
	w.must(record.Mitigated, reason.Mitigated, report("memcached_amplification", ntp, memcached))
	w.must(record.Merged, reason.Repetition, report("memcached_amplification", ntp, memcached))
	w.decide(report("memcached_amplification", "ipv4 proto udp sport 123|11211"))
	w.expectRules("proto udp sport 11211 => discard")

	for range 3 { // longer in total than an unmitigated attack is remembered
		w.must(record.Observed, reason.StaysWithdrawn, report(attack.VectorNTPAmplification, ntp))
		w.expectRules()
		w.now = w.now.Add(policy.AttackWindow)
		w.decide(&decide.LeaseRequest{})
	}
}

// TestCollectorsExemptEachOthersServices checks that if one collector's signature exempts a VPN
// port, another collector's rule for the same flood exempts it too, in either order and without
// flapping.
func TestCollectorsExemptEachOthersServices(t *testing.T) {
	const flood, vpn = "ipv4 proto udp dport 4000 len 500", "ipv4 proto udp dport 51820 len 500"
	for name, views := range map[string][]string{
		"one inside the other": {"ipv4 proto udp dport !=51820 len 200-1400", "ipv4 proto udp len 200-1400"},
		"other lengths":        {"ipv4 proto udp dport !=51820 len 200-1400", "ipv4 proto udp len 100-1400"},
		"user ports":           {"ipv4 proto udp dport 1024-51819|51821-65535", "ipv4 proto udp dport 1024-65535"},
		"different components": {"ipv4 proto udp dport !=51820", "ipv4 proto udp len 200-1400"},
	} {
		for range 2 {
			slices.Reverse(views)
			w := signatureWorld(t, nil)
			var settled record.MitigationID
			for round := range 4 {
				w.decide(w.signatureSignal("one", views[0]))
				w.decide(w.signatureSignal("two", views[1]))
				spared := w.firstRule(vpn) == nil
				// A rule that also matches other packets changes only with its own next report.
				mayWait := round == 0 && name == "other lengths"
				if w.firstRule(flood) == nil || (!spared && !mayWait) {
					t.Fatalf("%s, round %d, first report %q: actions for the flood = %v, for the VPN = %v, want the flood filtered and the VPN exempt", name, round, views[0], w.firstRule(flood), w.firstRule(vpn))
				}
				if round == 1 { // each collector has now reported after the other
					settled = w.s.NextID()
				}
				w.now = w.now.Add(time.Minute)
			}
			if w.s.NextID() != settled {
				t.Errorf("%s: NextID() = %d, want %d (no new mitigation after round 1)", name, w.s.NextID(), settled)
			}
		}
	}
}

// TestSecondDetectorDoesNotWeakenFirstRule checks that when two detectors report different floods
// on one target, both floods stay filtered, in either order and without flapping.
func TestSecondDetectorDoesNotWeakenFirstRule(t *testing.T) {
	// The field reports holds the two detectors' signatures, and floods holds packets that a rule
	// must match. NextID is 3 after one mitigation per detector.
	for _, tc := range []struct {
		name            string
		reports, floods [2]string
	}{
		{"a length and a port", [2]string{"len 1100", "dport 5000"}, [2]string{"dport 9 len 1100", "dport 5000 len 80"}},
		{"a part of the first", [2]string{"len 1100", "dport 5000 len 1100"}, [2]string{"dport 9 len 1100", "dport 5000 len 1100"}},
		{"overlapping lengths", [2]string{"len 300-900", "len 800-1400"}, [2]string{"len 300", "len 1400"}},
		{"a reflection at a spared port", [2]string{"sport 123", "dport !=443"}, [2]string{"sport 123 dport 443", "sport 9 dport 9"}},
		{"a flood on a spared port", [2]string{"dport 53|443 len 900", "dport !=443"}, [2]string{"dport 443 len 900", "dport 9"}},
		{"a port spared of other packets", [2]string{"len 1100", "dport !=443 len 80"}, [2]string{"dport 443 len 1100", "dport 9 len 80"}},
		{"many ports left out", [2]string{"len 1100", "dport 0-9|40000-65535"}, [2]string{"dport 5000 len 1100", "dport 9 len 80"}},
	} {
		for first := range 2 {
			w := signatureWorld(t, nil)
			for round := range 3 {
				w.decide(w.signatureSignal("one", "ipv4 proto udp "+tc.reports[first]))
				w.decide(w.signatureSignal("two", "ipv4 proto udp "+tc.reports[1-first]))
				for _, flood := range tc.floods {
					if w.firstRule("ipv4 proto udp "+flood) == nil {
						t.Errorf("%s, order %d, round %d: no rule matches %q, want one", tc.name, first, round, flood)
					}
				}
				w.now = w.now.Add(time.Minute)
			}
			if w.s.NextID() > 3 {
				t.Errorf("%s, order %d: NextID() = %d, want at most 3 (no flapping)", tc.name, first, w.s.NextID())
			}
		}
	}
}

// TestStaleReportDoesNotExemptPorts checks that the port exemptions reported by another detector
// are ignored once its report is older than policy.AttackWindow.
func TestStaleReportDoesNotExemptPorts(t *testing.T) {
	w := signatureWorld(t, nil)
	w.decide(w.signatureSignal("one", "ipv4 proto udp dport !=51820"))
	w.now = w.now.Add(policy.AttackWindow)
	w.decide(w.signatureSignal("two", "ipv4 proto udp"))
	expectEqual(t, "the port is discarded", true, w.firstRule("ipv4 proto udp dport 51820") != nil)
}

// TestCollectorsShareAProposedDiscard checks that nearly identical proposals from two collectors
// produce one rule.
func TestCollectorsShareAProposedDiscard(t *testing.T) {
	w := signatureWorld(t, nil, proposalPolicy())
	w.decide(w.proposalSignal("one", 0, "src 20.1.0.0/16 proto tcp len 52-903"))
	w.decide(w.proposalSignal("two", 0, "src 20.1.0.0/16 proto tcp len 52-904"))
	w.expectRules("src 20.1.0.0/16 proto tcp len 52-903 => discard")
}

// TestPortExemptionAppliesAcrossVectorsAndTargets checks that one collector's port exemption
// narrows another's rule even if they report different vectors or targets, while a report of a
// different flood does not.
func TestPortExemptionAppliesAcrossVectorsAndTargets(t *testing.T) {
	const flood, vpn = "ipv4 proto udp sport 123 dport 4000 len 468", "ipv4 proto udp sport 999 dport 51820 len 468"
	const host, network = "198.51.100.7/32", "198.51.100.0/28"
	// One collector reports the signature tc.wide for tc.target, and another tc.narrow. The field
	// spared is true if no rule may then match the VPN's packets.
	for _, tc := range []struct {
		name, target, wide, narrow string
		// vector of the narrow report, which is for the host.
		vector attack.Vector
		spared bool
	}{
		{"another name", host, "ipv4 proto udp", "ipv4 proto udp dport !=51820", attack.VectorNTPAmplification, true},
		{"the same lengths", host, "ipv4 proto udp len 468", "ipv4 proto udp sport 123 len 468", attack.VectorNTPAmplification, false},
		{"wider targets", network, "ipv4 proto udp", "ipv4 proto udp dport !=51820", attack.VectorUDPFlood, true},
		{"another flood", host, "ipv4 proto udp", "ipv4 proto udp sport 123", attack.VectorNTPAmplification, false},
		{"another flood on one host", network, "ipv4 proto udp", "ipv4 proto udp dport 4000", attack.VectorUDPFlood, false},
	} {
		w := signatureWorld(t, nil)
		for round := range 3 {
			wide := w.signatureSignal("one", tc.wide)
			wide.Signal.Targets = pfxs(tc.target)
			narrow := w.signatureSignal("two", tc.narrow)
			narrow.Signal.Vector = tc.vector
			w.decide(wide)
			w.decide(narrow)
			if round > 0 && (w.firstRule(flood) == nil || (w.firstRule(vpn) == nil) != tc.spared) {
				t.Errorf("%s, round %d: actions for the flood = %v, for the VPN = %v, want the flood filtered and VPN exempt = %t", tc.name, round, w.firstRule(flood), w.firstRule(vpn), tc.spared)
			}
			w.now = w.now.Add(time.Minute)
		}
	}
}
