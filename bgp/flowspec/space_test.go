package flowspec

import (
	"math/rand/v2"
	"net/netip"
	"slices"
	"testing"
)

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
		if !forEachDistinctPacket([]Match{ma, mb}, func(p *Packet) bool {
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

// TestPropertyReachesFindsEveryApplicableRule checks that Reaches is true for every rule that applies
// to a random packet sent to the given prefixes, and only for rules whose destination shares an
// address with one of them.
func TestPropertyReachesFindsEveryApplicableRule(t *testing.T) {
	r := newRand(43)
	acted, idle, missed := 0, 0, 0
	for range 4_000 {
		s := randomRuleSet(t, r, 12)
		var space []netip.Prefix
		for range 1 + r.IntN(3) {
			p := randomComponent(r, Family(1+r.IntN(2)), DestinationPrefix).Prefix
			space = append(space, p)
		}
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
				o := s.Evaluate(&pkt)
				for _, i := range o.Rules {
					acted++
					if !s.Rule(i).Match.Reaches(space...) {
						t.Fatalf("rule %v applies to %v, want Reaches(%v) to be true", s.Rule(i), pkt.Dst, space)
					}
				}
				if len(o.Rules) == 0 {
					idle++
				}
			}
		}
		for _, rule := range s.All() {
			if !rule.Match.Reaches(space...) {
				missed++
				continue
			}
			if !slices.ContainsFunc(space, func(p netip.Prefix) bool { return hasCommonAddress(rule.Match, p) }) {
				t.Fatalf("rule %v reaches %v, want it not to because they share no address", rule.Match, space)
			}
		}
	}
	if min(acted, idle, missed) < 2_000 {
		t.Errorf("got %d applied rules, %d unmatched packets and %d rules that reach nothing, want at least 2000 of each", acted, idle, missed)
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

// randomActions returns up to two random actions. Half of the time it also appends continue.
func randomActions(r *rand.Rand) []Action {
	all := []Action{actContinue, actSample, actSampleContinue, actRate1000, actRate10, actRate5pps, actDiscard, actRate0pps, actRedirectVRF, actRedirectIP, actCopyA, actCopyB, actMark8, actMark0}
	var out []Action
	for range r.IntN(3) {
		out = append(out, all[r.IntN(len(all))])
	}
	if r.IntN(2) == 0 {
		out = append(out, actContinue)
	}
	return out
}

// randomRuleSet returns a set of up to n random rules. Many of them overlap, because they share a
// few destinations and most have only two or three components.
func randomRuleSet(t testing.TB, r *rand.Rand, n int) RuleSet {
	t.Helper()
	var destinations []Component
	for range 1 + r.IntN(6) {
		destinations = append(destinations, randomComponent(r, IPv4, DestinationPrefix), randomComponent(r, IPv6, DestinationPrefix))
	}
	var rules []Rule
	seen := make(map[Key]bool)
	for range n {
		m := Match{Family: Family(1 + r.IntN(2))}
		if r.IntN(8) > 0 {
			if r.IntN(4) > 0 {
				m.Components = append(m.Components, destinations[2*r.IntN(len(destinations)/2)+int(m.Family)-1])
			} else {
				m.Components = append(m.Components, randomComponent(r, m.Family, DestinationPrefix))
			}
		}
		wide := 3 + r.IntN(12)
		for k := SourcePrefix; k.In(m.Family) || k == FlowLabel; k++ {
			if k.In(m.Family) && r.IntN(wide) == 0 {
				m.Components = append(m.Components, randomComponent(r, m.Family, k))
			}
		}
		if len(m.Components) == 0 || seen[m.Key()] {
			continue
		}
		seen[m.Key()] = true
		rules = append(rules, Rule{Match: m, Actions: randomActions(r)})
	}
	return setOf(t, rules...)
}
