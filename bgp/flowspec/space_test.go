package flowspec

import (
	"math/rand/v2"
	"net/netip"
	"slices"
	"testing"

	"github.com/google/go-cmp/cmp"
)

// smallRules returns up to n rules of one family, with distinct matches on the same one or two
// fields.
func smallRules(r *rand.Rand, n int) []Rule {
	f := Family(1 + r.IntN(2))
	var types []ComponentType
	for len(types) == 0 {
		for range 1 + r.IntN(2) {
			if t := DestinationPrefix + ComponentType(r.IntN(13)); t.In(f) && !slices.Contains(types, t) {
				types = append(types, t)
			}
		}
	}
	slices.Sort(types)
	var rules []Rule
	seen := make(map[Key]bool)
	for range n {
		m := Match{Family: f}
		for _, t := range types {
			if r.IntN(4) > 0 {
				m.Components = append(m.Components, smallComponent(r, f, t))
			}
		}
		if len(m.Components) == 0 || seen[m.Key()] {
			continue
		}
		seen[m.Key()] = true
		rules = append(rules, Rule{Match: m, Actions: randomActions(r)})
	}
	return rules
}

// TestPropertyShadowsAgreesWithBruteForce compares Rule.Shadows with the result of evaluating every
// packet that the two rules can distinguish.
func TestPropertyShadowsAgreesWithBruteForce(t *testing.T) {
	r := newRand(41)
	var seen [2]int
	for cases := 0; cases < 10_000; {
		ma, mb := randomMatchPair(r)
		a, b := Rule{Match: ma, Actions: randomActions(r)}, Rule{Match: mb, Actions: randomActions(r)}
		if Compare(ma, mb) == 0 {
			continue
		}
		s := setOf(t, a, b)
		place, _ := s.find(mb)
		reached := false
		if !forEachDistinctPacket([]Match{ma, mb}, maxDistinctPackets, func(p *Packet) bool {
			reached = reached || slices.Contains(s.Evaluate(p).Rules, place)
			return !reached
		}) {
			continue
		}
		cases++
		// If rule b sorts first and its match is empty, no packet reaches it either, but that does
		// not count as shadowing.
		want := !reached && place == 1 && !a.continuesEvaluation()
		if got := a.Shadows(b); got != want {
			t.Fatalf("%v shadows %v: %t, want %t", a, b, got, want)
		}
		if want {
			seen[1]++
		} else {
			seen[0]++
		}
	}
	if min(seen[0], seen[1]) < 500 {
		t.Errorf("counts of false and true results = %v, want at least 500 each", seen)
	}
}

// TestPropertyPredictedEffectOfNewRuleIsCorrect compares the Change that Adding predicts with the
// outcomes before and after the addition, for every packet that the rules can distinguish.
func TestPropertyPredictedEffectOfNewRuleIsCorrect(t *testing.T) {
	r := newRand(42)
	var predicted, actual struct{ loses, shadows, shares, shadowed, replaces int }
	for want, cases := casesOf(25_000), 0; cases < want; {
		rules := smallRules(r, 2+r.IntN(4))
		if len(rules) < 2 {
			continue
		}
		add := rules[0]
		s := setOf(t, rules[1:]...)
		if r.IntN(6) == 0 {
			add.Match = s.Rule(r.IntN(s.Len())).Match
		}
		c := s.Adding(add)
		var ms []Match
		next := []Rule{add}
		for i, x := range s.All() {
			ms = append(ms, x.Match)
			if i != c.At || !c.Replaces {
				next = append(next, x)
			}
		}
		after := setOf(t, next...)
		number := func(i int) int { // maps an index in s to the index in after
			if i >= c.At && !c.Replaces {
				return i + 1
			}
			return i
		}
		if !after.Rule(c.At).Equal(add) {
			t.Fatalf("rule at Change.At = %d in %v is not the added rule, want %v", c.At, after.rules, add)
		}
		// For each existing rule, record whether it loses a packet to the new rule, still gets any
		// packet, and shares a packet with the new rule.
		lost, gets, shares := make([]bool, s.Len()), make([]bool, s.Len()), make([]bool, s.Len())
		reached := false
		if !forEachDistinctPacket(append(ms, add.Match), maxDistinctPackets/2, func(p *Packet) bool {
			was, is := s.Evaluate(p), after.Evaluate(p)
			mine := slices.Contains(is.Rules, c.At)
			reached = reached || mine
			for i := range s.Len() {
				if i == c.At && c.Replaces {
					continue
				}
				has := slices.Contains(is.Rules, number(i))
				lost[i] = lost[i] || slices.Contains(was.Rules, i) && !has
				gets[i] = gets[i] || has
				shares[i] = shares[i] || has && mine
			}
			return true
		}) {
			continue
		}
		cases++
		for i := range s.Len() {
			if lost[i] && !slices.Contains(c.Loses, i) || shares[i] && !slices.Contains(c.Shares, i) {
				t.Fatalf("adding %v to %v: rule %d loses packets = %t, shares packets = %t; want it listed accordingly in %+v", add, s.rules, i, lost[i], shares[i], c)
			}
			if slices.Contains(c.Shadows, i) && (gets[i] || !slices.Contains(c.Loses, i)) {
				t.Fatalf("adding %v to %v: rule %d is in Shadows and reached = %t; want it unreached and also in Loses of %+v", add, s.rules, i, gets[i], c)
			}
			if lost[i] {
				actual.loses++
			}
			if shares[i] {
				actual.shares++
			}
			if lost[i] && !gets[i] {
				actual.shadows++
			}
		}
		if c.ShadowedBy >= 0 && reached {
			t.Fatalf("adding %v to %v = %+v, want ShadowedBy = -1 because packets reach the new rule", add, s.rules, c)
		}
		if !reached && !add.Match.Empty() {
			actual.shadowed++
		}
		if c.ShadowedBy >= 0 && !add.Match.Empty() {
			predicted.shadowed++
		}
		if c.Replaces {
			predicted.replaces++
		}
		predicted.loses += len(c.Loses)
		predicted.shares += len(c.Shares)
		predicted.shadows += len(c.Shadows)
	}
	t.Logf("predicted %+v, actual %+v", predicted, actual)
	// Adding may list too many rules in Loses and Shares and may miss that the new rule is
	// shadowed, but only rarely.
	if predicted.loses > actual.loses*101/100 || predicted.shares > actual.shares*101/100 || predicted.shadowed < actual.shadowed*8/10 {
		t.Errorf("predicted %+v, actual %+v; want at most 1%% too many loses and shares, and at least 80%% of shadowed", predicted, actual)
	}
	if min(actual.loses, actual.shadows, actual.shares, actual.shadowed, predicted.replaces) < 300 {
		t.Errorf("predicted %+v, actual %+v; want at least 300 of replaces and of actual loses, shadows, shares and shadowed", predicted, actual)
	}
}

// TestRuleSetPredictsEffectOfNewRuleOnOthers checks the Change that RuleSet.Adding reports for a
// new rule: its position, and which existing rules it replaces, shadows, takes packets from or
// shares packets with.
func TestRuleSetPredictsEffectOfNewRuleOnOthers(t *testing.T) {
	s := setOf(
		t,
		ruleOf(t, "dst 203.0.113.7/32 proto udp", actDiscard),                  // 0
		ruleOf(t, "dst 203.0.113.0/24 proto udp sport 53-100", actDiscard),     // 1
		ruleOf(t, "dst 203.0.113.0/24 proto udp sport 53", actSample),          // 2, shadowed by 1
		ruleOf(t, "dst 203.0.113.0/24 dport 80", actRate1000, actContinue),     // 3
		ruleOf(t, "dst 203.0.112.0/23 proto tcp"),                              // 4
		ruleOf(t, "dst 203.0.112.0/23 proto udp sport 53 len 100", actDiscard), // 5
	)
	// The numbers in a Change are the indexes above. ShadowedBy is -1 if no rule shadows the new
	// one.
	for _, tt := range []struct {
		name string
		rule Rule
		want Change
	}{
		{"disjoint from all rules", ruleOf(t, "dst 198.51.100.0/24", actDiscard), Change{At: 0, ShadowedBy: -1}},
		{"before part of another", ruleOf(t, "dst 203.0.113.7/32 proto udp sport 53", actDiscard), Change{At: 0, ShadowedBy: -1, Loses: []int{0}}},
		{"before another", ruleOf(t, "dst 203.0.113.0/24 proto tcp dport 80-90", actDiscard), Change{At: 1, ShadowedBy: -1, Loses: []int{3, 4}}},
		{"shadowed", ruleOf(t, "dst 203.0.113.0/24 proto udp sport 60-70", actDiscard), Change{At: 2, ShadowedBy: 1}},
		{"packets that earlier rules stop are not lost", ruleOf(t, "dst 203.0.113.0/24 proto udp", actDiscard), Change{At: 3, ShadowedBy: -1, Loses: []int{3}}},
		{"shadows", ruleOf(t, "dst 203.0.113.0/24 dport 0-100", actDiscard), Change{At: 3, ShadowedBy: -1, Loses: []int{3, 4}, Shadows: []int{3}}},
		{"shares with one before and one after", ruleOf(t, "dst 203.0.113.0/24", actMark8, actContinue), Change{At: 4, ShadowedBy: -1, Shares: []int{3, 4}}},
		{"shares with one before, stops one after", ruleOf(t, "dst 203.0.113.0/24", actMark8), Change{At: 4, ShadowedBy: -1, Loses: []int{4}, Shares: []int{3}}},
		{"replaces a terminal rule", ruleOf(t, "dst 203.0.113.7/32 proto udp", actRate1000), Change{At: 0, Replaces: true, ShadowedBy: -1}},
		{"replaces a continuing rule", ruleOf(t, "dst 203.0.113.0/24 dport 80", actDiscard), Change{At: 3, Replaces: true, ShadowedBy: -1, Loses: []int{4}}},
		{"continuing rule replaces a terminal rule", ruleOf(t, "dst 203.0.113.7/32 proto udp", actRate1000, actContinue), Change{At: 0, Replaces: true, ShadowedBy: -1, Shares: []int{1, 3}}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			if diff := cmp.Diff(tt.want, s.Adding(tt.rule)); diff != "" {
				for i, r := range s.All() {
					t.Log(i, r.Match)
				}
				t.Errorf("Change from Adding (-want +got):\n%s", diff)
			}
		})
	}
}

// TestReachesReportsDestinationOverlap checks that Reaches is true if the destination of a match
// overlaps a prefix. It covers matches without a destination, IPv6 offsets, and IPv4-mapped and
// invalid prefixes.
func TestReachesReportsDestinationOverlap(t *testing.T) {
	for _, tt := range []struct {
		name, match, space string
		want               bool
	}{
		{"inside", "dst 203.0.113.0/28", "203.0.113.0/24", true},
		{"around", "dst 203.0.0.0/16", "203.0.113.4/30", true},
		{"beside", "dst 203.0.113.0/30", "203.0.113.4/30", false},
		{"no destination", "ipv4 proto udp", "203.0.113.4/30", true},
		{"no destination, other family", "ipv4 proto udp", "2001:db8::/32", false},
		{"everything", "dst 0.0.0.0/0", "203.0.113.4/30", true},
		{"IPv6", "dst 2001:db8::/48", "2001:db8::/127", true},
		{"IPv6, beside", "dst 2001:db8:1::/48", "2001:db8::/127", false},
		{"offset hits", "dst ::4:0/108-112", "2001:db8::4:0/126", true},
		{"offset misses", "dst ::4:0/108-112", "2001:db8::5:0/126", false},
		{"offset below the prefix", "dst ::7/125-128", "2001:db8::/64", true},
		{"no packet at all", "dst 203.0.113.0/28 dport >5&<6", "203.0.113.0/24", true},
		{"host bits in the space", "dst 203.0.113.0/28", "203.0.113.99/24", true},
		{"IPv4 in IPv6 form", "dst 203.0.113.0/28", "::ffff:203.0.113.0/120", true},
		{"IPv4 in IPv6 form, beside", "dst 203.0.113.0/28", "::ffff:203.0.114.0/120", false},
		{"IPv4 in IPv6 form, its upper half", "dst 203.0.113.128/28", "::ffff:203.0.113.0/120", true},
		{"wide, in IPv6 form", "dst 203.0.113.0/28", "::ffff:0.0.0.0/90", true},
		{"IPv6 rule for the IPv6 form", "dst ::ffff:cb00:7100/120", "::ffff:203.0.113.0/124", true},
	} {
		t.Run(tt.name, func(t *testing.T) {
			m := ruleOf(t, tt.match).Match
			if got := m.Reaches(netip.MustParsePrefix(tt.space)); got != tt.want {
				t.Errorf("(%s).Reaches(%s) = %t, want %t", tt.match, tt.space, got, tt.want)
			}
		})
	}
	m := ruleOf(t, "dst 203.0.113.0/28").Match
	if m.Reaches() {
		t.Error("Reaches() without prefixes = true, want false")
	}
	if !m.Reaches(netip.Prefix{}) {
		t.Error("Reaches(invalid prefix) = false, want true")
	}
}

// TestPropertyActsOnListsEveryApplicableRule checks that ActsOn lists every rule that applies to a
// random packet sent to the given prefixes, and that the destination of each listed rule shares an
// address with one of them.
func TestPropertyActsOnListsEveryApplicableRule(t *testing.T) {
	r := newRand(43)
	var o Outcome
	acted, idle, missed := 0, 0, 0
	for range 4_000 {
		s := randomRuleSet(t, r, 12)
		var space []netip.Prefix
		for range 1 + r.IntN(3) {
			p := randomComponent(r, Family(1+r.IntN(2)), DestinationPrefix).Prefix
			space = append(space, p)
		}
		on := s.ActsOn(space...)
		c := s.Compile()
		for _, p := range space {
			for range 10 {
				b := p.Addr().AsSlice()
				for i := p.Bits(); i < len(b)*8; i++ {
					b[i/8] ^= byte(r.IntN(2)) << (7 - i%8)
				}
				pkt := Packet{Protocol: 6, HasPorts: true, SrcPort: uint16(r.IntN(4)), DstPort: uint16(r.IntN(4))}
				if s.Len() > 0 {
					pkt = randomPacket(r, s.Rule(r.IntN(s.Len())).Match)
				}
				pkt.Dst, _ = netip.AddrFromSlice(b)
				if pkt.Src.Is4() != pkt.Dst.Is4() {
					pkt.Src = pkt.Dst
				}
				c.Evaluate(&pkt, &o)
				for _, i := range o.Rules {
					acted++
					if !slices.Contains(on, i) {
						t.Fatalf("rule %v applies to %v, want it listed by ActsOn(%v)", s.Rule(i), pkt.Dst, space)
					}
				}
				if len(o.Rules) == 0 {
					idle++
				}
			}
		}
		for i, rule := range s.All() {
			if !slices.Contains(on, i) {
				missed++
				continue
			}
			if !slices.ContainsFunc(space, func(p netip.Prefix) bool { return hasCommonAddress(rule.Match, p) }) {
				t.Fatalf("rule %v is listed by ActsOn(%v), want it omitted because they share no address", rule.Match, space)
			}
		}
	}
	if min(acted, idle, missed) < 2_000 {
		t.Errorf("got %d applied rules, %d unmatched packets and %d unlisted rules, want at least 2000 of each", acted, idle, missed)
	}
}

// hasCommonAddress reports whether the destination of m and p share an address. It tests the
// address that has the bits specified by the destination, and the bits of p elsewhere.
func hasCommonAddress(m Match, p netip.Prefix) bool {
	c, ok := m.Component(DestinationPrefix)
	if !ok {
		return (m.Family == IPv4) == p.Addr().Is4()
	}
	if c.Prefix.Addr().Is4() != p.Addr().Is4() {
		return false
	}
	b, v := p.Addr().AsSlice(), c.Prefix.Addr().AsSlice()
	for i := int(c.Offset); i < c.Prefix.Bits(); i++ {
		b[i/8] = b[i/8]&^(0x80>>(i%8)) | v[i/8]&(0x80>>(i%8))
	}
	a, _ := netip.AddrFromSlice(b)
	return c.contains(a) && p.Contains(a)
}

// BenchmarkAdding measures RuleSet.Adding for one rule on sets of 1,000 rules.
func BenchmarkAdding(b *testing.B) {
	for _, m := range benchmarkWorkloads(b) {
		b.Run(m.name, func(b *testing.B) {
			r := Rule{Match: m.set.Rule(m.set.Len() / 3).Match, Actions: []Action{actRate1000}}
			r.Match.Components = r.Match.Components[:len(r.Match.Components)-1]
			for b.Loop() {
				m.set.Adding(r)
			}
		})
	}
}
