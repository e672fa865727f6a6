package decide_test

import (
	"fmt"
	"math"
	"net/netip"
	"slices"
	"testing"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
)

func proposalPolicy() *inventory.Policy {
	return &inventory.Policy{Name: "proposal", Priority: 1, Require: inventory.RequireProposal, MinConfidence: 0.6, Quiet: 5 * time.Minute}
}

func applyOne(doc inventory.Document) *decide.ApplyRequest {
	return &decide.ApplyRequest{Documents: []inventory.Document{doc}}
}

// proposalSignal returns the signal of an inseparable flood, with a proposal that improves the
// delivery of legitimate traffic. limit is in bits per second, and 0 means discard.
func (w *world) proposalSignal(id string, limit float64, matches ...string) *decide.SignalRequest {
	w.t.Helper()
	r := w.signatureSignal(id, matches...)
	sig := &r.Signal
	sig.Source = "flows"
	sig.Confidence = 0.7
	sig.Inseparable = true
	sig.Proposal = &attack.Proposal{LimitBitsPerSecond: limit, DeliveredWith: 0.8, DeliveredWithout: 0.2}
	for _, g := range sig.Signatures {
		sig.Proposal.Matches = append(sig.Proposal.Matches, g.Match)
	}
	sig.Signatures = nil
	return r
}

// sourceMatches returns n TCP matches, each for a different source network.
func sourceMatches(n int) []string {
	var out []string
	for i := range n {
		out = append(out, fmt.Sprintf("src 20.%d.0.0/16 proto tcp", i))
	}
	return out
}

// firstRule returns the actions of the first rule of the group "edge" that matches any of the given
// packets, or nil if there is none.
func (w *world) firstRule(packets string) []flowspec.Action {
	w.t.Helper()
	var rules []flowspec.Rule
	for key := range w.s.Routes() {
		if r, ok := w.s.Heard(key, "edge"); ok {
			rules = append(rules, r)
		}
	}
	slices.SortFunc(rules, func(a, b flowspec.Rule) int { return flowspec.Compare(a.Match, b.Match) })
	m, err := flowspec.ParseMatch(packets)
	if err != nil {
		w.t.Fatal(err)
	}
	for _, r := range rules {
		if !m.Disjoint(r.Match) {
			return r.Actions
		}
	}
	return nil
}

// TestProposedLimitIsSplitByMatchAndRouter checks that a rate limit proposed by a detector is
// divided among its matches and among the ingress routers. If the number of ingress routers is
// unknown or too large, all routers are counted.
func TestProposedLimitIsSplitByMatchAndRouter(t *testing.T) {
	// The 600 Mbps are divided between two matches, and then among at most three routers.
	for ingress, want := range map[int]string{0: "100Mbps", 1: "300Mbps", 2: "150Mbps", 9: "100Mbps"} {
		w := signatureWorld(t, nil, proposalPolicy(),
			router("edge-2", "edge", "127.0.0.12", 3000, flowspec.IPv4), router("edge-3", "edge", "127.0.0.13", 3000, flowspec.IPv4))
		r := w.proposalSignal("a", 600e6, "ipv4 proto tcp dport 443", "ipv4 proto udp dport 443")
		r.Signal.Proposal.IngressRouters = ingress
		w.must(record.Mitigated, reason.Mitigated, r)
		w.expectRules("proto tcp dport 443 => rate "+want, "proto udp dport 443 => rate "+want)
	}
}

// TestOnlyLargeProposalChangesReplaceRules checks that a small change of a proposed limit is
// ignored, that a larger change or a discard replaces the rule, and that a proposal without benefit
// ends the mitigation.
func TestOnlyLargeProposalChangesReplaceRules(t *testing.T) {
	w := signatureWorld(t, nil, proposalPolicy())
	w.must(record.Mitigated, reason.Mitigated, w.proposalSignal("a", 600e6, "ipv4 proto tcp"))
	w.must(record.Merged, reason.Repetition, w.proposalSignal("a", 610e6, "ipv4 proto tcp"))
	w.must(record.Mitigated, reason.Mitigated, w.proposalSignal("a", 800e6, "ipv4 proto tcp"))
	w.expectRules("proto tcp => rate 800Mbps")
	// An absurdly high limit is accepted too. A limit of 0 proposes a discard.
	w.must(record.Mitigated, reason.Mitigated, w.proposalSignal("a", math.MaxFloat64, "ipv4 proto tcp"))
	d := w.must(record.Mitigated, reason.Mitigated, w.proposalSignal("a", 0, "ipv4 proto tcp len 40"))
	w.expectRules("proto tcp len 40 => discard")
	expectEqual(t, "hold-down of a discard", 15*time.Second, w.mitigation(d.Verdict.Mitigation).Quiet)

	// Without the rule, 0.2 of the legitimate traffic is delivered as well.
	useless := w.proposalSignal("a", 0, "ipv4 proto tcp len 40")
	useless.Signal.Proposal.DeliveredWith = 0.2
	w.must(record.Observed, reason.NoSafeRule, useless)
	w.expectRules()
}

// TestProposedDiscardWinsOverLimit checks that a packet matching both a proposed discard rule and a
// proposed rate limit is discarded, in whichever order they were proposed.
func TestProposedDiscardWinsOverLimit(t *testing.T) {
	for _, limitFirst := range []bool{true, false} {
		w := signatureWorld(t, nil, proposalPolicy())
		// The first part discards lengths 100-200. The second divides 70 Mbps among 70 source
		// networks, which gives each 125e3 bytes/s.
		parts := []*decide.SignalRequest{w.proposalSignal("a-rest", 0, "ipv4 proto tcp len 100-200"), w.proposalSignal("a-limit", 70e6, sourceMatches(70)...)}
		if limitFirst {
			slices.Reverse(parts)
		}
		for _, r := range parts {
			r.Signal.PartOf = "a"
			w.must(record.Mitigated, reason.Mitigated, r)
		}
		for _, source := range []string{"20.0.0.1/32", "20.69.0.1/32"} {
			packets := "dst 198.51.100.7/32 src " + source + " proto tcp len "
			expectEqual(t, "actions for packets that match both rules", []flowspec.Action{flowspec.Discard()}, w.firstRule(packets+"150"))
			expectEqual(t, "actions for packets that match only the limit", []flowspec.Action{flowspec.RateLimit(125e3)}, w.firstRule(packets+"300"))
		}
	}
}

// TestProposalRespectsProtectionAndMatchLimit checks that a proposal cannot match protected sources
// or a customer's services, and has at most MaxProposed matches.
func TestProposalRespectsProtectionAndMatchLimit(t *testing.T) {
	w := signatureWorld(t, func(c *inventory.Customer, _ *inventory.Router, _ *inventory.Policy) {
		c.Services = []attack.Service{{Protocol: attack.ProtoTCP, Ports: []flowspec.Range{flowspec.One(22)}}}
	}, proposalPolicy(), &inventory.ProtectedBlock{Name: "core", Kind: inventory.BlockInfrastructure, Prefixes: pfxs("20.5.1.0/24")})
	// The proposal discards TCP from 20.0.0.0/16, 20.1.0.0/16 and so on. The network 20.5.0.0/16
	// contains the protected block, and tcp/22 is a service.
	d := w.must(record.Mitigated, reason.Mitigated, w.proposalSignal("a", 0, sourceMatches(attack.MaxProposed)...))
	if d.Verdict.Omitted == "" {
		t.Error("Omitted is empty, want a warning about the protected source")
	}
	for packets, discarded := range map[string]bool{
		"src 20.127.0.1/32 proto tcp dport 80": true,
		"src 20.127.0.1/32 proto tcp dport 22": false,
		"src 20.5.0.0/16 proto tcp":            false,
	} {
		expectEqual(t, packets, discarded, w.firstRule(packets) != nil)
	}
	w.must(record.Refused, reason.SourceProtected, w.proposalSignal("b", 0, "src 20.5.0.0/16"))
	w.must(record.Refused, reason.Malformed, w.proposalSignal("b", 0, sourceMatches(attack.MaxProposed+1)...))
}

// TestProposalIsEnforcedOnlyThroughAPolicy checks that a proposal is enforced only through a policy
// that accepts proposals, subject to its mode and limits and to policies of higher priority.
func TestProposalIsEnforcedOnlyThroughAPolicy(t *testing.T) {
	with := func(change func(*inventory.Policy)) []inventory.Document {
		p := proposalPolicy()
		change(p)
		return []inventory.Document{p}
	}
	ahead := func(mode inventory.Mode, action attack.Action) []inventory.Document {
		return []inventory.Document{proposalPolicy(), &inventory.Policy{Name: "own", Priority: 9, Mode: mode, Action: action}}
	}
	redirect := attack.Action{Kind: attack.Redirect, Target: flowspec.RouteTargetAS(64500, 666)}
	// The signal proposes a discard, with a confidence of 0.7. The field active is the expected
	// action of the mitigation, or 0 if none is active.
	for name, row := range map[string]struct {
		docs   []inventory.Document
		code   reason.Code
		active attack.ActionKind
	}{
		"stored policies":    {nil, reason.NoSafeRule, 0},
		"too unsure":         {with(func(p *inventory.Policy) { p.MinConfidence = 0.8 }), reason.NoSafeRule, 0},
		"approval":           {with(func(p *inventory.Policy) { p.Mode = inventory.ModeApprove }), reason.AwaitsApproval, 0},
		"max_collateral":     {with(func(p *inventory.Policy) { p.MaxCollateral = 1 }), reason.AwaitsApproval, 0},
		"observing":          {with(func(p *inventory.Policy) { p.Mode = inventory.ModeObserve }), reason.PolicyObserves, 0},
		"an observer ahead":  {ahead(inventory.ModeObserve, attack.Action{Kind: attack.Discard}), reason.NoSafeRule, 0},
		"a diversion ahead":  {ahead(inventory.ModeAuto, redirect), reason.Mitigated, attack.Redirect},
		"nothing in the way": {with(func(*inventory.Policy) {}), reason.Mitigated, attack.Discard},
	} {
		w := signatureWorld(t, nil, row.docs...)
		expectEqual(t, name, row.code, w.decide(w.proposalSignal("a", 0, "ipv4 proto tcp len 40")).Verdict.Reason.Code)
		var active attack.ActionKind
		for m := range w.s.Active() {
			active = m.Action.Kind
		}
		expectEqual(t, name, row.active, active)
	}
}

// TestPossiblyLegitimateTrafficNeedsPolicyOptIn checks that a signal about possibly legitimate
// traffic is only observed unless a policy's condition mentions signal.doubtful.
func TestPossiblyLegitimateTrafficNeedsPolicyOptIn(t *testing.T) {
	redirect := attack.Action{Kind: attack.Redirect, Target: flowspec.RouteTargetAS(64500, 666)}
	w := signatureWorld(t, nil, proposalPolicy(), &inventory.Policy{Name: "divert", Priority: 5, When: "attack.inseparable", Action: redirect})
	r := w.proposalSignal("a", 0, "ipv4 proto esp")
	r.Signal.Doubtful = true
	if d := w.must(record.Observed, reason.Doubtful, r); len(d.Changes) > 0 {
		t.Errorf("the doubtful signal made %d changes, want 0", len(d.Changes))
	}
	w.must(record.Mitigated, reason.Applied, applyOne(&inventory.Policy{Name: "bold", When: "signal.doubtful", Require: inventory.RequireProposal}))
	w.must(record.Mitigated, reason.Mitigated, r)
	w.expectRules("proto esp => discard")
	// A doubtful signal for an address of no customer is still only observed.
	r.Signal.Targets = pfxs("192.0.2.99/32")
	w.must(record.Observed, reason.Doubtful, r)
}

// TestRenewOnlySignalStartsAndChangesNothing checks that a renew-only signal starts no mitigation,
// and renews a running one without changing its rules.
func TestRenewOnlySignalStartsAndChangesNothing(t *testing.T) {
	w := signatureWorld(t, nil)
	restored := w.signatureSignal("a", "ipv4 proto gre")
	restored.Signal.RenewOnly = true
	w.must(record.Observed, reason.NothingToRenew, restored)
	w.expectRules()
	w.must(record.Mitigated, reason.Mitigated, w.signatureSignal("a", "ipv4 proto udp len 900"))
	d := w.must(record.Merged, reason.Repetition, restored)
	expectEqual(t, "renews without a change", true, decide.Renews(&d.Verdict, &restored.Signal) && len(d.Changes) == 0)
	w.expectRules("proto udp len 900 => discard")
}

// TestSignatureMayCoverWholeOfficialPrefix checks that a signal with a measured signature may
// exceed the default width limit, but not a stricter configured one. Links stay excluded.
func TestSignatureMayCoverWholeOfficialPrefix(t *testing.T) {
	wide := func(c *inventory.Customer, _ *inventory.Router, _ *inventory.Policy) {
		c.Official = pfxs("198.18.0.0/16", "2001:db8::/32")
		c.Links = []inventory.Link{{Prefix: pfx("198.18.255.252/30")}}
	}
	carpet := func(w *world, target, match string) *decide.SignalRequest {
		r := w.signatureSignal(target, match)
		r.Signal.Targets = pfxs(target)
		return r
	}
	// By default, targets may be at most a /20 in IPv4 and a /40 in IPv6.
	w := signatureWorld(t, wide)
	w.must(record.Mitigated, reason.Mitigated, carpet(w, "198.18.0.0/16", "ipv4 proto udp sport 389"))
	w.must(record.Merged, reason.Repetition, carpet(w, "198.18.0.0/16", "ipv4 proto udp sport 389"))
	w.must(record.Mitigated, reason.Mitigated, carpet(w, "2001:db8::/32", "ipv6 proto udp sport 389"))
	expectEqual(t, "rules: 14 around the link, and one", 15, w.s.RuleCount())
	expectEqual(t, "the link", []flowspec.Action(nil), w.firstRule("dst 198.18.255.252/30"))
	w.must(record.Refused, reason.TooWide, signal("plain", 0, attack.VectorUDPFlood, pfxs("198.18.0.0/16")))

	guards := *inventory.DefaultSafeguards()
	guards.WidestIPv4 = 24
	w = signatureWorld(t, wide, &guards)
	w.must(record.Refused, reason.TooWide, carpet(w, "198.18.0.0/16", "ipv4 proto udp sport 389"))
}

// TestAdvertisedRuleLimitEqualsAdmittedRules checks that RouterLimitsOf promises a detector exactly
// as many rules as the budgets then admit, with and without a second detector.
func TestAdvertisedRuleLimitEqualsAdmittedRules(t *testing.T) {
	// A max_prefix of 100 permits 80 rules, of which operators keep 8. A sole detector may use the
	// other 72 except for a reserve of 3. With a second detector, it may use half of them.
	for want, more := range map[int][]inventory.Document{69: nil, 36: {&inventory.Detector{Name: "other", Trust: 1}}} {
		w := signatureWorld(t, func(_ *inventory.Customer, r *inventory.Router, _ *inventory.Policy) { r.MaxPrefix = 100 }, more...)
		expectEqual(t, "promised", want, decide.RouterLimitsOf(w.s, "flows")[0].Rules)
		for i := range 80 {
			r := w.signatureSignal(fmt.Sprint(i), fmt.Sprintf("ipv4 proto udp len %d", 100+i))
			r.Signal.Source = "flows"
			r.Signal.Targets = []netip.Prefix{netip.PrefixFrom(netip.AddrFrom4([4]byte{198, 51, 100, byte(i)}), 32)}
			w.decide(r)
		}
		expectEqual(t, "announced", want, w.s.RuleCount())
	}
}

// TestExtraMatchesSettingExtendsRouterProfile checks that extra_matches enables packet-length
// matching on a router whose profile lacks it. A misspelled entry is refused, as is the removal of
// an entry that a rule uses.
func TestExtraMatchesSettingExtendsRouterProfile(t *testing.T) {
	edge := router("edge-1", "edge", "127.0.0.11", 3000, flowspec.IPv4, flowspec.IPv6)
	edge.Profile = "eos"
	edge.AcceptUntested = true
	stated := *edge
	stated.ExtraMatches = []string{"packet-length"}
	w := signatureWorld(t, nil)
	w.must(record.Mitigated, reason.Applied, applyOne(edge))
	w.must(record.Refused, reason.RouterProfile, w.signatureSignal("a", "ipv4 proto udp len 900"))
	w.must(record.Mitigated, reason.Applied, applyOne(&stated))
	w.must(record.Mitigated, reason.Mitigated, w.signatureSignal("a", "ipv4 proto udp len 900"))
	w.must(record.Refused, reason.RouterProfile, applyOne(edge))
	misspelt := stated
	misspelt.ExtraMatches = []string{"length"}
	w.must(record.Refused, reason.Malformed, applyOne(&misspelt))
}

// TestSharedCircuitCustomersMustStateSameCapacity checks that all customers on a shared circuit
// must state the same capacity for it.
func TestSharedCircuitCustomersMustStateSameCapacity(t *testing.T) {
	on := func(id inventory.CustomerID, capacity flowspec.BytesPerSecond) inventory.Document {
		return &inventory.Customer{ID: id, Circuit: inventory.Circuit{Name: "ring", Capacity: capacity}}
	}
	w := signatureWorld(t, nil, on("x", 1e9), on("y", 1e9))
	w.must(record.Refused, reason.Malformed, applyOne(on("x", 2e9)))
	w.must(record.Refused, reason.Malformed, applyOne(on("z", 0)))
	w.must(record.Mitigated, reason.Applied, &decide.ApplyRequest{Documents: []inventory.Document{on("x", 2e9), on("y", 2e9)}})
}

// TestAttackOnInfrastructureIsRefused checks that an attack on an infrastructure block is refused
// with Infrastructure if the signal has signatures, and with TargetProtected otherwise.
func TestAttackOnInfrastructureIsRefused(t *testing.T) {
	w := signatureWorld(t, nil, &inventory.ProtectedBlock{Name: "core", Kind: inventory.BlockInfrastructure, Prefixes: pfxs("192.0.2.0/24")})
	r := w.signatureSignal("a", "ipv4 proto udp sport 123")
	r.Signal.Targets = pfxs("192.0.2.1/32")
	w.must(record.Refused, reason.Infrastructure, r)
	r.Signal.Signatures = nil
	w.must(record.Refused, reason.TargetProtected, r)
}

// TestAttackOnLinkBlockIsRefused checks that an attack in a block of links is refused with
// TargetProtected on a customer's link, and with Infrastructure on any other address.
func TestAttackOnLinkBlockIsRefused(t *testing.T) {
	w := signatureWorld(t, nil,
		&inventory.ProtectedBlock{Name: "links", Kind: inventory.BlockLinks, Prefixes: pfxs("192.0.2.0/24")},
		&inventory.Customer{ID: "x", Links: []inventory.Link{{Prefix: pfxs("192.0.2.0/31")[0], State: inventory.LinkInUse}}})
	for target, want := range map[string]reason.Code{"192.0.2.1/32": reason.TargetProtected, "192.0.2.9/32": reason.Infrastructure} {
		r := w.signatureSignal("a", "ipv4 proto udp sport 123")
		r.Signal.Targets = pfxs(target)
		w.must(record.Refused, want, r)
	}
}

// TestICMPSignatureExemptsOnlyPathMTUDiscovery checks that a signature for ICMP type 3 spares only
// code 4 (fragmentation needed), and that a signature for that code alone is refused.
func TestICMPSignatureExemptsOnlyPathMTUDiscovery(t *testing.T) {
	w := signatureWorld(t, func(_ *inventory.Customer, r *inventory.Router, _ *inventory.Policy) {
		r.Profile = "iosxr-asr9k"
		r.AcceptUntested = true
	})
	w.must(record.Mitigated, reason.Mitigated, w.signatureSignal("a", "ipv4 proto icmp icmp-type 3"))
	// A result of true means that a rule matches these packets.
	expectEqual(t, "port unreachable", true, w.firstRule("ipv4 proto icmp icmp-type 3 icmp-code 3") != nil)
	expectEqual(t, "fragmentation needed", false, w.firstRule("ipv4 proto icmp icmp-type 3 icmp-code 4") != nil)
	w.must(record.Refused, reason.Contradiction, w.signatureSignal("b", "ipv4 proto icmp icmp-type 3 icmp-code 4"))
}

// TestProposedLimitWithoutProtocolIsNotSplit checks that a proposed rate limit that names no
// protocol yields one rule, with no separate rule for ICMP. A limit on ICMP alone is kept.
func TestProposedLimitWithoutProtocolIsNotSplit(t *testing.T) {
	for _, match := range []string{"ipv4 len 100-1500", "ipv6 len 100-1500"} {
		w := signatureWorld(t, nil, proposalPolicy())
		w.decide(w.proposalSignal("a", 300e6, match))
		rules := 0
		for m := range w.s.Active() {
			rules += len(m.Rules)
		}
		expectEqual(t, match, 1, rules)
	}
	w := signatureWorld(t, nil, proposalPolicy())
	w.decide(w.proposalSignal("a", 300e6, "ipv4 proto icmp"))
	expectEqual(t, "a limit on ICMP stays", true, w.firstRule("ipv4 proto icmp icmp-type 8") != nil)
}
