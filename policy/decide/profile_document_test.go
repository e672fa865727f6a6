package decide_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/profile"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
)

func applyOf(docs ...inventory.Document) *decide.ApplyRequest {
	return &decide.ApplyRequest{Documents: docs}
}

func ownProfile(without ...profile.Feature) *inventory.Profile {
	return &inventory.Profile{Name: "own", Base: "bird", Without: without}
}

// restrictedRouter returns edge-1 with the profile "own" and with test prefixes.
func restrictedRouter() *inventory.Router {
	r := router("edge-1", "edge", "127.0.0.11", 3000, flowspec.IPv4, flowspec.IPv6)
	r.Profile = "own"
	r.TestPrefixes = pfxs("203.0.112.0/24", "2001:db8:100:1::/64")
	return r
}

// restrictedWorld returns a world at LevelMax in which edge-1 has a custom profile: that of BIRD
// without the given features.
func restrictedWorld(t *testing.T, without ...profile.Feature) *world {
	t.Helper()
	w := newWorld(t)
	w.must(record.Mitigated, reason.Applied, applyOf(ownProfile(without...), restrictedRouter()))
	return w
}

// manualRule returns a manual request for an IPv4 rule. A rate of 0 means discard.
func (w *world) manualRule(target, match string, rate flowspec.BytesPerSecond) *decide.StartRequest {
	m, err := flowspec.ParseMatch("ipv4 " + match)
	if err != nil {
		w.t.Fatal(err)
	}
	r := &decide.StartRequest{Targets: pfxs(target), Match: m, Action: attack.Action{Kind: attack.Discard}}
	if rate > 0 {
		r.Action = attack.Action{Kind: attack.RateLimit, Rate: rate}
	}
	return r
}

func (w *world) wantRoutes(want ...string) {
	w.t.Helper()
	var got []string
	for _, r := range w.s.Routes() {
		got = append(got, r.Rule.String())
	}
	slices.Sort(got)
	expectEqual(w.t, "routes", want, got)
}

// TestInvalidProfileDocumentsAreRefused checks that an apply refuses a Profile document that is
// invalid, needs a higher cluster level, or lacks a feature that an active rule uses.
func TestInvalidProfileDocumentsAreRefused(t *testing.T) {
	w := restrictedWorld(t)
	// The keys are parts of the expected refusals. The router edge-1 uses the profile "own".
	for text, request := range map[string]*decide.ApplyRequest{
		"the closest match is fragment": applyOf(ownProfile("fragments")),
		"is a built-in profile":         applyOf(&inventory.Profile{Name: "bird", Base: "bird"}),
		"is not a built-in profile":     applyOf(&inventory.Profile{Name: "second", Base: "own"}),
		"max_rule_octets":               applyOf(&inventory.Profile{Name: "own", Base: "bird", MaxRuleOctets: 5}),
		"is untested":                   applyOf(&inventory.Profile{Name: "own", Base: "generic"}),
		`there is no profile "own"`:     {Deletes: []inventory.DocumentRef{ownProfile().Ref()}},
	} {
		expectText(t, w.must(record.Refused, reason.Malformed, request).Verdict.Reason, text)
	}
	// The active discard has a list of ports, so the profile may not drop lists.
	w.must(record.Mitigated, reason.Started, w.manualRule("198.51.100.7/32", "proto udp sport 53|123", 0))
	expectText(t, w.must(record.Refused, reason.RouterProfile, applyOf(ownProfile(profile.Lists))).Verdict.Reason, "M1 is active")
}

// TestProfileChangeRecountsTableEntries checks that the number of router table entries used by an
// active rule is recomputed when the router's profile changes, and is zero after the withdrawal.
func TestProfileChangeRecountsTableEntries(t *testing.T) {
	w := restrictedWorld(t)
	r := restrictedRouter()
	r.MaxEntries = 1000
	r.AcceptUntested = true
	w.must(record.Mitigated, reason.Applied, applyOf(r))
	// The discard takes one entry with the profile based on BIRD, and one per port with the generic
	// profile.
	w.must(record.Mitigated, reason.Started, w.manualRule("198.51.100.7/32", "proto udp sport 53|123", 0))
	expectEqual(t, "entries as routes", 1, w.s.Room(r).Entries)
	w.must(record.Mitigated, reason.Applied, applyOf(&inventory.Profile{Name: "own", Base: "generic"}))
	expectEqual(t, "entries in a TCAM", 2, w.s.Room(r).Entries)
	w.must(record.Ended, reason.Withdrawn, &decide.WithdrawRequest{ID: 1})
	expectEqual(t, "entries at the end", 0, w.s.Room(r).Entries)
}

// TestVectorKeepsRulesThatProfileSupports checks that the DNS vector keeps its port rule, with a
// note, on a router that cannot match fragments. A request is refused if no useful rule remains or
// if it explicitly asks for an unsupported match.
func TestVectorKeepsRulesThatProfileSupports(t *testing.T) {
	ordered := func(v attack.Vector) *decide.StartRequest {
		return &decide.StartRequest{Targets: pfxs("2001:db8:100::7/128"), Vector: v, Action: attack.Action{Kind: attack.Discard}}
	}
	for _, request := range []decide.Request{ordered(attack.VectorDNSAmplification), signal("a", 1, attack.VectorDNSAmplification, pfxs("2001:db8:100::7/128"))} {
		w := restrictedWorld(t, "fragment")
		w.decide(request)
		w.wantRoutes("dst 2001:db8:100::7/128 proto udp sport 53 => discard")
		notes := strings.Join(w.mitigation(1).Notes, "\n")
		if !strings.Contains(notes, "non-initial fragments pass unfiltered: router edge-1") || strings.Contains(notes, "they are taken") {
			t.Errorf("notes =\n%s\nwant a warning that non-initial fragments pass at edge-1, and no claim that they are filtered", notes)
		}
	}
	w := restrictedWorld(t, "fragment")
	w.must(record.Refused, reason.RouterProfile, ordered(attack.VectorFragmentFlood))
	w.must(record.Refused, reason.RouterProfile, w.manualRule("198.51.100.7/32", "proto udp frag is-fragment", 0))
	restrictedWorld(t, "source-port").must(record.Refused, reason.RouterProfile, ordered(attack.VectorDNSAmplification))
}

// TestRouterWithoutOverlapSupportGetsOnlyOneRule checks that a router whose profile does not
// support overlapping rules never gets two such rules at once.
func TestRouterWithoutOverlapSupportGetsOnlyOneRule(t *testing.T) {
	const (
		limit   = "dst 198.51.100.0/28 proto udp => rate 8Mbps"
		discard = "dst 198.51.100.7/32 proto udp sport 53 => discard"
		other   = "dst 198.51.100.7/32 proto tcp => discard"
	)
	// The profile of edge-1 lacks the features passed to restrictedWorld. The last argument of
	// manualRule is a rate in bytes per second, or 0 for a discard.
	w := restrictedWorld(t, profile.Overlaps)
	w.must(record.Mitigated, reason.Started, w.manualRule("198.51.100.0/28", "proto udp", 1e6))
	d := w.must(record.Refused, reason.ShieldsStronger, w.manualRule("198.51.100.7/32", "proto udp sport 53", 0))
	expectText(t, d.Verdict.Reason, "overlaps M1", "profile own of router edge-1")
	w.must(record.Mitigated, reason.Started, w.manualRule("198.51.100.7/32", "proto tcp", 0))
	w.wantRoutes(limit, other)

	// The profile is restricted while both mitigations are active. The later rate limit is
	// withheld, and returns when the discard ends.
	w = restrictedWorld(t)
	w.must(record.Mitigated, reason.Started, w.manualRule("198.51.100.7/32", "proto udp sport 53", 0))
	w.must(record.Mitigated, reason.Started, w.manualRule("198.51.100.0/28", "proto udp", 1e6))
	w.wantRoutes(limit, discard)
	d = w.must(record.Mitigated, reason.Applied, applyOf(ownProfile(profile.Overlaps)))
	expectText(t, d.Verdict.Reason, "M2 is only partly enforced")
	w.wantRoutes(discard)
	w.must(record.Ended, reason.Withdrawn, &decide.WithdrawRequest{ID: 1})
	w.wantRoutes(limit)

	// A stronger rule that covers all packets of an earlier one replaces it.
	w = restrictedWorld(t, profile.Overlaps)
	w.must(record.Mitigated, reason.Started, w.manualRule("198.51.100.0/28", "proto udp", 1e6))
	w.must(record.Mitigated, reason.Started, w.manualRule("198.51.100.0/27", "proto udp", 0))
	w.wantRoutes("dst 198.51.100.0/27 proto udp => discard")
}

// TestWiderDiscardWinsOnRouterWithoutOverlapSupport checks that, on a router that cannot order
// overlapping rules, a wider discard rule displaces a narrower rate limit.
func TestWiderDiscardWinsOnRouterWithoutOverlapSupport(t *testing.T) {
	w := restrictedWorld(t, profile.Overlaps)
	w.must(record.Mitigated, reason.Started, w.manualRule("198.51.100.7/32", "proto udp", 1e6))
	d := w.must(record.Mitigated, reason.Started, w.manualRule("198.51.100.0/25", "proto udp sport 53", 0))
	expectText(t, d.Verdict.Reason, "M1 is only partly enforced")
	w.wantRoutes("dst 198.51.100.0/25 proto udp sport 53 => discard")
}

// TestWiderRateLimitDoesNotDisplaceActiveDiscard checks that, on a router that cannot order
// overlapping rules, a wider rate limit does not displace a discard rule that is already announced.
func TestWiderRateLimitDoesNotDisplaceActiveDiscard(t *testing.T) {
	const discard = "dst 198.51.100.7/32 proto udp sport 123 => discard"
	w := restrictedWorld(t, profile.Overlaps)
	w.must(record.Mitigated, reason.Started, w.manualRule("198.51.100.7/32", "proto udp sport 123", 0))
	d := w.must(record.Refused, reason.ShieldsStronger, w.manualRule("198.51.100.0/25", "proto udp dport 443", 1e6))
	expectText(t, d.Verdict.Reason, "overlaps M1")
	w.wantRoutes(discard)

	// The rate limit is the older mitigation, but its rule was not announced when the discard
	// began.
	w = restrictedWorld(t, profile.Overlaps)
	w.must(record.Mitigated, reason.Started, w.manualRule("198.51.100.0/26", "proto udp dport 443", 1e6))
	w.must(record.Mitigated, reason.Started, w.manualRule("198.51.100.0/25", "proto udp sport 53", 0))
	w.must(record.Mitigated, reason.Started, w.manualRule("198.51.100.7/32", "proto udp sport 123", 0))
	d = w.must(record.Ended, reason.Withdrawn, &decide.WithdrawRequest{ID: 2})
	expectText(t, d.Verdict.Reason, "M1 is only partly enforced", "overlaps M3")
	w.wantRoutes(discard)
}

// TestReplacedRuleNoLongerBlocksOverlappingRule checks, for a profile without overlaps, that a
// withheld rule is announced once a stronger rule replaces the one that it conflicted with.
func TestReplacedRuleNoLongerBlocksOverlappingRule(t *testing.T) {
	w := restrictedWorld(t)
	w.must(record.Mitigated, reason.Started, w.manualRule("198.51.100.7/32", "proto udp sport 53", 1e6))
	w.must(record.Mitigated, reason.Started, w.manualRule("198.51.100.7/32", "len 100", 0))
	// Once the profile loses overlaps, the discard on length is withheld because of the rate limit.
	// A discard of all UDP then replaces that limit.
	w.must(record.Mitigated, reason.Applied, applyOf(ownProfile(profile.Overlaps)))
	w.wantRoutes("dst 198.51.100.7/32 proto udp sport 53 => rate 8Mbps")
	w.must(record.Mitigated, reason.Started, w.manualRule("198.51.100.7/32", "proto udp", 0))
	w.wantRoutes("dst 198.51.100.7/32 len 100 => discard", "dst 198.51.100.7/32 proto udp => discard")
}

// TestRuleDroppedForNewServiceIsReported checks that the plan and the notes report a rule that is
// dropped because the router cannot express the exemption of a new service.
func TestRuleDroppedForNewServiceIsReported(t *testing.T) {
	// Without lists and port ranges, edge-1 cannot match all UDP except port 443. Only the rule for
	// GRE remains once udp/443 is a service.
	w := restrictedWorld(t, profile.Lists, "destination-port:range", "fragment")
	w.must(record.Mitigated, reason.Applied, applyOf(&inventory.Policy{Name: "all", Priority: 99, Action: attack.Action{Kind: attack.Discard}}))
	udpAndGRE := func(s *attack.Signal) { s.Protocols = []uint8{17, 47} }
	w.must(record.Mitigated, reason.Mitigated, signal("a", 1, attack.VectorUnknown, pfxs("198.51.100.7/32"), udpAndGRE))
	stored, _ := w.s.Customer("uni-a")
	customer := *stored
	customer.Services = []attack.Service{{Protocol: attack.ProtoUDP, Ports: []flowspec.Range{flowspec.One(443)}}}
	d := w.must(record.Mitigated, reason.Applied, applyOf(&customer))
	w.wantRoutes("dst 198.51.100.7/32 proto gre => discard")
	for name, texts := range map[string][]string{"plan": d.Plan.GivesUp, "notes": w.mitigation(1).Notes} {
		if !strings.Contains(strings.Join(texts, "\n"), "a part of the attack passes unfiltered: router edge-1") {
			t.Errorf("%s = %q, want substring \"a part of the attack passes unfiltered: router edge-1\"", name, texts)
		}
	}
}
