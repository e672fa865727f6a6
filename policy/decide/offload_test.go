package decide_test

import (
	"net/netip"
	"slices"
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
	"github.com/tidegate/tidegate/policy/record"
)

func providerPeer(maxPrefix int) *inventory.Router {
	return &inventory.Router{
		Name: "peer-a", Group: "edge", Address: netip.MustParseAddr("127.0.0.41"), ASN: 64510, Profile: "bird", MaxPrefix: maxPrefix,
		Validation: inventory.ValidationDisabled, Provider: true,
	}
}

// offloadWorld returns a transitWorld in which transit-a accepts FlowSpec rules through peer. Each
// attack on a host has two rules.
func offloadWorld(t *testing.T, peer *inventory.Router) *world {
	t.Helper()
	w := transitWorld(t, upstreamLastPolicy())
	u := transitDocs()[1].(*inventory.Upstream)
	u.FlowSpec = []string{peer.Name}
	w.mustApply(t, peer, u)
	return w
}

func (w *world) mustApply(t *testing.T, documents ...inventory.Document) {
	t.Helper()
	if d := w.decide(&decide.ApplyRequest{Documents: documents}); len(d.Changes) == 0 {
		t.Fatalf("apply made no changes, want some: verdict %+v, violations %+v", d.Verdict, d.Violations)
	}
}

// leaderTick decides the expiry, offload and escalation requests that the leader makes every
// second. load is that of transit-a, and rates are those of the attacks of M1, M2 and so on.
func (w *world) leaderTick(load flowspec.BytesPerSecond, rates ...flowspec.BytesPerSecond) {
	r := w.escalateRequest(w.transitLoad(load), rates...)
	w.decide(&decide.ExpireRequest{})
	w.decide(&decide.OffloadRequest{Reports: r.Reports, Loads: r.Loads})
	w.decide(r)
}

// providerRules returns the rules that the speaker is to send to the provider.
func (w *world) providerRules() (rules []flowspec.Rule) {
	set := w.s.Wanted(policy.WantedInput{}).Set
	for _, router := range set.Routers {
		for _, route := range set.Routes {
			if router.Name == "peer-a" && slices.Contains(route.Groups, router.Group) {
				rules = append(rules, route.Rule)
			}
		}
	}
	return rules
}

// expectOffloaded checks the destination addresses of the provider's rules.
func (w *world) expectOffloaded(t *testing.T, want ...string) {
	t.Helper()
	var got []string
	for _, rule := range w.providerRules() {
		destination, _ := rule.Match.Destination()
		got = append(got, destination.Addr().String())
	}
	if diff := cmp.Diff(want, slices.Compact(got)); diff != "" {
		t.Fatalf("destinations at the provider, %s after the start (-want +got):\n%s", w.now.Sub(noon()), diff)
	}
}

// TestOffloadPrecedesUpstreamBlackhole checks that a full circuit first sends the FlowSpec rules to
// the provider. A blackhole follows only if the circuit is still full after OffloadSettles.
func TestOffloadPrecedesUpstreamBlackhole(t *testing.T) {
	w := offloadWorld(t, providerPeer(100))
	w.now = noon().Add(2 * time.Minute)
	// The first rate is the load of the circuit, which is full from 9 Gbps, and the second is that
	// of the attack. The blackhole step is already due. Nothing is offloaded yet.
	w.leaderTick(8.9*gbps, 8*gbps)
	w.expectOffloaded(t)
	w.leaderTick(10*gbps, 8*gbps)
	w.expectOffloaded(t, "198.51.100.7")
	w.now = w.now.Add(record.OffloadSettles - time.Second)
	w.leaderTick(10*gbps, 8*gbps)
	if got := w.blackholedUpstream(); len(got) > 0 {
		t.Fatalf("before OffloadSettles has passed: blackholed upstream = %v, want none", got)
	}
	w.now = w.now.Add(time.Second)
	w.leaderTick(10*gbps, 8*gbps)
	if len(w.blackholedUpstream()) != 1 {
		t.Errorf("after OffloadSettles: blackholed upstream = %v, want one route", w.blackholedUpstream())
	}
	w.expectOffloaded(t, "198.51.100.7")
}

// TestProviderQuotaGoesToLargestAttacks checks that a provider with room for only two mitigations
// gets the rules of the two largest attacks, and that this choice follows changed rates and
// withdrawals.
func TestProviderQuotaGoesToLargestAttacks(t *testing.T) {
	// The provider accepts 4 rules (80 % of 5), and each mitigation has two. M1, M2 and M3 are for
	// .7, .20 and .40, and leaderTick takes the circuit's load followed by their attack rates.
	w := offloadWorld(t, providerPeer(5))
	w.must(record.Mitigated, reason.Mitigated, signal("b", 1, dns, pfxs("198.51.100.20/32")))
	w.must(record.Mitigated, reason.Mitigated, signal("c", 1, dns, pfxs("198.51.100.40/32")))
	w.leaderTick(10*gbps, 1*gbps, 5*gbps, 3*gbps)
	w.expectOffloaded(t, "198.51.100.20", "198.51.100.40")
	w.leaderTick(10*gbps, 9*gbps, 0, 0)
	w.expectOffloaded(t, "198.51.100.7", "198.51.100.20")
	w.decide(&decide.WithdrawRequest{ID: 2})
	w.expectOffloaded(t, "198.51.100.7", "198.51.100.40")
}

// TestOffloadStaysLongerAfterFailedProbe checks that the provider keeps the rules for 30 minutes
// although the attack seems to have ended. If the attack returns while they are withdrawn for a
// probe, the provider keeps them twice as long.
func TestOffloadStaysLongerAfterFailedProbe(t *testing.T) {
	w := offloadWorld(t, providerPeer(100))
	w.leaderTick(10*gbps, 8*gbps)
	vanishes := func(id string) {
		r := signal(id, 2, dns, pfxs("198.51.100.7/32"))
		r.Signal.Kind = attack.SignalEnd
		w.must(record.Ended, reason.AttackOver, r)
	}
	// The function holds checks that the provider has the rules one second before length has
	// passed, and no longer has them after it.
	holds := func(length time.Duration) {
		w.now = w.now.Add(length - time.Second)
		w.leaderTick(2 * gbps)
		w.expectOffloaded(t, "198.51.100.7")
		w.now = w.now.Add(time.Second)
		w.leaderTick(2 * gbps)
		w.expectOffloaded(t)
	}
	vanishes("a")
	holds(30 * time.Minute)
	w.decide(signal("again", 1, dns, pfxs("198.51.100.7/32")))
	w.leaderTick(10*gbps, 8*gbps)
	vanishes("again")
	holds(time.Hour)
	w.now = w.now.Add(record.ProbeTime)
	w.leaderTick(2 * gbps)
	if m := w.mitigation(1); m.Announced() {
		t.Errorf("after a quiet probe: M1 = %+v, want it no longer announced", m)
	}
}

// TestProviderRulesAreUpdatedWithTheirMitigation checks that the provider's rules follow added
// targets and new links, and are withdrawn when the upstream loses its FlowSpec peer. They do not
// shrink when a target is no longer reported.
func TestProviderRulesAreUpdatedWithTheirMitigation(t *testing.T) {
	w := offloadWorld(t, providerPeer(100))
	w.leaderTick(10*gbps, 8*gbps)
	w.must(record.Mitigated, reason.Mitigated, signal("a", 2, dns, pfxs("198.51.100.7/32", "198.51.100.20/32")))
	w.expectOffloaded(t, "198.51.100.7", "198.51.100.20")
	// The provider's filter may hide the other target.
	w.decide(signal("a", 3, dns, pfxs("198.51.100.7/32")))
	w.expectOffloaded(t, "198.51.100.7", "198.51.100.20")

	// A new link protects 198.51.100.20.
	old, _ := w.s.Customer("uni-a")
	customer := *old
	customer.Links = append(slices.Clone(old.Links), inventory.Link{Prefix: netip.MustParsePrefix("198.51.100.20/31")})
	w.mustApply(t, &customer)
	w.expectOffloaded(t, "198.51.100.7")

	w.mustApply(t, transitDocs()[1]) // removes the FlowSpec peer from transit-a
	w.expectOffloaded(t)
}

// TestNoOffloadDuringAFreeze checks that a frozen cluster sends no FlowSpec rules to a provider,
// even if the circuit is full.
func TestNoOffloadDuringAFreeze(t *testing.T) {
	w := offloadWorld(t, providerPeer(100))
	w.decide(&decide.FreezeRequest{})
	w.leaderTick(10*gbps, 8*gbps)
	w.expectOffloaded(t)
}

// TestProviderProfileRestrictsOnlyTheProvider checks that the limited profile of a provider's
// router does not restrict the rules on our own routers. The provider gets only plain discards, and
// not the packet rate limit.
func TestProviderProfileRestrictsOnlyTheProvider(t *testing.T) {
	peer := providerPeer(100)
	peer.Profile = "generic"
	peer.AcceptUntested = true
	w := offloadWorld(t, peer)
	match, err := flowspec.ParseMatch("ipv4 proto udp")
	if err != nil {
		t.Fatal(err)
	}
	limit := attack.Action{Kind: attack.RateLimitPackets, Packets: 1000}
	w.decide(&decide.StartRequest{Targets: pfxs("198.51.100.20/32"), Match: match, Action: limit})
	w.decide(&decide.StartRequest{Targets: pfxs("198.51.100.40/32"), Match: match, Action: attack.Action{Kind: attack.Discard, Sample: true}})
	if w.mitigation(2).Action != limit {
		t.Fatalf("M2.Action = %s, want %s on our own routers", w.mitigation(2).Action, limit)
	}
	w.leaderTick(10*gbps, 8*gbps)
	w.expectOffloaded(t, "198.51.100.7", "198.51.100.40")
	for _, rule := range w.providerRules() {
		if !strings.HasSuffix(rule.String(), "=> discard") {
			t.Errorf("provider rule = %q, want a plain discard", rule)
		}
	}
}

// TestPossibleFlashCrowdIsNotBlackholed checks that a policy requests no upstream blackhole while
// the report says that the traffic may be legitimate, and requests one once it no longer does.
func TestPossibleFlashCrowdIsNotBlackholed(t *testing.T) {
	w := transitWorld(t, upstreamLastPolicy())
	w.now = noon().Add(2 * time.Minute)
	r := w.escalateRequest(w.transitLoad(10*gbps), 8*gbps)
	r.Reports[0].MayBeLegitimate = true
	w.decide(r)
	if got := w.blackholedUpstream(); len(got) > 0 {
		t.Fatalf("while the traffic may be legitimate: blackholed upstream = %v, want none", got)
	}
	expectText(t, w.mitigation(1).Blocked, "may be a legitimate flash crowd")
	r.Reports[0].MayBeLegitimate = false
	w.decide(r)
	if len(w.blackholedUpstream()) != 1 {
		t.Errorf("once the traffic is known to be hostile: blackholed upstream = %v, want one route", w.blackholedUpstream())
	}
}

// TestInvalidFlowSpecProviderDocumentsAreRefused checks that an apply reports one violation for
// each kind of invalid router or upstream document of a provider that accepts FlowSpec.
func TestInvalidFlowSpecProviderDocumentsAreRefused(t *testing.T) {
	validating := providerPeer(100)
	validating.Validation = inventory.ValidationIBGP9117
	filtersOnly := func(name, peer string) *inventory.Upstream {
		return &inventory.Upstream{Name: name, ASN: 64510, Capacity: 10 * gbps, FlowSpec: []string{peer}}
	}
	// The keys are parts of the expected violations. The router up-1 is one of our own, and a
	// policy requests blackholes from transit-a.
	for want, document := range map[string]inventory.Document{
		"only within one AS":          validating,
		"would never get a rule":      &inventory.Upstream{Name: "transit-c", ASN: 64510, FlowSpec: []string{"peer-a"}},
		"there is no router":          filtersOnly("transit-c", "nobody"),
		"one of your own routers":     filtersOnly("transit-c", "up-1"),
		"accepts no blackhole routes": filtersOnly("transit-a", "peer-a"),
	} {
		d := offloadWorld(t, providerPeer(100)).decide(&decide.ApplyRequest{Documents: []inventory.Document{document}})
		if len(d.Violations) != 1 || !strings.Contains(d.Violations[0].Problem, want) {
			t.Errorf("violations %+v, want one with %q", d.Violations, want)
		}
	}
}

// TestOffloadStaysWhenTheFloodMoves checks that the provider keeps the rules for the old target
// when an attack moves to a new one. Once the upstream loses its FlowSpec peer, the new mitigation
// returns to its normal lifetime.
func TestOffloadStaysWhenTheFloodMoves(t *testing.T) {
	w := offloadWorld(t, providerPeer(100))
	w.leaderTick(10*gbps, 8*gbps)
	w.must(record.Mitigated, reason.Mitigated, signal("a", 2, dns, pfxs("198.51.100.40/32")))
	w.leaderTick(10*gbps, 0, 8*gbps)
	w.expectOffloaded(t, "198.51.100.7", "198.51.100.40")

	// This document is transit-a without its FlowSpec peer.
	w.mustApply(t, transitDocs()[1])
	w.leaderTick(2 * gbps)
	if m := w.mitigation(2); m.Expires.After(w.now.Add(m.Lifetime)) {
		t.Errorf("after removing the FlowSpec peer: M2.Expires = %s, want at most %s", m.Expires, w.now.Add(m.Lifetime))
	}
}

// TestSmallAttackIsNotOffloaded checks that an attack of 3 % of the circuit's capacity is not sent
// to the provider, even if two detectors report it. A second attack of that size is enough.
func TestSmallAttackIsNotOffloaded(t *testing.T) {
	// Attacks must reach 5 % of the 10 Gbps. Without addresses, expectOffloaded checks that the
	// provider has no rules.
	w := offloadWorld(t, providerPeer(100))
	w.leaderTick(10*gbps, 0.3*gbps)
	w.expectOffloaded(t)
	same := signal("a", 1, dns, pfxs("198.51.100.7/32"))
	same.Signal.Source = "second"
	w.must(record.Merged, reason.Merged, same)
	w.leaderTick(10*gbps, 0.3*gbps)
	w.expectOffloaded(t)
	// A second attack of the same size joins M1.
	w.decide(signal("b", 1, dns, pfxs("198.51.100.7/32")))
	w.leaderTick(10*gbps, 0.3*gbps)
	w.expectOffloaded(t, "198.51.100.7")
}

// TestSmallAttackOffloadExpectsNoLoadReduction checks that an offload that began without a known
// attack rate records no expected load reduction (Relief) if the attack turns out to be small. A
// recorded reduction would extend the mitigation's lifetime.
func TestSmallAttackOffloadExpectsNoLoadReduction(t *testing.T) {
	w := offloadWorld(t, providerPeer(100))
	w.leaderTick(10*gbps, 0)
	w.expectOffloaded(t, "198.51.100.7")
	w.leaderTick(10*gbps, 0.01*gbps)
	if o := w.mitigation(1).Offloads[0]; o.Relief > 0 {
		t.Errorf("Offload.Relief = %v, want 0", o.Relief)
	}
}

// TestOffloadLearnsItsRateWithoutStatedCapacity checks that the reported speed of the circuit shows
// whether an attack matters to it.
func TestOffloadLearnsItsRateWithoutStatedCapacity(t *testing.T) {
	w := offloadWorld(t, providerPeer(100))
	u := transitDocs()[1].(*inventory.Upstream)
	u.FlowSpec = []string{"peer-a"}
	u.Capacity = 0
	u.Routers[0].Interface = "et-0/0/1"
	w.mustApply(t, u)
	load := w.transitLoad(10 * gbps)
	load.Speed = 10 * gbps
	for _, rate := range []flowspec.BytesPerSecond{0, 8 * gbps} {
		r := w.escalateRequest(load, rate)
		w.decide(&decide.OffloadRequest{Reports: r.Reports, Loads: r.Loads})
		w.expectOffloaded(t, "198.51.100.7")
	}
	if o := w.mitigation(1).Offloads[0]; o.Relief == 0 {
		t.Error("Offload.Relief = 0, want the attack's rate")
	}
}

// TestOffloadStaysWhenTheVectorChanges checks that the provider keeps the rules for the old vector
// when the attack is reported with a new one.
func TestOffloadStaysWhenTheVectorChanges(t *testing.T) {
	w := offloadWorld(t, providerPeer(100))
	w.leaderTick(10*gbps, 8*gbps)
	before := w.providerRules()
	w.must(record.Mitigated, reason.Mitigated, signal("a", 2, attack.VectorNTPAmplification, pfxs("198.51.100.7/32")))
	for _, rule := range before {
		if !w.providerHas(rule.String()) {
			t.Errorf("after the vector changed: the provider lacks %q, want it kept", rule)
		}
	}
}

// TestNoOffloadInObserveModeWithoutANewReport checks that after detection is switched to observe
// mode, a running mitigation is sent to the provider only if its attack is still reported.
func TestNoOffloadInObserveModeWithoutANewReport(t *testing.T) {
	w := offloadWorld(t, providerPeer(100))
	w.decide(&decide.SetModeRequest{Mode: inventory.DetectionObserve, All: true})
	// This request has a full circuit but no report of the attack. That of leaderTick has both.
	w.decide(&decide.OffloadRequest{Loads: []record.LinkLoad{w.transitLoad(10 * gbps)}})
	w.expectOffloaded(t)
	w.leaderTick(10*gbps, 8*gbps)
	w.expectOffloaded(t, "198.51.100.7")
}

func (w *world) providerHas(rule string) bool {
	return slices.ContainsFunc(w.providerRules(), func(r flowspec.Rule) bool { return r.String() == rule })
}

// TestRateLimitIsOffloadedOnlyWithItsOverlapRule checks, for several sizes of the provider's quota,
// that a rate limit is sent only together with the added rule that keeps an overlapping discard in
// effect.
func TestRateLimitIsOffloadedOnlyWithItsOverlapRule(t *testing.T) {
	limits := 0
	for maxPrefix := 2; maxPrefix < 8; maxPrefix++ {
		w := offloadWorld(t, providerPeer(maxPrefix))
		w.startRule("dst 198.51.100.40/32 proto udp => rate 1Gbps")
		w.startRule("dst 198.51.100.40/30 proto udp sport 123 => discard")
		w.leaderTick(10*gbps, 8*gbps)
		if !w.providerHas("dst 198.51.100.40/32 proto udp => rate 1Gbps") {
			continue
		}
		limits++
		if !w.providerHas("dst 198.51.100.40/32 proto udp sport 123 => discard") {
			t.Errorf("max_prefix %d: provider rules = %v, want the overlap discard together with the rate limit", maxPrefix, w.providerRules())
		}
	}
	if limits == 0 {
		t.Error("the provider got the rate limit at no max_prefix, want at least one")
	}
}

// TestProviderKeepsLooserRateLimitUntilReplaced checks that the provider keeps a rate limit that a
// stricter one covers on our own routers, until the stricter one is offloaded too.
func TestProviderKeepsLooserRateLimitUntilReplaced(t *testing.T) {
	w := offloadWorld(t, providerPeer(100))
	w.startRule("dst 198.51.100.40/32 proto udp => rate 1Gbps")
	w.leaderTick(10*gbps, 8*gbps)
	w.startRule("dst 198.51.100.40/30 proto udp => rate 500Mbps")
	const covered = "dst 198.51.100.40/32 proto udp => rate 1Gbps"
	if !w.providerHas(covered) {
		t.Fatalf("provider rules = %v, want %q among them", w.providerRules(), covered)
	}
	w.leaderTick(10*gbps, 8*gbps)
	if w.providerHas(covered) {
		t.Errorf("provider rules = %v, want no %q, which shadows the stricter limit", w.providerRules(), covered)
	}
}

// TestDiscardInsideOffloadedRateLimitIsOffloaded checks that a new discard inside an offloaded rate
// limit is offloaded too, even if the circuit is no longer full, while an unrelated discard is not.
func TestDiscardInsideOffloadedRateLimitIsOffloaded(t *testing.T) {
	const (
		inside = "dst 198.51.100.40/32 proto udp sport 123 => discard"
		beside = "dst 198.51.100.40/32 proto tcp => discard"
	)
	w := offloadWorld(t, providerPeer(100))
	w.startRule("dst 198.51.100.40/32 proto udp => rate 1Gbps")
	w.leaderTick(10*gbps, 8*gbps)
	w.startRule(inside)
	w.startRule(beside)
	w.leaderTick(2 * gbps)
	if !w.providerHas(inside) || w.providerHas(beside) {
		t.Errorf("provider rules = %v, want %q but not %q", w.providerRules(), inside, beside)
	}
	if d := w.decide(&decide.OffloadRequest{}); len(d.Changes) > 0 {
		t.Errorf("next OffloadRequest: verdict = %+v, want no changes", d.Verdict)
	}
}
